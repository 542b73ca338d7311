//! The replicated record of the last known commit of each branch and tag. By it, a push gets its
//! jobs once, although its webhook, a pull request's event and a poll may all report it.

use std::collections::BTreeMap;

use mvm_queue_core::{Change, JobId, UnixMillis};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::{
    Kind, Push, RefValue, World,
    repository::{NO_COMMIT, Repository},
    task::key,
};

/// The key that marks the end of the first poll.
const POLLED: &str = "polled";
const RECORDS_PER_WRITE: usize = 32;
/// A poll may record a commit this long before its webhook arrives.
const WEBHOOK_DELAY_MS: i64 = 60_000;

/// The record of a branch or a tag.
#[derive(Debug, Default, Deserialize, Serialize)]
pub(crate) struct Head {
    pub(crate) branch: String,
    pub(crate) commit: String,
    /// The task that submits its jobs, unless the commit was only recorded.
    pub(crate) task: Option<JobId>,
    /// Whether that task came before the push's own webhook.
    pub(crate) early: bool,
    /// Whether that task leaves the deployments out, because the ref was not seen to move.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) tests_only: bool,
    /// The time at which a poll recorded the commit without starting jobs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) found_ms: Option<UnixMillis>,
}

impl Head {
    /// Returns whether the ref had this commit long before a webhook, which then is a test or a
    /// repetition.
    pub(crate) fn is_older_than(&self, received: UnixMillis) -> bool {
        self.found_ms
            .is_some_and(|found| found.0 + WEBHOOK_DELAY_MS < received.0)
    }
}

/// The records of a repository.
pub(crate) struct Heads {
    pub(crate) branches: BTreeMap<String, Head>,
    pub(crate) is_polled: bool,
}

impl Heads {
    pub(crate) fn has(&self, name: &str, commit: &str) -> bool {
        self.branches
            .get(name)
            .is_some_and(|head| head.commit == commit)
    }
}

pub(crate) async fn read(
    world: &dyn World,
    repository: &Repository,
    kind: Kind,
) -> Result<Heads, String> {
    let records = world.records(&set(repository, kind)).await?;
    let heads = records
        .values()
        .filter_map(|text| serde_json::from_str::<Head>(text).ok());
    Ok(Heads {
        branches: heads.map(|head| (head.branch.clone(), head)).collect(),
        is_polled: records.contains_key(POLLED),
    })
}

/// Returns the record of a push's ref.
pub(crate) async fn recorded(
    world: &dyn World,
    repository: &Repository,
    push: &Push,
) -> Result<Option<Head>, String> {
    let text = world
        .record(&set(repository, Kind::of(push)), &record_key(&push.branch))
        .await?;
    let mut head: Option<Head> = text
        .filter(|_| !push.is_request())
        .and_then(|text| serde_json::from_str(&text).ok());
    // Earlier releases stored no time.
    if let Some(head) = head
        .as_mut()
        .filter(|it| it.task.is_none() && !it.early && !push.tag)
    {
        head.found_ms.get_or_insert(UnixMillis(0));
    }
    Ok(head)
}

/// Returns the forge's value of a push's ref, which is [`NO_COMMIT`] if it does not exist.
pub(crate) async fn listed(
    world: &dyn World,
    repository: &Repository,
    push: &Push,
) -> Result<RefValue, String> {
    let kind = Kind::of(push);
    let mut refs = world.refs(repository, kind).await.map_err(|error| {
        format!(
            "could not list the {} of {}: {error}",
            kind.plural(),
            repository.url
        )
    })?;
    let value = refs.entry(kind).or_default().remove(&push.branch);
    Ok(value.unwrap_or_else(|| RefValue::new(NO_COMMIT)))
}

async fn is_polled(world: &dyn World, repository: &Repository, kind: Kind) -> Result<bool, String> {
    Ok(world
        .record(&set(repository, kind), POLLED)
        .await?
        .is_some())
}

/// Returns whether a branch without a record is new.
pub(crate) async fn are_complete(
    world: &dyn World,
    repository: &Repository,
) -> Result<bool, String> {
    Ok(!repository.poll_interval.is_zero() && is_polled(world, repository, Kind::Branch).await?)
}

/// Returns the change that sets or removes a branch's record.
pub(crate) fn change(
    repository: &Repository,
    kind: Kind,
    branch: &str,
    head: Option<&Head>,
) -> Change {
    Change::SetRecord {
        set: set(repository, kind),
        key: record_key(branch),
        value: head.map(|head| json!(head).to_string()),
    }
}

/// Records refs without starting jobs, and ends the first poll.
pub(crate) async fn seed(
    world: &dyn World,
    repository: &Repository,
    kind: Kind,
    branches: BTreeMap<String, String>,
) -> Result<(), String> {
    let changes = Vec::from_iter(branches.into_iter().map(|(branch, commit)| {
        let head = Head {
            branch,
            commit,
            found_ms: Some(world.now()),
            ..Head::default()
        };
        change(repository, kind, &head.branch, Some(&head))
    }));
    for changes in changes.chunks(RECORDS_PER_WRITE) {
        world.apply(changes.to_vec()).await?;
    }
    world
        .set_record(&set(repository, kind), POLLED.into(), Some("true".into()))
        .await
}

/// Makes the next poll of tags a first one, so that it releases none of those pushed until then.
pub async fn suspend_tags(world: &dyn World, repository: &Repository) -> Result<(), String> {
    if is_polled(world, repository, Kind::Tag).await? {
        world
            .set_record(&set(repository, Kind::Tag), POLLED.into(), None)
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

/// A name may be too long for a key.
fn record_key(name: &str) -> String {
    blake3::hash(name.as_bytes()).to_hex()[..20].to_owned()
}
