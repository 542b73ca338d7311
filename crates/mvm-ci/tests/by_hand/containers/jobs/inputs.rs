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
        "mkdir out; echo 'echo tool ran' >out/tool; chmod +x out/tool; seq 99999 >out/data; \
         ln -s tool out/link",
    );
    let script = "out/link; test -L out/link; test ! -x out/data; seq 99999 | cmp - out/data";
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

#[test]
fn a_job_replaces_the_files_of_its_need_also_after_a_rerun_of_that() {
    let ci = Ci::start("");
    let fields = json!({ "name": "build", "artifacts": ["out"] });
    let script = "mkdir -p out/c; echo built | tee out/a out/b out/c/x out/d";
    let [build, again] = [(); 2].map(|()| ci.submit_fields(fields.clone(), script));
    let [sign, pack] = [
        "rm -r out; mkdir -p out/d; echo signed | tee out/a out/c out/d/x",
        "rm -r out/*; echo packed >out/a",
    ]
    .map(|script| ci.submit(&["--needs", &build, "--artifact", "out"], script));
    for build in [&build, &again] {
        let deploy = ci.submit(
            &["--needs", build, "--needs", &sign],
            "echo $(cat out/[abc] out/d/x)",
        );
        assert_has(
            &ci.ends(&deploy, "completed"),
            &["signed built signed signed"],
        );
    }
    let both = ci.submit(
        &["--needs", &build, "--needs", &sign, "--needs", &pack],
        "true",
    );
    assert_has(&ci.ends(&both, "failed"), &["conflicts with"]);
}

#[test]
fn a_stopping_worker_says_why_it_ends_a_job() {
    let ci = Ci::start_with(0, "");
    let worker = remote_worker(&ci);
    let id = ci.submit(&[], "echo ready; sleep 999");
    ci.wait_for_output(&id, "ready");
    shell(ci.project.path(), &format!("kill {}", worker.0.id()));
    ci.wait("the log has the cause", || {
        ci.job(&["logs", &id, "--attempt", "1"], 0)
            .contains("its worker or node is stopping")
    });
}
