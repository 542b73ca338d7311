//! The client `queue`.

use std::path::Path;

use rustix::process::Signal;
use serde_json::json;

use crate::{
    client::{Cluster, PROGRAM, call},
    members,
    ports::free_ports,
    server::{self, Server},
};

fn start() -> [Server; 3] {
    let nodes = [1, 2, 3].map(|node| (node, free_ports(3)));
    let members = nodes
        .each_ref()
        .map(|(node, ports)| format!("{node}=127.0.0.1:{}:{}:{}", ports[0], ports[1], ports[2]));
    nodes.map(|(node, ports)| {
        let folder = tempfile::tempdir().unwrap();
        let mut command = server::command(Path::new(PROGRAM), folder.path());
        command
            .args(["serve", "--node-id", &node.to_string()])
            .args(["--members", &members.join(","), "--data-dir", "data"])
            .env("MVM_CI_SECRET_RAFT", "raft-secret-for-tests")
            .env("MVM_CI_SECRET_STORE", "store-secret-for-tests");
        Server::start(command, folder, ports[0], Signal::KILL)
    })
}

#[test]
fn a_member_is_replaced_and_the_leadership_moves() {
    let mut servers = start();
    let cluster = Cluster::new("queue", &servers);
    cluster.set_up("queue").until_ok(&call("enqueue", 7));
    let mut new = members::replace_first(&cluster, &mut servers[0], "store");
    new.until(&call("dequeue", ()), 7);
    members::transfer_leadership(&cluster);
}

#[test]
fn a_marker_stays_within_its_cluster_and_is_no_element() {
    let (servers, others) = (start(), start());
    let cluster = Cluster::new("queue", [&servers[0], &servers[1], &others[2]]);
    for _ in 0..2 {
        assert_eq!(cluster.marker_results("queue"), json!([true, true, false]));
    }
    cluster
        .open("queue", 0)
        .until(&call("drain", ()), json!([]));
}
