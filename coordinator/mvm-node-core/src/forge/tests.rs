//! Configurations, webhooks and statuses of each forge. `tests/processes/pushes.rs` has the way through a cluster.

use axum::http::{HeaderMap, HeaderName};
use hmac::{Hmac, KeyInit as _, Mac as _};
use mvm_push::{Check, Status};
use mvm_queue_core::{JobId, JobSpec};
use serde_json::{Value, json};
use tempfile::NamedTempFile;

use super::{
    Push, Task,
    health::Health,
    signature, status,
    webhook::{self, Delivery, NoJobs},
};
use crate::repository::{NO_COMMIT, Repository};

const JOBS: &str = r#"job = [
    { name = "test", image = "a", command = "true", secrets.KEY = FILE },
    { name = "review", image = "a", command = "true", branches = [], forks = false, pull_requests = ["develop"] },
    { name = "deploy", image = "a", command = ["true"], branches = ["main", "pull/*"], tags = ["v*"] },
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
        Repository::all(
            vec![settings],
            Some("https://ci.example/"),
            &mvm_job_core::read_secret,
        )?,
        file,
    ))
}

fn specs(repository: &Repository, push: &Push) -> Vec<JobSpec> {
    let plan = repository.plan(push, None);
    plan.iter()
        .map(|job| {
            job.spec(&JobId("P".into()), Vec::new(), &mvm_job_core::read_secret)
                .unwrap()
        })
        .collect()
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
    let delivery = webhook::read(&repositories, &Health::default(), &headers, body.as_bytes())?;
    let jobs = specs(&repositories[0], delivery.tasks[0].push())
        .into_iter()
        .map(|spec| spec.payload);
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
        assert_eq!(
            send(&form).unwrap().0.tasks[0].push(),
            first.tasks[0].push()
        );
        for branch in ["--upload-pack=x", "$(id)"] {
            let (other, jobs) = send(&push(&format!("refs/heads/{branch}"), "a")).unwrap();
            assert_eq!(
                (&*other.tasks[0].push().branch, jobs),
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
        for ignored in [push("refs/tags/main", "a"), main.replace("team/", "other/")] {
            assert!(
                matches!(send(&ignored), Err(NoJobs::Ignored(_))),
                "{ignored}"
            );
        }
        for invalid in [push("refs/heads/main", "-"), "[]".into(), "{".into()] {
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
        ("github", "synchronize", "labeled"),
        ("gitea", "synchronized", "edited"),
        ("gitlab", "open", "update"),
    ] {
        let send = |action: &str, source: Value| {
            let (event, fields) = match forge {
                "gitlab" => (
                    "Merge Request Hook",
                    json!({ "object_attributes": {
                        "action": action, "iid": 7, "source_project_id": source, "target_project_id": 1, "last_commit": { "id": commit },
                        "updated_at": "1970-01-01 00:00:05 UTC", "source_branch": "main",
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
            let (Delivery { tasks, .. }, jobs) = send(new, source).unwrap();
            let task = &tasks[0];
            let push = task.push();
            assert_eq!(
                (&*push.branch, &push.revision, push.fork, push.updated_ms),
                ("pull/7", &commit, true, Some(5000))
            );
            assert_eq!(jobs, json!([["test", null]]));
            assert_eq!(push.pull_request, Some(7));
        }
        let own = send(new, json!(1)).unwrap().0.tasks.remove(0);
        assert!(matches!(own, Task::Reconcile(push) if push.branch == "main" && !push.fork));
        let close = if forge == "gitlab" { "close" } else { "closed" };
        assert_eq!(
            send(close, json!(2)).unwrap().0.tasks[0].push().revision,
            NO_COMMIT
        );
        assert!(matches!(send(close, json!(1)), Err(NoJobs::Ignored(_))));
        assert!(matches!(send(other, json!(2)), Err(NoJobs::Ignored(_))));
    }
}

#[test]
fn each_forge_gets_its_own_route_and_states() {
    for (forge, url, more, project, failed) in [
        (
            "github",
            "https://x.ghe.com/a/b",
            "",
            "https://api.x.ghe.com/repos/a/b",
            "failure",
        ),
        (
            "github",
            "https://h.example/a/b",
            "api_url = 'https://api.example/v3/'",
            "https://api.example/v3/repos/a/b",
            "failure",
        ),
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
            push: Push::new(repository.url.clone(), "main".into(), "abc".into()),
            push_id: None,
            name: "test".into(),
            job: JobId("J".into()),
            siblings: Vec::new(),
        };
        let mut body = json!({ "state": failed, "context": "mvm-ci/test", "description": "Failed", "target_url": "https://ci.example/jobs/J" });
        let mut file = "contents/ci/a%23.toml";
        if forge == "gitlab" {
            body["ref"] = json!("main");
            file = "repository/files/ci%2Fa%23.toml";
        }
        assert_eq!(
            super::contents::file_url(repository, "abc", "ci/a#.toml"),
            format!("{project}/{file}?ref=abc")
        );
        assert_eq!(
            status::request(repository, &check, "/jobs/J", &Status::Failed),
            (format!("{project}/statuses/abc"), body)
        );
    }
}

#[test]
fn mistakes_in_a_configuration_are_named() {
    for (right, wrong, cause) in [
        (JOBS, "", "1 to 64 tables"),
        ("job =", "poll_interval = 'often'\njob =", "poll_interval"),
        ("job =", "api_url = '/api'\njob =", "api_url"),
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
    let payload = specs(&repositories[0], &push).remove(0).payload;
    assert_eq!(
        json!(["fork", "network", "caches", "artifacts"].map(|field| &payload[field])),
        json!([true, "public", { "build": "target" }, ["site"]])
    );
}

#[test]
fn forks_can_go_to_other_workers() {
    let jobs = JOBS.replace(
        "secrets.KEY = FILE",
        "labels = ['own'], fork_labels = ['open']",
    );
    let (repositories, _file) = configure("gitea", "https://h/a/b", &jobs).unwrap();
    for (fork, label) in [(false, "own"), (true, "open")] {
        let push =
            json!({ "repository": "https://h/a/b", "revision": "a", "branch": "b", "fork": fork });
        let push = serde_json::from_value(push).unwrap();
        let job = specs(&repositories[0], &push).remove(0);
        assert_eq!(Vec::from_iter(job.labels), [label]);
    }
}

#[test]
fn gitea_has_its_own_events_for_deletions_and_agit() {
    let send = |event, fields| deliver("gitea", event, "hush", &body("gitea", fields));
    let deleted = |kind| send("delete", json!({ "ref": "main", "ref_type": kind }));
    assert_eq!(
        deleted("branch").unwrap().0.tasks[0].push().revision,
        NO_COMMIT
    );
    assert!(matches!(deleted("tag"), Err(NoJobs::Ignored(_))));
    let head = json!({ "ref": "refs/pull/7/head", "sha": "a".repeat(40), "repo": { "id": 1 } });
    let request = json!({ "head": head, "base": { "repo": { "id": 1 } } });
    let event = json!({ "action": "opened", "number": 7, "pull_request": request });
    assert!(send("pull_request", event).unwrap().0.tasks[0].push().fork);
    let mut closed = json!({ "action": "closed", "number": 7, "pull_request": request });
    closed["pull_request"]["head"]["label"] = "topic".into();
    closed["pull_request"]["base"]["ref"] = "develop".into();
    let tasks = send("pull_request", closed).unwrap().0.tasks;
    assert_eq!(tasks[0].push().branch, "topic");
}

#[test]
fn a_signing_token_covers_the_body_and_a_recent_time() {
    let (repositories, file) = configure("gitlab", "https://h/a/b", JOBS).unwrap();
    std::fs::write(&file, "whsec_a2V5").unwrap();
    for (key, age, body, is_verified) in [
        ("key", 0, "{}", true),
        ("other", 0, "{}", false),
        ("key", 3_600, "{}", false),
        ("key", 0, "[]", false),
    ] {
        let time = crate::id::now().0 / 1_000 - age;
        let mac = Hmac::<sha2::Sha256>::new_from_slice(key.as_bytes()).unwrap();
        let mac = mac.chain_update(format!("id.{time}.{body}")).finalize();
        let signatures = format!(
            "v1,AAAA v1,{}",
            data_encoding::BASE64.encode(&mac.into_bytes())
        );
        let headers = [
            ("webhook-id", "id".to_owned()),
            ("webhook-timestamp", time.to_string()),
            ("webhook-signature", signatures),
        ];
        let headers = HeaderMap::from_iter(
            headers.map(|(name, value)| (HeaderName::from_static(name), value.parse().unwrap())),
        );
        assert_eq!(
            signature::is_verified(&repositories[0], &headers, b"{}"),
            is_verified
        );
    }
}

#[test]
fn another_project_of_a_group_is_no_rename() {
    let (repositories, _file) = configure("gitlab", "https://h/a/b", JOBS).unwrap();
    let health = Health::default();
    health.confirm_name(&repositories[0], Some(1));
    health.suspect_rename(&repositories[0], "a/other", Some(2));
    assert!(health.problems().is_empty());
    health.suspect_rename(&repositories[0], "a/new", Some(1));
    assert!(health.problems()[0].contains("a/new"));
    health.retain(&[]);
    assert!(health.problems().is_empty());
}

#[test]
fn gitlabs_test_delivery_moves_no_ref() {
    let [old, middle, new] = ["a", "b", "c"].map(|digit| digit.repeat(40));
    let before = |name: &str, commits: &[&String]| {
        let commits = Vec::from_iter(commits.iter().map(|id| json!({ "id": id })));
        let fields = json!({
            "ref": name, "before": old, "after": new, "checkout_sha": new, "commits": commits,
        });
        let delivery = deliver("gitlab", "Push Hook", "hush", &body("gitlab", fields));
        delivery.map(|(it, _)| it.tasks[0].push().before.clone().unwrap())
    };
    let sample = [&new, &middle, &old];
    assert_eq!(before("refs/heads/main", &[&middle, &new]).unwrap(), old);
    assert_eq!(before("refs/heads/main", &sample).unwrap(), new);
    assert_eq!(before("refs/tags/v1", &[&new]).unwrap(), old);
    assert!(matches!(
        before("refs/tags/v1", &sample),
        Err(NoJobs::Ignored(_))
    ));
}

#[test]
fn a_tag_has_its_own_task_with_the_commit_and_its_first_line() {
    let id = "a".repeat(40);
    let commit = json!({ "id": id, "message": "ü".repeat(300) + "\r\nmore", "author": { "name": "Ann\nB" } });
    for (forge, event, mut fields) in [
        ("github", "push", json!({ "head_commit": commit })),
        ("gitea", "push", json!({ "head_commit": commit })),
        (
            "gitlab",
            "Tag Push Hook",
            json!({ "checkout_sha": id, "commits": [{}, commit] }),
        ),
    ] {
        fields["ref"] = json!("refs/tags/v1");
        fields["after"] = json!("1".repeat(40));
        let (delivery, jobs) = deliver(forge, event, "hush", &body(forge, fields)).unwrap();
        let task = json!(delivery.tasks[0]);
        assert_eq!(jobs, json!([["deploy", null]]));
        assert_eq!(
            json!(["task", "revision", "message", "author"].map(|key| &task[key])),
            json!(["tag", id, "ü".repeat(200), "Ann"])
        );
    }
}
