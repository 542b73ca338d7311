//! Pull requests, paths and manual starts, with a real Gitea.

use super::*;
use crate::gitea::Gitea;

const JOBS_FILE: &str = r#"
[[job]]
name = "test"
image = "$IMAGE"
branches = ["main"]
pull_requests = ["main"]
paths = ["src", "!**/*.md"]
checkout = { history = true }
command = """
echo request $MVM_CI_PULL_REQUEST into $MVM_CI_BASE_BRANCH at $MVM_CI_BASE_COMMIT.
cat .git/refs/remotes/origin/main || true
test ! -e src/bug
"""

[[job]]
name = "ship"
image = "$IMAGE"
branches = ["main"]
manual = true
deployment = true
command = "echo started by $MVM_CI_STARTED_BY."
"#;

#[test]
#[ignore = "needs Gitea, which it installs from conda-forge"]
fn paths_requests_and_a_manual_start_decide_what_runs() {
    let directory = tempfile::tempdir().unwrap();
    let gitea = Gitea::start(directory.path(), free_ports(1)[0]);
    let ci = Ci::start(&(gitea.repository() + "jobs_file = '.mvm-ci.toml'\npoll_interval = '10s'"));
    gitea.add_webhook(&ci.server);
    let clone = directory.path().join("clone");
    let push = |branch: &str, script: &str| {
        shell(&clone, script);
        gitea.push("team", branch, "")
    };
    let job_of = |commit: &str, name: &str, state: &str| {
        let link = gitea.wait_for_status_of(name, commit, state);
        link.rsplit('/').next().unwrap().to_owned()
    };
    let runs = |commit: &str| ci.ends(&job_of(commit, "test", "success"), "completed");
    let is_skipped = |commit: &str| {
        let shown = ci.show(&job_of(commit, "test", "success"));
        assert_has(shown["job"]["error"].as_str().unwrap(), &["skipped"]);
    };

    let jobs = JOBS_FILE.replace("$IMAGE", &ci.path("image.tar"));
    fs::write(clone.join(".mvm-ci.toml"), jobs).unwrap();
    let first = push("main", "mkdir src; echo a >src/a; echo b >'src/é \"b'");
    runs(&first);
    is_skipped(&push("main", "echo a >src/notes.md"));
    runs(&push("main", "mv src/é* moved"));
    runs(&push("main", "ln -sf ../moved src/a; echo b >src/notes.md"));
    runs(&push("main", "rm src/a; mkdir src/new; echo a >src/new/a"));
    job_of(&push("main", "touch src/bug"), "test", "failure");
    job_of(&push("main", "touch README"), "test", "failure");
    runs(&push("main", "rm src/bug"));
    let base = push("main", "echo >>.mvm-ci.toml");
    runs(&base);

    let started = ci.job(&["start", &job_of(&first, "ship", "pending")], 0);
    assert_has(
        &ci.ends(started.trim(), "completed"),
        &["started by local."],
    );

    let harmless = push("topic", "echo b >README");
    let request = json!({ "title": "a change", "head": "topic", "base": "main" });
    gitea.post("repos/team/app/pulls", &request);
    is_skipped(&harmless);
    let output = runs(&push("topic", "echo b >src/a"));
    assert_has(
        &output,
        &[&format!("request 1 into main at {base}.\n{base}")],
    );
    runs(&push("topic", "echo c >README"));

    gitea.set_branch("team", "other", &base);
    let retargeted = push("second", "echo c >src/a");
    let request = json!({ "title": "a change", "head": "second", "base": "other" });
    gitea.post("repos/team/app/pulls", &request);
    gitea.patch("repos/team/app/pulls/2", &json!({ "base": "main" }));
    assert_has(&runs(&retargeted), &["request 2 into main"]);

    // Gitea sends no event when it moves a request off a merged base.
    let stacked = push("third", "echo d >src/a");
    let request = json!({ "title": "a change", "head": "third", "base": "second" });
    gitea.post("repos/team/app/pulls", &request);
    let merge = json!({ "Do": "merge", "delete_branch_after_merge": true });
    gitea.post("repos/team/app/pulls/2/merge", &merge);
    assert_has(&runs(&stacked), &["request 3 into main"]);
}
