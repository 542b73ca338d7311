//! From `git push` to the commit's status, with a real Gitea.

use super::*;
use crate::gitea::Gitea;

#[test]
#[ignore = "needs Gitea, which it installs from conda-forge"]
fn pushes_and_pull_requests_get_their_statuses() {
    let folder = tempfile::tempdir().unwrap();
    let gitea = Gitea::start(folder.path(), free_ports(1)[0]);
    let job = "[[repository.job]]\nname = 'test'\nimage = '$PROJECT/image.tar'\ncommand = '. ./ci.sh'\nsecrets.KEY = 'repo/folder/file'";
    let ci = Ci::start(&(gitea.repository() + job));
    gitea.add_webhook(&ci.server);
    let job_of = |commit: &str, state| {
        gitea
            .wait_for_status(commit, state)
            .strip_prefix("https://ci.example/jobs/")
            .unwrap()
            .to_owned()
    };
    let show = "echo \"branch: $MVM_CI_BRANCH, key: $KEY.\"; env; cat .git/config .git/FETCH_HEAD";

    for branch in ["main", "--upload-pack=x", "$(id)"] {
        let commit = gitea.push("team", branch, show);
        let output = ci.ends(&job_of(&commit, "success"), "completed");
        assert_has(
            &output,
            &[
                &format!("branch: {branch}, key: ***."),
                &format!("MVM_CI_COMMIT={commit}"),
            ],
        );
        assert!(!output.contains(&gitea.token));
    }

    let slow = gitea.push("team", "main", "echo running; sleep 999");
    ci.wait_for_output(&job_of(&slow, "pending"), "running");
    job_of(&gitea.push("team", "main", "exit 1"), "failure");
    assert_has(
        &ci.ends(&job_of(&slow, "error"), "cancelled"),
        &["superseded by a newer push"],
    );

    let secret = folder.path().join("secret");
    let push_unheard = || {
        let refusals = || ci.log().matches("refused a webhook").count();
        let (right, before) = (fs::read(&secret).unwrap(), refusals());
        fs::write(&secret, "wrong").unwrap();
        let commit = gitea.push("team", "reset", "true");
        ci.wait("the webhook is refused", || refusals() > before);
        fs::write(&secret, right).unwrap();
        commit
    };
    let old = push_unheard();
    job_of(&gitea.push("team", "reset", "true"), "success");
    push_unheard();
    gitea.set_branch("team", "reset", &old);
    job_of(&old, "success");

    gitea.post("orgs", &json!({ "username": "other" }));
    gitea.post("repos/team/app/forks", &json!({ "organization": "other" }));
    let first = gitea.push("other", "main", "sleep 999");
    gitea.post(
        "repos/team/app/pulls",
        &json!({ "title": "a change", "head": "other:main", "base": "main" }),
    );
    job_of(&first, "pending");
    let second = gitea.push("other", "main", show);
    assert_has(
        &ci.ends(&job_of(&second, "success"), "completed"),
        &["branch: pull/1, key: ."],
    );
    job_of(&first, "error");
}

const JOBS_FILE: &str = r#"
[[job]]
name = "build"
image = "$IMAGE"
command = "echo built from $MVM_CI_COMMIT > program"
artifacts = ["program"]

[[job]]
name = "test"
image = "$IMAGE"
needs = ["build"]
command = "cat program"

[[job]]
name = "notify"
image = "$IMAGE"
needs = ["build"]
always = true
command = "echo $MVM_CI_NEEDS_RESULT: $MVM_CI_NEEDS at $MVM_CI_JOBS_URL"

[[job]]
name = "release"
image = "$IMAGE"
tags = ["v*"]
secrets = ["KEY"]
command = "echo $MVM_CI_TAG is $MVM_CI_COMMIT, key: $KEY"
"#;

#[test]
#[ignore = "needs Gitea, which it installs from conda-forge"]
fn branches_tags_and_forks_get_the_jobs_of_their_file() {
    let directory = tempfile::tempdir().unwrap();
    let gitea = Gitea::start(directory.path(), free_ports(1)[0]);
    let settings = "jobs_file = '.mvm-ci.toml'\n\
                    [[repository.allow]]\ntags = ['v*']\nsecrets.KEY = 'repo/folder/file'";
    let ci = Ci::start(&(gitea.repository() + settings));
    gitea.add_webhook(&ci.server);
    let push = |owner: &str, jobs: &str| {
        let jobs = jobs.replace("$IMAGE", &ci.path("image.tar"));
        fs::write(directory.path().join("clone/.mvm-ci.toml"), jobs).unwrap();
        gitea.push(owner, "main", "")
    };
    let job_of = |commit: &str, name: &str, state: &str| {
        let link = gitea.wait_for_status_of(name, commit, state);
        link.rsplit('/').next().unwrap().to_owned()
    };
    let prints = |commit: &str, name: &str, text: &str| {
        let output = ci.ends(&job_of(commit, name, "success"), "completed");
        assert_has(&output, &[text]);
    };
    let is_refused = |commit: &str, name: &str, text: &str| {
        let shown = ci.show(&job_of(commit, name, "error"));
        assert_has(shown["job"]["error"].as_str().unwrap(), &[text]);
    };

    let missing = gitea.push("team", "main", "");
    is_refused(&missing, ".mvm-ci.toml", ".mvm-ci.toml");
    let invalid = push("team", &JOBS_FILE.replace("needs", "neds"));
    is_refused(&invalid, ".mvm-ci.toml", "neds");
    let commit = push("team", JOBS_FILE);
    prints(&commit, "test", &format!("built from {commit}"));
    let build = job_of(&commit, "build", "success");
    let results = format!("success: success {build} build at https://ci.example/jobs\n");
    prints(&commit, "notify", &results);

    // An annotated tag has an id of its own, which is not the commit's.
    gitea.git(&["tag", "--message", "a release", "v1"]);
    gitea.push_ref("team", "refs/tags/v1");
    prints(&commit, "release", &format!("v1 is {commit}, key: ***"));

    gitea.post("orgs", &json!({ "username": "other" }));
    gitea.post("repos/team/app/forks", &json!({ "organization": "other" }));
    let changed = JOBS_FILE.replace("built", "forked");
    let fork = push("other", &changed.replace("tags = [\"v*\"]", "forks = true"));
    gitea.post(
        "repos/team/app/pulls",
        &json!({ "title": "a change", "head": "other:main", "base": "main" }),
    );
    prints(&fork, "test", &format!("forked from {fork}"));
    is_refused(&fork, "release", "secret");
}
