//! The faults that a client declares, on a cluster of three. Shell steps run on the host.

use std::{fs, path::Path, process::Output};

use serde_json::{Value, json};

use crate::{
    client::{Client, Cluster, call, on},
    server::{self, Server, wait_for},
};

/// Steps do not depend on the workload.
const KIND: &str = "queue";

pub(crate) fn begin(operation: &str) -> Value {
    on(operation, "step", json!({ "step": "begin" }))
}

/// Replaces `n1`, which has its state in `data/STATE`, and returns a client of the new member.
/// Steps run twice, since the engine repeats one whose response is lost.
pub(crate) fn replace_first(cluster: &Cluster, target: &mut Server, state: &str) -> Client {
    let (mut own, mut other) = (cluster.open(KIND, 0), cluster.open(KIND, 1));
    let scripts = own.succeed(&call("faults", ()))["members"].take();
    let (folder, pid) = (target.folder.path().to_owned(), target.pid().as_raw_pid());
    let attempt = |name: &str, step: &Value| {
        let script = scripts[name].as_str().unwrap_or_default();
        let mut command = server::command(Path::new("sh"), &folder);
        command.args(["-euc", script]);
        command.env("MVM_SERVER_PID", pid.to_string());
        for key in ["target", "prepared", "added"] {
            let value = step[key].as_str().unwrap_or_default();
            command.env(format!("MVM_{}", key.to_uppercase()), value);
        }
        command.output().unwrap()
    };
    let shell = |name: &str, step: &Value| {
        let is_success = |output: &Output| output.status.success();
        wait_for(name, || attempt(name, step), is_success);
        String::from_utf8(wait_for(name, || attempt(name, step), is_success).stdout).unwrap()
    };
    let (state, bystander) = (folder.join("data").join(state), folder.join("data/notes"));
    fs::write(&bystander, "").unwrap();

    let members = json!({ "n2": "127.0.0.1", "n3": "127.0.0.1" });
    let mut step = json!({ "target": "n1", "members": members });
    step["prepared"] = shell("prepare", &step).into();
    twice(&mut other, "remove", &step);
    target.kill();
    assert!(state.exists());
    shell("wipe", &step);
    assert!(!state.exists());
    step["added"] = twice(&mut other, "add", &step);
    shell("join", &step);
    target.restart();
    twice(&mut own, "caught_up", &step);
    assert!(bystander.exists());
    own
}

fn twice(client: &mut Client, name: &str, step: &Value) -> Value {
    let mut request = on("members", "step", step.clone());
    request["value"]["step"] = name.into();
    client.until_ok(&request);
    client.until_ok(&request)
}

pub(crate) fn transfer_leadership(cluster: &Cluster) {
    let mut observer = cluster.open(KIND, 0);
    let mut leader = || {
        let name = observer.succeed(&call("leader", ()));
        ["n1", "n2", "n3"].iter().position(|known| name == *known)
    };
    let transfer = || {
        let old = leader()?;
        let response = cluster.open(KIND, old).ask(&begin("transfer-leader"));
        (response["type"] == "ok").then_some(old)
    };
    let old = wait_for("a transfer", transfer, Option::is_some);
    wait_for("another leader", leader, |new| new.is_some() && *new != old);
}
