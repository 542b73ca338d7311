//! The released payload of a machine job.

use std::{collections::BTreeMap, fmt, ops::Not};

use mvm_job_core::{self as product, Network, RepositoryUrl};
use mvm_queue_core::JobSpec;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// See [`mvm_job_core::MachineJob`].
#[derive(Clone, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct MachineJob {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    pub image: String,
    pub command: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub repository: Option<RepositoryUrl>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub branch: Option<String>,
    #[serde(default, skip_serializing_if = "Not::not")]
    pub fork: bool,
    #[serde(default)]
    pub network: Network,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub environment: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub secret_environment: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub caches: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub artifacts: Vec<String>,
}

impl MachineJob {
    pub fn parse(payload: &Value) -> Result<Self, String> {
        product::MachineJob::parse(payload)?.try_into()
    }

    pub fn spec(&self) -> JobSpec {
        self.to_core().spec()
    }

    pub fn validate(&self) -> Result<(), String> {
        self.to_core().validate()
    }

    pub(crate) fn to_core(&self) -> product::MachineJob {
        self.clone().into()
    }
}

impl fmt::Debug for MachineJob {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.to_core().fmt(formatter)
    }
}

impl From<MachineJob> for product::MachineJob {
    fn from(job: MachineJob) -> Self {
        Self {
            name: job.name,
            image: job.image,
            command: job.command,
            repository: job.repository,
            revision: job.revision,
            branch: job.branch,
            fork: job.fork,
            network: job.network,
            environment: job.environment,
            secret_environment: job.secret_environment,
            caches: job.caches,
            artifacts: job.artifacts,
            ..Self::default()
        }
    }
}

impl TryFrom<product::MachineJob> for MachineJob {
    type Error = String;

    fn try_from(job: product::MachineJob) -> Result<Self, String> {
        // The JSON has a newer field only if it differs from its default.
        Self::deserialize(json!(job))
            .map_err(|error| format!("this job is supported only by the program mvm-ci: {error}"))
    }
}
