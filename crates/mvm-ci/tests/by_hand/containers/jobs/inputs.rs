//! Artifacts pass from job to job, between a node and a remote worker.

use super::*;

fn remote_worker(ci: &Ci) -> Daemon {
    let command = format!(
        "worker --server {} --config worker.toml --data-dir worker --label remote",
        ci.server
    );
    spawn(&ci.project, &Vec::from_iter(command.split(' ')))
}

#[test]
fn a_job_gets_what_its_needs_kept_or_does_not_run() {
    let ci = Ci::start("");
    let worker = remote_worker(&ci);
    let build = ci.submit(
        &["--label", "remote", "--artifact", "out"],
        "mkdir out; echo 'echo tool ran' >out/tool; chmod +x out/tool; seq 99999 >out/data",
    );
    let script = "out/tool; test ! -x out/data; seq 99999 | cmp - out/data";
    let flags = ["--label", "remote", "--needs", &build, "--artifact", "core"];
    let test = ci.submit(&flags, script);
    assert_has(&ci.ends(&test, "completed"), &["tool ran"]);

    drop(worker);
    let deploy = ci.submit(&["--needs", &build, "--needs", &test], script);
    assert_has(
        &ci.ends(&deploy, "completed"),
        &["tool ran", "no file matched"],
    );

    fs::remove_file(ci.path(&format!("data/artifacts/{build}/1/out/data"))).unwrap();
    let late = ci.submit(&["--needs", &build], "true");
    assert_has(&ci.ends(&late, "failed"), &[&build, "run that job again"]);
}

#[test]
fn a_long_cleanup_after_a_cancellation_ends_and_its_artifacts_arrive() {
    let ci = Ci::start_with(0, "");
    let _worker = remote_worker(&ci);
    // It outlasts two leases, and the time that the leader gives other jobs.
    let id = ci.submit(
        &["--grace-period", "5m", "--artifact", "state"],
        "trap 'sleep 35; touch state; exit 0' TERM; echo ready; sleep 999 & wait",
    );
    ci.wait_for_output(&id, "ready");
    ci.job(&["cancel", &id], 0);
    ci.ends(&id, "cancelled");
    assert_has(&ci.job(&["artifacts", &id], 0), &["state"]);
}
