//! The long-running programs of a machine.

use std::collections::BTreeMap;

/// The service that follows the journal of a machine with systemd.
pub const JOURNAL: &str = "journal";

/// What to run in a machine.
#[derive(Clone, Debug)]
pub struct ServiceSpec {
    /// The name, for messages and for the log file.
    pub name: String,
    /// The program and its arguments.
    pub command: Vec<String>,
    /// Its environment, beside the agent's own.
    pub environment: BTreeMap<String, String>,
    /// When it is started.
    pub start: ServiceStart,
}

impl ServiceSpec {
    /// A program with its arguments, started with its machine.
    pub fn new<'a>(name: &str, command: impl IntoIterator<Item = &'a str>) -> ServiceSpec {
        ServiceSpec {
            name: name.to_owned(),
            command: command.into_iter().map(str::to_owned).collect(),
            environment: BTreeMap::new(),
            start: ServiceStart::WithMachine,
        }
    }
}

/// When a service is started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ServiceStart {
    /// Whenever its machine starts.
    #[default]
    WithMachine,
    /// By `start_service` alone.
    WhenAsked,
}
