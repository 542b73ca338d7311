//! Upgrades and downgrades. Those of containers are in the tests of the program.

use std::{fs, os::unix::fs::PermissionsExt, path::Path, time::Duration};

use mvm_lab_core::{
    checkpoint::WallClock,
    ensure,
    environment::{Environment, EnvironmentOptions},
    machine::Machine,
    scenario::Outcome,
    test_cluster,
};
use mvm_topology::Topology;

const ALLOWED: Duration = Duration::from_secs(180);

/// Returns a machine whose programs `old/kv` and `new/kv` log their word, and their graceful end.
fn minimal(folder: &Path, words: [&str; 2], upgrade: &str) -> Topology {
    for (version, word) in ["old", "new"].into_iter().zip(words) {
        let script = format!(
            "#!/bin/sh
            trap 'echo stop >>/data/log; exit' TERM
            echo {word} >>/data/log
            while true; do sleep 1; done"
        );
        let program = folder.join(version).join("kv");
        fs::create_dir_all(folder.join(version)).unwrap();
        fs::write(&program, script).unwrap();
        fs::set_permissions(program, fs::Permissions::from_mode(0o755)).unwrap();
    }
    let text = format!(
        "memory = 'own'
        [machines.one]
        memory_mib = 128
        data_disk = true
        services.kv.command = ['old/kv']
        upgrades = [{{ version = 'new', {upgrade} }}]"
    );
    Topology::parse(&text, &folder.join("t.toml")).unwrap()
}

async fn switch(machine: &Machine, version: usize) -> Outcome {
    machine.stop_for_version(version, &[]).await?;
    Ok(machine.start().await?)
}

async fn expect_log(machine: &Machine, expected: &str) -> Outcome {
    let check = format!("cat /data/log; echo $(cat /data/log) | grep -x '{expected}' && sync");
    machine.wait_until_succeeds(&check, ALLOWED).await?;
    Ok(())
}

#[test]
fn a_machine_changes_its_program_and_keeps_its_data() {
    let folder = tempfile::tempdir().unwrap();
    let upgrade = "programs = ['new/kv'], files.'/data/new'.text = '', files.'/data/own'.text = ''";
    test_cluster(
        minimal(folder.path(), ["old", "new"], upgrade),
        async |run| {
            let machine = run.machine("one");
            machine.start().await?;
            expect_log(machine, "old").await?;
            machine.succeed("echo mine >/data/own").await?;
            for version in [0, 2] {
                ensure!(
                    machine.stop_for_version(version, &[]).await.is_err(),
                    "it changed to {version}"
                );
            }
            switch(machine, 1).await?;
            expect_log(machine, "old stop new").await?;
            machine.fail("grep mine /data/own").await?;
            run.lab.checkpoint("upgraded").await?;
            switch(machine, 0).await?;
            expect_log(machine, "old stop new stop old").await?;
            machine.fail("test -e /data/new").await?;
            machine.succeed("grep mine /data/own").await?;
            run.lab.restore("upgraded", WallClock::Now).await?;
            machine.power_loss().await?;
            machine.start().await?;
            expect_log(machine, "old stop new new").await
        },
    );
}

#[tokio::test]
async fn a_copy_of_the_old_program_is_no_upgrade() {
    let folder = tempfile::tempdir().unwrap();
    for upgrade in ["programs = ['new/kv']", "services.kv.command = ['new/kv']"] {
        let topology = minimal(folder.path(), ["old", "old"], upgrade);
        let options = EnvironmentOptions::default();
        let prepared = Environment::prepare(&options, &topology, folder.path()).await;
        let error = prepared.map(drop).unwrap_err().to_string();
        assert!(error.contains("are identical"), "{error}");
    }
}

/// Each image has a database of its own, and the second one has another system user.
#[test]
fn a_debian_machine_keeps_the_database_of_its_first_image() {
    let text = "[machines.one]
        image = 'debian'
        memory_mib = 512
        users = ['alice']
        packages = ['postgresql']
        upgrades = [{ version = 'new', packages = ['memcached', 'postgresql'] }]";
    let sql = |query: &str| format!("runuser -u postgres -- psql -Atc '{query}'");
    test_cluster(
        Topology::parse(text, "t.toml".as_ref()).unwrap(),
        async |run| {
            let machine = run.machine("one");
            machine.start().await?;
            machine
                .wait_until_succeeds(&sql("create table t as select 7"), ALLOWED)
                .await?;
            for (version, check) in [
                (1, "id memcache && id alice"),
                (0, "! command -v memcached"),
            ] {
                switch(machine, version).await?;
                let rows = machine
                    .wait_until_succeeds(&sql("table t"), ALLOWED)
                    .await?;
                ensure!(rows == "7\n", "{rows}");
                machine.succeed(check).await?;
                // The server never writes this file.
                let unchanged = "/run/mvm/disk/layers/var/upper/lib/postgresql/*/main/PG_VERSION";
                machine.succeed(&format!("ls {unchanged}")).await?;
            }
            let server = machine.server(5432).await?;
            machine.stop_server(&server).await?;
            ensure!(!machine.is_listening(5432).await?, "it was not stopped");
            machine.start_server(&server).await?;
            Ok(machine.wait_for_open_port(5432, ALLOWED).await?)
        },
    );
}
