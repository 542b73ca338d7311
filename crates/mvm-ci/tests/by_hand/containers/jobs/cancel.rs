//! SIGTERM and the grace period.

use super::*;

#[test]
fn a_cancelled_job_cleans_up_and_keeps_its_artifacts_but_no_cache() {
    let ci = Ci::start("");
    // The outer shell exits with 0 first. The inner one waits for a child in another session.
    // Its trap waits until init has reaped the outer shell and a daemon.
    let script = r#"trap 'exit 0' TERM
        export daemon=$(setsid sh -c 'echo $$; exec sleep 999 >/dev/null' &)
        sh -c 'trap "while kill -0 $PPID || kill -0 $daemon; do :; done 2>&-; echo cleaned | tee log" TERM
            setsid sh -c "echo started; exec sleep 999"; true' &
        wait"#;
    let fields = json!({
        "branch": "main", "artifacts": ["log"], "caches": { "a": "a" }, "grace_period_ms": 600_000,
    });
    let id = ci.submit_fields(fields, script);
    ci.wait_for_output(&id, "started");
    ci.job(&["cancel", &id], 0);
    assert_has(&ci.ends(&id, "cancelled"), &["sending SIGTERM", "cleaned"]);
    assert_has(&ci.job(&["artifacts", &id], 0), &["log"]);
    assert!(!ci.project.path().join("data/caches").exists());
}

#[test]
fn sigkill_follows_the_grace_period_and_the_time_limit() {
    let ci = Ci::start("");
    let script = "trap '' TERM; echo started | tee log; sleep 999";
    let late = ci.submit(&["--time-limit", "5s", "--grace-period", "10m"], script);
    let id = ci.submit(&["--grace-period", "1s", "--artifact", "log"], script);
    ci.wait_for_output(&id, "started");
    ci.job(&["cancel", &id], 0);
    assert_has(
        &ci.ends(&id, "cancelled"),
        &["after 1s; sending SIGKILL", "kept 1 artifact"],
    );
    assert_has(
        &ci.ends(&late, "failed"),
        &["the time limit is over; sending SIGTERM", "timeout"],
    );
}
