//! Nodes that stop in order or are killed, and start again.

use std::time::Instant;

use rustix::process::Signal;
use serde_json::json;

use crate::{
    http::Http,
    node_client::payload,
    nodes::Nodes,
    print::{print, print_at_most},
    processes::stop,
};

/// The default of `election_max_ms`, and half a second.
const FAILOVER_GOAL_S: f64 = 1.6 + 0.5;
const STOP_GOAL_S: f64 = 1.0;

pub(crate) async fn measure(nodes: &mut Nodes) {
    let (_, follower) = places(nodes).await;
    let stopped = end(nodes, follower, Signal::TERM).await;
    print_at_most("a follower stops in order", "s", stopped, STOP_GOAL_S);
    print("a follower starts again", "s", start(nodes, follower).await);

    let (leader, _) = places(nodes).await;
    let stopped = end(nodes, leader, Signal::TERM).await;
    print_at_most("the leader stops in order", "s", stopped, STOP_GOAL_S);
    start(nodes, leader).await;

    let (leader, follower) = places(nodes).await;
    let mut client = Http::connect(nodes.nodes[follower].port).await.unwrap();
    let submission = json!({ "kind": "failover", "payload": payload() });
    client.post("/api/v1/jobs", &submission).await;
    let killed = Instant::now();
    end(nodes, leader, Signal::KILL).await;
    client
        .post_surely("/api/v1/jobs", &submission, "failover")
        .await;
    let failover = killed.elapsed().as_secs_f64();
    print_at_most(
        "from the leader's death to a write",
        "s",
        failover,
        FAILOVER_GOAL_S,
    );
}

/// Where the leader is among the nodes, and a follower.
async fn places(nodes: &Nodes) -> (usize, usize) {
    let (leader, _) = nodes.roles().await;
    let leader = nodes.nodes.iter().position(|node| node.port == leader.port);
    let leader = leader.unwrap();
    (leader, (leader + 1) % nodes.nodes.len())
}

/// How many seconds a node takes to end.
async fn end(nodes: &mut Nodes, place: usize, signal: Signal) -> f64 {
    let began = Instant::now();
    stop(&mut nodes.nodes[place].process, signal).await;
    began.elapsed().as_secs_f64()
}

/// How many seconds a node takes to serve again.
async fn start(nodes: &mut Nodes, place: usize) -> f64 {
    let began = Instant::now();
    nodes.start(place);
    nodes.nodes[place].wait_until_ready().await;
    began.elapsed().as_secs_f64()
}
