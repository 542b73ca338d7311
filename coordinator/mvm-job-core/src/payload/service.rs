//! The services of a job: further images, each in a machine beside the job's own.

use std::collections::BTreeMap;

use mvm_text::quoted;
use serde::{Deserialize, Serialize};

use super::{MachineJob, image_source};

/// The name of the machine that runs a job's command.
pub const JOB_MACHINE: &str = "job";
/// The default memory of a service.
pub const SERVICE_MEMORY_MIB: u32 = 512;
/// The default disk of a service.
pub const SERVICE_DISK_MIB: u32 = 1024;
/// Each has a CPU, even if the job's size has too few.
const SERVICES_MAX: usize = 4;
const NAME_BYTES_MAX: usize = 32;
/// The least that a machine may have, as for a size.
pub(crate) const MEMORY_MIB_MIN: u32 = 128;
pub(crate) const DISK_MIB_MIN: u32 = 16;

/// A container that runs while a job does.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Service {
    /// The container image.
    pub image: String,
    /// Replaces the image's command. Its entrypoint stays.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub command: Option<Vec<String>>,
    /// Variables besides those of the image.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub environment: BTreeMap<String, String>,
    /// Replaces the command of the image's health check.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub health: Option<Vec<String>>,
    /// Its part of the job's memory.
    #[serde(default = "memory_mib")]
    pub memory_mib: u32,
    /// Its part of the job's disk.
    #[serde(default = "disk_mib")]
    pub disk_mib: u32,
}

const fn memory_mib() -> u32 {
    SERVICE_MEMORY_MIB
}

const fn disk_mib() -> u32 {
    SERVICE_DISK_MIB
}

/// Returns the key of a service's variable in [`MachineJob::secret_environment`]. Nodes of all
/// releases hide and guard only that field.
pub fn service_secret(service: &str, variable: &str) -> String {
    format!("{service}/{variable}")
}

impl Service {
    fn validate(&self, name: &str) -> Result<(), String> {
        let is_plain = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-');
        if name.len() > NAME_BYTES_MAX
            || !name.starts_with(|it: char| it.is_ascii_lowercase())
            || name.ends_with('-')
            || !name.bytes().all(is_plain)
            || [JOB_MACHINE, "localhost"].contains(&name)
        {
            return Err(format!(
                "its name must be a host name of up to {NAME_BYTES_MAX} lower-case letters, digits \
                 and dashes that begins with a letter, and not {JOB_MACHINE} or localhost"
            ));
        }
        image_source(&self.image)?;
        if self.memory_mib < MEMORY_MIB_MIN || self.disk_mib < DISK_MIB_MIN {
            return Err(format!(
                "memory_mib must be at least {MEMORY_MIB_MIN}, and disk_mib {DISK_MIB_MIN}"
            ));
        }
        let commands = self.command.iter().chain(&self.health);
        if commands.clone().any(Vec::is_empty) {
            return Err("command and health must not be empty".into());
        }
        let mut texts = commands.flatten().chain(self.environment.values());
        if texts.any(|text| text.contains('\0')) {
            return Err("its strings must not contain NUL".into());
        }
        Ok(())
    }
}

impl MachineJob {
    /// Returns the variables of a service, or else of the job's command. Each has only its own
    /// secrets.
    pub fn variables_of(&self, service: Option<&str>) -> BTreeMap<String, String> {
        let own = service.map_or(&self.environment, |name| &self.services[name].environment);
        let mut all = own.clone();
        all.extend(
            self.secrets_of(service)
                .map(|(name, value)| (name.to_owned(), value.clone())),
        );
        all
    }

    pub(crate) fn secrets_of(
        &self,
        service: Option<&str>,
    ) -> impl Iterator<Item = (&str, &String)> {
        self.secret_environment
            .iter()
            .filter_map(move |(key, value)| {
                let (owner, name) = match key.split_once('/') {
                    Some((owner, name)) if self.services.contains_key(owner) => (Some(owner), name),
                    _ => (None, key.as_str()),
                };
                (owner == service).then_some((name, value))
            })
    }

    pub(crate) fn validate_services(&self) -> Result<(), String> {
        if self.services.len() > SERVICES_MAX {
            return Err(format!("a job has at most {SERVICES_MAX} services"));
        }
        self.services.iter().try_for_each(|(name, service)| {
            (service.validate(name))
                .and_then(|()| self.validate_variables(&service.environment, Some(name)))
                .map_err(|problem| format!("the service {}: {problem}", quoted(name)))
        })
    }
}
