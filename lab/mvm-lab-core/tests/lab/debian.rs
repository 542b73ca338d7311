//! Machines that run Debian: systemd holds packages' services back until the machine knows who it is, and machines resumed
//! from one snapshot have nothing of that in common.
//!
//! The image is built once, in minutes, where the cache has none.

use std::{collections::BTreeMap, fs, os::unix::fs::MetadataExt, time::Duration};

use mvm_lab_core::{
    checkpoint::WallClock,
    ensure,
    machine::{Machine, MachineError},
    scenario::{Outcome, Run, ScenarioFuture},
};
use mvm_topology::{
    GuestContent, GuestFile, ImageContents, ImageKind, MachineConfig, Provision, ServiceSpec,
    Topology,
};

use crate::support;

/// A first boot under an emulator on a loaded host.
const BOOT_ALLOWED: Duration = Duration::from_secs(240);
/// Only a hang takes this long.
const ALLOWED: Duration = Duration::from_secs(60);

/// As in `scripts/debian.toml`: who asks for the same packages has the same image.
const PACKAGES: [&str; 4] = ["lvm2", "mdadm", "nfs-kernel-server", "openssh-server"];
/// Services of these packages that nobody uses here, and that would take time at each start.
const UNUSED: [&str; 4] = ["nfs-blkmap", "nfs-client.target", "nfs-server", "rpcbind"];

/// Too short for a service that does not stop.
const STOP_ALLOWED: Duration = Duration::from_secs(5);

/// Two machines with a service of a package that listens, and one without systemd.
fn topology() -> Topology {
    let mut machines: Vec<_> = ["deb1", "deb2"].map(MachineConfig::new).into();
    for machine in &mut machines {
        machine.memory_mib = 512;
        machine.packages = PACKAGES.map(str::to_owned).into();
        machine.disabled_units = UNUSED.map(str::to_owned).into();
        machine.image = Some(ImageKind::Debian);
    }
    let file = |text: &str| GuestFile {
        content: GuestContent::Text(text.to_owned()),
        mode: 0o640,
        keep_changes: false,
    };
    // What systemd reads is below /etc on both.
    machines[0].provision.files = BTreeMap::from([(
        "/etc/systemd/system/ssh.service.d/own.conf".to_owned(),
        file("[Unit]\nDescription=changed\n"),
    )]);
    machines[1].provision = Provision {
        files: BTreeMap::from([("/etc/own".to_owned(), file("own\n"))]),
        units: BTreeMap::from([(
            "own.service".to_owned(),
            "[Service]\nType=oneshot\nRemainAfterExit=yes\nUser=alice\n\
             ExecStart=/bin/sh -c 'echo $$GREETING >~/greeting'\n[Install]\nWantedBy=multi-user.target\n"
                .to_owned(),
        )]),
        users: vec!["alice".to_owned()],
        environment: BTreeMap::from([("GREETING".to_owned(), "hello \"you\"".to_owned())]),
    };
    machines[0].services = vec![ServiceSpec::new("page", ["sleep", "1000"])];
    machines[1].owners = BTreeMap::from([("/etc/own".to_owned(), "alice:adm".parse().unwrap())]);
    machines[1].disabled_units.push("ssh".to_owned());
    machines[1].aliases =
        BTreeMap::from(["sshd", "shells"].map(|name| (name.to_owned(), "ssh.service".to_owned())));
    machines.push(MachineConfig::new("small"));
    Topology {
        image: ImageContents::default(),
        boot_timeout: BOOT_ALLOWED,
        ..Topology::new(machines)
    }
}

async fn steps(run: &Run) -> Outcome {
    run.lab.start_all().await?;
    let machines = ["deb1", "deb2"].map(|name| run.lab.machine(name));
    machines[1]
        .wait_until_succeeds("systemctl is-active multi-user.target", ALLOWED)
        .await?;
    let unit = machines[1].unit("ssh", None).await?;
    ensure!(unit.active_state == "inactive", "{unit:?}");
    machines[1].succeed("systemctl start ssh").await?;
    for command in [
        "cat /etc/machine-id",
        "cat /proc/sys/kernel/random/boot_id",
        "head -c 16 /dev/urandom | od -An -tx1",
        "cat /sys/class/net/eth1/address",
        "hostname",
    ] {
        let said = [
            machines[0].succeed(command).await?,
            machines[1].succeed(command).await?,
        ];
        ensure!(said[0] != said[1], "both say {:?} to {command}", said[0]);
    }
    let mut known_keys = Vec::new();
    for machine in machines {
        let hostname = machine.succeed("hostname").await?;
        ensure!(
            hostname.trim() == machine.name(),
            "it calls itself {hostname:?}"
        );
        let id = machine.succeed("cat /etc/machine-id").await?;
        let listed = "cd /var/log/journal && [ -e */system.journal ] && echo *";
        let journals = machine.wait_until_succeeds(listed, ALLOWED).await?;
        ensure!(journals == id, "journals of {journals:?} on {id:?}");
        machine
            .wait_until_succeeds("systemctl is-active ssh multi-user.target", ALLOWED)
            .await?;
        let keys = machine
            .succeed("cut -d ' ' -f 2 /etc/ssh/ssh_host_*.pub")
            .await?;
        ensure!(keys.lines().count() == 1, "keys {keys:?}");
        ensure!(
            !known_keys.contains(&keys),
            "{} has another's keys",
            machine.name()
        );
        known_keys.push(keys);
        // systemd itself knows who the machine is, though it was not started since.
        let told = machine
            .succeed(
                "printf '[Service]\\nType=oneshot\\nExecStart=/bin/sh -c \"echo %%m >/run/id\"\\n' \\
                 >/etc/systemd/system/id.service && systemctl start id && cat /run/id",
            )
            .await?;
        ensure!(told == id, "systemd takes it for {told:?}, not {id:?}");
        let unit = machine.unit("ssh", None).await?;
        let is_running = unit.active_state == "active" && unit.properties["SubState"] == "running";
        ensure!(is_running, "{unit:?}");
        // The agent's priority is its own.
        let priority = machine
            .succeed("cut -d ' ' -f 19,41 /proc/self/stat")
            .await?;
        ensure!(priority == "0 0\n", "niceness and policy {priority:?}");
        let cards = machine.succeed("ls /sys/class/net").await?;
        ensure!(cards == "eth0\neth1\nlo\n", "cards {cards:?}");
        machine.wait_for_open_port(22, ALLOWED).await?;
        machine
            .succeed("modprobe -a nf_tables sch_netem wireguard drbd nfsd")
            .await?;
        let other = match machine.name() {
            "deb1" => "deb2",
            _ => "deb1",
        };
        machine
            .succeed(&format!("ping -c 1 -W 5 {other} && ping -c 1 -W 5 small"))
            .await?;
    }
    let unit = machines[0].unit("no-such", None).await?;
    let is_unknown = unit.active_state == "inactive" && unit.properties["LoadState"] == "not-found";
    ensure!(is_unknown, "{unit:?}");

    // Of the first packages and of later ones.
    let documents = "find /usr/share/doc /usr/share/man /usr/share/locale -type f";
    let documents = machines[0].succeed(documents).await?;
    ensure!(documents.is_empty(), "the image has {documents}");

    let own = machines[1];
    own.wait_until_succeeds("systemctl is-active own.service", ALLOWED)
        .await?;
    let greeting = own
        .succeed("cat /home/alice/greeting && echo $GREETING")
        .await?;
    ensure!(greeting == "hello \"you\"\n".repeat(2), "{greeting:?}");
    let file = own
        .succeed("stat -c '%a %U:%G' /etc/own && cat /etc/own")
        .await?;
    ensure!(file == "640 alice:adm\nown\n", "{file:?}");
    let unit = own.unit("sshd", None).await?;
    ensure!(
        unit.name == "ssh.service" && unit.active_state == "active",
        "{unit:?}"
    );
    let stopped = own.systemctl("stop sshd.service", None).await?;
    ensure!(stopped.success(), "{stopped:?}");
    let unit = own.unit("sshd", None).await?;
    ensure!(unit.active_state == "inactive" && !unit.has_job, "{unit:?}");

    // The machine knows its aliases itself.
    let unit = own
        .succeed("systemctl restart shells && systemctl show -P Id shells")
        .await?;
    ensure!(unit == "ssh.service\n", "an alias is that of {unit:?}");

    // What the agent runs has a unit's name and verbs as well.
    let state = async || Ok(machines[0].unit("page.service", None).await?.active_state);
    let before: Outcome<String> = state().await;
    ensure!(before? == "active", "the agent's service is no unit");
    machines[0].systemctl("stop page", None).await?;
    let after: Outcome<String> = state().await;
    ensure!(after? == "inactive", "the agent's service goes on");

    let unit = machines[0].unit("ssh", None).await?;
    ensure!(unit.properties["Description"] == "changed", "{unit:?}");
    a_unit_is_killed_and_started(own).await?;
    a_unit_that_waits_for_a_dead_daemon_is_started(own).await?;
    all_read_what_one_writes(run, &["deb1", "deb2", "small"], "at first").await?;
    shared_files_keep_modes_and_links(run).await?;

    // What was synced outlives a power loss, and the journal tells two boots apart.
    machines[0]
        .succeed("echo kept > /etc/kept && echo kept > ~/kept && sync")
        .await?;
    run.lab.power_loss(&["deb1"]).await?;
    machines[0].start().await?;
    machines[0].succeed("grep kept /etc/kept ~/kept").await?;
    let boots = machines[0]
        .succeed("journalctl --list-boots --no-pager | wc -l")
        .await?;
    ensure!(boots.trim() == "2", "{boots:?} boots in the journal");
    machines[1].shutdown(ALLOWED).await?;
    let left = ["deb1", "small"];
    all_read_what_one_writes(run, &left, "after a power loss").await?;
    a_fork_goes_on_by_itself(run).await?;
    all_read_what_one_writes(run, &left, "after a checkpoint").await?;
    run.lab.restore("one off", WallClock::Now).await?;
    all_read_what_one_writes(run, &left, "after a restore").await
}

/// `servers.rs` has more of this, on a machine without systemd.
async fn a_unit_is_killed_and_started(machine: &Machine) -> Outcome {
    let server = machine.server(22).await?;
    ensure!(server.process == "ssh.service", "{server:?}");
    ensure!(
        !machine.start_server(&server).await?,
        "it was started twice"
    );
    // systemd alone would wait for an hour, and then refuse.
    machine.succeed(
        "mkdir /run/systemd/system/ssh.service.d && cd /run/systemd/system/ssh.service.d && \
         printf '[Unit]\\nStartLimitIntervalSec=1d\\nStartLimitBurst=1\\n[Service]\\nRestartSec=1h\\n' >slow.conf && \
         systemctl daemon-reload",
    )
    .await?;
    for _ in 0..2 {
        machine.kill(&server.process).await?;
        ensure!(machine.start_server(&server).await?, "it was not started");
        machine.wait_for_open_port(22, ALLOWED).await?;
    }
    // Under a CPU limit, a systemd that does not respond is no error.
    let hang = "cd /usr/local/bin && echo 'exec sleep 30' >systemctl && chmod +x systemctl";
    machine.succeed(hang).await?;
    machine.kill(&server.process).await?;
    machine.cpu(0.9).await?;
    ensure!(!machine.start_server(&server).await?, "it was started");
    machine.cpu(1.0).await?;
    machine.succeed("rm /usr/local/bin/systemctl").await?;
    ensure!(machine.start_server(&server).await?, "it was not started");
    Ok(machine.wait_for_open_port(22, ALLOWED).await?)
}

/// The daemon of the first start is killed before it has written its PID file.
async fn a_unit_that_waits_for_a_dead_daemon_is_started(machine: &Machine) -> Outcome {
    let server = machine.server(22).await?;
    machine.succeed(
        "cat >/run/start.sh <<'END' && cat >/run/systemd/system/ssh.service.d/forking.conf <<'END'
test -e /run/tried && exec /usr/sbin/sshd
sleep 1000 &
touch /run/tried
END
[Service]
Type=forking
PIDFile=/run/sshd.pid
TimeoutStartSec=infinity
ExecStart=
ExecStart=/bin/sh /run/start.sh
END
systemctl daemon-reload && systemctl reset-failed ssh && systemctl --no-block restart ssh",
    )
    .await?;
    let has_forked = "test -e /run/tried && systemctl show -P ControlPID ssh | grep -x 0";
    machine.wait_until_succeeds(has_forked, ALLOWED).await?;
    machine.kill(&server.process).await?;
    let is_empty = "grep -x 'populated 0' /sys/fs/cgroup/system.slice/ssh.service/cgroup.events";
    machine.wait_until_succeeds(is_empty, ALLOWED).await?;
    let unit = machine.unit("ssh", None).await?;
    ensure!(unit.active_state == "activating", "{unit:?}");
    ensure!(machine.start_server(&server).await?, "it was not started");
    Ok(machine.wait_for_open_port(22, ALLOWED).await?)
}

/// Each of them writes to the folder that all have in common, and the host reads it too.
async fn all_read_what_one_writes(run: &Run, names: &[&str], round: &str) -> Outcome {
    for writer in names {
        let write = format!("echo $(hostname) {round} > /tmp/shared/{writer}");
        run.lab.machine(writer).succeed(&write).await?;
        let written = format!("{writer} {round}\n");
        for reader in names {
            let read = format!("cat /tmp/shared/{writer}");
            let read = run.lab.machine(reader).succeed(&read).await?;
            ensure!(read == written, "{reader} reads {read:?}, not {written:?}");
        }
        let read = fs::read_to_string(run.folder.shared().join(writer)).unwrap();
        ensure!(read == written, "the host reads {read:?}, not {written:?}");
    }
    Ok(())
}

/// `shared.rs` has more of this, on machines without systemd.
async fn shared_files_keep_modes_and_links(run: &Run) -> Outcome {
    let host = run.folder.shared();
    fs::write(host.join("program"), "#!/bin/sh\necho ran\n").unwrap();
    let change = "cd /tmp/shared && chmod 750 program && ln program hard && ln -s hard link && ./link && \
                  head -c 1M /dev/urandom | tee large | sha256sum";
    let said = run.lab.machine("deb1").succeed(change).await?;
    let look = "cd /tmp/shared && ./link && sha256sum <large";
    let seen = run.lab.machine("deb2").succeed(look).await?;
    ensure!(
        said.starts_with("ran\n") && seen == said,
        "{said:?}, {seen:?}"
    );
    let file = fs::metadata(host.join("hard")).unwrap();
    ensure!(
        (file.mode() & 0o777, file.nlink()) == (0o750, 2),
        "{file:?}"
    );
    Ok(())
}

async fn a_fork_goes_on_by_itself(run: &Run) -> Outcome {
    let lab = &run.lab;
    // What is open in the folder that all have in common holds nothing up, and does not hang later.
    lab.machine("deb1")
        .succeed("(while echo; do sleep 0.1; done >/tmp/shared/open; touch /tmp/ended) >/dev/null 2>&1 &")
        .await?;
    lab.machine("deb1")
        .wait_until_succeeds("test -s /tmp/shared/open", ALLOWED)
        .await?;
    lab.checkpoint("one off").await?;
    let forks = lab.fork("one off", 1, WallClock::Now).await?;
    let [parent, fork] = [lab, &forks[0]].map(|lab| lab.machine("deb1"));
    for machine in [parent, fork] {
        machine
            .wait_until_succeeds("test -e /tmp/ended && ls /tmp/shared", ALLOWED)
            .await?;
    }
    let random = "head -c 16 /dev/urandom | od -An -tx1";
    let drawn = [parent.succeed(random).await?, fork.succeed(random).await?];
    ensure!(drawn[0] != drawn[1], "parent and fork drew {:?}", drawn[0]);
    let id = "cat /etc/machine-id";
    let ids = [parent.succeed(id).await?, fork.succeed(id).await?];
    ensure!(ids[0] == ids[1], "the fork became another: {ids:?}");
    fork.succeed("grep kept /etc/kept && rm /etc/kept && systemctl restart ssh")
        .await?;
    parent.succeed("grep kept /etc/kept").await?;
    // What does not end in time is no shutdown.
    fork.succeed("systemd-run --property=ExecStop='/bin/sleep 1000' sleep 1000")
        .await?;
    let ended = fork.shutdown(STOP_ALLOWED).await;
    ensure!(
        matches!(ended, Err(MachineError::Shutdown { .. })) && !fork.is_on().await,
        "{ended:?}"
    );
    for fork in &forks {
        fork.end().await;
    }
    Ok(())
}

#[test]
fn machines_of_one_snapshot_become_different_ones() {
    let warnings = support::check("debian", topology(), |run| -> ScenarioFuture<'_> {
        Box::pin(steps(run))
    });
    assert_eq!(warnings, [""; 0]);
}

/// Java's package makes links among the manual pages, and runs `java`, which needs `/proc`.
#[test]
#[ignore = "builds another Debian image, which takes minutes"]
fn java_is_installed_and_runs() {
    let mut machine = MachineConfig::new("java");
    machine.memory_mib = 512;
    machine.packages = vec!["default-jre-headless".to_owned()];
    machine.image = Some(ImageKind::Debian);
    let topology = Topology {
        boot_timeout: BOOT_ALLOWED,
        ..Topology::new(vec![machine])
    };
    support::check("debian-java", topology, |run| {
        Box::pin(async move {
            run.lab.start_all().await?;
            let machine = run.lab.machine("java");
            let version = machine.succeed("java -version 2>&1").await?;
            ensure!(version.contains("OpenJDK"), "java printed {version}");
            machine
                .succeed("test -s /etc/ssl/certs/java/cacerts")
                .await?;
            let documents = "find /usr/share/doc /usr/share/man -type f";
            let left = machine.succeed(documents).await?;
            ensure!(left.is_empty(), "the image has documentation: {left}");
            Ok(())
        })
    });
}
