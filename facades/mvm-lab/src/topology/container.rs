//! The released form of a container.

use std::{collections::BTreeMap, mem::take, path::PathBuf};

use mvm_topology as internal;
use serde::{Deserialize, Serialize};

/// What a machine runs instead of a minimal or Debian image. Fields that are `None` have the image's value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "internal::Container", into = "internal::Container")]
#[non_exhaustive]
pub struct Container {
    /// A name such as `postgres:17`, `oci:DIR` or `archive:FILE`.
    pub image: String,
    /// Replaces the image's entrypoint, and drops its command.
    pub entrypoint: Option<Vec<String>>,
    /// Replaces the image's command.
    pub command: Option<Vec<String>>,
    /// `USER` or `USER:GROUP`, by name or number.
    pub user: Option<String>,
    /// The entrypoint's working directory.
    pub working_dir: Option<String>,
    /// The machines that it waits for before its entrypoint first starts.
    pub depends_on: BTreeMap<String, Condition>,
    /// The other settings. Its copies of the fields above are empty.
    rest: internal::Container,
}

impl Container {
    /// Runs an image as it is.
    pub fn new(image: impl Into<String>) -> Container {
        internal::Container::new(image).into()
    }

    /// Mounts a copy of a file or folder of the host, which is made at the machine's first start and never written back.
    #[must_use]
    pub fn with_copy(self, host: impl Into<PathBuf>, target: impl Into<String>) -> Container {
        internal::Container::from(self)
            .with_copy(host, target)
            .into()
    }

    /// Runs the entrypoint under a PID 1 that reaps orphans and forwards signals.
    #[must_use]
    pub fn with_init(self) -> Container {
        internal::Container::from(self).with_init().into()
    }

    /// The name of the service that runs the entrypoint.
    pub const SERVICE: &str = "main";

    /// The default memory of its machine in files: enough for a JVM.
    pub const MEMORY_MIB: u32 = mvm_topology::Container::MEMORY_MIB;
}

impl From<internal::Container> for Container {
    fn from(mut rest: internal::Container) -> Self {
        Self {
            image: take(&mut rest.image),
            entrypoint: take(&mut rest.entrypoint),
            command: take(&mut rest.command),
            user: take(&mut rest.user),
            working_dir: take(&mut rest.working_dir),
            depends_on: take(&mut rest.depends_on)
                .into_iter()
                .map(|(name, condition)| (name, condition.into()))
                .collect(),
            rest,
        }
    }
}

impl From<Container> for internal::Container {
    fn from(container: Container) -> Self {
        Self {
            image: container.image,
            entrypoint: container.entrypoint,
            command: container.command,
            user: container.user,
            working_dir: container.working_dir,
            depends_on: container
                .depends_on
                .into_iter()
                .map(|(name, condition)| (name, condition.into()))
                .collect(),
            ..container.rest
        }
    }
}

/// What a container waits for in another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Condition {
    /// The entrypoint was started.
    Started,
    /// The health check has passed.
    Healthy,
    /// The entrypoint has exited with 0.
    Completed,
}

impl From<Condition> for internal::Condition {
    fn from(condition: Condition) -> Self {
        match condition {
            Condition::Started => Self::Started,
            Condition::Healthy => Self::Healthy,
            Condition::Completed => Self::Completed,
        }
    }
}

impl From<internal::Condition> for Condition {
    fn from(condition: internal::Condition) -> Self {
        match condition {
            internal::Condition::Started => Self::Started,
            internal::Condition::Healthy => Self::Healthy,
            internal::Condition::Completed => Self::Completed,
        }
    }
}
