//! Decides on which workers the jobs of a ref run.

use std::collections::{BTreeMap, BTreeSet};

use mvm_text::listed;

use super::{Grant, Permit, Policy, own_secrets};
use crate::repository::{
    Ref,
    job::JobSettings,
    pattern::Match,
    reference::Selector,
    trust::{self, Labels, Pool},
};

impl Policy {
    /// The first table that sets them decides. A user who can push may choose any other ref, so
    /// once a branch or a tag is confined, a ref without a decision gets `None`.
    pub(super) fn required_labels(&self, reference: &Ref) -> Result<Option<Labels>, String> {
        let tables = self
            .grants
            .iter()
            .filter_map(|it| Some((it, it.required_labels.as_ref()?)));
        let is_open = tables
            .clone()
            .all(|(it, _)| it.branches.is_empty() && it.tags.is_empty());
        tables.rfold(Ok(is_open.then(Labels::new)), |later, (grant, labels)| {
            let next = later.as_ref().ok().and_then(Option::as_ref);
            // Labels can keep a ref away from workers, or admit it to them. A table that nearly
            // matches may do only the former.
            let restricts = self.untrusted.iter().any(|it| it.labels.is_subset(labels))
                || grant.secrets.is_empty() && next.is_none_or(|it| it.is_subset(labels))
                || next.is_some_and(Labels::is_empty);
            match grant.selector().matches(reference) {
                Match::No => later,
                Match::Wide | Match::Unknown if labels.is_empty() => later,
                Match::Narrow => Ok(Some(labels.clone())),
                Match::Wide if restricts => Ok(Some(labels.clone())),
                Match::Wide | Match::Unknown
                    if !restricts
                        && (!grant.secrets.is_empty()
                            || next.is_some_and(|it| labels.is_subset(it))) =>
                {
                    later
                }
                Match::Wide | Match::Unknown => {
                    let problem = format!("the required_labels of {reference} are ambiguous");
                    Err(self.advised(reference, &problem, &|it| it == grant))
                }
            }
        })
    }

    /// For the node's own jobs, a ref without a decision counts as any branch.
    pub(super) fn own_required_labels(&self, reference: &Ref) -> Result<Labels, String> {
        match self.required_labels(reference)? {
            Some(labels) => Ok(labels),
            None => Ok(self
                .required_labels(&Ref::any_branch())?
                .unwrap_or_default()),
        }
    }

    /// Returns a ref of each kind that the tables tell apart.
    pub(super) fn examples(&self) -> impl Iterator<Item = Ref> {
        let jobs = self.jobs.iter().map(JobSettings::selector);
        let selectors = self.grants.iter().map(Grant::selector).chain(jobs);
        selectors
            .flat_map(Selector::examples)
            .chain([Ref::any_branch(), Ref::Fork(String::new())])
    }

    /// Returns the workers and the secrets of each kind of ref that can have jobs.
    pub(super) fn pools(&self) -> Vec<(Ref, Pool)> {
        let pool = |reference: Ref| {
            let jobs = Vec::from_iter(self.jobs.iter().filter(|job| job.runs_for(&reference)));
            let labels = match jobs.is_empty() {
                true => self.required_labels(&reference).ok()??,
                false => self.own_required_labels(&reference).ok()?,
            };
            let own = jobs
                .iter()
                .filter_map(|job| own_secrets(job, &reference).ok());
            let granted = self.grants_for(&reference).map(|it| it.secrets.clone());
            let secrets = own.chain(granted).flat_map(BTreeMap::into_values).collect();
            Some((reference, Pool { labels, secrets }))
        };
        self.examples().filter_map(pool).collect()
    }

    pub(super) fn untrusted_pools(&self, has_secrets: bool) -> Vec<Pool> {
        let apart = self.jobs.iter().filter(|job| {
            job.selector().forks && !job.own_labels(true).is_subset(job.own_labels(false))
        });
        let of_forks = apart.map(|job| Pool {
            labels: job.own_labels(true).clone(),
            secrets: BTreeSet::new(),
        });
        trust::untrusted(&self.pools(), has_secrets)
            .chain(of_forks)
            .collect()
    }

    /// Refuses a job whose labels would take its secrets to a worker for untrusted jobs.
    pub(super) fn confined(
        &self,
        job: &JobSettings,
        reference: &Ref,
        permit: Permit,
    ) -> Result<Permit, String> {
        let labels = job.own_labels(reference.is_fork()) | &permit.required_labels;
        let secrets = permit.secrets.values().cloned().collect();
        self.check_pool(&Pool { labels, secrets }, reference)
            .map(|()| permit)
    }

    pub(super) fn check_pool(&self, pool: &Pool, reference: &Ref) -> Result<(), String> {
        let leaks =
            |it: &&Pool| it.labels.is_subset(&pool.labels) && !pool.secrets.is_subset(&it.secrets);
        if let Some(untrusted) = self.untrusted.iter().find(leaks) {
            return Err(format!(
                "workers with {} get no secrets; set required_labels = [] for {reference} in the first [[repository.allow]], and omit such labels",
                listed(&untrusted.labels)
            ));
        }
        // Labels that were chosen for forks or for other refs may mark untrusted workers.
        let mut tables = self.grants.iter().filter(|it| it.required_labels.is_some());
        let table = tables.find(|it| it.selector().matches(reference) >= Match::Wide);
        if table.is_none_or(|it| it.forks)
            && !pool.secrets.is_empty()
            && !pool.labels.is_empty()
            && pool.labels == self.own_required_labels(reference)?
        {
            return Err(format!(
                "set required_labels for {reference} in a first [[repository.allow]] without forks: its secrets would go to the workers of other refs"
            ));
        }
        Ok(())
    }
}
