//! Compatibility with the NixOS test driver and with released scripts.

use std::path::Path;

use mvm_lab_core::event::{Event, StepOutcome};
use mvm_script::ScriptTest;
use mvm_verdict::Verdict;

use super::{folder, run, run_texts};

/// The gate's one Debian machine, with what `scenarios/vm-cluster` needs of systemd.
#[test]
fn a_debian_unit_has_a_journal_and_an_alias_and_returns_after_a_crash() {
    let topology = r#"
boot_timeout = "240s"
[machines.node]
image = "debian"
aliases = { flawless = "db.service" }
[machines.node.units."db.service"]
Service.ExecStart = "/bin/sh -c 'echo up | tee -a /var/lib/starts; exec sleep 1000'"
Install.WantedBy = "multi-user.target"
"#;
    let script = r#"
node.wait_for_unit("db.service")
node.wait_until_succeeds("journalctl -o cat | grep -x up", timeout=180)
node.succeed("systemctl status flawless.service", "systemctl stop db.service", "sync")
t.assertEqual(node.execute("systemctl status flawless.service")[0], 3)
node.crash()
node.start()
node.wait_until_succeeds("[ $(wc -l < /var/lib/starts) = 2 ]", timeout=180)
"#;
    let report = run_texts("debian-unit", topology, script).report;
    assert_eq!(report.verdict(), Verdict::Passed, "{}", report.conclusion);
}

#[test]
fn a_released_script_passes_unchanged() {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/released/script");
    let report = run(ScriptTest::load(&script).unwrap()).report;
    assert_eq!(report.verdict(), Verdict::Passed, "{}", report.conclusion);
}

#[test]
fn every_name_means_what_it_does_in_the_nixos_test_driver() {
    let result = run(ScriptTest::load(&folder().join("names.toml")).unwrap());
    assert_eq!(
        result.report.verdict(),
        Verdict::Passed,
        "{}",
        result.report.conclusion
    );
    let lines = result.lines();
    for expected in [
        "a printed line",
        "a line of the machine's",
        "to standard error",
        "on the console and in the log",
    ] {
        assert!(lines.contains(&expected), "{expected:?} in {lines:#?}");
    }
    for absent in ["on the console alone", "a line that is left out"] {
        assert!(!lines.contains(&absent), "{absent:?} in {lines:#?}");
    }
    let steps = result.steps();
    assert!(
        steps
            .iter()
            .all(|(_, outcome)| **outcome == StepOutcome::Passed),
        "{steps:?}"
    );
    assert_eq!(steps.last().unwrap().0, "a subtest");
    let copied = result.report.folder.join("copied/tree/b/c");
    assert_eq!(std::fs::read_to_string(copied).unwrap(), "deep\n");
    // Only machines that the script uses are started.
    let started = |name: &str| {
        let up = |event: &&Event| matches!(event, Event::CameUp { machine, .. } if machine == name);
        result.events.iter().filter(up).count()
    };
    assert_eq!(started("untouched"), 0);
    assert_eq!(started("server-lazy"), 1);
}

/// Machines as tests of ceph, unbound and patroni have them.
#[test]
fn machines_are_who_nixos_tests_say() {
    let topology = r#"
[machines.monA]
memory_mib = 128
addresses = { eth1 = ["10.1.0.7/16", "10.1.0.8/16", "fd21::7/64"] }

[machines.local_resolver]
memory_mib = 128
addresses = { eth1 = ["10.1.9.1/16"] }
"#;
    let script = r#"
t.assertEqual([machine.name for machine in machines], ["local_resolver", "monA"])
start_all()
t.assertEqual(monA.succeed("hostname; cat /etc/hostname"), "monA\nmonA\n")
t.assertEqual(len({machine.succeed("cat /proc/sys/kernel/random/boot_id") for machine in machines}), 2)
for name in ["local_resolver", "LOCAL_Resolver"]:
    monA.wait_until_succeeds(f"ping -c 1 -W 1 {name}")
local_resolver.succeed("ping -c 1 monA", "ping -c 1 mona")
t.assertIn("fd21::7/64", monA.succeed("ip -6 addr show eth1"))
hosts = "10.1.9.1 local_resolver\n2001:db8:1::1 local_resolver\n10.1.0.7 monA\nfd21::7 monA\n"
for machine in machines:
    t.assertEqual(machine.succeed("tail -n 4 /etc/hosts"), hosts)
local_resolver.succeed("ip -6 route add fd21::/64 dev eth1")
monA.succeed("ip -6 route add 2001:db8:1::/64 dev eth1")
for address in ["10.1.0.7", "10.1.0.8", "fd21::7"]:
    local_resolver.wait_until_succeeds(f"ping -c 1 -W 1 {address}")
with network.partitioned([monA], ["local_resolver"]):
    for address in ["10.1.0.7", "10.1.0.8", "fd21::7"]:
        local_resolver.fail(f"ping -c 1 -W 1 {address}")
    monA.fail("ping -c 1 -W 1 local_resolver")
"#;
    let result = run_texts("who", topology, script);
    let report = result.report;
    assert_eq!(report.verdict(), Verdict::Passed, "{}", report.conclusion);
}

/// Disks as tests of ceph, zrepl and mdadm have them.
#[test]
fn empty_disks_are_what_scripts_make_of_them() {
    let topology = r#"
[image]
programs = ["mke2fs"]

[machines.one]
memory_mib = 128
disks_mib = [32, 48]
"#;
    let script = r#"
def partition():
    # One entry of a partition table: Linux, 8 MiB from the first one on.
    one.succeed(r"printf '\0\0\0\0\203\0\0\0\0\10\0\0\0\100\0\0' | dd of=/dev/vdc bs=1 seek=446 conv=notrunc,fsync")
    one.succeed(r"printf '\125\252' | dd of=/dev/vdc bs=1 seek=510 conv=notrunc,fsync", "blockdev --rereadpt /dev/vdc")

for disk, mib in [("vdb", 32), ("vdc", 48)]:
    t.assertEqual(int(one.succeed(f"blockdev --getsize64 /dev/{disk}")), mib << 20)
    one.succeed(f"test $(tr -d '\\0' </dev/{disk} | wc -c) = 0")
one.fail("test -e /dev/vdd")
one.succeed("mke2fs -q -t ext4 /dev/vdb", "mkdir /mnt", "mount /dev/vdb /mnt", "echo kept >/mnt/mark")
partition()
one.succeed("sync", "echo too | dd of=/dev/vdc1 conv=notrunc,fsync")
for end in [one.crash, one.shutdown]:
    end()
    one.start()
    one.succeed("mkdir /mnt", "mount /dev/vdb /mnt", "grep kept /mnt/mark", "head -n 1 /dev/vdc1 | grep too")
"#;
    let result = run_texts("disks", topology, script);
    let report = result.report;
    assert_eq!(report.verdict(), Verdict::Passed, "{}", report.conclusion);
}

#[test]
fn units_consoles_and_users_of_debian_are_those_that_scripts_expect() {
    let report = run(ScriptTest::load(&folder().join("debian.toml")).unwrap()).report;
    assert_eq!(report.verdict(), Verdict::Passed, "{}", report.conclusion);
}
