//! `mvm-ci cluster add`, `remove`, `replace`, `transfer-leadership` and `status`, with real nodes.

use std::time::Duration;

use mvm_queue_check::NodeId;

use crate::{
    http::insist,
    loopback::Cluster,
    node::Node,
    shell::{program, said},
};

const LEASE: Duration = Duration::from_secs(15);

fn run(cluster: &Cluster, node: u64, line: &str) -> String {
    let mut command = program(&Vec::from_iter(line.split(' ')));
    command.env("MVM_CI_SERVER", cluster.url(NodeId(node)));
    said(command)
}

#[track_caller]
fn check(cluster: &Cluster, node: u64, line: &str, exit_code: u8, part: &str) {
    let text = run(cluster, node, line);
    let is_expected = text.contains(part) && text.ends_with(&format!("exit {exit_code}\n"));
    assert!(is_expected, "{line}: {text}\n{}", cluster.logs());
}

async fn healthy(cluster: &Cluster, node: u64, size: usize) {
    let end = format!("{size} of {size} nodes are ready\nexit 0\n");
    let probe = async || {
        let text = run(cluster, node, "cluster status");
        text.ends_with(&end).then_some(()).ok_or(text)
    };
    cluster.wait("a healthy cluster", probe).await;
}

#[tokio::test]
async fn a_single_node_grows_and_then_leaves() {
    let mut cluster = Cluster::new(LEASE);
    let members = [1, 2, 3].map(|node| cluster.new_host(NodeId(node)));
    cluster.members = members[0].clone();
    // With the default times, a busy host is unlikely to cause an election.
    cluster.start_with(NodeId(1), &[], &[]);
    cluster.ready(NodeId(1)).await;
    check(&cluster, 1, "cluster remove 1", 5, "(409)");
    let add = |index: usize| format!("cluster add {}", members[index]);
    check(&cluster, 1, &(add(1) + " --timeout 500ms"), 3, "repeat");
    // A member that has not joined does not count for the majority.
    check(&cluster, 1, "job submit --kind kept", 0, "");
    for (index, node) in [(1, 2), (2, 3)] {
        cluster.members = members[..=index].join(",");
        cluster.start_with(NodeId(node), &[], &[]);
        check(&cluster, 1, &add(index), 0, "is a voter");
    }
    check(&cluster, 2, &add(2), 0, "node 3 is a voter");
    healthy(&cluster, 1, 3).await;
    check(&cluster, 2, "cluster transfer-leadership", 0, "leads");
    for _ in 0..2 {
        check(&cluster, 2, "cluster transfer-leadership 1", 0, "1 leads");
    }
    assert_eq!(cluster.leader().await, NodeId(1));
    check(&cluster, 1, "cluster remove 1", 0, "node 1 is removed");
    check(&cluster, 2, "cluster remove 1 --json", 0, "\"removed\"");
    check(&cluster, 2, "cluster remove 9", 5, "(409)");
    check(&cluster, 2, "cluster transfer-leadership 1", 5, "(409)");
    cluster.kill(NodeId(1));
    healthy(&cluster, 2, 2).await;
    check(&cluster, 3, "job list", 0, "kept");
}

#[tokio::test]
async fn a_wrong_http_port_is_reported_and_corrected() {
    let mut cluster = Cluster::new(LEASE);
    let members = [1, 2].map(|node| cluster.new_host(NodeId(node)));
    cluster.members = members[0].clone();
    cluster.start(NodeId(1));
    cluster.ready(NodeId(1)).await;
    cluster.members = members.join(",");
    cluster.start(NodeId(2));
    // The unused store port takes the place of the HTTP port.
    let mut parts = Vec::from_iter(members[1].split(':'));
    parts.swap(1, 3);
    let add = format!("cluster add {} --timeout 1s", parts.join(":"));
    let reason = format!("its HTTP port is {}, not {}", parts[3], parts[1]);
    let probe = async || {
        let text = run(&cluster, 1, &add);
        let is_reported = text.contains(&reason) && text.ends_with("exit 3\n");
        is_reported.then_some(()).ok_or(text)
    };
    cluster.wait("the report of the wrong port", probe).await;
    let replace = format!("cluster replace {}", members[1]);
    check(&cluster, 1, &replace, 0, "node 2 is a voter");
}

#[tokio::test]
async fn a_voter_that_is_gone_is_shown_and_replaced() {
    let mut cluster = Cluster::formed(LEASE).await;
    check(&cluster, 1, "job submit --kind kept", 0, "");
    cluster.members = cluster.members.rsplit_once(',').unwrap().0.to_owned();
    for node in [1, 2].map(NodeId) {
        cluster.stop(node);
        cluster.start(node);
        cluster.ready(node).await;
    }
    cluster.stop(NodeId(3));
    check(&cluster, 1, "cluster status", 1, "of 3 nodes are ready");
    check(&cluster, 1, "cluster remove 2", 5, "majority");
    let member = cluster.new_host(NodeId(3));
    cluster.members += &format!(",{member}");
    cluster.start(NodeId(3));
    check(
        &cluster,
        1,
        &format!("cluster replace {member}"),
        0,
        "node 3 is a voter",
    );
    healthy(&cluster, 1, 3).await;
    cluster.kill(NodeId(1));
    check(&cluster, 3, "job list", 0, "kept");
    check(&cluster, 3, "cluster remove 1", 0, "node 1 is removed");
    healthy(&cluster, 3, 2).await;

    // A removed member returns by `add`, with the directory that it had.
    cluster.start(NodeId(1));
    let first = cluster.members.split(',').next().unwrap();
    check(
        &cluster,
        3,
        &format!("cluster add {first}"),
        0,
        "is a voter",
    );
    healthy(&cluster, 1, 3).await;
}

#[tokio::test]
async fn status_needs_only_one_address_that_works_for_the_client() {
    let mut cluster = Cluster::new(LEASE);
    for node in cluster.nodes() {
        // No process listens on the HTTP ports in `members`.
        cluster.new_host(node);
        let listen = cluster.url(node).replace("http://", "");
        cluster.start_with(node, &["--listen", &listen], &[]);
    }
    healthy(&cluster, 2, 3).await;
    // Only node 3 knows this worker.
    let third = cluster.url(NodeId(3)).replace("http://", "");
    let offer = r#"{"worker": "garage"}"#;
    insist(
        third.parse().unwrap(),
        "POST",
        "/api/v1/workers",
        &[],
        offer,
    )
    .unwrap();
    check(
        &cluster,
        2,
        "cluster drain-worker garage",
        0,
        "no more jobs",
    );
    cluster.kill(NodeId(3));
    for (path, status) in [("/api/v1/members/3", 503), ("/api/v1/members/4", 404)] {
        assert_eq!(cluster.get(NodeId(2), path).await.unwrap().0, status);
    }
}

#[test]
fn a_malformed_member_is_a_usage_error() {
    let text = Node::start().said(&["cluster", "add", "4"]);
    assert!(
        text.contains("must be ID=HOST") && text.ends_with("exit 2\n"),
        "{text}"
    );
}
