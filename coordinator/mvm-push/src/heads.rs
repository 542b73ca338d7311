//! The replicated record of the last known commit of each branch and tag. By it, a push gets its
//! jobs once, although its webhook, a pull request's event and a poll may all report it.

use std::collections::BTreeMap;

use mvm_queue_core::{Change, JobId};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{Jobs, refs::Kind, task::key};
use crate::{repository::Repository, store::Store};

/// The key that marks the end of the first poll.
const POLLED: &str = "polled";
const RECORDS_PER_WRITE: usize = 32;

/// The record of a branch or a tag.
#[derive(Debug, Deserialize, Serialize)]
pub(super) struct Head {
    pub(super) branch: String,
    pub(super) commit: String,
    /// The task that submits its jobs, unless the commit was only recorded.
    pub(super) task: Option<JobId>,
    /// Whether that task came before the push's own webhook.
    pub(super) early: bool,
}

/// The records of a repository.
pub(super) struct Heads {
    pub(super) branches: BTreeMap<String, Head>,
    pub(super) is_polled: bool,
}

impl Heads {
    pub(super) fn has(&self, name: &str, commit: &str) -> bool {
        self.branches
            .get(name)
            .is_some_and(|head| head.commit == commit)
    }
}

pub(super) async fn read<S: Store>(
    jobs: &Jobs<'_, S>,
    repository: &Repository,
    kind: Kind,
) -> Result<Heads, String> {
    let records = jobs.records(&set(repository, kind)).await?;
    let heads = records
        .values()
        .filter_map(|text| serde_json::from_str::<Head>(text).ok());
    Ok(Heads {
        branches: heads.map(|head| (head.branch.clone(), head)).collect(),
        is_polled: records.contains_key(POLLED),
    })
}

/// Returns the change that sets or removes a branch's record.
pub(super) fn change(
    repository: &Repository,
    kind: Kind,
    branch: &str,
    head: Option<&Head>,
) -> Change {
    Change::SetRecord {
        set: set(repository, kind),
        // A name may be too long for a key.
        key: blake3::hash(branch.as_bytes()).to_hex()[..20].to_owned(),
        value: head.map(|head| json!(head).to_string()),
    }
}

/// Records refs without starting jobs, and ends the first poll.
pub(super) async fn seed<S: Store>(
    jobs: &Jobs<'_, S>,
    repository: &Repository,
    kind: Kind,
    branches: BTreeMap<String, String>,
) -> Result<(), String> {
    let changes = Vec::from_iter(branches.into_iter().map(|(branch, commit)| {
        let head = Head {
            branch,
            commit,
            task: None,
            early: false,
        };
        change(repository, kind, &head.branch, Some(&head))
    }));
    for changes in changes.chunks(RECORDS_PER_WRITE) {
        jobs.apply(changes.to_vec()).await?;
    }
    jobs.set_record(&set(repository, kind), POLLED.into(), Some("true".into()))
        .await
}

/// Makes the next poll of tags a first one, so that it releases none of those pushed until then.
pub(super) async fn suspend_tags<S: Store>(
    jobs: &Jobs<'_, S>,
    repository: &Repository,
) -> Result<(), String> {
    if read(jobs, repository, Kind::Tag).await?.is_polled {
        jobs.set_record(&set(repository, Kind::Tag), POLLED.into(), None)
            .await?;
    }
    Ok(())
}

fn set(repository: &Repository, kind: Kind) -> String {
    let repository = key(&[repository.url.identity()]);
    match kind {
        Kind::Branch => format!("forge/heads/{repository}"),
        Kind::Tag => format!("forge/tags/{repository}"),
    }
}
