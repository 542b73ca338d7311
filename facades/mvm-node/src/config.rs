//! A node's configuration, from a file, the environment and flags.

#![allow(missing_docs, reason = "each type links to its documented counterpart")]

use std::{
    ffi::OsString,
    net::{IpAddr, SocketAddr},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use mvm_job::Machines;
use mvm_node_core::config as product;
pub use mvm_node_core::config::{
    AccessConfig, Auth, AuthMode, ConfigError, DEFAULT_FILE, ENV_PREFIX, Member, MemberSyntax,
    P2pConfig, Secret, TlsFiles, UnknownVariable, unknown_variables,
};
use serde::Deserialize;

/// Defines a struct with some fields of the product's struct of the same name. The tokens after it
/// initialise the other fields.
macro_rules! released_struct {
    ($(#[$meta:meta])* pub struct $name:ident { $(pub $field:ident: $type:ty,)* } $($rest:tt)*) => {
        $(#[$meta])*
        pub struct $name {
            $(pub $field: $type,)*
        }

        impl $name {
            fn into_core(self) -> product::$name {
                product::$name { $($field: self.$field,)* $($rest)* }
            }

            fn part_of(whole: product::$name) -> Self {
                Self { $($field: whole.$field,)* }
            }
        }
    };
}

released_struct! {
    /// The validated configuration of a node: see [`mvm_node_core::config::Config`].
    #[derive(Clone, Debug, Eq, PartialEq)]
    pub struct Config {
        pub node_id: u64,
        pub data_dir: PathBuf,
        pub listen: SocketAddr,
        pub cluster_listen: IpAddr,
        pub members: Vec<Member>,
        pub secret_raft: Secret,
        pub secret_store: Secret,
        pub heartbeat: Duration,
        pub election_min: Duration,
        pub election_max: Duration,
        pub lease: Duration,
        pub backup_keep: Duration,
        pub slots: u32,
        pub labels: Vec<String>,
        pub flow_listen: Option<SocketAddr>,
        pub flow_slots: u32,
        pub flow_secrets: Option<PathBuf>,
        pub flow_limits: Option<PathBuf>,
        pub stop_grace: Duration,
        pub retain_jobs: u64,
        pub retain_for: Option<Duration>,
        pub access: AccessConfig,
        pub cluster_tls: bool,
    }
    retain_bytes: None, can_grow: false, p2p: None, machines: None, repositories: Arc::default()
}

impl Config {
    /// Reads and validates all sources. [`NodeConfig::load`] also returns the newer settings.
    pub fn load(sources: Sources) -> Result<Self, ConfigError> {
        NodeConfig::load(sources).map(|config| config.base)
    }

    /// Returns this node's entry in `members`.
    pub fn this_member(&self) -> &Member {
        let own = self.members.iter().find(|member| member.id == self.node_id);
        own.unwrap_or(&self.members[0])
    }
}

/// A [`Config`] with the newer settings of [`mvm_node_core::config::Config`].
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct NodeConfig {
    pub base: Config,
    pub p2p: Option<P2pConfig>,
    pub machines: Option<Machines>,
    repositories: Arc<[product::Repository]>,
    retain_bytes: Option<u64>,
}

impl From<Config> for NodeConfig {
    fn from(base: Config) -> Self {
        Self {
            base,
            p2p: None,
            machines: None,
            repositories: Arc::default(),
            retain_bytes: None,
        }
    }
}

impl NodeConfig {
    /// Reads and validates all sources.
    pub fn load(sources: Sources) -> Result<Self, ConfigError> {
        let mut config = product::Config::load(sources.into_core())?;
        Ok(Self {
            p2p: config.p2p.take(),
            machines: released_machines(config.machines.take())?,
            repositories: Arc::clone(&config.repositories),
            retain_bytes: config.retain_bytes,
            base: Config::part_of(config),
        })
    }

    pub(crate) fn into_core(self) -> product::Config {
        product::Config {
            p2p: self.p2p,
            machines: self.machines.map(Into::into),
            repositories: self.repositories,
            retain_bytes: self.retain_bytes,
            ..self.base.into_core()
        }
    }
}

/// The sources of settings: see [`mvm_node_core::config::Sources`].
#[derive(Clone, Debug, Default)]
pub struct Sources {
    pub file: Option<PathBuf>,
    pub environment: Vec<(OsString, OsString)>,
    pub flags: Settings,
}

impl Sources {
    pub(crate) fn into_core(self) -> product::Sources {
        product::Sources {
            file: self.file,
            environment: self.environment,
            flags: self.flags.into_core(),
        }
    }
}

released_struct! {
    /// The settings of one source: see [`mvm_node_core::config::Settings`].
    #[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq)]
    #[serde(deny_unknown_fields)]
    pub struct Settings {
        pub node_id: Option<u64>,
        pub data_dir: Option<PathBuf>,
        pub listen: Option<SocketAddr>,
        pub cluster_listen: Option<IpAddr>,
        pub members: Option<Vec<Member>>,
        pub secret_raft: Option<Secret>,
        pub secret_store: Option<Secret>,
        pub heartbeat_ms: Option<u64>,
        pub election_min_ms: Option<u64>,
        pub election_max_ms: Option<u64>,
        pub lease_ms: Option<u64>,
        pub backup_keep_days: Option<u64>,
        pub slots: Option<u32>,
        pub labels: Option<Vec<String>>,
        pub flow_listen: Option<SocketAddr>,
        pub flow_slots: Option<u32>,
        pub flow_secrets: Option<PathBuf>,
        pub flow_limits: Option<PathBuf>,
        pub stop_grace_ms: Option<u64>,
        pub retain_jobs: Option<u64>,
        pub retain_days: Option<u32>,
        pub auth: Option<AuthMode>,
        pub tokens: Option<PathBuf>,
        pub tls_cert: Option<PathBuf>,
        pub tls_key: Option<PathBuf>,
        pub tls_ca: Option<PathBuf>,
        pub cluster_tls: Option<bool>,
        pub allowed_hosts: Option<Vec<String>>,
        pub rate_limit_per_s: Option<u32>,
        pub connections_max: Option<u32>,
    }
    ..product::Settings::default()
}

impl Settings {
    /// Reads the variables that are named after the fields: `node_id` is `MVM_CI_NODE_ID`.
    pub fn from_environment(environment: &[(OsString, OsString)]) -> Result<Self, ConfigError> {
        // Variables for fields that this type lacks were ignored, even with an invalid value.
        let mut environment = environment.to_vec();
        environment.retain(|(name, _)| {
            name != "MVM_CI_PUBLIC_URL"
                && name != "MVM_CI_RETAIN_BYTES"
                && !name.as_encoded_bytes().starts_with(b"MVM_CI_P2P")
        });
        product::Settings::from_environment(&environment).map(Self::part_of)
    }

    /// Merges two sources. A value of `stronger` wins.
    pub fn overridden_by(self, stronger: Self) -> Self {
        Self::part_of(self.into_core().overridden_by(stronger.into_core()))
    }
}

pub fn read_worker_file(path: &Path) -> Result<Option<Machines>, ConfigError> {
    released_machines(product::read_worker_file(path)?)
}

fn released_machines(
    machines: Option<impl TryInto<Machines, Error = String>>,
) -> Result<Option<Machines>, ConfigError> {
    let released = machines.map(TryInto::try_into).transpose();
    released.map_err(|problem| ConfigError::Inconsistent {
        key: "machines",
        problem,
    })
}
