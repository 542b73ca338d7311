//! Asks a forge for its branches and tags, with Git's HTTP protocol, which all forges share.

use std::collections::BTreeMap;

use mvm_push::{Kind, RefValue, Refs};

use super::{
    Jobs,
    http::{self, RequestError},
    rate_limit::Traffic,
};
use crate::{
    repository::{BRANCH_BYTES_MAX, NO_COMMIT, Repository, is_commit},
    store::Store,
};

const LIST_BYTES_MAX: usize = 16 << 20;
/// A longer list is read only as far as necessary: it may have a ref for each pull request.
const READ_WHOLE_BYTES_MAX: usize = 256 << 10;
const LIST_START: &[u8] = b"001e# service=git-upload-pack";

/// Reads the list to the end of one kind. Branches come before tags.
pub(super) async fn list<S: Store>(
    jobs: &Jobs<'_, S>,
    repository: &Repository,
    kind: Kind,
) -> Result<Refs, RequestError> {
    let url = format!(
        "{}/{}.git/info/refs?service=git-upload-pack",
        repository.forge_url, repository.path
    );
    let mut response = http::send(jobs, repository, Traffic::Git, |client| client.get(url)).await?;
    let list = http::read_until(&mut response, |list| {
        list.len() >= LIST_BYTES_MAX || is_past(list, kind)
    });
    let (list, mut refs) = (list.await?, Refs::new());
    for listed in [Kind::Branch, Kind::Tag]
        .into_iter()
        .filter(|it| *it <= kind)
    {
        refs.insert(listed, parse(&list, listed)?);
    }
    Ok(refs)
}

pub(super) fn parse(list: &[u8], kind: Kind) -> Result<BTreeMap<String, RefValue>, String> {
    if !list.starts_with(LIST_START) {
        return Err("the forge answered without a list".into());
    }
    let is_whole = list.ends_with(b"\n0000") || &list[LIST_START.len()..] == b"\n00000000";
    if !is_whole && !is_past(list, kind) {
        return Err("the list is incomplete, or exceeds 16 MiB".into());
    }
    let mut all = BTreeMap::new();
    for (id, name) in list.split(|byte| *byte == b'\n').filter_map(parse_line) {
        // A second line, with this suffix, has the commit of an annotated tag.
        if let Some(name) = name.trim_end_matches("^{}").strip_prefix(kind.prefix())
            && id != NO_COMMIT
            && name.len() <= BRANCH_BYTES_MAX
        {
            all.entry(name.to_owned())
                .or_insert_with(|| RefValue::new(id))
                .commit = id.to_owned();
        }
    }
    Ok(all)
}

/// Git sorts refs by name.
fn is_past(list: &[u8], kind: Kind) -> bool {
    let last = list
        .rsplit(|byte| *byte == b'\n')
        .nth(1)
        .and_then(parse_line);
    list.len() > READ_WHOLE_BYTES_MAX
        && last.is_some_and(|(_, name)| name > kind.prefix() && !name.starts_with(kind.prefix()))
}

/// A line is `LENGTH COMMIT NAME`, without the first space. The first one follows `0000`, and
/// continues after a NUL.
fn parse_line(line: &[u8]) -> Option<(&str, &str)> {
    let line = str::from_utf8(line.strip_prefix(b"0000").unwrap_or(line)).ok()?;
    let parts = line.get(4..)?.split('\0').next()?.split_once(' ');
    parts.filter(|(commit, _)| is_commit(commit))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_counts_only_if_it_has_all_branches() {
        let line = |name: &str| format!("{:04x}{} {name}\n", 46 + name.len(), "a".repeat(40));
        let names = |rest: &str| {
            let list = format!("001e# service=git-upload-pack\n0000{rest}");
            parse(list.as_bytes(), Kind::Branch)
                .ok()
                .map(|all| mvm_text::listed(all.keys()))
        };
        let two = line("refs/heads/a\0thin-pack") + &line("refs/heads/ü");
        assert_eq!(names(&format!("{two}0000")).unwrap(), "a, ü");
        assert_eq!(names("0000").unwrap(), "none");
        assert_eq!(names(&two.repeat(5_000)), None);
        assert_eq!(
            names(&(two + &line("refs/pull/1/head").repeat(5_000))).unwrap(),
            "a, ü"
        );
    }
}
