//! The fields of a payload that identify a job to a person. Jobs of any kind may have them.

use std::collections::BTreeMap;

use maud::{Html, html};
use mvm_job_core::script_command;
use mvm_queue_core::{RawJob, RawJson};
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;

use super::{
    JOBS,
    text::{cut, href},
};

const FIELD_CHARS_MAX: usize = 512;

/// A field that the job lacks is empty.
pub(super) struct Summary {
    /// The job's name, or else its kind.
    pub(super) name: String,
    pub(super) repository: String,
    /// The branch or the tag.
    pub(super) branch: String,
    pub(super) commit: String,
    pub(super) image: String,
    pub(super) report: Option<String>,
    is_fork: bool,
    is_tag: bool,
    pub(super) has_artifacts: bool,
}

impl Summary {
    pub(super) fn of(job: &RawJob) -> Self {
        let payload = Fields::of(&job.spec.payload);
        let (commit, branch) = match payload.string("revision") {
            Some(revision) if is_commit_id(&revision) => (Some(revision), None),
            revision => (None, revision),
        };
        let checked_out = job
            .result
            .as_ref()
            .and_then(|result| Fields::of(result).string("commit"));
        let (tag, report) = (payload.string("tag"), payload.parse::<String>("report"));
        Self {
            is_tag: tag.is_some(),
            name: payload
                .string("name")
                .unwrap_or_else(|| job.spec.kind.clone()),
            repository: payload.string("repository").unwrap_or_default(),
            branch: payload
                .string("branch")
                .or(tag)
                .or(branch)
                .unwrap_or_default(),
            commit: checked_out.or(commit).unwrap_or_default(),
            image: payload.string("image").unwrap_or_default(),
            is_fork: payload.json("fork") == Some("true"),
            has_artifacts: report.is_some()
                || payload.json("artifacts").is_some_and(|paths| paths != "[]"),
            report,
        }
    }

    pub(super) fn commit_link(&self) -> Html {
        filter_link(
            "commit",
            &self.commit,
            self.commit.get(..10).unwrap_or(&self.commit),
        )
    }

    pub(super) fn branch_link(&self) -> Html {
        html! {
            (filter_link("branch", &self.branch, &self.branch))
            @if self.is_fork { " (fork)" }
            @if self.is_tag { " (tag)" }
        }
    }

    pub(super) fn repository_link(&self) -> Html {
        let short = self
            .repository
            .split_once("://")
            .map_or(&*self.repository, |(_, rest)| rest);
        filter_link("repository", &self.repository, short)
    }
}

/// Returns a job's script as it was written, or its program and arguments as a shell needs them.
pub(super) fn command(job: &RawJob) -> Option<String> {
    let payload = Fields::of(&job.spec.payload);
    let Some(words) = payload.parse::<Vec<String>>("command") else {
        return payload.parse("script");
    };
    let last = words.last()?;
    if words == script_command(last.clone()) {
        return Some(last.clone());
    }
    let is_plain = |it: char| it.is_alphanumeric() || "-_./=:,+@%".contains(it);
    let quote = |word: String| match !word.is_empty() && word.chars().all(is_plain) {
        true => word,
        false => format!("'{}'", word.replace('\'', r"'\''")),
    };
    Some(Vec::from_iter(words.into_iter().map(quote)).join(" "))
}

fn filter_link(filter: &str, value: &str, label: &str) -> Html {
    html! { @if !value.is_empty() { a class=(filter) href=(href(JOBS, [(filter, value)])) title=(value) { (label) } } }
}

fn is_commit_id(revision: &str) -> bool {
    matches!(revision.len(), 40 | 64) && revision.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// An object whose values are parsed on demand.
struct Fields<'a>(BTreeMap<String, &'a RawValue>);

impl<'a> Fields<'a> {
    fn of(value: &'a RawJson) -> Self {
        Self(value.parse().unwrap_or_default())
    }

    fn json(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(|value| value.get())
    }

    fn parse<T: DeserializeOwned>(&self, name: &str) -> Option<T> {
        serde_json::from_str(self.json(name)?).ok()
    }

    fn string(&self, name: &str) -> Option<String> {
        let string: String = self.parse(name)?;
        (!string.trim().is_empty()).then(|| cut(&string, FIELD_CHARS_MAX))
    }
}
