//! The definition of a job's service. The doc comments of its keys are part of the schema.

use std::collections::BTreeMap;

use mvm_job_core::{SERVICE_DISK_MIB, SERVICE_MEMORY_MIB, Service};
use schemars::JsonSchema;
use serde::Deserialize;

use super::job::{Command, Secrets};

/// A container in a VM of its own, which the job reaches by the service's name.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq)]
#[serde(deny_unknown_fields, expecting = "a table with an `image`")]
#[schemars(rename = "Service")]
pub(super) struct ServiceSettings {
    /// A container image.
    image: String,
    /// Replaces the image's command, which its entrypoint gets as arguments.
    command: Option<Vec<String>>,
    /// Variables and their values.
    #[serde(default)]
    pub(super) environment: BTreeMap<String, String>,
    /// Its own secrets, in the form of the job's.
    pub(super) secrets: Option<Secrets>,
    /// A script or a program that succeeds once it serves. By default the image's health check.
    pub(super) health: Option<Command>,
    /// Its part of the size's memory. By default 512.
    memory_mib: Option<u32>,
    /// Its part of the size's disk. By default 1024.
    disk_mib: Option<u32>,
}

impl ServiceSettings {
    /// Returns the service without its secrets.
    pub(super) fn payload(&self) -> Service {
        Service {
            image: self.image.clone(),
            command: self.command.clone(),
            environment: self.environment.clone(),
            health: self.health.as_ref().map(Command::words),
            memory_mib: self.memory_mib.unwrap_or(SERVICE_MEMORY_MIB),
            disk_mib: self.disk_mib.unwrap_or(SERVICE_DISK_MIB),
        }
    }
}
