//! The rules for payloads, hosts and retention.

use std::{
    fs::{self, File},
    time::{Duration, SystemTime},
};

use mvm_queue_core::{FencingToken, JobId, JobSpec};
use serde_json::{Value, json};

use crate::{KIND, Machines, RepositoryUrl, order::Attempt, retention, submodule_url};

fn machines() -> Machines {
    let settings = json!({
        "registries": ["docker.io/library", "registry.example"],
        "image_folders": ["/srv/images"],
        "sizes": { "large": { "cpus": 4 } },
        "source": [{ "url": "/srv/git" }, { "url": "http://forge.example/team" }, { "url": "http://forge.example/team/a.git", "user": "a" }],
    });
    serde_json::from_value(settings).unwrap()
}

fn attempt(fields: &Value, labels: &[&str]) -> Result<Attempt, String> {
    let mut payload =
        json!({ "image": "rust:1", "command": ["true"], "repository": "https://forge.example/a" });
    payload
        .as_object_mut()
        .unwrap()
        .extend(fields.as_object().unwrap().clone());
    let mut spec = JobSpec::new(KIND, payload);
    spec.labels = labels.iter().map(ToString::to_string).collect();
    Attempt::new(&machines(), &JobId("A".into()), FencingToken(1), &spec)
}

#[test]
fn services_take_from_the_size_and_need_permitted_images() {
    let with = |service| attempt(&json!({ "services": { "db": service } }), &["size:large"]);
    let size = with(json!({ "image": "postgres" })).unwrap().size;
    assert_eq!((size.cpus, size.memory_mib, size.disk_mib), (3, 1536, 7168));
    for (service, expected) in [
        (
            json!({ "image": "other.example/a" }),
            "does not allow the image",
        ),
        (json!({ "image": "oci:/etc" }), "does not allow the image"),
        (
            json!({ "image": "a", "memory_mib": 2000 }),
            "must leave 128",
        ),
        (
            json!({ "image": "a", "disk_mib": u32::MAX }),
            "must leave 16",
        ),
    ] {
        let error = with(service).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn ordinary_jobs_are_permitted() {
    for fields in [
        json!({ "image": "registry.example/a/b:1", "revision": "$(id)" }),
        json!({ "image": "oci:/srv/images/a", "revision": "refs/heads/--upload-pack=x" }),
        json!({ "repository": "/srv/git/a b", "branch": "--upload-pack=x" }),
        json!({ "repository": "http://FORGE.example:80/team/b.git" }),
        json!({ "caches": { "a": "target", "b": "/var/cache/a" }, "artifacts": ["a..b", "**/*.html"] }),
    ] {
        attempt(&fields, &[]).unwrap();
    }
}

#[test]
fn refusals_name_the_cause() {
    for (fields, cause) in [
        (json!({ "command": [] }), "needs a command"),
        (json!({ "command": ["a\0"] }), "NUL"),
        (json!({ "tag": "a:b" }), "not the name of a tag"),
        (json!({ "shard": { "index": 0, "count": 2 } }), "1 to 2"),
        (json!({ "grace_period_ms": u64::MAX }), "10 minutes"),
        (json!({ "report": "*.html" }), "one file"),
        (json!({ "report": "../a" }), "relative to the workspace"),
        (
            json!({ "nested_virtualization": true }),
            "machines.nested_virtualization",
        ),
        (json!({ "cmd": "a" }), "unknown field `cmd`"),
        (json!({ "image": "Rust" }), "not the name of an image"),
        (json!({ "image": "other/rust" }), "machines.registries"),
        (
            json!({ "image": "registry.example.org/a" }),
            "machines.registries",
        ),
        (
            json!({ "image": "oci:/srv/images/../a" }),
            "machines.image_folders",
        ),
        (json!({ "repository": "/srv/git/../a" }), "machines.source"),
        (
            json!({ "repository": "http://forge.example/team2/a" }),
            "machines.source",
        ),
        (
            json!({ "repository": "http://forge.example/team/%2e%2e/a" }),
            "machines.source",
        ),
        (
            json!({ "repository": "http://forge.example/team/..%2Fa" }),
            "encoded slash",
        ),
        (
            json!({ "repository": "https://token@forge.example/a" }),
            "credentials",
        ),
        (json!({ "repository": "ext::id" }), "a repository is"),
        (json!({ "revision": "--upload-pack=x" }), "is not a branch"),
        (json!({ "revision": "a:b" }), "is not a branch"),
        (
            json!({ "fork": true, "secret_environment": { "A": "b" } }),
            "cannot have secrets",
        ),
        (json!({ "caches": { "../a": "a" } }), "cache name"),
        (json!({ "caches": { "a": "~/.cargo" } }), "not expanded"),
        (json!({ "caches": { "a": "." } }), "would hide"),
        (
            json!({ "artifacts": ["a/../../b"] }),
            "relative to the workspace",
        ),
        (
            json!({ "artifacts": ["/etc/passwd"] }),
            "relative to the workspace",
        ),
    ] {
        let error = attempt(&fields, &[]).unwrap_err();
        assert!(error.contains(cause), "{fields}: {error}");
    }
}

#[test]
fn a_label_selects_the_size() {
    let cpus = |labels| attempt(&json!({}), labels).map(|attempt| attempt.size.cpus);
    assert_eq!(cpus(&["linux"]), Ok(1));
    assert_eq!(cpus(&["size:large"]), Ok(4));
    assert!(cpus(&["size:huge"]).unwrap_err().contains("no size huge"));
}

#[test]
fn a_repository_has_its_own_credentials_and_caches_in_any_spelling() {
    let user = |url: &str| {
        machines()
            .source(&url.parse().unwrap())
            .unwrap()
            .user
            .clone()
    };
    assert_eq!(user("http://forge.example/team/a/").as_deref(), Some("a"));
    assert_eq!(user("http://forge.example/team/ab"), None);
    let cache = |url| {
        attempt(&json!({ "repository": url }), &[])
            .unwrap()
            .cache_file("/data".as_ref(), "c")
    };
    assert_eq!(cache("/srv/git/a"), cache("file:///srv/git/a.git/"));
    assert_ne!(cache("/srv/git/a"), cache("/srv/git/b"));
}

#[test]
fn the_url_of_a_submodule_is_resolved_against_its_parent() {
    let parent: RepositoryUrl = "https://forge:3000/team/app.git".parse().unwrap();
    for (text, expected) in [
        ("../lib.git", "https://forge:3000/team/lib.git"),
        ("./lib", "https://forge:3000/team/app.git/lib"),
        ("../../../other/lib", "https://forge:3000/other/lib"),
        ("git@Forge:team/lib", "https://forge:3000/team/lib"),
        ("ssh://git@forge:22/team/lib", "https://forge:3000/team/lib"),
        ("git@other:team/lib", "ssh://git@other/team/lib"),
        ("https://other/lib", "https://other/lib"),
    ] {
        assert_eq!(submodule_url(&parent, text).unwrap().to_string(), expected);
    }
    for text in ["lib", "-oOption:a", "../a%2Fb", "https://a:b@forge/lib"] {
        assert!(submodule_url(&parent, text).is_err(), "{text}");
    }
}

#[test]
fn artifacts_and_caches_are_removed_by_age_and_size() {
    let data = tempfile::tempdir().unwrap();
    let entries = [
        ("artifacts/A/1", 31),
        ("artifacts/B/1", 2),
        ("artifacts/B/2", 1),
        ("caches/r/a.img", 50),
        ("caches/r/b.img", 40),
        ("caches/r/b@topic.img", 20),
    ];
    // A file system may compress.
    let mut content = vec![0; 700 << 10];
    blake3::Hasher::new().finalize_xof().fill(&mut content);
    for (name, days) in entries {
        let path = data.path().join(name);
        let file = if name.ends_with(".img") {
            path.clone()
        } else {
            path.join("folder/file")
        };
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(file, &content).unwrap();
        File::open(path)
            .unwrap()
            .set_modified(SystemTime::now() - Duration::from_secs(days * 86_400))
            .unwrap();
    }
    let left = |machines| {
        retention::enforce(&machines, data.path()).unwrap();
        entries.map(|(name, _)| data.path().join(name).exists())
    };
    assert_eq!(
        left(Machines::default()),
        [false, true, true, true, true, true]
    );
    assert!(!data.path().join("artifacts/A").exists());
    let small = Machines {
        artifacts_total_mib: 1,
        caches_total_mib: 1,
        ..Machines::default()
    };
    assert_eq!(left(small), [false, false, true, false, true, false]);
}

#[test]
fn only_known_trouble_rules_out_a_violation() {
    let memory = "; the machine may have run out of its 512 MiB of memory";
    for (error, expected) in [
        ("exit code 1", true),
        ("exit code 34", true),
        (&format!("killed by signal 6{memory}"), true),
        ("exit code 3", false),
        ("exit code 4", false),
        (&format!("exit code 137{memory}"), false),
        (&format!("killed by signal 9{memory}"), false),
    ] {
        assert_eq!(crate::may_be_violation(error), expected, "{error}");
    }
}
