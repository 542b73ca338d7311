//! Finds the pushes and deletions whose webhook was lost, by comparing a forge's branches and tags
//! with their records.

use std::collections::BTreeMap;

use crate::{
    ForgeError, Kind, Push, Task, World,
    accept::ensure,
    heads::{self, Heads},
    repository::{NO_COMMIT, Repository},
};

/// Of each kind. With ordinary names, their records fit into one set.
const REFS_MAX: usize = 5_000;
/// Further changes wait for the next poll.
const CHANGES_MAX: usize = 100;
/// More tags at once are an import or a restored backup. GitHub and GitLab send no webhooks for a
/// push of more either.
const NEW_TAGS_MAX: usize = 3;

/// Submits a task for each ref that has changed. The first poll only records the commits.
pub async fn poll(world: &dyn World, repository: &Repository) -> Result<(), ForgeError> {
    // Read first, so that no record is newer than the list.
    let branches = heads::read(world, repository, Kind::Branch).await?;
    let (last, tags) = match repository.uses_tags() {
        true => (
            Kind::Tag,
            Some(heads::read(world, repository, Kind::Tag).await?),
        ),
        false => (Kind::Branch, None),
    };
    let mut list = world.refs(repository, last).await?;
    let mut listed = |kind: Kind| match list.remove(&kind).unwrap_or_default() {
        all if all.len() > REFS_MAX => Err(format!(
            "it has over {REFS_MAX} {}; set poll_interval = \"0s\"",
            kind.plural()
        )),
        all => Ok(BTreeMap::from_iter(
            all.into_iter().map(|(name, target)| (name, target.commit)),
        )),
    };
    poll_branches(world, repository, &branches, listed(Kind::Branch)?).await?;
    if let Some(tags) = tags {
        poll_tags(world, repository, &tags, listed(Kind::Tag)?).await?;
    }
    Ok(())
}

async fn poll_branches(
    world: &dyn World,
    repository: &Repository,
    known: &Heads,
    mut listed: BTreeMap<String, String>,
) -> Result<(), String> {
    if !known.is_polled {
        listed.retain(|branch, _| !known.branches.contains_key(branch));
        return heads::seed(world, repository, Kind::Branch, listed).await;
    }
    // A repository that is being restored is empty. Its branches must not count as new afterwards.
    if listed.is_empty() {
        return Ok(());
    }
    for branch in known.branches.keys() {
        listed
            .entry(branch.clone())
            .or_insert_with(|| NO_COMMIT.into());
    }
    listed.retain(|branch, commit| !known.has(branch, commit));
    submit(
        world,
        repository,
        Kind::Branch,
        known,
        Vec::from_iter(listed),
    )
    .await
}

async fn poll_tags(
    world: &dyn World,
    repository: &Repository,
    known: &Heads,
    mut listed: BTreeMap<String, String>,
) -> Result<(), String> {
    let mut deleted = Vec::new();
    for (tag, head) in &known.branches {
        match head.task {
            _ if listed.contains_key(tag) => {}
            Some(_) => deleted.push((tag.clone(), NO_COMMIT.to_owned())),
            None if known.branches.len() > REFS_MAX => {
                world
                    .apply(vec![heads::change(repository, Kind::Tag, tag, None)])
                    .await?;
            }
            // From now on, a webhook for it is a new push.
            None if head.found_ms.is_some() => deleted.push((tag.clone(), NO_COMMIT.to_owned())),
            None => {}
        }
    }
    listed.retain(|tag, commit| !known.has(tag, commit));
    if !known.is_polled || listed.len() > NEW_TAGS_MAX {
        if known.is_polled {
            tracing::warn!(repository = %repository.url, count = listed.len(), "a poll found over {NEW_TAGS_MAX} new tags; only their webhooks start jobs");
        }
        return heads::seed(world, repository, Kind::Tag, listed).await;
    }
    let mut changed = Vec::from_iter(listed);
    changed.sort_by_cached_key(|(tag, _)| version_order(tag));
    changed.extend(deleted);
    submit(world, repository, Kind::Tag, known, changed).await
}

/// Puts `v1.9` before `v1.10-rc1`, and that before `v1.10`.
fn version_order(tag: &str) -> (Vec<u64>, bool, Vec<u64>) {
    let numbers = |text: &str| {
        let runs = text.split(|it: char| !it.is_ascii_digit());
        Vec::from_iter(runs.filter_map(|run| run.parse::<u64>().ok()))
    };
    let version = tag.trim_start_matches(|it: char| !it.is_ascii_digit());
    let (release, suffix) = version
        .split_once(char::is_alphabetic)
        .unwrap_or((version, ""));
    (numbers(release), release == version, numbers(suffix))
}

async fn submit(
    world: &dyn World,
    repository: &Repository,
    kind: Kind,
    known: &Heads,
    changed: Vec<(String, String)>,
) -> Result<(), String> {
    for (name, revision) in changed.into_iter().take(CHANGES_MAX) {
        tracing::info!(repository = %repository.url, name, revision, "a poll found a change of the {}", kind.plural());
        let cause = format!(
            "poll {} {} {name} {revision}",
            repository.url,
            kind.plural()
        );
        let push = Push {
            before: known.branches.get(&name).map(|head| head.commit.clone()),
            tag: kind == Kind::Tag,
            ..Push::new(repository.url.clone(), name, revision)
        };
        let task = match kind {
            Kind::Branch => Task::Reconcile(push),
            Kind::Tag => Task::Tag(push),
        };
        ensure(world, &task, cause, |_| false).await?;
    }
    Ok(())
}
