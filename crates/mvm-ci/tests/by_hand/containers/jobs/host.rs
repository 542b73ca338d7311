//! Which jobs a host takes, and that no job harms it.

use rustix::process::{Pid, Signal, kill_process};

use super::*;

/// Returns the QEMU processes of a node's jobs.
fn machines(ci: &Ci) -> Vec<Pid> {
    let running = fs::canonicalize(ci.path("data/running")).unwrap();
    let processes = fs::read_dir("/proc").unwrap().flatten().filter(|process| {
        fs::read_link(process.path().join("cwd")).is_ok_and(|folder| folder.starts_with(&running))
            && fs::read_link(process.path().join("exe"))
                .is_ok_and(|program| program.to_string_lossy().contains("qemu"))
    });
    processes
        .filter_map(|process| Pid::from_raw(process.file_name().to_str()?.parse().ok()?))
        .collect()
}

#[test]
fn a_killed_machine_is_a_lost_attempt_and_a_killed_node_leaves_no_machine() {
    let mut ci = Ci::start("");
    let id = ci.submit(&[], "echo run $MVM_CI_ATTEMPT; sleep 999");
    ci.wait_for_output(&id, "run 1");
    kill_process(machines(&ci)[0], Signal::KILL).unwrap();
    ci.wait_for_output(&id, "run 2");
    let job = &ci.show(&id)["job"];
    assert_eq!((&job["losses"], &job["failures"]), (&json!(1), &json!(0)));
    let has_files =
        |ci: &Ci| !shell(ci.project.path(), "find data/running -type f || true").is_empty();
    assert!(has_files(&ci));
    ci.node.0.kill().unwrap();
    ci.wait("the machine and its disks are gone", || {
        machines(&ci).is_empty() && !has_files(&ci)
    });
}

#[test]
fn a_remote_worker_takes_only_its_kinds_and_sizes() {
    // The disk is sparse, and too large for a checkout that reads all of it.
    let ci = Ci::start_with(
        0,
        "host_jobs = false\nsizes.two = { cpus = 2, memory_mib = 256, disk_mib = 131072 }",
    );
    let _worker = spawn(
        &ci.project,
        &[
            "worker",
            "--server",
            &ci.server,
            "--config",
            "worker.toml",
            "--data-dir",
            "worker",
        ],
    );
    let others = [
        ci.job(&["submit", "--", "true"], 0),
        ci.submit(&["--size", "huge"], "true"),
    ];
    let flags = [
        "--size",
        "two",
        "--repo",
        &ci.path("repo"),
        "--artifact",
        "folder",
    ];
    let id = ci.submit(&flags, "echo cpus: $(nproc)");
    assert_has(&ci.ends(&id, "completed"), &["cpus: 2"]);
    assert_has(&ci.job(&["artifacts", &id], 0), &["folder/file"]);
    for id in others {
        assert_eq!(ci.show(id.trim())["job"]["attempts"], 0);
    }
}

#[test]
fn a_host_without_room_claims_nothing() {
    let ci = Ci::start("reserve_mib = 4000000000");
    let id = ci.submit(&[], "true");
    ci.wait("two trials fail", || {
        ci.log().matches("machines.reserve_mib").count() > 1
    });
    ci.wait("the cluster's status has the reason", || {
        let status = ci
            .project
            .command(&["cluster", "--server", &ci.server, "status"])
            .output()
            .unwrap();
        String::from_utf8_lossy(&status.stdout)
            .split_once("cannot run jobs: ")
            .is_some_and(|(_, reason)| reason.contains("machines.reserve_mib"))
    });
    assert_eq!(ci.show(&id)["job"]["attempts"], 0);
}

#[test]
fn a_worker_without_git_does_not_start() {
    let ci = Ci::start_with(0, "");
    let mut worker = ci.project.command(&[
        "worker",
        "--server",
        &ci.server,
        "--config",
        "worker.toml",
        "--data-dir",
        "worker",
    ]);
    let output = worker.env("PATH", ci.path("repo")).output().unwrap();
    assert_has(
        &String::from_utf8_lossy(&output.stderr),
        &["install the package git"],
    );
}

#[test]
fn a_host_that_requires_kvm_never_emulates() {
    let ci = Ci::start("require_kvm = true");
    let id = ci.submit(
        &[],
        "grep kvm-clock /sys/devices/system/clocksource/*/available_clocksource",
    );
    let is_claimed = || ci.show(&id)["job"]["attempts"] != 0;
    ci.wait("the trial ends", || {
        is_claimed()
            || ci
                .log()
                .contains("require_kvm is set, but KVM does not work")
    });
    if is_claimed() {
        ci.ends(&id, "completed");
    }
}

#[test]
fn a_job_sees_no_nested_virtualization() {
    let ci = Ci::start("");
    let id = ci.submit(&[], "test $(grep -cwE 'svm|vmx' /proc/cpuinfo) = 0");
    ci.ends(&id, "completed");
}

#[test]
fn a_host_can_give_jobs_the_nested_virtualization_of_other_machines() {
    const SCRIPT: &str = "echo extensions=$(grep -cwE 'svm|vmx' /proc/cpuinfo)";
    let ci = Ci::start("nested_virtualization = true");
    let job = ci.ends(&ci.submit(&[], SCRIPT), "completed");
    ci.project.write("plain.toml", "[machines.plain]");
    ci.project.write(
        "plain.py",
        &format!("assert plain.succeed({SCRIPT:?}) in {job:?}"),
    );
    ci.project.check(&["test", "plain.toml"], 0);
    let hidden = ci.submit_fields(json!({ "nested_virtualization": false }), SCRIPT);
    assert_has(&ci.ends(&hidden, "completed"), &["extensions=0"]);
    let id = ci.submit(&["--nested-virtualization"], "true <>/dev/kvm");
    if job.contains("extensions=0") {
        assert_has(&ci.ends(&id, "failed"), &["there is no /dev/kvm"]);
    } else {
        ci.ends(&id, "completed");
    }
}

fn check_neighbour_survives(output_mib: u64) {
    let ci = Ci::start("");
    let patient = ["--time-limit", "140m"];
    let neighbour = ci.submit(
        &patient,
        "echo ready; while echo written >file; do sleep 1; done",
    );
    ci.wait_for_output(&neighbour, "ready");
    assert_has(
        &ci.ends(&ci.submit(&[], "dd if=/dev/zero of=big bs=1M"), "failed"),
        &["No space left"],
    );
    ci.ends(
        &ci.submit(
            &["--time-limit", "5s"],
            "set +e; f() { f | f & sleep 999; }; f",
        ),
        "failed",
    );
    let flood = ci.submit(
        &patient,
        &format!("dd if=/dev/zero bs=1M count={output_mib}; echo; echo last line"),
    );
    ci.job(&["wait", &flood], 0);
    assert_has(
        &ci.ends(&flood, "completed").replace('\0', ""),
        &["bytes are left out", "last line"],
    );
    assert!(mvm_job_core::retention::used_bytes(ci.path("data/outputs").as_ref()) < 36 << 20);
    let status = fs::read_to_string(format!("/proc/{}/status", ci.node.0.id())).unwrap();
    let peak_kib: u64 = status
        .split_once("VmHWM:")
        .unwrap()
        .1
        .split_whitespace()
        .next()
        .unwrap()
        .parse()
        .unwrap();
    assert!(peak_kib < 500 << 10, "{status}");
    let job = &ci.show(&neighbour)["job"];
    assert_eq!(
        (&job["state"], &job["attempts"]),
        (&json!("in_progress"), &json!(1))
    );
    ci.job(&["cancel", &neighbour], 0);
    ci.ends(&neighbour, "cancelled");
    assert_eq!(machines(&ci), []);
}

#[test]
fn a_fork_bomb_a_full_disk_and_a_flood_of_output_harm_no_neighbour() {
    check_neighbour_survives(40);
}

/// The output is about twice the memory that the node may use.
#[test]
#[ignore = "an emulated guest prints for minutes"]
fn a_gigabyte_of_output_harms_no_neighbour() {
    check_neighbour_survives(954);
}

#[test]
#[ignore = "an emulated guest prints for many minutes"]
fn ten_gigabytes_of_output_harm_no_neighbour() {
    check_neighbour_survives(9_537);
}
