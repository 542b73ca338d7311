//! A node on a disk that fills up refuses with 507 before anything breaks, and goes on when there is room again.

use std::{env, fs::File, process::Command};

use rustix::fs::{FallocateFlags, fallocate, statvfs};
use serde_json::json;

use crate::{
    cluster::{Cluster, wait},
    exposition::Exposition,
    support::{Answer, get, new_job, post_json},
};

/// Set in this program when it is started again, with its temporary files on a small disk.
const ON_SMALL_DISK: &str = "MVM_NODE_TEST_SMALL_DISK";
const MIB: u64 = 1 << 20;

/// Runs a command with a small disk of its own for temporary files.
fn on_small_disk(command: &[&str]) -> Option<std::process::Output> {
    let folder = tempfile::tempdir().unwrap();
    let script = "mount -t tmpfs -o size=256m none \"$TMPDIR\" && exec \"$@\"";
    Command::new("unshare")
        .args(["--map-root-user", "--mount", "sh", "-c", script, "sh"])
        .args(command)
        .env("TMPDIR", folder.path())
        .env(ON_SMALL_DISK, "1")
        .output()
        .ok()
}

#[test]
fn little_room_is_refused_before_anything_breaks() {
    run_on_small_disk(
        "room::little_room_is_refused_before_anything_breaks",
        fill_and_empty,
    );
}

#[test]
fn jobs_are_accepted_again_once_those_that_filled_the_disk_are_pruned() {
    let test = "room::jobs_are_accepted_again_once_those_that_filled_the_disk_are_pruned";
    run_on_small_disk(test, fill_and_prune);
}

#[test]
fn old_backups_give_way_to_the_queue() {
    run_on_small_disk("room::old_backups_give_way_to_the_queue", fill_with_backups);
}

/// Starts this program again for the one test, which then runs `body`.
fn run_on_small_disk(test: &str, body: fn()) {
    if env::var_os(ON_SMALL_DISK).is_some() {
        return body();
    }
    if !on_small_disk(&["true"]).is_some_and(|tried| tried.status.success()) {
        return eprintln!("skipped: this host does not let us mount a file system");
    }
    let program = env::current_exe().unwrap();
    let ended = on_small_disk(&[program.to_str().unwrap(), "--exact", test]).unwrap();
    let said = String::from_utf8_lossy(&ended.stdout);
    assert!(said.contains("1 passed"), "{said}");
}

#[track_caller]
fn wait_status(status: u16, ask: impl Fn() -> Answer) -> Answer {
    wait(&format!("the answer is {status}"), || match ask() {
        answer if answer.status == status => Ok(answer),
        answer => Err(format!("{}: {}", answer.status, answer.text())),
    })
}

fn fill_and_empty() {
    let cluster = Cluster::formed(1);
    let node = cluster.address(1);
    let filler = File::create(cluster.directory().join("filler")).unwrap();
    let leave = |bytes: u64| {
        let disk = statvfs(cluster.directory()).unwrap();
        let size = filler.metadata().unwrap().len() + disk.f_bavail * disk.f_frsize - bytes;
        fallocate(&filler, FallocateFlags::empty(), 0, size).unwrap();
    };
    let submit = |key: &str| new_job(node, &format!("http://x/{key}"), key).unwrap();
    let cancel = |id: &str| post_json(node, &format!("/api/v1/jobs/{id}/cancel"), &json!({}));
    assert_eq!(submit("first").status, 201);
    let first = cluster.ids(1, "linearizable").unwrap().remove(0);

    leave(30 * MIB);
    // Until the node has looked at its disk, it knows the key and answers 200.
    wait_status(507, || submit("first"));
    assert_eq!(submit("refused").status, 507);
    assert_eq!(cancel(&first).unwrap().status, 200, "what ends a job goes");

    leave(6 * MIB);
    wait_status(507, || cancel(&first).unwrap());
    assert_eq!(cluster.urls(1), ["http://x/first"]);

    filler.set_len(0).unwrap();
    wait_status(201, || submit("later"));
    assert_eq!(cluster.urls(1), ["http://x/first", "http://x/later"]);
}

fn fill_and_prune() {
    let mut cluster = Cluster::new(1);
    cluster.set("MVM_CI_RETAIN_JOBS", "1");
    cluster.set("MVM_CI_RATE_LIMIT_PER_S", "0");
    cluster.start(1);
    cluster.wait_ready(1);
    let node = cluster.address(1);
    let free = || {
        let disk = statvfs(cluster.directory()).unwrap();
        disk.f_bavail * disk.f_frsize
    };
    let filler = File::create(cluster.directory().join("filler")).unwrap();
    fallocate(&filler, FallocateFlags::empty(), 0, free() - 90 * MIB).unwrap();
    let job = json!({ "kind": "x", "payload": "y".repeat(60_000) });
    let submit = || post_json(node, "/api/v1/jobs", &job).unwrap();
    let mut ids = Vec::new();
    wait("the jobs fill the disk", || {
        for _ in 0..5 {
            match submit() {
                answer if answer.status == 201 => ids.push(answer.json()["id"].clone()),
                answer if answer.status == 507 && ids.len() > 400 => return Ok(()),
                _ => {}
            }
        }
        Err(format!("{} jobs, {} bytes free", ids.len(), free()))
    });
    for id in ids {
        let cancel = format!("/api/v1/jobs/{}/cancel", id.as_str().unwrap());
        wait_status(200, || post_json(node, &cancel, &json!({})).unwrap());
    }
    wait("the room comes back", || match free() {
        free if free > 70 * MIB => Ok(()),
        free => Err(format!("{free} bytes free")),
    });
    wait_status(201, submit);
}

fn fill_with_backups() {
    let cluster = Cluster::formed(1);
    let node = cluster.address(1);
    let folder = cluster.data_dir(1).join("state_machine/backups");
    let path = |second| folder.join(format!("backup_node_1_{second}.sqlite"));
    for second in 1..=3 {
        let backup = File::create(path(second)).unwrap();
        fallocate(&backup, FallocateFlags::empty(), 0, 70 * MIB).unwrap();
    }
    wait("the metrics show two backups and their room", || {
        let metrics = Exposition::prometheus(&get(node, "/metrics").unwrap().text())?;
        let value = |name| metrics.sum(name, &[]) as u64;
        // The figures also fit the moment at which the third file was still empty.
        let is_shown = !path(1).exists()
            && value("mvm_ci_backups_bytes") == 140 * MIB
            && value("mvm_ci_last_backup_timestamp_seconds") == 3
            && value("mvm_ci_database_bytes") > 0
            && (64..116).contains(&(value("mvm_ci_data_dir_free_bytes") / MIB));
        is_shown
            .then_some(())
            .ok_or_else(|| format!("{} bytes", value("mvm_ci_backups_bytes")))
    });
    assert_eq!([1, 2, 3].map(|it| path(it).exists()), [false, true, true]);
    wait_status(201, || new_job(node, "http://x/", "key").unwrap());
}
