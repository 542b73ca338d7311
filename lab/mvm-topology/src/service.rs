//! The long-running programs of a machine.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The service that follows the journal of a machine with systemd.
pub const JOURNAL: &str = "journal";

/// Lookups accept this suffix as optional, so a service whose name includes it could not be found.
pub(crate) const SERVICE_SUFFIX: &str = ".service";

/// The definition of a service that the agent runs.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ServiceSpec {
    /// The name, for messages and for the log file.
    pub name: String,
    /// The program and its arguments.
    pub command: Vec<String>,
    /// Environment variables in addition to the agent's.
    pub environment: BTreeMap<String, String>,
    /// The start policy.
    pub start: ServiceStart,
}

impl ServiceSpec {
    /// Creates a service that runs `command` whenever its machine starts.
    pub fn new<'a>(name: &str, command: impl IntoIterator<Item = &'a str>) -> ServiceSpec {
        ServiceSpec {
            name: name.to_owned(),
            command: command.into_iter().map(str::to_owned).collect(),
            environment: BTreeMap::new(),
            start: ServiceStart::WithMachine,
        }
    }
}

/// The start policy of a service.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ServiceStart {
    /// Starts whenever its machine starts.
    #[default]
    WithMachine,
    /// Starts only through `start_service`.
    WhenAsked,
}

/// The differences between a machine's first start and its later ones.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FirstStart {
    /// Shell commands that run before services and units start. May be blank.
    pub script: String,
    /// Replacements of [`ServiceSpec::command`], by service. An empty one replaces nothing.
    pub commands: BTreeMap<String, Vec<String>>,
}

/// Compares the names of services or units, in which [`SERVICE_SUFFIX`] is optional.
pub(crate) fn is_same_service(one: &str, other: &str) -> bool {
    one.trim_end_matches(SERVICE_SUFFIX) == other.trim_end_matches(SERVICE_SUFFIX)
}
