//! A test as its files and the command line define it. `load` reads one from a path.

use std::path::PathBuf;

use mvm_check_core::checkers::Level;
use mvm_property::Rules;
use serde::{Deserialize, Deserializer, Serialize};

use crate::{
    topology::Topology,
    workload::{WorkloadKind, level},
};

/// The name of the topology file in a test folder.
pub const TOPOLOGY_FILE: &str = "topology.toml";

/// The name of the script in a test folder.
pub const SCRIPT_FILE: &str = "test.py";

/// The name that selects a topology without any of its variants.
pub(crate) const DEFAULT_VARIANT: &str = "default";

/// Command-line options that modify the test at a path.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Selection {
    /// Compose files. They are applied after the path if it is a compose file, and replace the
    /// default files if it is a folder.
    pub files: Vec<PathBuf>,
    /// The active Compose profiles.
    pub profiles: Vec<String>,
    /// Files with variables for the compose files.
    pub env_files: Vec<PathBuf>,
    /// The only services to run, with their dependencies, unless it is empty.
    pub services: Vec<String>,
    /// The services to leave out.
    pub without: Vec<String>,
    /// The variant of the topology.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub variant: Option<String>,
    /// Overrides the memory of all machines but NAT routers.
    pub memory_mib: Option<u32>,
    /// Sets [`Container::skips_flush`](crate::Container::skips_flush) of all containers.
    pub no_flush: bool,
    /// Whether test commands start once the machines are ready, without `setup_complete`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub no_setup_complete: bool,
    /// Adds to the topology's rules for properties.
    #[serde(skip_serializing_if = "Rules::is_empty")]
    pub properties: Rules,
    /// Overrides the workload's kind.
    #[serde(skip)]
    pub kind: Option<WorkloadKind>,
    /// Overrides the workload's consistency level.
    #[serde(
        deserialize_with = "consistency",
        skip_serializing_if = "Option::is_none"
    )]
    pub consistency: Option<Level>,
    /// Overrides the workload's client.
    pub client: Option<String>,
    /// Overrides the workload's port.
    pub port: Option<u16>,
    /// Overrides the workload's servers, unless it is empty.
    pub servers: Vec<String>,
    /// Overrides the workload's user.
    pub user: Option<String>,
    /// Overrides the workload's password.
    pub password: Option<String>,
    /// Overrides the workload's database.
    pub database: Option<String>,
}

impl Selection {
    /// Returns the variant, unless it is the default.
    pub fn named_variant(&self) -> Option<&str> {
        self.variant
            .as_deref()
            .filter(|name| *name != DEFAULT_VARIANT)
    }

    /// Returns the name of a test in reports, which includes the variant.
    pub fn label(&self, test: &str) -> String {
        match self.named_variant() {
            Some(variant) => format!("{test}-{variant}"),
            None => test.to_owned(),
        }
    }
}

pub(crate) fn consistency<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<Level>, D::Error> {
    level(deserializer).map(Some)
}

/// A test as its files define it. A deserialized one needs [`Definition::validate`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Definition {
    /// The name of its folder, file or compose project.
    pub name: String,
    /// Its machines and workload.
    pub topology: Topology,

    /// The path of the script, which may not exist.
    pub script: PathBuf,
    /// All files that were read for a compose project.
    pub compose_inputs: Vec<PathBuf>,
    /// Warnings about likely mistakes, and about differences from Docker Compose.
    pub warnings: Vec<String>,
}
