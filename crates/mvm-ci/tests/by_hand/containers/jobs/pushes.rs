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
