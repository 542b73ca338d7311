//! Plans, permissions and mistakes, as tables.

mod trust;

use std::{collections::BTreeSet, io, path::Path};

use expect_test::{expect, expect_file};
use mvm_job_core::MachineJob;
use mvm_queue_core::{JobId, JobSpec};
use serde_json::json;

use super::{JOBS_FILE_BYTES_MAX, JobsFile, PlannedJob, Repository, file::Document};

const FILE: &str = "jobs_file = 'ci.toml'\n";
const PAGE: &str = include_str!("../../../../docs/job-file.md");

struct Node {
    repository: Repository,
}

impl Node {
    fn new(settings: &str) -> Result<Self, String> {
        let repository = repositories(&[settings])?.remove(0);
        Ok(Self { repository })
    }

    /// `reference` is a kind and a name, such as `tag v1`.
    fn plan(&self, reference: &str, file: Option<&str>) -> Vec<PlannedJob> {
        let (kind, name) = reference.split_once(' ').unwrap();
        let push = json!({
            "repository": "https://h/a/b", "revision": "abc", "branch": name,
            "fork": kind == "fork", "tag": kind == "tag",
        });
        self.repository.plan(
            &serde_json::from_value(push).unwrap(),
            file.map(str::as_bytes),
        )
    }

    /// Returns the job of a file that has one for all refs, with these keys.
    fn spec(&self, reference: &str, keys: &str) -> Result<JobSpec, String> {
        let file = job(
            "a",
            &format!("branches = ['*']\ntags = ['*']\nforks = true\n{keys}"),
        );
        self.plan(reference, Some(&file))
            .last()
            .unwrap()
            .spec(&push_id(), Vec::new(), &|_| Ok("newer".into()))
    }
}

/// `SECRET` in the tables is a file with a secret.
fn repositories(tables: &[&str]) -> Result<Vec<Repository>, String> {
    let all = tables.iter().zip('b'..).map(|(keys, name)| {
let text = format!("forge = 'gitea'\nurl = 'https://h/a/{name}'\nwebhook_secret_file = SECRET\ntoken_file = SECRET\n{keys}");
toml::from_str(&text.replace("SECRET", "'/secret'")).unwrap()
});
    Repository::all(all.collect(), Some("https://ci"), &read)
}

fn read(path: &Path) -> io::Result<String> {
    match path.ends_with("missing") {
        true => Err(io::ErrorKind::NotFound.into()),
        false => Ok("hush".into()),
    }
}

fn push_id() -> JobId {
    JobId("P".into())
}

/// `keys` begin on the fifth line.
fn job(name: &str, keys: &str) -> String {
    format!("[[job]]\nname = '{name}'\nimage = 'a'\ncommand = ['true']\n{keys}\n")
}

fn names(plan: &[PlannedJob]) -> Vec<&str> {
    plan.iter().map(|job| job.name.as_str()).collect()
}

#[test]
fn refs_select_jobs_alike_in_both_places() {
    let jobs = [
        job("any", ""),
        job("main", "branches = ['main', 'pull/*']"),
        job("release", "tags = ['v*']"),
        job("all", "branches = ['*']\ntags = ['*']\nforks = true"),
        job("deploy", "deployment = true"),
    ]
    .concat();
    for node in [FILE, &jobs].map(|it| Node::new(it).unwrap()) {
        for (reference, expected) in [
            ("branch main", "any main all deploy"),
            ("branch v1", "any all deploy"),
            ("tag v1", "release all"),
            ("tag main", "all"),
            ("fork pull/1", "any all"),
        ] {
            assert_eq!(
                names(&node.plan(reference, Some(&jobs))).join(" "),
                expected,
                "{reference}"
            );
        }
    }
}

#[test]
fn a_push_shows_that_a_scheduled_job_cannot_need_a_deployment() {
    let jobs = [
        job("deploy", "deployment = true"),
        job("wait", "needs = ['deploy']"),
        job(
            "smoke",
            "needs = ['wait']\nbranches = ['main']\nschedule = '0 2 * * *'",
        ),
    ];
    let plan = Node::new(&jobs.concat()).unwrap().plan("branch main", None);
    assert!(plan[2].refusal.as_ref().unwrap().contains("no deployment"));
}

#[test]
fn jobs_follow_all_shards_of_their_needs() {
    let file = [
        job(
            "deploy",
            "needs = ['test', 'test']\ndeployment = true\nbranches = ['main']\ntags = ['*']",
        ),
        job("test", "needs = ['build']\nshards = 2"),
        job("build", ""),
        job("lint", ""),
        job("notify", "needs = ['lint']\nalways = true"),
    ]
    .concat();
    let node = Node::new(FILE).unwrap();
    let plan = node.plan("branch main", Some(&file));
    let lines = plan
        .iter()
        .map(|it| format!("{} {:?} {}\n", it.name, it.needs, it.needed_by_deployment));
    expect![[r#"
        build [] true
        test (1/2) ["build"] true
        test (2/2) ["build"] true
        deploy ["test (1/2)", "test (2/2)"] false
        lint [] false
        notify ["lint"] false
    "#]]
    .assert_eq(&String::from_iter(lines));
    let shard = plan[2]
        .spec(&push_id(), vec![JobId("B".into())], &read)
        .unwrap();
    assert_eq!(
        json!(["name", "shard", "push", "inputs"].map(|field| &shard.payload[field])),
        json!(["test (2/2)", { "index": 2, "count": 2 }, "P", ["B"]])
    );
    assert_eq!(
        plan[3]
            .spec(&push_id(), Vec::new(), &read)
            .unwrap()
            .losses_max,
        1
    );
    assert_eq!(
        node.plan("tag v1", Some(&file))[0]
            .spec(&push_id(), Vec::new(), &read)
            .unwrap_err(),
        r#"it needs "test", which does not run for the tag "v1""#
    );
}

#[test]
fn a_file_gets_only_what_its_own_ref_is_granted() {
    let requests = [
        ("secrets = ['KEY']", "secrets.KEY = SECRET"),
        ("secrets.OTHER = 'KEY2'", "secrets.KEY2 = SECRET"),
        ("labels = ['prod']", "labels = ['prod']"),
        ("size = 'large'", "sizes = ['large']"),
        ("network = 'public'", "networks = ['public']"),
        (
            "nested_virtualization = true",
            "nested_virtualization = true",
        ),
        ("checkout.submodules = true", "submodules = ['https://h/a']"),
        ("time_limit = '61m'", "time_limit = '61m'"),
        ("attempts_max = 4", "attempts_max = 4"),
        ("losses_max = 4", "attempts_max = 4"),
    ];
    let references = [
        ("branch main", "branches = ['main']"),
        ("branch pull/1", "branches = ['pull/*']"),
        ("tag main", "tags = ['*']"),
        ("fork pull/1", "forks = true"),
    ];
    for (granted_to, selector) in references {
        for (_, grant) in requests {
            let node = Node::new(&format!("{FILE}[[allow]]\n{selector}\n{grant}"));
            if selector.starts_with("forks") && grant.starts_with("secrets") {
                assert!(node.err().unwrap().contains("forks get no secrets"));
                continue;
            }
            let node = node.unwrap();
            for (reference, _) in references {
                for (request, needed) in requests {
                    assert_eq!(
                        node.spec(reference, request).is_ok(),
                        reference == granted_to && needed == grant,
                        "{request} for {reference}, with {grant} for {granted_to}"
                    );
                }
            }
        }
    }
}

#[test]
fn no_other_key_widens_a_grant() {
    let own = job("own", "secrets.OWN = SECRET\ncaches.tools = 'tools'");
    let node = Node::new(&format!(
        "{FILE}{own}[[allow]]\nbranches = ['*']\nforks = true\nlabels = ['open']\nsizes = ['small']"
    ))
    .unwrap();
    for (reference, keys, reason) in [
        ("branch a", "secrets.KEY = '/secret'", "not paths"),
        ("branch a", "secrets = ['OWN']", "the secret \"OWN\""),
        ("branch a", "labels = ['size:large']", "reserved"),
        ("branch a", "labels = ['mvm-ci.push']", "reserved"),
        (
            "branch a",
            "labels = ['open', 'prod']",
            "the label \"prod\"",
        ),
        ("branch a", "size = 'open'", "the size \"open\""),
        ("branch a", "caches.tools = 'a'", "belongs to"),
        ("branch a", "[[allow]]", "unknown key"),
        (
            "fork pull/1",
            "fork_labels = ['prod']",
            "the label \"prod\"",
        ),
        ("fork pull/1", "fork_labels = ['size:large']", "reserved"),
        ("fork pull/1", "secrets = ['OWN']", "forks = false"),
        ("fork pull/1", "deployment = true", "cannot have `forks`"),
    ] {
        let error = node.spec(reference, keys).unwrap_err();
        assert!(error.contains(reason), "{keys}: {error}");
    }
}

#[test]
fn limits_apply_to_a_job_that_asks_for_nothing() {
    let node = Node::new(&format!("{FILE}[[allow]]\nforks = true\nrequired_labels = ['open']\ntime_limit = '1m'\nattempts_max = 1")).unwrap();
    let spec = node.spec("fork pull/1", "fork_labels = []").unwrap();
    assert_eq!((spec.timeout_ms, spec.losses_max), (Some(60_000), 1));
    assert_eq!(spec.payload["nested_virtualization"], false);
    assert_eq!(Vec::from_iter(spec.labels), ["open"]);
    assert!(node.spec("branch a", "").unwrap().labels.is_empty());
}

#[test]
fn no_other_ref_escapes_required_labels() {
    let node = Node::new(&format!(
        "{FILE}[[allow]]\nbranches = ['main']\nrequired_labels = []\n\
         [[allow]]\nbranches = ['*']\nrequired_labels = ['open']\n\
         [[allow]]\ntags = ['v*']\nnetworks = ['public']"
    ))
    .unwrap();
    let labels = |reference| node.spec(reference, "").map(|it| Vec::from_iter(it.labels));
    assert!(labels("branch main").unwrap().is_empty());
    assert_eq!(labels("branch a").unwrap(), ["open"]);
    for reference in ["tag a", "tag v1", "fork pull/1"] {
        assert!(labels(reference).unwrap_err().contains("required_labels"));
    }
}

#[test]
fn optional_artifacts_are_kept_with_the_others() {
    let node = Node::new(FILE).unwrap();
    let keys = "artifacts = ['a']\noptional_artifacts = ['b']";
    let payload = node.spec("branch main", keys).unwrap().payload;
    assert_eq!(payload["artifacts"], json!(["a", "b"]));
    assert_eq!(payload["optional_artifacts"], json!(["b"]));
}

#[test]
fn the_secret_of_a_service_needs_a_grant_and_is_its_own() {
    let node = Node::new(&format!(
        "{FILE}[[allow]]\ntags = ['*']\nsecrets.KEY = SECRET"
    ))
    .unwrap();
    let keys = "services.db = { image = 'b', secrets.PASSWORD = 'KEY' }";
    let job = MachineJob::parse(&node.spec("tag v1", keys).unwrap().payload).unwrap();
    assert_eq!(
        json!(job.variables_of(Some("db"))),
        json!({ "PASSWORD": "newer" })
    );
    assert!(job.variables_of(None).is_empty());
    for (reference, keys, expected) in [
        ("branch main", keys, "may not use the secret"),
        ("fork pull/1", keys, "a fork gets no secrets"),
        (
            "tag v1",
            "services.db.image = 'b'\nsecrets.'db/A' = 'KEY'",
            "its own table",
        ),
        ("tag v1", "services.job.image = 'b'", "must be a host name"),
    ] {
        let error = node.spec(reference, keys).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn grants_add_up_and_secrets_are_read_at_each_use() {
    let node = Node::new(&format!(
        "{FILE}[[allow]]\ntags = ['*']\nsecrets = {{ KEY = SECRET, UNUSED = SECRET }}\n\
         [[allow]]\ntags = ['v*']\nsubmodules = ['https://h/a']\n\
         [[allow]]\ntags = ['v2']\nsecrets.KEY = 'Cargo.toml'"
    ))
    .unwrap();
    let keys =
        "secrets.TOKEN = 'KEY'\ncheckout.submodules = true\npull = true\ngrace_period = '2s'";
    let payload = node.spec("tag v1", keys).unwrap().payload;
    let fields = [
        "secret_environment",
        "submodule_sources",
        "pull",
        "grace_period_ms",
        "tag",
        "branch",
    ];
    assert_eq!(
        json!(fields.map(|field| &payload[field])),
        json!([{ "TOKEN": "newer" }, ["https://h/a"], true, 2000, "v1", null])
    );
    assert!(
        node.spec("tag v2", keys)
            .unwrap_err()
            .contains("several files")
    );
}

#[test]
fn a_configured_job_keeps_the_released_payload_and_needs_a_grant_for_submodules() {
    let node = Node::new(&(job("a", "") + &job("b", "checkout.submodules = true"))).unwrap();
    let plan = node.plan("branch main", None);
    assert_eq!(
        plan[0].spec(&push_id(), Vec::new(), &read).unwrap().payload,
        json!({
            "name": "a", "image": "a", "command": ["true"], "network": "none",
            "repository": "https://h/a/b", "revision": "abc", "branch": "main",
        })
    );
    assert!(plan[1].refusal.as_ref().unwrap().contains("submodules"));
}

#[test]
fn an_unusable_file_is_one_refused_job_beside_the_configured_ones() {
    let node = Node::new(
        &[
            FILE,
            &job("own", "shards = 1"),
            &job("release", "tags = ['v*']"),
        ]
        .concat(),
    )
    .unwrap();
    for file in [
        None,
        Some(job("OWN (1/1)", "")),
        Some(job("own", "shards = 1")),
        Some(job("release", "")),
        Some(job("release ", "")),
        Some(job("CI.toml", "")),
        Some(job("a", "shards = 63")),
        Some(job("a", &"#".repeat(JOBS_FILE_BYTES_MAX))),
        Some(format!("\"\\u0000{}\" = 1", "é".repeat(9000))),
        Some(format!("job = {}", "[".repeat(9000))),
    ] {
        let plan = node.plan("branch main", file.as_deref());
        assert_eq!(names(&plan), ["own (1/1)", "ci.toml"]);
        assert_eq!(plan[0].refusal, None);
        let error = plan[1].spec(&push_id(), Vec::new(), &read).unwrap_err();
        assert!(error.len() <= 1000 && !error.contains('\0'), "{error}");
        MachineJob::parse(&plan[1].placeholder(&push_id()).payload).unwrap();
    }
    assert_eq!(names(&node.plan("tag v1", None)), ["release"]);
}

#[test]
fn mistakes_in_a_file_have_their_line() {
    let files = [
        String::new(),
        "[job.test]".into(),
        "[[jobs]]".into(),
        "\n[[job]]\nname = 'a'".into(),
        job("a", "need = []"),
        job("a", "checkout.submodule = true"),
        job("a", "network = 'pubic'"),
        job("a", "needs = 'b'"),
        job("test", "") + &job("a", "needs = ['tests']"),
        job("a", "needs = ['b']") + &job("b", "needs = ['a']"),
        job("a", "shards = 2") + &job("A (2/2)", ""),
        job("a", "shards = 0"),
        job("a", "shards = 4000000000"),
        job("a", "always = true"),
        job("a", "deployment = true\nalways = true"),
        job("a", "tags = ['refs/tags/v1']"),
        job("a", "branches = ['!main']"),
        job("a", "grace_period = 'soon'"),
        job("a", "secrets = ['A']\nenvironment.A = ''"),
        job("a", "target = 'a'"),
        job("a", "deployment = true\ntarget = 'a b'"),
        job("a", "pull =\u{a0}true"),
        job("a", "name = '\u{a0}'"),
    ];
    let errors = files.map(|file| JobsFile::parse("f", file.as_bytes(), None).unwrap_err());
    expect![[r#"
        f:1: expected jobs; begin each with the line [[job]]
        f:1: expected jobs; begin each with the line [[job]]
        f:1: unknown key `jobs`; did you mean `job`?
        f:2: missing key `image`
        f:5: unknown key `need`; did you mean `needs`?
        f:5: unknown key `submodule`; did you mean `submodules`?
        f:5: unknown value `pubic`; did you mean `public`?
        f:5: invalid type: string "b", expected a list, such as ["a"]
        f:10: job "a": it needs "tests", which this file does not define; did you mean "test"?
        f:5: job "a": `needs` has a cycle: "a" -> "b" -> "a"
        f:7: job "A (2/2)": its name must be unique, ignoring case
        f:5: job "a": shards must be 1 to 64
        f:5: job "a": shards must be 1 to 64
        f:5: job "a": `always` has no effect without `needs`
        f:6: job "a": a deployment cannot have `always`
        f:5: job "a": write the tag "refs/tags/v1" without refs/tags/
        f:5: job "a": the pattern "!main" cannot be a negation or a regular expression; use *, ? and [...]
        f:5: job "a": grace_period: "soon" is not a duration such as 30ms, 1m 30s or 7d
        f:2: job "a": A is both a variable and a secret
        f:5: job "a": `target` needs deployment = true
        f:6: job "a": the target "a b" must have 1 to 100 letters, digits or any of -_./
        f:5: U+00A0 is a non-breaking or invisible space; use a plain one
        f:5: duplicate key"#]].assert_eq(&errors.join("\n"));
}

#[test]
fn literal_text_that_looks_special_gets_a_warning() {
    for (keys, count) in [
        (
            "environment.PATH = '$PATH:/x'\nartifacts = ['!dist/*.map']",
            2,
        ),
        ("environment.A = '^a$'\nartifacts = ['dist/[!a]*']", 0),
    ] {
        let file = JobsFile::parse("f", job("a", keys).as_bytes(), None).unwrap();
        assert_eq!(file.warnings(None).len(), count);
    }
}

#[test]
fn mistakes_in_the_permissions_are_named() {
    let grant = |keys: &str| format!("{FILE}[[allow]]\ntags = ['*']\n{keys}");
    for (settings, cause) in [
        ("jobs_file = '/etc/ci.toml'".into(), "repository's root"),
        ("jobs_file = '../ci.toml'".into(), "repository's root"),
        (format!("{FILE}{}", job("ci.toml", "")), "own status"),
        (format!("{FILE}[[allow]]"), "needs branches, tags or forks"),
        (job("a", "secrets = ['Cargo.toml']"), "VARIABLE"),
        (grant("secrets.KEY = 'missing'"), "allow.secrets.KEY"),
        (grant("labels = ['size:large']"), "reserved"),
        (grant("required_labels = ['']"), "label"),
        (grant("time_limit = 'long'"), "time_limit"),
        (grant("branches = ['[']"), "branch pattern"),
    ] {
        let error = Node::new(&settings).err().unwrap();
        assert!(error.contains(cause), "{error}");
    }
}

#[test]
fn the_manual_has_the_schema_its_keys_and_a_valid_example() {
    let schema = schemars::schema_for!(Document);
    let text = serde_json::to_string_pretty(&schema).unwrap();
    expect_file!["../../../../docs/job-file.schema.json"].assert_eq(&format!("{text}\n"));
    let known = schema.as_value()["$defs"]["Job"]["properties"].as_object();
    let section = PAGE.split("\n## ").find(|it| it.starts_with("Job keys"));
    let listed = section
        .unwrap()
        .lines()
        .filter_map(|line| line.strip_prefix("| `")?.split('`').next());
    assert_eq!(
        BTreeSet::from_iter(listed),
        BTreeSet::from_iter(known.unwrap().keys().map(String::as_str))
    );
    let example = PAGE.split("```").find_map(|it| it.strip_prefix("toml"));
    JobsFile::parse("example", example.unwrap().as_bytes(), None).unwrap();
}
