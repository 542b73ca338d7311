//! Beside the first release, whose program the variable `MVM_BENCH_RELEASED` names.
//!
//! Its workers need a request of their own to start a job. Today's nodes are measured both ways.

use std::env;

use crate::{
    load,
    node_client::{NodeClient, Protocol},
    nodes::Nodes,
    print::{print, print_at_least},
};

const VARIABLE: &str = "MVM_BENCH_RELEASED";
const CLIENTS: usize = 64;
const GOAL: f64 = 2.0;

/// Measures nothing if the variable is not set.
pub(crate) async fn measure() {
    let Some(program) = env::var_os(VARIABLE) else {
        return;
    };
    let before = rate(Nodes::form_of(program.into()).await, Protocol::Separate).await;
    let today = rate(Nodes::form().await, Protocol::FinishAndClaim).await;
    let alike = rate(Nodes::form().await, Protocol::Separate).await;
    print("first release, 64 clients: jobs", "1/s", before);
    let what = "jobs, three nodes to the first release, 64 clients";
    print_at_least(what, "x", today / before, GOAL);
    print(&format!("{what}, the same requests"), "x", alike / before);
}

/// Jobs a second of new nodes, which end with it.
async fn rate(nodes: Nodes, protocol: Protocol) -> f64 {
    let ports = nodes.nodes.iter().map(|node| node.port).cycle();
    let mut clients = Vec::new();
    for (number, port) in ports.take(CLIENTS).enumerate() {
        clients.push(NodeClient::connect(port, number, protocol).await);
    }
    load::run(clients).await.rate()
}
