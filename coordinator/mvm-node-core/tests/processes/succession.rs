//! A restored cluster meets the cluster of its backup.

use std::fs;

use serde_json::json;

use crate::{
    cluster::{Cluster, REPLACE, RESTORE, wait},
    step,
    support::{get, post_json},
};

#[test]
fn a_drill_is_reported_and_only_a_replacement_stops_the_former_cluster() {
    let mut cluster = Cluster::formed(3);
    let made = post_json(cluster.address(1), "/api/v1/backups", &json!({})).unwrap();
    let fetched = get(cluster.address(1), made.header("location").unwrap()).unwrap();
    let backup = cluster.directory().join("backup");
    fs::write(&backup, &fetched.body).unwrap();
    let restore_node_3 = |cluster: &mut Cluster, setting: (&str, &str)| {
        (1..=3).for_each(|node| cluster.kill(node));
        cluster.wipe(3);
        cluster.start_with(3, &[(RESTORE, backup.to_str().unwrap()), setting]);
        cluster.wait_ready(3);
        (1..=2).for_each(|node| cluster.start(node));
    };

    step("a drill runs at a member's address");
    let members = cluster.members();
    restore_node_3(
        &mut cluster,
        ("MVM_CI_MEMBERS", members.rsplit(',').next().unwrap()),
    );
    for (node, met) in [(1, 1), (3, 2)] {
        shows(
            &cluster,
            node,
            &format!("/api/v1/members/{node}"),
            "of another cluster",
        );
        shows(
            &cluster,
            node,
            "/metrics",
            &format!("other_cluster_nodes {met}"),
        );
        cluster.wait_ready(node);
    }

    step("a replacement starts without the others, and survives a restart beside them");
    restore_node_3(&mut cluster, (REPLACE, "1"));
    let file = |cluster: &Cluster, node| cluster.data_dir(node).join("succession.json");
    for node in 1..=2 {
        shows(&cluster, node, "/ready", "restored to replace");
        wait("it is saved", || {
            fs::read(file(&cluster, node)).map_err(|error| error.to_string())
        });
    }
    cluster.kill(3);
    cluster.start(3);
    cluster.wait_ready(3);

    step("the former nodes stay out of service until the file is removed");
    (1..=3).for_each(|node| cluster.kill(node));
    for node in 1..=2 {
        cluster.start(node);
        shows(&cluster, node, "/ready", "restored to replace");
        cluster.stop(node);
        fs::remove_file(file(&cluster, node)).unwrap();
        cluster.start(node);
    }
    cluster.wait_ready(1);

    step("an emptied one joins the successor");
    (1..=2).for_each(|node| cluster.kill(node));
    cluster.wipe(1);
    cluster.start(3);
    cluster.start(1);
    cluster.wait_ready(1);
}

#[test]
fn without_the_flag_a_cluster_that_has_gone_on_serving_is_not_stopped() {
    let mut cluster = Cluster::formed(3);
    cluster.stop(3);
    let (old, members) = (cluster.directory().join("old"), cluster.members());
    fs::rename(cluster.data_dir(3), &old).unwrap();
    let alone = ("MVM_CI_MEMBERS", members.rsplit(',').next().unwrap());
    // A node does not found a cluster while another one contacts it.
    (1..=2).for_each(|node| cluster.kill(node));
    cluster.start_with(3, &[(RESTORE, old.to_str().unwrap()), alone]);
    cluster.wait_ready(3);
    cluster.pause(3);
    (1..=2).for_each(|node| cluster.start(node));
    (1..=2).for_each(|node| cluster.wait_ready(node));
    cluster.resume(3);
    // It first gets the introductions that were sent before the election.
    wait("it has seen the leader", || {
        let text =
            fs::read_to_string(cluster.data_dir(3).join("succession.json")).unwrap_or_default();
        text.contains("[]").then_some(()).ok_or(text)
    });
    cluster.kill(1);
    cluster.start(1);
    cluster.wait_ready(1);
}

fn shows(cluster: &Cluster, node: usize, path: &str, words: &str) {
    wait(words, || {
        let answer = get(cluster.address(node), path).map_err(|error| error.to_string())?;
        answer
            .text()
            .contains(words)
            .then_some(())
            .ok_or(answer.text())
    });
}
