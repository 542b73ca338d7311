//! The names of all environment variables of the program, and which are none of them. What those of a node say is read by
//! [`Settings`](super::Settings).

use std::{ffi::OsString, fmt};

use super::{ENV_PREFIX, file::KEYS};
use mvm_push::nearest;

/// Variables besides a node's settings, written as keys: those of commands and the lab, then those of this project's tests and
/// benchmarks.
const OTHERS: [&str; 40] = [
    "server",
    "private",
    "token",
    "flow_server",
    "flow_token",
    "log",
    "log_format",
    "runs",
    "control",
    "cache",
    "cache_gib",
    "guests",
    "kvm_probe_timeout",
    "image_engines",
    "registry_mirrors",
    "no_build",
    "seed",
    "state_memory",
    "python",
    "engine",
    "bench_peer",
    "rounds",
    "test_alone",
    // Set in machine jobs.
    "job_id",
    "job_name",
    "attempt",
    "repository",
    "commit",
    "branch",
    "tag",
    "push_id",
    "shard_index",
    "shard_count",
    "needs",
    "needs_result",
    "jobs_url",
    "pull_request",
    "base_branch",
    "base_commit",
    "started_by",
];

/// A variable that is named as the program's are, and means nothing to it.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct UnknownVariable {
    /// Its name.
    pub name: String,
    /// A known one that looks like it.
    pub suggestion: Option<String>,
}

impl fmt::Display for UnknownVariable {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = self.name.escape_debug();
        write!(
            formatter,
            "environment variable {name} is unknown and ignored"
        )?;
        match &self.suggestion {
            Some(suggestion) => write!(formatter, "; did you mean {suggestion}?"),
            None => Ok(()),
        }
    }
}

/// Finds those among the names of an environment's variables that begin with [`ENV_PREFIX`] and are unknown.
pub fn unknown_variables(names: impl IntoIterator<Item = OsString>) -> Vec<UnknownVariable> {
    let known: Vec<&str> = [&KEYS[..], &["public_url"], &OTHERS].concat();
    let unknown = |name: OsString| {
        let name = name.to_string_lossy().into_owned();
        let key = name.strip_prefix(ENV_PREFIX)?;
        if known.iter().any(|known| known.to_uppercase() == key) {
            return None;
        }
        let suggestion = nearest(&key.to_lowercase(), &known)
            .map(|near| format!("{ENV_PREFIX}{}", near.to_uppercase()));
        Some(UnknownVariable { name, suggestion })
    };
    names.into_iter().filter_map(unknown).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(name: &str, expected: Option<&str>) {
        let found = unknown_variables([name.into()]);
        let found: Vec<String> = found.iter().map(ToString::to_string).collect();
        let expected = expected.map(|rest| format!("environment variable {name} is unknown{rest}"));
        assert_eq!(found, Vec::from_iter(expected));
    }

    #[test]
    fn a_misspelt_variable_is_told_with_the_one_that_was_meant() {
        for (name, meant) in [
            ("MVM_CI_SLOT", "MVM_CI_SLOTS"),
            ("MVM_CI_DATADIR", "MVM_CI_DATA_DIR"),
            ("MVM_CI_SERVERS", "MVM_CI_SERVER"),
            ("MVM_CI_node_id", "MVM_CI_NODE_ID"),
        ] {
            let rest = format!(" and ignored; did you mean {meant}?");
            check(name, Some(&rest));
        }
        check("MVM_CI_WEATHER", Some(" and ignored"));
        check("MVM_CI_", Some(" and ignored"));
    }

    #[test]
    fn known_variables_and_those_of_others_are_not_told() {
        for name in [
            "MVM_CI_SLOTS",
            "MVM_CI_FLOW_TOKEN",
            "MVM_CI_CACHE_GIB",
            mvm_job_core::NEEDS_VARIABLE,
            mvm_job_core::STARTER_VARIABLE,
            "MVM_CIRCLE",
            "PATH",
        ] {
            check(name, None);
        }
    }
}
