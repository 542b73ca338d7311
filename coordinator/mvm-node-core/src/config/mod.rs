//! A node's configuration, from a file, the environment and flags.
//!
//! Each source fills a [`Settings`]; later ones win: file, then environment, then flags. The result
//! is validated as a whole and becomes a [`Config`], with all defaults filled in.

mod access;
mod check;
mod complete;
mod credentials;
mod error;
mod file;
mod member;
mod origin;
mod p2p;
mod retention;
mod secret;
mod settings;
#[cfg(test)]
mod tests;
mod variables;

use std::{
    ffi::OsString,
    net::{IpAddr, SocketAddr},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use mvm_job_core::Machines;

pub use self::{
    access::{AccessConfig, Auth, AuthMode, TlsFiles},
    error::ConfigError,
    file::{read_file, read_worker_file},
    member::{Member, MemberSyntax},
    p2p::P2pConfig,
    secret::Secret,
    settings::{ENV_PREFIX, Settings},
    variables::{UnknownVariable, unknown_variables},
};
pub(crate) use self::{complete::LEASE, origin::Origin, retention::RetentionLimits};
pub use crate::repository::{Repository, RepositorySettings};

/// The file that is read from the current directory if none is named.
pub const DEFAULT_FILE: &str = "mvm-ci.toml";

/// The configuration of a node, complete and consistent.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Config {
    /// This node's number.
    pub node_id: u64,
    /// The data directory. Created if missing.
    pub data_dir: PathBuf,
    /// Address and port of the HTTP interface.
    pub listen: SocketAddr,
    /// Address of the Raft and store ports.
    pub cluster_listen: IpAddr,
    /// The configured nodes, this one included; never empty. The cluster's record may differ.
    pub members: Vec<Member>,
    /// Whether the settings name this node's address and all that other nodes need to connect.
    pub can_grow: bool,
    /// Authenticates this node at the Raft ports of other nodes.
    pub secret_raft: Secret,
    /// Authenticates this node at the store and HTTP ports of other nodes.
    pub secret_store: Secret,
    /// The interval of the leader's heartbeats.
    pub heartbeat: Duration,
    /// The minimum election timeout.
    pub election_min: Duration,
    /// The maximum election timeout.
    pub election_max: Duration,
    /// The time for which a worker keeps a job without renewing its lease.
    pub lease: Duration,
    /// A new backup removes the backups that are older than this.
    pub backup_keep: Duration,
    /// The number of concurrent jobs; 0 disables the worker.
    pub slots: u32,
    /// The labels that the worker offers.
    pub labels: Vec<String>,
    /// Address and port of the interface for workflows, if there is one.
    pub flow_listen: Option<SocketAddr>,
    /// The number of concurrent workflows; 0 disables the engine.
    pub flow_slots: u32,
    /// The file of secrets that workflows of this node may ask for.
    pub flow_secrets: Option<PathBuf>,
    /// The file of per-module limits; see [`mvm_flow_core::limits`].
    pub flow_limits: Option<PathBuf>,
    /// The time for which a stopping node lets its jobs continue before it gives them back.
    pub stop_grace: Duration,
    /// The number of finished jobs that the cluster keeps.
    pub retain_jobs: u64,
    /// The maximum total size of finished jobs with their logs, if there is one.
    pub retain_bytes: Option<u64>,
    /// The maximum age of finished jobs, if there is one.
    pub retain_for: Option<Duration>,
    /// Authentication, TLS and limits of the HTTP interface.
    pub access: AccessConfig,
    /// Whether nodes without certificates encrypt what they send each other.
    pub cluster_tls: bool,
    /// The settings for peer-to-peer connections, if the node accepts them.
    pub p2p: Option<P2pConfig>,
    /// The settings for machine jobs, if the node runs them.
    pub machines: Option<Machines>,
    /// The repositories whose pushes run jobs.
    pub repositories: Arc<[Repository]>,
}

/// The sources of settings.
#[derive(Clone, Debug, Default)]
pub struct Sources {
    /// A file that must exist. Without one, [`DEFAULT_FILE`] is read if it exists.
    pub file: Option<PathBuf>,
    /// The environment. Unrelated variables are ignored.
    pub environment: Vec<(OsString, OsString)>,
    /// The settings from the command line.
    pub flags: Settings,
}

impl Config {
    /// Reads all sources and checks the result.
    pub fn load(sources: Sources) -> Result<Self, ConfigError> {
        let from_file = match &sources.file {
            Some(path) => read_file(path)?,
            None if Path::new(DEFAULT_FILE).exists() => read_file(Path::new(DEFAULT_FILE))?,
            None => Settings::default(),
        };
        let from_environment = Settings::from_environment(&sources.environment)?;
        let directory = |variable: &str| {
            let mut variables = sources.environment.iter();
            let found = variables.find(|(name, _)| name == variable);
            found.map(|(_, value)| Path::new(value))
        };
        let settings = from_file
            .overridden_by(from_environment)
            .overridden_by(sources.flags)
            .with_credentials(directory(credentials::DIRECTORY_VARIABLE))?;
        settings.complete(directory("HOME"))
    }

    /// Whether this node opens its port for other nodes.
    pub(crate) const fn accepts_nodes(&self) -> bool {
        self.members.len() > 1 || self.can_grow
    }

    pub(crate) const fn retention(&self) -> RetentionLimits {
        RetentionLimits {
            jobs: Some(self.retain_jobs),
            age: self.retain_for,
            bytes: self.retain_bytes,
        }
    }

    /// Returns this node's entry in `members`.
    pub fn this_member(&self) -> &Member {
        // `complete` has checked that there is one.
        self.members
            .iter()
            .find(|member| member.id == self.node_id)
            .unwrap_or(&self.members[0])
    }
}
