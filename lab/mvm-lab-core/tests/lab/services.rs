//! How the lab learns that a service has ended.

use std::time::Duration;

use mvm_lab_core::{ensure, test_cluster};
use mvm_topology::Topology;

const ALLOWED: Duration = Duration::from_secs(180);

/// The output fits into the guest's backlog, so the service ends long before the host has read it.
const TOPOLOGY: &str = r#"
[machines.one]
memory_mib = 128
services.db.command = ["sh", "-c", """
    yes '' | head -c 1000000 >/tmp/lines; mkfifo /tmp/go; echo $$ >/tmp/pid
    read word </tmp/go; cat /tmp/lines; exit 3"""]
"#;

#[test]
fn a_refresh_finds_an_exit_whose_report_waits_behind_output() {
    let topology = Topology::parse(TOPOLOGY, "t.toml".as_ref()).unwrap();
    test_cluster(topology, async |run| {
        let machine = run.machine("one");
        machine.start().await?;
        machine
            .wait_until_succeeds("test -s /tmp/pid", ALLOWED)
            .await?;
        machine.refresh_service("db").await;
        ensure!(!machine.has_service_exited("db").await, "it ended early");

        let end = "read pid </tmp/pid; echo >/tmp/go; while kill -0 $pid; do :; done";
        machine.succeed(end).await?;
        machine.refresh_service("db").await;
        ensure!(machine.has_service_exited("db").await, "no exit is known");
        Ok(())
    });
}
