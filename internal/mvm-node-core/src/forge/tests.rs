//! Configurations, webhooks and statuses of each forge. `tests/processes/pushes.rs` has the way through a cluster.

use axum::http::{HeaderMap, HeaderName};
use hmac::{Hmac, KeyInit as _, Mac as _};
use mvm_queue_core::{JobId, JobState};
use serde_json::{Value, json};
use tempfile::NamedTempFile;

use super::{
    status,
    task::Check,
    webhook::{self, Delivery, NoJobs},
};
use crate::repository::{Push, Repository};

const JOBS: &str = r#"job = [
    { name = "test", image = "a", command = "true", secrets.KEY = FILE },
    { name = "deploy", image = "a", command = ["true"], branches = ["main", "pull/*"] },
]"#;

fn configure(
    forge: &str,
    url: &str,
    rest: &str,
) -> Result<(Vec<Repository>, NamedTempFile), String> {
    let file = NamedTempFile::new().unwrap();
    std::fs::write(&file, "\u{feff}hush\r\n").unwrap();
    let text = format!(
        "forge = '{forge}'\nurl = '{url}'\nwebhook_secret_file = FILE\ntoken_file = FILE\n{rest}"
    );
    let settings =
        toml::from_str(&text.replace("FILE", &format!("'{}'", file.path().display()))).unwrap();
    Ok((
        Repository::all(vec![settings], Some("https://ci.example/"))?,
        file,
    ))
}

/// Returns the delivery with the name and the secret of each job.
fn deliver(
    forge: &str,
    event: &str,
    secret: &str,
    body: &str,
) -> Result<(Delivery, Value), NoJobs> {
    let (repositories, _file) =
        configure(forge, "https://forge.example/Team/app.git", JOBS).unwrap();
    let inner = url::form_urlencoded::parse(body.as_bytes())
        .find(|(key, _)| key == "payload" && forge != "github");
    let signed = inner.map_or(body.into(), |(_, json)| json.into_owned());
    let mac = Hmac::<sha2::Sha256>::new_from_slice(secret.as_bytes())
        .unwrap()
        .chain_update(signed);
    let signature = data_encoding::HEXLOWER.encode(&mac.finalize().into_bytes());
    let proof = match forge {
        "github" => (
            "x-hub-signature-256".to_owned(),
            format!("sha256={signature}"),
        ),
        "gitlab" => ("x-gitlab-token".to_owned(), secret.to_owned()),
        _ => (format!("x-{forge}-signature"), signature),
    };
    let headers = [
        proof,
        (format!("x-{forge}-event"), event.to_owned()),
        (format!("x-{forge}-delivery"), crate::id::random_secret()),
    ];
    let headers = HeaderMap::from_iter(
        headers.map(|(name, value)| (name.parse::<HeaderName>().unwrap(), value.parse().unwrap())),
    );
    let delivery = webhook::read(&repositories, &headers, body.as_bytes())?;
    let jobs = repositories[0]
        .jobs_for(&delivery.push)
        .map(|job| job.spec(&delivery.push).unwrap().payload);
    let jobs = jobs
        .map(|job| json!([job["name"], job["secret_environment"]["KEY"]]))
        .collect();
    Ok((delivery, jobs))
}

fn body(forge: &str, mut fields: Value) -> String {
    match forge {
        "gitlab" => fields["project"] = json!({ "path_with_namespace": "team/app" }),
        _ => fields["repository"] = json!({ "full_name": "team/app" }),
    }
    fields.to_string()
}

#[test]
fn pushes_are_verified_and_select_jobs_by_branch() {
    for (forge, event) in [
        ("github", "push"),
        ("gitea", "push"),
        ("forgejo", "push"),
        ("gitlab", "Push Hook"),
    ] {
        let push = |name: &str, digit: &str| {
            body(forge, json!({ "ref": name, "after": digit.repeat(40) }))
        };
        let send = |body: &str| deliver(forge, event, "hush", body);
        let main = push("refs/heads/main", "a");
        let (first, jobs) = send(&main).unwrap();
        assert_eq!(jobs, json!([["test", "hush"], ["deploy", null]]));
        assert_eq!(
            send(&main).unwrap().0.id,
            first.id,
            "a replay with another delivery header"
        );
        let form = url::form_urlencoded::Serializer::new(String::new())
            .append_pair("payload", &main)
            .finish();
        assert_eq!(send(&form).unwrap().0.push, first.push);
        for branch in ["--upload-pack=x", "$(id)"] {
            let (other, jobs) = send(&push(&format!("refs/heads/{branch}"), "a")).unwrap();
            assert_eq!(
                (&*other.push.branch, jobs),
                (branch, json!([["test", "hush"]]))
            );
            assert_ne!(other.id, first.id);
        }
        for secret in ["", "hush2"] {
            assert_eq!(
                deliver(forge, event, secret, &main).unwrap_err(),
                NoJobs::Unverified
            );
        }
        for ignored in [push("refs/tags/main", "a"), push("refs/heads/main", "0")] {
            assert!(
                matches!(send(&ignored), Err(NoJobs::Ignored(_))),
                "{ignored}"
            );
        }
        for invalid in [
            push("refs/heads/main", "-"),
            main.replace("team/", "other/"),
            "[]".into(),
            "{".into(),
        ] {
            assert!(
                matches!(send(&invalid), Err(NoJobs::Invalid(_))),
                "{invalid}"
            );
        }
    }
}

#[test]
fn a_fork_gets_no_secrets_and_no_job_of_a_branch() {
    let commit = "a".repeat(40);
    for (forge, new, other) in [
        ("github", "synchronize", "closed"),
        ("gitea", "synchronized", "edited"),
        ("gitlab", "open", "update"),
    ] {
        let send = |action: &str, source: Value| {
            let (event, fields) = match forge {
                "gitlab" => (
                    "Merge Request Hook",
                    json!({ "object_attributes": {
                        "action": action, "iid": 7, "source_project_id": source, "target_project_id": 1, "last_commit": { "id": commit },
                        "updated_at": "1970-01-01 00:00:05 UTC",
                    }}),
                ),
                _ => (
                    "pull_request",
                    json!({ "action": action, "number": 7, "pull_request": {
                        "head": { "ref": "main", "sha": commit, "repo": { "id": source } }, "base": { "repo": { "id": 1 } },
                        "updated_at": "1970-01-01T01:00:05+01:00",
                    }}),
                ),
            };
            deliver(forge, event, "hush", &body(forge, fields))
        };
        for source in [json!(2), Value::Null] {
            let (Delivery { push, .. }, jobs) = send(new, source).unwrap();
            assert_eq!(
                (&*push.branch, &push.revision, push.fork, push.updated_ms),
                ("pull/7", &commit, true, Some(5000))
            );
            assert_eq!(jobs, json!([["test", null]]));
        }
        assert!(matches!(send(new, json!(1)), Err(NoJobs::Ignored(_))));
        assert!(matches!(send(other, json!(2)), Err(NoJobs::Ignored(_))));
    }
}

#[test]
fn each_forge_gets_its_own_route_and_states() {
    for (forge, url, more, project, failed) in [
        (
            "github",
            "https://github.com/a/b.git",
            "",
            "https://api.github.com/repos/a/b",
            "failure",
        ),
        (
            "github",
            "https://h.example/a/b",
            "",
            "https://h.example/api/v3/repos/a/b",
            "failure",
        ),
        (
            "gitea",
            "http://h:3000/git/a/b",
            "forge_url = 'http://h:3000/git/'",
            "http://h:3000/git/api/v1/repos/a/b",
            "failure",
        ),
        (
            "gitlab",
            "https://h.example/a/b/c",
            "",
            "https://h.example/api/v4/projects/a%2Fb%2Fc",
            "failed",
        ),
    ] {
        let repository = &configure(forge, url, &format!("{more}\n{JOBS}")).unwrap().0[0];
        let check = Check {
            push: Push {
                repository: repository.url.clone(),
                revision: "abc".into(),
                before: None,
                updated_ms: None,
                branch: "main".into(),
                fork: false,
            },
            name: "test".into(),
            job: JobId("J".into()),
        };
        let mut body = json!({ "state": failed, "context": "mvm-ci/test", "description": "Failed", "target_url": "https://ci.example/jobs/J" });
        if forge == "gitlab" {
            body["ref"] = json!("main");
        }
        assert_eq!(
            status::request(repository, &check, &check.job, JobState::Failed),
            (format!("{project}/statuses/abc"), body)
        );
    }
}

#[test]
fn mistakes_in_a_configuration_are_named() {
    for (right, wrong, cause) in [
        (JOBS, "", "1 to 64 tables"),
        ("deploy", "Test", "must be unique"),
        ("main", "refs/heads/main", "without refs/heads/"),
        ("pull/*", "[", "branch pattern"),
        ("\"true\"", "' '", "needs a command"),
        (
            "FILE",
            "'the secret itself'",
            "the file that secrets.KEY names",
        ),
        (
            "secrets.KEY = FILE",
            "artifacts = ['../a']",
            "relative to the workspace",
        ),
        ("secrets.KEY = FILE", "time_limit = 'soon'", "time_limit"),
    ] {
        let error =
            configure("gitea", "https://h/a/b", &JOBS.replacen(right, wrong, 1)).unwrap_err();
        assert!(
            error.contains(cause) && !error.contains("itself"),
            "{error}"
        );
    }
    for url in ["ssh://git@h/a/b", "https://h/a", "https://h/git/a/b"] {
        assert!(
            configure("gitea", url, JOBS)
                .unwrap_err()
                .contains("HOST/OWNER/NAME")
        );
    }
}

#[test]
fn jobs_that_this_host_cannot_run_get_a_warning() {
    let jobs = r#"job = [
        { name = "fine", image = "rust:1", command = "true" },
        { name = "big", image = "rust:1", command = "true", size = "lrage" },
        { name = "private", image = "forge.example/team/a", command = "true" },
        { name = "elsewhere", image = "forge.example/team/a", command = "true", labels = ["gpu"] },
    ]"#;
    let (repositories, _file) = configure("gitea", "https://forge.example/team/app", jobs).unwrap();
    let warnings = repositories[0].warnings(&mvm_job_core::Machines::default(), &[]);
    expect_test::expect![[r#"
        job "big" of https://forge.example/team/app will wait for another host: this host has no size lrage in machines.sizes
        job "private" of https://forge.example/team/app will fail here: this host does not allow the image forge.example/team/a; add its registry to machines.registries"#]].assert_eq(&warnings.join("\n"));
}

#[test]
fn the_payload_has_the_settings_of_its_job_and_marks_a_fork() {
    let job = "[[job]]\nname = 't'\nimage = 'a'\ncommand = 'true'\nnetwork = 'public'\ncaches.build = 'target'\nartifacts = ['site']";
    let (repositories, _file) = configure("gitea", "https://forge.example/team/app", job).unwrap();
    let push = json!({ "repository": repositories[0].url, "revision": "a".repeat(40), "branch": "pull/1", "fork": true });
    let push = serde_json::from_value(push).unwrap();
    let payload = repositories[0]
        .jobs_for(&push)
        .next()
        .unwrap()
        .spec(&push)
        .unwrap()
        .payload;
    assert_eq!(
        json!(["fork", "network", "caches", "artifacts"].map(|field| &payload[field])),
        json!([true, "public", { "build": "target" }, ["site"]])
    );
}
