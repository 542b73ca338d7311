//! A cluster test with a topology file.

use mvm_lab::test_cluster;

#[test]
fn a_machine_that_is_cut_off_does_not_answer() {
    test_cluster("tests/released/rust_tests/pair.toml", async |run| {
        run.start_all().await?;
        run.node("node2").succeed("ping -c 1 node1").await?;
        run.network().isolate("node1")?;
        run.node("node2").fail("ping -c 1 -W 1 node1").await?;
        Ok(())
    });
}
