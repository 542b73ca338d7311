//! The scenarios of the full tier. `tests/tidy.rs` includes this file, and fails for a scenario that is in neither tier.

/// What to build before a scenario can run. The scenario's README has the same commands.
#[derive(Clone, Copy)]
pub(super) enum Build {
    Nothing,
    /// The topology builds its server.
    Itself,
    /// The same, for an example of `docs/analyses`. Its verdict under faults is a matter of chance,
    /// so it runs without any.
    Analysis,
    /// Container images, which a registry on loopback serves during the test.
    Containers,
    /// Nothing, but the test needs the program `etcd`, and runs this workload.
    Etcd(&'static str),
    /// Nothing, but the test is a hunt of this duration.
    Hunt(&'static str),
    /// Whatever this script for `sh` builds. It runs in the workspace's root.
    Script(&'static str),
    /// mvm-ci with the feature `p2p`, and a relay.
    P2p,
    Packages,
}

/// The folders of `scenarios/`, each with the verdict that `mvm-ci test` must print. Those with long builds come last.
pub(super) const FOLDERS: &[(&str, &str, Build)] = &[
    ("simple-network", "passed", Build::Nothing),
    ("web", "passed", Build::Nothing),
    ("wireguard", "passed", Build::Nothing),
    ("etcd", "passed", Build::Nothing),
    ("etcd-workload", "passed", Build::Nothing),
    // The etcd 3.4.23 of Debian 12 sends progress notifications ahead of events.
    ("etcd-single", "failed", Build::Etcd("stream")),
    ("etcd-cluster", "passed", Build::Etcd("register")),
    ("mvm-ci-workload", "passed", Build::Nothing),
    ("mvm-ci-members", "passed", Build::Nothing),
    ("mvm-ci-storage", "passed", Build::Nothing),
    ("mvm-ci-journal", "passed", Build::Nothing),
    ("mvm-ci-properties", "passed", Build::Hunt("30m")),
    ("postgresql", "passed", Build::Nothing),
    ("postgresql-workload", "passed", Build::Nothing),
    ("redis-sentinel", "passed", Build::Nothing),
    // Its script passes only if the checker finds a violation.
    ("redis-workload", "passed", Build::Nothing),
    ("containers/etcd", "passed", Build::Containers),
    ("containers/postgres-java", "passed", Build::Containers),
    ("containers/redis", "failed", Build::Containers),
    (
        "test-commands",
        "passed",
        Build::Script("scenarios/test-commands/build.sh"),
    ),
    ("nats", "passed", Build::Analysis),
    ("beanstalkd", "passed", Build::Analysis),
    ("valkey", "passed", Build::Analysis),
    ("galera", "passed", Build::Analysis),
    ("patroni", "passed", Build::Analysis),
    ("tsoracle", "passed", Build::Analysis),
    ("ursula", "passed", Build::Analysis),
    ("hiqlite-workload", "passed", Build::Analysis),
    ("hiqlite", "passed", Build::Itself),
    ("p2p", "passed", Build::P2p),
    (
        "docker",
        "passed",
        Build::Script("scenarios/docker/build.sh"),
    ),
    ("install-bookworm", "passed", Build::Packages),
    ("install-trixie", "passed", Build::Packages),
];

/// The built-in scenarios that no test of `crates/mvm-ci/tests` runs. Each must pass.
pub(super) const BUILT_IN: &[&str] = &[
    "elections",
    "full-disks",
    "long-log",
    "membership",
    "power",
    "slow-links",
];
