//! Nodes whose setting `members` no longer matches their cluster.

use std::fs;

use serde_json::{Value, json};

use crate::{
    cluster::{Cluster, wait},
    replaced::{Jobs, wait_waiting},
    step,
    support::post_json,
};

#[test]
fn the_founder_of_a_grown_cluster_follows_the_record_and_founds_no_second_one() {
    let mut cluster = Cluster::new(3);
    let members = cluster.members();
    let members: Vec<&str> = members.split(',').collect();
    let start = |cluster: &mut Cluster, node: usize, listed: &[usize]| {
        let listed: Vec<&str> = listed.iter().map(|id| members[id - 1]).collect();
        cluster.start_with(node, &[("MVM_CI_MEMBERS", &listed.join(","))]);
    };
    let mut jobs = Jobs::default();

    step("each new node lists one other member, and node 3 lists neither node 1 nor the leader");
    start(&mut cluster, 1, &[1]);
    cluster.wait_ready(1);
    jobs.submit(&cluster, 1);
    for node in [2, 3] {
        start(&mut cluster, node, &[node - 1, node]);
        add(&cluster, 1, node);
        cluster.wait_ready(node);
    }

    step("node 1 loses its store, and finds the others by node.json");
    wait("node.json has the record", || {
        let text = fs::read_to_string(cluster.data_dir(1).join("node.json")).unwrap();
        let note: Value = serde_json::from_str(&text).unwrap();
        let is_saved = note["version"] == 3 && note["record"]["listings"]["3"]["stage"] == "member";
        is_saved.then_some(()).ok_or(text)
    });
    cluster.kill(1);
    fs::remove_dir_all(cluster.data_dir(1).join("store")).unwrap();
    start(&mut cluster, 1, &[1]);
    cluster.wait_ready(1);

    step("it loses its whole disk");
    cluster.kill(1);
    cluster.wipe(1);
    start(&mut cluster, 1, &[1]);
    wait_waiting(&cluster, 1, "a cluster contacts this node");
    cluster.kill(1);

    step("it is removed, and returns only when it is added");
    change(&cluster, 2, &json!({"action": "remove", "node": 1}));
    cluster.start(1);
    wait_waiting(&cluster, 1, "node 1 was removed");
    let remove = json!({"action": "remove", "node": 1});
    change(&cluster, 1, &remove);
    // Without a leader, it cannot know whether it was added again.
    (2..=3).for_each(|node| cluster.pause(node));
    let answer = post_json(cluster.address(1), "/api/v1/members", &remove).unwrap();
    assert_eq!(answer.status, 503, "{answer:?}");
    (2..=3).for_each(|node| cluster.resume(node));
    add(&cluster, 3, 1);
    cluster.wait_ready(1);
    jobs.submit(&cluster, 1);
    jobs.check(&cluster);

    step("all nodes, each added by now, move to new addresses, and the record follows");
    (1..=3).for_each(|node| cluster.kill(node));
    cluster.relocate();
    (1..=3).for_each(|node| cluster.start(node));
    (1..=3).for_each(|node| cluster.wait_ready(node));
    for node in 1..=3 {
        let address = format!(
            "{}:{}:9001",
            cluster.address(node),
            cluster.raft(node).port()
        );
        change(
            &cluster,
            1,
            &json!({"action": "replace", "node": node, "address": address}),
        );
    }
    jobs.check(&cluster);
}

fn add(cluster: &Cluster, at: usize, node: usize) {
    let (http, raft) = (cluster.address(node), cluster.raft(node).port());
    let address = format!("{http}:{raft}:9001");
    change(
        cluster,
        at,
        &json!({"action": "add", "node": node, "address": address}),
    );
}

fn change(cluster: &Cluster, at: usize, request: &Value) {
    wait("the change is done", || {
        match post_json(cluster.address(at), "/api/v1/members", request) {
            Ok(answer) if answer.status == 200 => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
}
