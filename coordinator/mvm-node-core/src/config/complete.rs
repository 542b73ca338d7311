//! Turns merged settings into a configuration, with defaults for those that are not set.

use std::{
    net::{Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use super::{
    Config, ConfigError, Member, Repository, Settings, access, check, file::complete_machines,
    member::alone, p2p,
};

/// Slower than a local network allows, because emulated machines on a busy host stall for a few
/// hundred milliseconds.
const HEARTBEAT_MS: u64 = 200;
const ELECTION_MIN_MS: u64 = 800;
const ELECTION_MAX_MS: u64 = 1_600;

/// The time for which a worker keeps a job without renewing its lease.
pub(crate) const LEASE: Duration = Duration::from_secs(15);

/// The retention of backups.
const BACKUP_KEEP_DAYS: u64 = 7;

/// The number of finished jobs that the cluster keeps.
const RETAIN_JOBS: u64 = 100_000;

/// The port of flawless servers. It is the default only if the HTTP interface has its default port,
/// because several nodes on one host would compete for it.
const FLOW_PORT: u16 = 27_288;
const HTTP_PORT: u16 = 3_020;

/// The number of concurrent workflows. Parked ones do not count.
const FLOW_SLOTS: u32 = 64;

const DAY: Duration = Duration::from_secs(24 * 3600);

impl Settings {
    /// Fills in the defaults and validates the result.
    pub(super) fn complete(self, home: Option<&Path>) -> Result<Config, ConfigError> {
        let given = self.clone();
        let public_url = self.public_url.as_deref();
        let node_id = self.node_id.unwrap_or(1);
        let members = self
            .members
            .unwrap_or_else(|| vec![alone(node_id, self.listen)]);
        check::members(node_id, &members, given.members.is_some())?;
        let single = members.len() == 1;
        let loopback = single || members.iter().all(Member::is_loopback);
        let own = members
            .iter()
            .find(|member| member.id == node_id)
            .unwrap_or(&members[0]);
        let own_listen = if loopback {
            Ipv4Addr::LOCALHOST
        } else {
            Ipv4Addr::UNSPECIFIED
        };
        let listen = self
            .listen
            .unwrap_or_else(|| SocketAddr::new(own_listen.into(), own.http_port));
        let flow_listen = self.flow_listen.or_else(|| {
            (listen.port() == HTTP_PORT).then(|| SocketAddr::new(listen.ip(), FLOW_PORT))
        });
        let data_dir = self.data_dir.unwrap_or_else(|| default_data_dir(home));
        let allowed_hosts = self.allowed_hosts.as_deref().unwrap_or_default();
        // Also on loopback: a proxy's requests cannot be distinguished from those of local clients.
        let is_closed = self.auth.is_none() && access::is_published(public_url, allowed_hosts);
        let local_token = is_closed.then(|| data_dir.join(mvm_api_core::local::FILE));
        // Authentication must be configured if other hosts can reach either interface.
        let reached = flow_listen.filter(|_| listen.ip().is_loopback());
        let access = access::complete(
            reached.unwrap_or(listen),
            single,
            access::Given {
                auth: self.auth,
                tokens: self.tokens.or(local_token),
                tls_cert: self.tls_cert,
                tls_key: self.tls_key,
                tls_ca: self.tls_ca,
                allowed_hosts: self.allowed_hosts,
                rate_limit_per_s: self.rate_limit_per_s,
                connections_max: self.connections_max,
            },
        )?;
        let can_grow = given.members.is_some()
            && self.secret_raft.is_some()
            && self.secret_store.is_some()
            && access.tls.as_ref().is_none_or(|tls| tls.ca.is_some());
        let nodes_listen = if can_grow && !own.is_loopback() {
            Ipv4Addr::UNSPECIFIED
        } else {
            own_listen
        };
        let mut config = Config {
            node_id,
            data_dir,
            listen,
            cluster_listen: self.cluster_listen.unwrap_or(nodes_listen.into()),
            secret_raft: check::secret("secret_raft", self.secret_raft, single)?,
            secret_store: check::secret("secret_store", self.secret_store, single)?,
            heartbeat: Duration::from_millis(self.heartbeat_ms.unwrap_or(HEARTBEAT_MS)),
            election_min: Duration::from_millis(self.election_min_ms.unwrap_or(ELECTION_MIN_MS)),
            election_max: Duration::from_millis(self.election_max_ms.unwrap_or(ELECTION_MAX_MS)),
            lease: self.lease_ms.map_or(LEASE, Duration::from_millis),
            backup_keep: check::backup_keep(self.backup_keep_days.unwrap_or(BACKUP_KEEP_DAYS))?,
            slots: self.slots.unwrap_or(0),
            labels: self.labels.unwrap_or_default(),
            flow_listen,
            flow_slots: self.flow_slots.unwrap_or(FLOW_SLOTS),
            flow_secrets: self.flow_secrets,
            flow_limits: self.flow_limits,
            stop_grace: Duration::from_millis(self.stop_grace_ms.unwrap_or(0)),
            retain_jobs: self.retain_jobs.unwrap_or(RETAIN_JOBS),
            retain_bytes: self.retain_bytes,
            retain_for: self.retain_days.map(|days| DAY * days),
            cluster_tls: self.cluster_tls.unwrap_or(access.tls.is_some()),
            access,
            members,
            can_grow,
            p2p: None,
            machines: None,
            repositories: Arc::default(),
        };
        check::times(&config)?;
        config.p2p = p2p::complete(given, &config)?;
        config.repositories = Repository::all(
            self.repository.unwrap_or_default(),
            public_url,
            &mvm_job_core::read_secret,
        )
        .map_err(|problem| ConfigError::Inconsistent {
            key: "repository",
            problem,
        })?
        .into();
        if let Some(mut machines) = self.machines {
            machines
                .sources
                .extend(config.repositories.iter().map(Repository::source));
            let machines = complete_machines(machines)?;
            config.labels.extend(machines.labels());
            config.machines = Some(machines);
        }
        Ok(config)
    }
}

fn default_data_dir(home: Option<&Path>) -> PathBuf {
    home.map_or_else(
        || PathBuf::from("mvm-ci-data"),
        |home| home.join(".local/state/mvm-ci"),
    )
}
