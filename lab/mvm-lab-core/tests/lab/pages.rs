//! The Python examples of the pages on scripts, faults and the network, on real machines.

use mvm_verdict::Verdict;

use crate::scripts::run_texts;

const SCRIPT_GUIDE: &str = include_str!("../../../../docs/guides/write-a-script.md");
const SCRIPTS: &str = include_str!("../../../../docs/scripts.md");
const FAULTS: &str = include_str!("../../../../docs/faults.md");
const NETWORK: &str = include_str!("../../../../docs/network.md");

/// The examples of a page in one language. It has some.
fn examples<'a>(page: &'a str, language: &str) -> Vec<&'a str> {
    let blocks = page.split("```").skip(1).step_by(2);
    let found: Vec<_> = blocks
        .filter_map(|block| block.strip_prefix(language))
        .collect();
    assert!(!found.is_empty(), "the page has no example in {language}");
    found
}

/// The section on NAT, whose examples have a topology of their own.
fn nat_section() -> &'static str {
    let (_, rest) = NETWORK.split_once("\n## NAT\n").unwrap();
    rest.split("\n## ").next().unwrap()
}

#[test]
fn the_examples_of_nat_pass() {
    let [topology, script] = ["toml", "python"].map(|it| examples(nat_section(), it).concat());
    let script = script + "assert machines == [alice, relay]\n";
    let report = run_texts("nat-page", &topology, &script).report;
    assert_eq!(report.verdict(), Verdict::Passed, "{}", report.conclusion);
}

#[test]
fn the_examples_in_python_pass() {
    let topology = include_str!("../../../../scenarios/simple-network/topology.toml");
    let topology = topology.replace("services.page", "services.web");
    let topology = topology.replace("count = 3", "count = 3\ndata_disk = true\ndisks_mib = [8]");
    let network = NETWORK.replace(nat_section(), "");
    let script =
        [SCRIPT_GUIDE, SCRIPTS, &network, FAULTS].map(|page| examples(page, "python").concat());
    // Any free port of the host.
    let script = script
        .concat()
        .replace("forward_port(8080,", "forward_port(0,");
    // These machines have no etcd. The first example of the faults writes this file.
    let script = script.replace("etcdctl", "echo");
    let script = script.replace("/var/lib/etcd/**/*.wal", "/data/log");
    // Nor NATS.
    let script = script.replace("with node.hold_at(", "if False:\n  with node.hold_at(");
    // Nor a workload.
    let script = script.replace("workload.run()", "pass");
    let report = run_texts("pages", &topology, &script).report;
    assert_eq!(report.verdict(), Verdict::Passed, "{}", report.conclusion);
}
