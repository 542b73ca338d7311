//! The replicated record of each branch's last known commit. By it, a push gets its jobs once,
//! although its webhook, a pull request's event and a poll may all report it.

use std::collections::BTreeMap;

use mvm_queue_core::{Change, JobId};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{Jobs, task::key};
use crate::{repository::Repository, store::Store};

/// The key that marks the end of the first poll.
const POLLED: &str = "polled";
const RECORDS_PER_WRITE: usize = 32;

/// The record of a branch.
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

pub(super) async fn read<S: Store>(
    jobs: &Jobs<'_, S>,
    repository: &Repository,
) -> Result<Heads, String> {
    let records = jobs.records(&set(repository)).await?;
    let heads = records
        .values()
        .filter_map(|text| serde_json::from_str::<Head>(text).ok());
    Ok(Heads {
        branches: heads.map(|head| (head.branch.clone(), head)).collect(),
        is_polled: records.contains_key(POLLED),
    })
}

/// Returns the change that sets or removes a branch's record.
pub(super) fn change(repository: &Repository, branch: &str, head: Option<&Head>) -> Change {
    Change::SetRecord {
        set: set(repository),
        // A name may be too long for a key.
        key: blake3::hash(branch.as_bytes()).to_hex()[..20].to_owned(),
        value: head.map(|head| json!(head).to_string()),
    }
}

/// Records the branches of the first poll.
pub(super) async fn seed<S: Store>(
    jobs: &Jobs<'_, S>,
    repository: &Repository,
    branches: BTreeMap<String, String>,
) -> Result<(), String> {
    let changes = Vec::from_iter(branches.into_iter().map(|(branch, commit)| {
        let head = Head {
            branch,
            commit,
            task: None,
            early: false,
        };
        change(repository, &head.branch, Some(&head))
    }));
    for changes in changes.chunks(RECORDS_PER_WRITE) {
        jobs.apply(changes.to_vec()).await?;
    }
    jobs.set_record(&set(repository), POLLED.into(), Some("true".into()))
        .await
}

fn set(repository: &Repository) -> String {
    format!("forge/heads/{}", key(&[repository.url.identity()]))
}
