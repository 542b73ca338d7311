//! Reads the configuration file, and reports errors with their line.

use std::{
    ops::Range,
    path::{Path, PathBuf},
};

use mvm_job_core::Machines;
use serde::Deserialize;
use toml::{
    Spanned,
    de::{DeTable, DeValue, Deserializer},
};

use super::{ConfigError, Settings, credentials::DIRECTORY_VARIABLE};
use mvm_push::nearest;

/// The keys of the file.
pub(super) const KEYS: [&str; 36] = [
    "node_id",
    "data_dir",
    "listen",
    "cluster_listen",
    "members",
    "secret_raft",
    "secret_store",
    "heartbeat_ms",
    "election_min_ms",
    "election_max_ms",
    "lease_ms",
    "backup_keep_days",
    "slots",
    "labels",
    "flow_listen",
    "flow_slots",
    "flow_secrets",
    "flow_limits",
    "stop_grace_ms",
    "retain_jobs",
    "retain_days",
    "retain_bytes",
    "auth",
    "tokens",
    "tls_cert",
    "tls_key",
    "tls_ca",
    "cluster_tls",
    "allowed_hosts",
    "rate_limit_per_s",
    "connections_max",
    "p2p",
    "p2p_listen",
    "p2p_addresses",
    "p2p_relay",
    "p2p_relay_ca",
];

/// The tables of the file, and `public_url`.
pub(super) const TABLES: &[&str] = &["machines", "public_url", "repository"];

/// The keys of one member.
const MEMBER_KEYS: [&str; 5] = ["id", "host", "http_port", "raft_port", "store_port"];

/// Reads a file that must exist, but none of the files that it names.
pub fn read_file(path: &Path) -> Result<Settings, ConfigError> {
    let text = read_text(path)?;
    let source = Source { path, text: &text };
    let table = DeTable::parse(&text).map_err(|error| source.problem(&error))?;
    source.check_keys(table.get_ref(), &[&KEYS, TABLES].concat())?;
    if let Some(DeValue::Array(members)) =
        table.get_ref().get("members").map(|value| value.get_ref())
    {
        for member in members.iter() {
            if let DeValue::Table(member) = member.get_ref() {
                source.check_keys(member, &MEMBER_KEYS)?;
            }
        }
    }
    source.settings(table)
}

/// Reads the file of a remote worker, which has only the table `[machines]`.
pub fn read_worker_file(path: &Path) -> Result<Option<Machines>, ConfigError> {
    let text = read_text(path)?;
    let source = Source { path, text: &text };
    let table = DeTable::parse(&text).map_err(|error| source.problem(&error))?;
    source.check_keys(table.get_ref(), &["machines"])?;
    let credentials = std::env::var_os(DIRECTORY_VARIABLE).map(PathBuf::from);
    source
        .settings(table)?
        .with_credentials(credentials.as_deref())?
        .machines
        .map(complete_machines)
        .transpose()
}

pub(super) fn complete_machines(machines: Machines) -> Result<Machines, ConfigError> {
    machines
        .complete()
        .map_err(|problem| ConfigError::Inconsistent {
            key: "machines",
            problem,
        })
}

fn read_text(path: &Path) -> Result<String, ConfigError> {
    mvm_text::read(path).map_err(|source| ConfigError::Read {
        path: path.to_owned(),
        source,
    })
}

struct Source<'a> {
    path: &'a Path,
    text: &'a str,
}

impl Source<'_> {
    fn settings(&self, table: Spanned<DeTable<'_>>) -> Result<Settings, ConfigError> {
        Settings::deserialize(Deserializer::from(table)).map_err(|error| self.problem(&error))
    }

    fn check_keys(&self, table: &DeTable<'_>, known: &[&'static str]) -> Result<(), ConfigError> {
        // Report the first one in file order, not in alphabetical order.
        let unknown = table
            .keys()
            .filter(|key| !known.contains(&key.get_ref().as_ref()));
        let Some(key) = unknown.min_by_key(|key| key.span().start) else {
            return Ok(());
        };
        let name = key.get_ref().to_string();
        let suggestion = nearest(&name, known).map(str::to_owned);
        Err(ConfigError::UnknownKey {
            path: self.path(),
            line: self.line(key.span()),
            key: name,
            suggestion,
            known: known.to_vec(),
        })
    }

    fn problem(&self, error: &toml::de::Error) -> ConfigError {
        let line = error.span().map_or(1, |span| self.line(span));
        ConfigError::File {
            path: self.path(),
            line,
            key: self.key_on(line),
            problem: error.message().replace('\n', ", "),
        }
    }

    fn path(&self) -> PathBuf {
        self.path.to_owned()
    }

    fn line(&self, span: Range<usize>) -> usize {
        let before = self.text.as_bytes().iter().take(span.start);
        1 + before.filter(|byte| **byte == b'\n').count()
    }

    fn key_on(&self, line: usize) -> String {
        let line = self.text.lines().nth(line - 1).unwrap_or_default();
        let key = line.split_once('=').map_or(line, |(key, _)| key);
        key.trim_matches(|character: char| character.is_whitespace() || "[]\"'".contains(character))
            .to_owned()
    }
}
