//! Running a job again.

use super::*;

#[test]
fn a_rerun_of_a_shard_repeats_the_merge_and_starts_the_deployment() {
    let team = team(
        UNPOLLED,
        &[
            ("test", "shards = 2\nartifacts = ['runs']"),
            (
                "merge",
                "needs = ['test']\nalways = true\nreport = 'a.html'",
            ),
            ("ship", "needs = ['merge']\ndeployment = true"),
        ],
    );
    team.push("main", "0", "a");
    let shards = ["test (1/2) a", "test (2/2) a"];
    let failed = team.take(shards);
    let no_verdict = json!({ "report": "failed", "error": "exit code 3", "permanent": false });
    failed
        .iter()
        .for_each(|shard| team.close(shard, &no_verdict));
    let merge = team.run("merge a", &success());
    team.take([]);
    assert_eq!(
        team.link("merge", "a", "success"),
        format!("{}/report", id(&merge))
    );
    assert!(
        team.described("ship", "error")
            .contains("it needs test (1/2)")
    );
    team.refuses(&team.link("ship", "a", "error"), "again first");

    let new = failed
        .each_ref()
        .map(|shard| team.rerun(id(shard), false).json()["id"].take());
    assert_eq!(
        team.rerun(id(&failed[0]), false).json()["id"],
        new[0],
        "a double click"
    );
    team.link("merge", "a", "pending");
    team.take(shards)
        .iter()
        .for_each(|shard| team.close(shard, &success()));
    let again = team.run("merge a", &success());
    assert_eq!(again["payload"]["inputs"], json!(new));
    assert_eq!(again["payload"]["push"], merge["payload"]["push"]);
    let ship = team.run("ship a", &success());
    assert_eq!(team.link("ship", "a", "success"), id(&ship));
    assert_eq!(team.link("test (2/2)", "a", "success"), new[1]);
}

#[test]
fn a_push_with_a_violation_does_not_pass_after_a_rerun() {
    let team = team(UNPOLLED, &[("test", "shards = 2")]);
    team.push("main", "0", "a");
    let [bad, good] = team.take(["test (1/2) a", "test (2/2) a"]);
    team.close(&bad, &failure());
    team.close(&good, &success());
    team.rerun(id(&bad), false);
    team.run("test (1/2) a", &success());
    assert_eq!(team.link("test (1/2)", "a", "failure"), id(&bad));
    assert!(!team.shows("/pushes", &[id(&bad)]).contains("state passed"));
}

#[test]
fn a_rerun_has_the_current_secret_and_takes_over_the_status() {
    let team = team(UNPOLLED, &[("test", "secrets.KEY = 'key'")]);
    team.push("main", "0", "a");
    let [old] = team.take(["test a"]);
    team.refuses(id(&old), "has not ended");
    team.forge.lock().unwrap().refused_name = Some("mvm-ci/test");
    team.close(&old, &failure());
    team.until("the old report is delayed", |forge| forge.refused > 0);
    fs::write(team.cluster.directory().join("key"), "renewed").unwrap();
    team.forge.lock().unwrap().refused_name = None;
    let retry = || {
        let path = format!("/api/v1/jobs/{}/retry", id(&old));
        team.call_with("POST", &path, &[("idempotency-key", "once")], "{}")
            .json()["id"]
            .take()
    };
    let new = retry();
    assert_eq!(team.link("test", "a", "pending"), new);
    let claim = team.run("test a", &success());
    assert_eq!(claim["payload"]["secret_environment"]["KEY"], "renewed");
    assert_eq!(retry(), new, "a repeated request");
    assert_eq!(
        team.post(&format!("jobs/{}/retry", id(&old)), &json!({}))
            .status,
        409,
        "it has passed since"
    );

    let shown = team.job(id(&claim));
    let mut imitation = json!({ "kind": "machine", "payload": shown["payload"] });
    team.post("jobs", &imitation);
    team.rerun(id(&team.run("test a", &failure())), false);
    assert_eq!(team.take(["test a"])[0]["payload"], shown["payload"]);
    imitation["idempotency_key"] = json!(
        shown["idempotency_key"]
            .as_str()
            .unwrap()
            .replace(id(&old), id(&claim))
    );
    assert_eq!(team.post("jobs", &imitation).status, 400);
}

#[test]
fn an_interrupted_push_or_rerun_is_completed_and_gets_all_its_statuses() {
    let team = team(
        UNPOLLED,
        &[("test", ""), ("docs", "needs = ['test']\nlabels = ['web']")],
    );
    // The queue has room for the label sets of the tasks and of `test`, so a task fails halfway.
    let fill = |label: usize| {
        team.post(
            "jobs",
            &json!({ "kind": "x", "payload": {}, "labels": [format!("l{label}")] }),
        )
        .json()
    };
    let fillers = Vec::from_iter((2..mvm_queue_core::LANES_MAX).map(fill));
    let cancel = |job: &str| team.post(&format!("jobs/{job}/cancel"), &json!({}));
    let interrupted = |kind: &str| {
        team.until_job("the task fails", |task| {
            task["payload"]["task"] == kind && task["error"].is_string()
        })
    };
    team.move_branch("main", "a");
    team.send("hush", &push("main", "0", "a"));
    interrupted("dispatch");
    team.move_branch("main", "b");
    team.send("hush", &push("main", "a", "b"));
    team.until_job("the push is superseded", |job| job["state"] == "cancelled");
    cancel(id(&fillers[0]));
    team.until("the old commit has both statuses", |forge| {
        forge
            .statuses
            .iter()
            .filter(|(commit, it)| commit.starts_with('a') && it["state"] == "error")
            .count()
            == 2
    });

    let jobs = team.deliver(&push("main", "a", "b"));
    let test = jobs[0].as_str().unwrap();
    cancel(test);
    team.until_job("its dependent has ended", |job| {
        job["id"] == jobs[1] && job["state"] == "cancelled"
    });
    fill(0);
    std::thread::scope(|scope| {
        scope.spawn(|| team.rerun(test, false));
        interrupted("rerun");
        cancel(id(&fillers[1]));
    });
    team.described("test", "pending");
    team.described("docs", "pending");
    let is_waiting = |job: &&Value| job["kind"] == "machine" && job["state"] == "pending";
    assert_eq!(team.all_jobs().iter().filter(is_waiting).count(), 2);
}

#[test]
fn a_waiting_deployment_follows_a_rerun_and_a_deleted_one_is_not_repeated() {
    let team = team(
        UNPOLLED,
        &[("test", ""), ("ship", SHIP), ("smoke", "needs = ['ship']")],
    );
    team.push("main", "0", "a");
    let test = team.run("test a", &success());
    team.rerun(id(&test), false);
    team.run("test a", &failure());
    team.take([]);
    team.rerun(id(&test), false);
    let [_, ship, smoke] = ["test a", "ship a", "smoke a"].map(|job| team.run(job, &success()));
    team.settle();
    team.ask("DELETE", &format!("jobs/{}", id(&ship)), "");
    team.refuses(id(&smoke), "would run too");
}

#[test]
fn a_deleted_build_runs_again_with_the_jobs_that_used_it() {
    let team = team(
        UNPOLLED,
        &[
            ("build", "artifacts = ['app']"),
            ("test", "needs = ['build']\nartifacts = ['app']"),
            ("ship", SHIP),
        ],
    );
    team.push("main", "0", "a");
    let run_all = || ["build a", "test a", "ship a"].map(|job| team.run(job, &success()));
    let [build, _, ship] = run_all();
    team.settle();
    team.ask("DELETE", &format!("jobs/{}", id(&build)), "");
    team.rerun(id(&ship), false);
    let [build, test, ship] = run_all();
    assert_eq!(ship["payload"]["inputs"], json!([id(&build), id(&test)]));
}
