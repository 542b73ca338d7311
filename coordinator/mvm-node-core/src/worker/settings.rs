//! The settings of a node's worker that a reload changes. Running jobs keep those of their start.

use std::{collections::BTreeSet, path::Path, sync::Arc, time::Duration};

use mvm_job_core::Machines;
use mvm_queue_core::{Change, JobSpec, Query, node_worker_name};

use super::{Worker, kinds, machine::MachineHost};
use crate::{
    config::Config,
    repository::{admits, confinement},
};

/// The jobs that a node claims.
#[derive(Clone, Debug)]
pub(crate) struct Offer {
    pub(crate) labels: BTreeSet<String>,
    pub(crate) kinds: BTreeSet<String>,
    /// See [`confinement`].
    pub(crate) confined_to: BTreeSet<BTreeSet<String>>,
}

impl Default for Offer {
    fn default() -> Self {
        Self {
            labels: BTreeSet::new(),
            kinds: kinds(None),
            confined_to: BTreeSet::new(),
        }
    }
}

impl Offer {
    pub(crate) fn of(config: &Config) -> Self {
        let labels = config.labels.iter().cloned().collect();
        Self {
            confined_to: confinement(&config.repositories, &labels),
            labels,
            kinds: kinds(config.machines.as_ref()),
        }
    }

    pub(super) fn covers(&self, job: &JobSpec) -> bool {
        self.kinds.contains(&job.kind)
            && job.labels.is_subset(&self.labels)
            && admits(&self.confined_to, &job.labels)
    }

    /// Returns the query that counts its ready jobs.
    pub(crate) fn ready(self) -> Query {
        Query::Ready {
            labels: self.labels,
            kinds: self.kinds,
            confined_to: Vec::from_iter(self.confined_to),
        }
    }

    /// Returns the claim of a node's own worker.
    pub(crate) fn claim(self, node: u64, slots: u32, lease: Duration, start: bool) -> Change {
        Change::Claim {
            node,
            worker: node_worker_name(node),
            slots,
            start,
            labels: self.labels,
            kinds: self.kinds,
            lease_ms: lease.as_millis().try_into().ok(),
            confined_to: Vec::from_iter(self.confined_to),
        }
    }
}

impl Worker {
    /// Applies the slots, labels and `[machines]`. `data_dir` is from [`super::prepare_machines`].
    pub(crate) fn configure(&self, config: &Config, data_dir: &Path) {
        // Claims read the offer, so none of them sees a part of the change.
        self.control.offer.update(|offer| {
            *offer = Offer::of(config);
            self.set_machines(config.machines.as_ref(), data_dir);
            self.control.set_slots(config.slots);
        });
        self.metrics.set_slots(config.slots);
    }

    fn set_machines(&self, wanted: Option<&Machines>, data_dir: &Path) {
        let running = self.host.machines.get();
        let running = running.as_ref().map(|host| &host.settings);
        if wanted == running {
            return;
        }
        let host = |settings: &Machines| Arc::new(MachineHost::new(settings.clone(), data_dir));
        self.host.machines.set(wanted.map(host));
        let needs = |it: &Machines| (it.require_kvm, it.nested_virtualization, it.default_size());
        if wanted.is_some() && wanted.map(needs) != running.map(needs) {
            self.control.request_trial();
        }
    }
}

#[cfg(test)]
mod tests {
    use mvm_exec::Isolation;

    use super::*;
    use crate::config::Sources;

    #[test]
    fn sizes_and_kinds_change_and_only_new_requirements_cause_a_trial() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("node.toml");
        let worker = Worker::new(0, Isolation::untried("/none"), folder.path()).unwrap();
        let mut large = JobSpec::new(mvm_job_core::KIND, ().into());
        large.labels.extend(mvm_job_core::size_label("large"));
        for (machines, has_size, needs_trial) in [
            ("", false, false),
            ("[machines]", false, true),
            ("[machines.sizes.large]", true, false),
            ("machines.require_kvm = true", false, true),
            ("", false, false),
        ] {
            std::fs::write(&file, format!("slots = 1\n{machines}")).unwrap();
            let config = Config::load(Sources {
                file: Some(file.clone()),
                ..Sources::default()
            })
            .unwrap();
            worker.configure(&config, folder.path());
            let in_use = worker.host.machines.get().map(|host| host.settings.clone());
            assert_eq!(in_use, config.machines);
            assert_eq!(
                worker.control.offer.get().covers(&large),
                has_size,
                "{machines}"
            );
            assert_eq!(worker.control.needs_trial(), needs_trial, "{machines}");
            worker.control.pass_trial();
        }
    }
}
