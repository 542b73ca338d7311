//! Tests whose files are inside the program: the scenarios of the manual, and the templates of
//! `mvm-ci init`.
//!
//! The scenarios that are written in Rust are in [`mvm_selftest`].

use std::{
    fs, io,
    path::{Path, PathBuf},
};

/// The folder of a test.
pub(crate) struct EmbeddedTest {
    pub(crate) name: &'static str,
    pub(crate) about: &'static str,
    /// The name and content of each file.
    pub(crate) files: &'static [(&'static str, &'static str)],
}

/// Embeds files of the folder `$parent/$name`.
macro_rules! shipped {
    ($parent:literal, $name:literal, [$($file:literal),*], $about:literal) => {
        EmbeddedTest {
            name: $name,
            about: $about,
            files: &[$(($file, include_str!(concat!($parent, "/", $name, "/", $file)))),*],
        }
    };
}

pub(crate) const SCRIPT: EmbeddedTest = shipped!(
    "../templates",
    "script",
    ["topology.toml", "test.py"],
    "two machines and a Python script"
);
pub(crate) const WORKLOAD: EmbeddedTest = shipped!(
    "../templates",
    "workload",
    ["topology.toml", "server.py", "client.py"],
    "a small replicated register and its client, both in Python"
);
pub(crate) const MODEL: EmbeddedTest = shipped!(
    "../templates",
    "model",
    ["topology.toml", "model.py", "client.py"],
    "a model of seat bookings, and a client that books them in PostgreSQL"
);
pub(crate) const ASSERTIONS: EmbeddedTest = shipped!(
    "../templates",
    "assertions",
    ["topology.toml", "bank.py", "pay.sh", "requirements.txt"],
    "a Python service with assertions, and test commands"
);
pub(crate) const ETCD: EmbeddedTest = shipped!(
    "../../../scenarios",
    "etcd-workload",
    ["topology.toml"],
    "etcd stays linearizable under faults"
);
pub(crate) const POSTGRESQL: EmbeddedTest = shipped!(
    "../../../scenarios",
    "postgresql-workload",
    ["topology.toml", "test.py"],
    "PostgreSQL with a synchronous standby stays serializable under faults"
);
pub(crate) const REDIS: EmbeddedTest = shipped!(
    "../../../scenarios",
    "redis-workload",
    ["topology.toml", "test.py"],
    "Redis with sentinels loses acknowledged writes under faults"
);

/// The folders of `scenarios/` that run by name.
pub(crate) const SCENARIOS: [EmbeddedTest; 19] = [
    REDIS,
    ETCD,
    POSTGRESQL,
    shipped!(
        "../../../scenarios",
        "mvm-ci-workload",
        ["topology.toml"],
        "mvm-ci's own job queue loses nothing under faults"
    ),
    shipped!(
        "../../../scenarios",
        "etcd-single",
        ["topology.toml"],
        "the watches of the host's etcd, on one server"
    ),
    shipped!(
        "../../../scenarios",
        "etcd-cluster",
        ["topology.toml"],
        "the watches of the host's etcd, while members change"
    ),
    shipped!(
        "../../../scenarios",
        "galera",
        ["topology.toml", "fetch.sh"],
        "the commits of MariaDB with Galera under faults"
    ),
    shipped!(
        "../../../scenarios",
        "hiqlite-workload",
        ["topology.toml", "client.py", "build.sh"],
        "the consistent reads of hiqlite under faults"
    ),
    shipped!(
        "../../../scenarios",
        "nats",
        ["topology.toml", "client.py"],
        "the streams of NATS JetStream under faults"
    ),
    shipped!(
        "../../../scenarios",
        "patroni",
        ["topology.toml"],
        "the commits of PostgreSQL with Patroni under faults"
    ),
    shipped!(
        "../../../scenarios",
        "tsoracle",
        ["topology.toml", "client.py"],
        "the timestamps of tsoracle under faults"
    ),
    shipped!(
        "../../../scenarios",
        "ursula",
        ["topology.toml", "client.py"],
        "the streams of Ursula under faults"
    ),
    shipped!(
        "../../../scenarios",
        "beanstalkd",
        ["topology.toml", "client.py"],
        "the jobs of beanstalkd under faults"
    ),
    shipped!(
        "../../../scenarios",
        "valkey",
        ["topology.toml"],
        "the writes of one Valkey server under faults"
    ),
    shipped!(
        "../../../scenarios",
        "etcd",
        ["topology.toml", "test.py"],
        "a script tests three etcd servers"
    ),
    shipped!(
        "../../../scenarios",
        "postgresql",
        ["topology.toml", "test.py"],
        "a script tests PostgreSQL with a standby"
    ),
    shipped!(
        "../../../scenarios",
        "redis-sentinel",
        ["topology.toml", "test.py"],
        "a script tests the failover of Redis with sentinels"
    ),
    shipped!(
        "../../../scenarios",
        "web",
        ["topology.toml", "test.py"],
        "a script tests nginx behind haproxy"
    ),
    shipped!(
        "../../../scenarios",
        "wireguard",
        ["topology.toml", "test.py"],
        "a script tests WireGuard through a router"
    ),
];

impl EmbeddedTest {
    pub(crate) fn scenario(name: &str) -> Option<EmbeddedTest> {
        SCENARIOS.into_iter().find(|scenario| scenario.name == name)
    }

    /// Writes the files below the folder of runs, where a replay finds them again, and returns
    /// their folder.
    pub(crate) fn unpack(&self, runs: &Path) -> io::Result<PathBuf> {
        let folder = runs.join(".scenarios").join(self.name);
        fs::create_dir_all(&folder)?;
        for (name, content) in self.files {
            // Another run may be reading the file. Shards in containers may have one process ID.
            let now = jiff::Timestamp::now().as_nanosecond();
            let partial = folder.join(format!(".{name}.{}.{now}", std::process::id()));
            fs::write(&partial, content)?;
            fs::rename(&partial, folder.join(name))?;
        }
        Ok(folder)
    }
}
