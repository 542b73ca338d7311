//! Machines, faults and verdicts.

use std::{
    io::{Read, Write},
    net::TcpStream,
    time::Duration,
};

use mvm_test::{
    Cluster,
    ErrorKind::{Failed, Unknown},
    Fault, Links, MachineSpec, TestResult, Topology, test_cluster,
};

use crate::{TIMEOUT, assert_error, assert_panics};

const PAIR: &str = "tests/pair.toml";
const MOMENT: Duration = Duration::from_millis(10);

#[test]
fn a_machine_has_commands_files_services_ports_and_checkpoints() {
    let web = MachineSpec::new("web")
        .service("http", ["httpd", "-f", "-h", "/srv"])
        .set("services.http.start", "when-asked");
    test_cluster(
        Topology::new().machine(web).set("memory", "own"),
        async |cluster| {
            let work = use_machine(cluster);
            // Large futures overflow the stack of an unoptimised test.
            assert!(size_of_val(&work) < 8192, "{}", size_of_val(&work));
            require_send(cluster.step("use the machine", work)).await
        },
    );
}

#[test]
fn a_service_is_held_at_a_file_call() {
    let server = "mkfifo /go; while read -r name </go; do mkdir /$name; done";
    let node = MachineSpec::new("n").service("db", ["sh", "-c", server]);
    test_cluster(Topology::new().machine(node), async |cluster| {
        let node = cluster.machine("n");
        node.start().await?;
        node.wait_until_succeeds("test -p /go", TIMEOUT).await?;
        let hold =
            |command, timeout| node.hold_at("db", "mkdir", "/?", node.succeed(command), timeout);
        assert_error(hold("true", MOMENT).await, Unknown, "did not reach mkdir");
        assert_error(hold("false", TIMEOUT).await, Failed, "exit code 1");
        drop(require_send(hold("echo a >/go", TIMEOUT)).await?);
        node.wait_until_succeeds("test -e /a", TIMEOUT).await?;
        let _held = hold("echo b >/go", TIMEOUT).await?;
        cluster.inject(Fault::kill("n", "db")).await?;
        node.fail("test -e /b").await?;
        Ok(())
    });
}

fn unused_pair() -> Topology {
    Topology::from(PAIR).set("verdict.allow.nothing-tested", true)
}

fn require_send<T: Send>(future: T) -> T {
    future
}

async fn use_machine(cluster: &Cluster) -> TestResult {
    let web = cluster.machine("web");
    assert_eq!(
        (web.ipv4(1), web.ipv4(2)),
        (Some([192, 168, 1, 1].into()), None)
    );
    assert_error(web.fail("false").await, Unknown, "web");
    web.start().await?;
    // Without kvm-clock, a guest that calibrates its TSC on a busy host may keep wrong time.
    web.succeed("dmesg | grep -E 'tsc_early_khz=[1-9]|kvm-clock'")
        .await?;
    cluster.start_all().await?;
    let output = web
        .execute("printf a; printf b >&2; exit 3", Duration::MAX)
        .await?;
    assert_eq!(output.code(), Some(3));
    assert_eq!([output.stdout(), output.stderr()], [b"a", b"b"]);
    assert_error(
        web.execute("sleep 100", MOMENT).await,
        Failed,
        "did not end",
    );
    assert_error(web.succeed("false").await, Failed, "exit code 1");
    assert_error(
        web.succeed("false | cat; true").await,
        Failed,
        "exit code 1",
    );
    assert_error(web.fail("curl db | grep a").await, Unknown, "not found");
    assert_error(web.fail("echo 'a").await, Unknown, "unexpected EOF");
    assert_error(web.read_file("/lost").await, Failed, "/lost");
    let flood = "dd if=/dev/zero bs=1M count=17";
    assert_error(web.succeed(flood).await, Unknown, "too much output");
    assert_error(
        cluster.inject(Fault::kill("web", "httpd")).await,
        Unknown,
        "httpd",
    );

    web.write_file("/srv/index.html", "hello").await?;
    assert_error(cluster.restore("written").await, Unknown, "no checkpoint");
    cluster.checkpoint("written").await?;
    let damage = Fault::truncate_files("web", "/srv/index.html").set("by", 3);
    cluster.inject(damage).await?;
    assert_eq!(web.read_file("/srv/index.html").await?, b"he");
    cluster.restore("written").await?;

    web.start_service("http").await?;
    web.wait_for_open_port(80, TIMEOUT).await?;
    let port = web.forward_port(80).await?;
    let (mut stream, mut page) = (TcpStream::connect(port.local_addr())?, String::new());
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n")?;
    stream.read_to_string(&mut page)?;
    assert!(page.ends_with("hello"), "{page}");
    web.stop_service("http", TIMEOUT).await?;
    web.shutdown(TIMEOUT).await?;
    assert!(!web.is_on().await);
    Ok(())
}

#[test]
fn every_fault_of_the_schema_has_a_constructor_that_this_file_calls() {
    let schema = include_str!("../../../../docs/fault.schema.json");
    let schema: serde_json::Value = serde_json::from_str(schema).unwrap();
    for definition in [&schema, &schema["$defs"]["NetworkFault"]] {
        for variant in definition["oneOf"].as_array().unwrap() {
            let name = variant.get("const").unwrap_or(&variant["required"][0]);
            let call = format!("Fault::{}(", name.as_str().unwrap());
            assert!(
                name == "network" || include_str!("cluster.rs").contains(&call),
                "{name}"
            );
        }
    }
}

#[test]
fn every_fault_is_injected() {
    let faults = [
        Fault::cut("a", "b"),
        Fault::one_way("a", "b"),
        Fault::isolate(["a"]),
        Fault::partition([vec!["a"], vec!["b", "c"]]),
        Fault::halves().set("segment", 1),
        Fault::bridge("a"),
        Fault::bridge_between(["a"], ["b"]),
        Fault::majorities_ring(),
        Fault::random_minority(),
        Fault::delay(Links::all(), MOMENT).set("shape", "pareto"),
        Fault::loss(Links::between("a", "b"), 0.1),
        Fault::burst_loss(Links::direction("a", "b"), 0.1, 0.5),
        Fault::duplicate(Links::of("a"), 0.1),
        Fault::corrupt(Links::sent_by("a"), 0.1),
        Fault::reorder(Links::sent_to("a"), 0.1, MOMENT),
        Fault::rate(Links::all(), 1_000_000),
        Fault::mtu(Links::all(), 576),
        Fault::unplug("a"),
        Fault::pause("a"),
        Fault::hang("a"),
        Fault::clock_jump("a", 5.0),
        Fault::clock_drift("a", 500.0),
        Fault::clock_strobe("a", 1.0, MOMENT),
        Fault::cpu_limit("a", 0.5),
        Fault::memory_pressure("a", 8),
        Fault::stop_process("a", "idle"),
        Fault::restart_service("a", "idle"),
        Fault::kill("a", "idle"),
        Fault::disk_errors("a", "vdb", 0.5).set("bytes", [0, 512]),
        Fault::disk_slow("a", "vdb", MOMENT).set("jitter", MOMENT),
        Fault::disk_stall("a", "vdb"),
        Fault::disk_lie("a", "vdb"),
        Fault::disk_flip_bits("a", "vdb", 0.5),
        Fault::disk_full("a", "data"),
        Fault::corrupt_files("a", "/data/log", 1),
    ];
    let machine = MachineSpec::new("a")
        .data_disk_mib(16)
        .set("disks_mib", [1])
        .file("/data/log", "entries")
        .service("idle", ["sleep", "1000"]);
    let topology = Topology::from_toml("[machines.b]\n[machines.c]").machine(machine);
    test_cluster(topology, async |cluster| {
        cluster
            .inject(Fault::flap("b", "c", MOMENT, TIMEOUT))
            .await?;
        cluster.machine("a").start().await?;
        for fault in faults {
            cluster.revert(cluster.inject(fault).await?).await?;
        }
        let crash = cluster.inject(Fault::crash("a")).await?;
        cluster
            .inject(Fault::truncate_files("a", "/data/log"))
            .await?;
        require_send(cluster.revert(crash)).await?;
        cluster.inject(Fault::power_loss(["a"])).await?;
        Ok(())
    });
}

#[test]
fn a_fault_that_cannot_happen_is_an_error() {
    test_cluster(unused_pair(), async |cluster| {
        for (fault, part) in [
            (Fault::crash("node1"), "node1"),
            (Fault::pause("node1"), "node1"),
            (Fault::unplug("node1"), "node1"),
            (Fault::power_loss(["node1"]), "node1"),
            (
                Fault::from_json(r#"{"hang": {"machine": "node3"}}"#),
                "no machine \"node3\"",
            ),
            (Fault::from_json("{}"), "could not read the fault"),
            (Fault::loss(Links::all(), 2.0), "out of range"),
            (Fault::halves().set("jitter", MOMENT), "no such option"),
            (Fault::crash("node1").set("segment", 1), "unknown field"),
            (
                Fault::truncate_files("node1", "/a").set("by", f64::NAN),
                "finite",
            ),
        ] {
            assert_error(cluster.inject(fault).await, Unknown, part);
        }
        Ok(())
    });
}

#[test]
fn errors_decide_the_verdict() {
    let hasty = Topology::from(PAIR)
        .set("script.timeout", MOMENT)
        .set("verdict.allow.host-starved", true);
    assert_panics("unknown: the test used no machine", || {
        test_cluster(PAIR, async |_| Ok(()));
    });
    assert_panics("failed: no leader\n  [assertion]", || {
        test_cluster(PAIR, async |_| Err("no leader".into()));
    });
    assert_panics("unknown: could not run the workload", || {
        test_cluster(PAIR, async |cluster| {
            let work = async { Ok(require_send(cluster.run_workload()).await?) };
            cluster.step("work", work).await
        });
    });
    assert_panics("unknown: the files of node1 were never damaged", || {
        test_cluster(unused_pair(), async |cluster| {
            let damage = Fault::corrupt_files("node1", "/etc/hosts", 1);
            cluster.revert(cluster.inject(damage).await?).await?;
            Ok(())
        });
    });
    assert_panics("failed: the test did not end within 10ms", || {
        let topology = hasty.clone();
        test_cluster(topology, async |_| std::future::pending().await);
    });
    assert_panics("failed: the test did not end within 10ms", || {
        test_cluster(hasty.clone(), async |_| {
            std::thread::sleep(2 * MOMENT);
            Ok(())
        });
    });
}
