//! Tracks the faults under which unknown outcomes excused missing elements of a queue, and those
//! under which clients only enqueued and nothing was missing.

use std::collections::BTreeSet;

use mvm_lab_core::fault::NemesisKind;
use mvm_text::{counted, listed};
use mvm_verdict::{Code, Evidence};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct LossCoverage {
    /// The number of missing elements that unknown outcomes excused.
    excused: u64,
    /// The fault kinds of the runs with such elements.
    suspected: BTreeSet<NemesisKind>,
    /// The kinds that lost nothing while clients only enqueued, once there was such a time.
    cleared: Option<BTreeSet<NemesisKind>>,
    /// The faults of this run since its clients only enqueue.
    #[serde(skip)]
    hits: Option<Vec<NemesisKind>>,
    /// Whether they dequeued at first. The first of `hits` may have begun before they stopped.
    #[serde(skip)]
    has_switched: bool,
}

impl LossCoverage {
    /// Notes that clients only enqueue from now on.
    pub(crate) fn begin_additions(&mut self, has_switched: bool) {
        if self.hits.is_none() {
            (self.hits, self.has_switched) = (Some(Vec::new()), has_switched);
        }
    }

    pub(super) const fn never_dequeues(&self) -> bool {
        self.hits.is_some() && !self.has_switched
    }

    pub(super) fn count(&mut self, kind: NemesisKind) {
        self.hits.iter_mut().for_each(|hits| hits.push(kind));
    }

    /// Returns whether a kind that has happened in this run must do so again, without dequeues.
    pub(super) fn must_repeat(&self, kind: NemesisKind) -> bool {
        self.has_switched && self.tested().is_some_and(|kinds| !kinds.contains(&kind))
    }

    fn tested(&self) -> Option<BTreeSet<NemesisKind>> {
        let hits = self.hits.as_ref()?.iter().copied();
        Some(hits.skip(self.has_switched.into()).collect())
    }

    /// Ends a run in which these kinds happened.
    pub(super) fn conclude(&mut self, kinds: Vec<NemesisKind>, excused: u64, has_kept: bool) {
        self.excused = excused;
        self.suspected.extend(kinds.iter().filter(|_| excused > 0));
        self.cleared = self.tested().filter(|_| has_kept);
    }

    pub(super) fn add(&mut self, other: &LossCoverage) {
        self.excused = self.excused.saturating_add(other.excused);
        self.suspected.extend(&other.suspected);
        if let Some(kinds) = &other.cleared {
            self.cleared.get_or_insert_default().extend(kinds);
        }
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.excused == 0 && self.cleared.is_none()
    }

    /// Returns the kinds that may have caused a hidden loss; `None` if no loss is suspected.
    pub(crate) fn open_kinds(&self) -> Option<Vec<NemesisKind>> {
        let open = &self.suspected - &self.cleared.clone().unwrap_or_default();
        let is_open = self.excused > 0 && (self.cleared.is_none() || !open.is_empty());
        is_open.then(|| Vec::from_iter(open))
    }

    pub(crate) fn gap(&self) -> Option<Evidence> {
        let kinds = self.open_kinds()?;
        let mut text = format!(
            "{} never delivered: either lost, or taken by operations of unknown outcome",
            counted(
                self.excused,
                "acknowledged element was",
                "acknowledged elements were"
            )
        );
        if !kinds.is_empty() {
            text += &format!("; a loss under {} was not ruled out", listed(kinds));
        }
        Some(Evidence::new(Code::HiddenLoss, text))
    }
}
