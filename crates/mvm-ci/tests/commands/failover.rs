//! A workflow on three real nodes, whose owner is killed.

use std::time::Duration;

use mvm_queue_check::NodeId;
use serde_json::{Value, json};

use crate::{counting::Counting, loopback::Cluster, ports::free_ports, shell::program};

/// The smallest module. Its workflow `trip` books a flight, a hotel and a car, by a request each.
const SAGA: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../guests/built/saga.wasm");
/// Long enough for a live node to keep its workflow on a busy host.
const LEASE: Duration = Duration::from_secs(6);
/// A node compiles a module at its first use, which is slow in an unoptimised program.
const COMPILE_ALLOWED: Duration = Duration::from_secs(300);

#[tokio::test]
async fn a_workflow_survives_its_node_and_repeats_no_finished_step() {
    let mut cluster = Cluster::new(LEASE);
    let ports = free_ports(3);
    let engine = |node: NodeId| format!("127.0.0.1:{}", ports[node.0 as usize - 1]);
    for node in cluster.nodes() {
        cluster.start_with(node, &[], &[("MVM_CI_FLOW_LISTEN", &engine(node))]);
    }
    for node in cluster.nodes() {
        cluster.ready(node).await;
    }
    let first = cluster.leader().await;
    let deploy = async || flow(&engine(first), &["deploy", SAGA]);
    cluster
        .wait_within(COMPILE_ALLOWED, "the module is deployed", deploy)
        .await;

    let agency = Counting::start();
    agency.hold(Some("/hotel/book"));
    // A start whose outcome is unknown may have taken effect, so each has its own paths.
    let mut trip = 0;
    let start = async || {
        trip += 1;
        let input = json!({ "url": format!("http://{}/{trip}", agency.address) }).to_string();
        flow(
            &engine(first),
            &["start", "saga", "trip", "--input", &input],
        )
    };
    let started = cluster.wait("the workflow starts", start).await;
    let id = started["id"].as_str().unwrap();
    let requests = |part: &str| agency.count(&format!("/{trip}/{part}/book"));
    let requested = |part: &str| match requests(part) {
        0 => Err(format!("no request for the {part}")),
        _ => Ok(()),
    };
    cluster
        .wait_within(COMPILE_ALLOWED, "the workflow runs", async || {
            requested("hotel")
        })
        .await;

    let killed = owner(&cluster, first, id, &["claimed", "in_progress"]).await;
    cluster.kill(killed);
    assert_eq!(["flight", "car"].map(requests), [1, 0]);
    agency.hold(None);
    cluster
        .wait_within(COMPILE_ALLOWED, "the workflow continues", async || {
            requested("car")
        })
        .await;

    let survivor = cluster.others(killed)[0];
    assert_ne!(owner(&cluster, survivor, id, &["completed"]).await, killed);
    let response = async || flow(&engine(survivor), &["response", id]);
    let reply = cluster.wait("the workflow responds", response).await;
    assert_eq!(
        reply["response"]["booked"],
        json!(["flight", "hotel", "car"])
    );
    assert_eq!(["flight", "car"].map(requests), [1, 1]);
    assert!(requests("hotel") > 1, "the interrupted request is repeated");
}

/// Runs `mvm-ci flow` against the engine at this address.
fn flow(address: &str, arguments: &[&str]) -> Result<Value, String> {
    let output = program(&["flow"])
        .args(arguments)
        .args(["--json", "--server", &format!("http://{address}")])
        .output()
        .unwrap();
    match output.status.success() {
        true => Ok(serde_json::from_slice(&output.stdout).unwrap()),
        false => Err(String::from_utf8_lossy(&output.stderr).into_owned()),
    }
}

/// Waits until a workflow's job is in one of these states, and returns the node that claimed it last.
async fn owner(cluster: &Cluster, asked: NodeId, id: &str, states: &[&str]) -> NodeId {
    let look = async || {
        let (_, shown) = cluster.get(asked, &format!("/api/v1/jobs/{id}")).await?;
        let job = &shown["job"];
        match states.iter().any(|state| job["state"] == *state) {
            true => Ok(NodeId(job["claimed_on"].as_u64().unwrap())),
            false => Err(shown.to_string()),
        }
    };
    cluster.wait(&states.join(" or "), look).await
}
