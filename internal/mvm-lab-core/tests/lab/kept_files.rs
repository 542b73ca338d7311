//! Files of the topology that keep the guest's changes across crashes, power losses and checkpoints.

use mvm_lab_core::{checkpoint::WallClock, ensure, node::Node, scenario::Outcome, test_cluster};
use mvm_topology::Topology;

/// A machine with two files in `folder` that keep changes, and one that does not.
fn topology(machine: &str, folder: &str) -> Topology {
    let text = format!(
        r#"
        [machines.one]
        {machine}
        users = ["alice"]
        files."{folder}/kept" = {{ text = "first", mode = "0640", owner = "alice", keep_changes = true }}
        files."{folder}/gone" = {{ text = "first", owner = "alice", keep_changes = true }}
        files."{folder}/reset" = {{ text = "first" }}
        "#
    );
    Topology::parse(&text, "topology.toml".as_ref()).unwrap()
}

const FIRST: &str = "gone first 644 alice, kept first 640 alice, reset first 644 root, ";
const CHANGED: &str = "kept second 600 root, reset first 644 root, ";

async fn expect(node: &Node, folder: &str, expected: &str) -> Outcome {
    let show = format!(
        "cd {folder}; for f in *; do printf '%s, ' \"$f $(cat $f) $(stat -c '%a %U' $f)\"; done"
    );
    let found = node.succeed(&show).await?;
    ensure!(found == expected, "found {found:?}, not {expected:?}");
    Ok(())
}

fn check(machine: &str, folder: &str) {
    test_cluster(topology(machine, folder), async |run| {
        let node = run.node("one");
        run.lab.checkpoint("never started").await?;
        node.start().await?;
        // The first content is flushed.
        node.power_loss().await?;
        node.start().await?;
        expect(node, folder, FIRST).await?;
        let change = "echo second | tee kept reset; chown root kept; chmod 600 kept; rm gone; sync";
        node.succeed(&format!("set -e; cd {folder}; {change}"))
            .await?;
        node.crash().await;
        node.start().await?;
        expect(node, folder, CHANGED).await?;
        // The node has been on, but its disk has not.
        run.lab.restore("never started", WallClock::Now).await?;
        node.start().await?;
        expect(node, folder, FIRST).await
    });
}

#[test]
fn a_minimal_machine_keeps_changes_on_its_data_disk() {
    check("data_disk = true", "/data/app");
}

#[test]
fn a_debian_machine_keeps_changes_in_etc() {
    check("image = 'debian'", "/etc/app");
}
