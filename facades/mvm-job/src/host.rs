//! The released table `[machines]`, which has no `nested_virtualization`.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
};

use mvm_gateway::Allowed;
use mvm_job_core::{self as product, RepositoryUrl, Size, Source};
use serde::{Deserialize, Serialize};

use crate::MachineJob;

/// See [`mvm_job_core::Machines`].
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Machines {
    pub registries: Vec<String>,
    pub image_folders: Vec<PathBuf>,
    pub sizes: BTreeMap<String, Size>,
    pub require_kvm: bool,
    pub host_jobs: bool,
    pub network_allow: Vec<Allowed>,
    #[serde(rename = "source")]
    pub sources: Vec<Source>,
    pub cache_mib: u32,
    pub caches_total_mib: u32,
    pub artifacts_mib: u32,
    pub artifacts_total_mib: u32,
    pub artifacts_keep_days: u32,
    pub reserve_mib: u32,
}

impl Machines {
    pub fn complete(self) -> Result<Self, String> {
        self.to_core().complete()?.try_into()
    }

    pub fn labels(&self) -> impl Iterator<Item = String> {
        Vec::from_iter(self.to_core().labels()).into_iter()
    }

    pub fn default_size(&self) -> Size {
        self.to_core().default_size()
    }

    pub fn size(&self, labels: &BTreeSet<String>) -> Result<Size, String> {
        self.to_core().size(labels)
    }

    pub fn source(&self, repository: &RepositoryUrl) -> Option<&Source> {
        let machines = self.to_core();
        let found = machines.source(repository)?;
        self.sources.iter().find(|source| *source == found)
    }

    pub fn permit(&self, job: &MachineJob) -> Result<(), String> {
        self.to_core().permit(&job.to_core())
    }

    pub(crate) fn to_core(&self) -> product::Machines {
        self.clone().into()
    }
}

impl Default for Machines {
    fn default() -> Self {
        Self::try_from(product::Machines::default()).expect("the defaults use no new setting")
    }
}

impl From<Machines> for product::Machines {
    fn from(machines: Machines) -> Self {
        Self {
            registries: machines.registries,
            image_folders: machines.image_folders,
            sizes: machines.sizes,
            require_kvm: machines.require_kvm,
            host_jobs: machines.host_jobs,
            network_allow: machines.network_allow,
            sources: machines.sources,
            cache_mib: machines.cache_mib,
            caches_total_mib: machines.caches_total_mib,
            artifacts_mib: machines.artifacts_mib,
            artifacts_total_mib: machines.artifacts_total_mib,
            artifacts_keep_days: machines.artifacts_keep_days,
            reserve_mib: machines.reserve_mib,
            nested_virtualization: false,
        }
    }
}

impl TryFrom<product::Machines> for Machines {
    type Error = String;

    fn try_from(machines: product::Machines) -> Result<Self, String> {
        if machines.nested_virtualization {
            return Err("nested_virtualization is supported only by the program mvm-ci".into());
        }
        Ok(Self {
            registries: machines.registries,
            image_folders: machines.image_folders,
            sizes: machines.sizes,
            require_kvm: machines.require_kvm,
            host_jobs: machines.host_jobs,
            network_allow: machines.network_allow,
            sources: machines.sources,
            cache_mib: machines.cache_mib,
            caches_total_mib: machines.caches_total_mib,
            artifacts_mib: machines.artifacts_mib,
            artifacts_total_mib: machines.artifacts_total_mib,
            artifacts_keep_days: machines.artifacts_keep_days,
            reserve_mib: machines.reserve_mib,
        })
    }
}
