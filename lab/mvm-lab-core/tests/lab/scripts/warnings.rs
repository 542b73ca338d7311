//! Warnings about ineffective commands and unusable machine names.

use mvm_verdict::Verdict;

use super::run_texts;

/// The warnings of a script on two machines with firewalls and `tc`.
fn warnings_of(name: &str, script: &str) -> Vec<String> {
    // The same size as in `firewall.rs`, so that the tests share a snapshot.
    const TOPOLOGY: &str = "[image]\nfirewall = true\n[machines.node1]\nmemory_mib = 128\n[machines.node2]\nmemory_mib = 128\n";
    let result = run_texts(name, TOPOLOGY, script);
    let report = &result.report;
    assert_eq!(report.verdict(), Verdict::Passed, "{}", report.conclusion);
    result.warnings()
}

#[test]
fn a_firewall_that_lets_ipv6_pass_is_warned_of_once() {
    let warnings = warnings_of(
        "half-a-firewall",
        r#"
node1.succeed("iptables -A INPUT -s node2 -j DROP")
node2.fail("ping -4 -c 1 -W 1 node1")
node2.succeed("ping -6 -c 1 node1")
node1.succeed("iptables -A OUTPUT -d node2 -j DROP")
node2.succeed("ping -6 -c 1 node1")
"#,
    );
    let [warning] = &warnings[..] else {
        panic!("{warnings:?}");
    };
    assert!(
        warning.starts_with("node1: iptables filters only IPv4")
            && warning.contains("ip6tables")
            && warning.contains("network.isolate(node1)"),
        "{warning}"
    );
}

#[test]
fn a_firewall_for_both_families_is_not_warned_of() {
    let warnings = warnings_of(
        "whole-firewall",
        r#"
for tables in ("iptables", "ip6tables"):
    for chain in ("INPUT -s", "OUTPUT -d"):
        node1.succeed(f"{tables} -A {chain} node2 -j DROP")
node2.fail("ping -4 -c 1 -W 1 node1")
node2.fail("ping -6 -c 1 -W 1 node1")
"#,
    );
    assert_eq!(warnings, Vec::<String>::new());
}

#[test]
fn what_is_shaped_on_the_card_that_leads_nowhere_is_warned_of_once() {
    let warnings = warnings_of(
        "eth0",
        r#"
for machine in machines:
    machine.succeed("tc qdisc show dev eth0")
node1.succeed("tc qdisc add dev eth0 root netem delay 50ms")
node1.succeed("tc qdisc change dev eth0 root netem delay 10ms")
node2.succeed("tc qdisc add dev eth1 root netem delay 1ms")
"#,
    );
    let [warning] = &warnings[..] else {
        panic!("{warnings:?}");
    };
    assert!(
        warning.starts_with("node1: eth0 leads to no other machine")
            && warning.contains("network.sent_by(node1)"),
        "{warning}"
    );
}

#[test]
fn machines_that_scripts_cannot_name_are_warned_of() {
    let result = run_texts(
        "names-taken",
        "[machines.class]\n[machines.log]\n[machines.other]\n",
        "t.assertEqual([machines[0].name, log.name, other.name], ['class', 'log', 'other'])\n",
    );
    let report = &result.report;
    assert_eq!(report.verdict(), Verdict::Passed, "{}", report.conclusion);
    let warnings = result.warnings();
    assert!(
        warnings.len() == 2
            && warnings[0]
                .contains("`class` is a Python keyword: use machines[0] for this machine")
            && warnings[1].contains("`log` is the machine"),
        "{warnings:?}"
    );
}
