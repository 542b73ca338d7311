//! A node on a disk that fills up refuses with 507 before anything breaks, and goes on when there is room again.

use std::{env, fs::File, process::Command};

use rustix::fs::{FallocateFlags, fallocate, statvfs};
use serde_json::json;

use crate::{
    cluster::{Cluster, wait},
    support::{Answer, new_job, post_json},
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
    if env::var_os(ON_SMALL_DISK).is_some() {
        return fill_and_empty();
    }
    if !on_small_disk(&["true"]).is_some_and(|tried| tried.status.success()) {
        return eprintln!("skipped: this host does not let us mount a file system");
    }
    let program = env::current_exe().unwrap();
    let test = "room::little_room_is_refused_before_anything_breaks";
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
