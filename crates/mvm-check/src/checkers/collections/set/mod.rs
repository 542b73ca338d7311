//! Sets that only grow.
//!
//! At every level, reads have only elements that were added, each once, and the final reads ([`finals`]) have all that were acknowledged.
//! A linearizable set also has no stale reads, and its reads agree on one order of the adds ([`order`]). All of it takes time in
//! proportion to the number of adds and of elements read, apart from sorting.

mod contents;
mod finals;
mod order;

use std::time::Duration;

use self::{
    contents::{Element, Set},
    finals::Sighting,
};
use super::{
    OUT_OF_TIME, Object, blame,
    tally::{Tally, elements_were},
};
use crate::{
    checkers::{Analysis, CheckError, Level, Limits, Settings, anomalies::CollectionAnomaly},
    operations::{History, Operation},
};

pub(super) fn check(
    history: &History,
    objects: &[Object<'_>],
    settings: &Settings,
    limits: &Limits<'_>,
    analysis: &mut Analysis,
) -> Result<(), CheckError> {
    let burst = finals::burst(history);
    let (mut unread, mut unfinished) = (Tally::default(), Tally::default());
    let mut late = Late::default();
    for object in objects {
        let Some(mut set) = Set::of(object, limits, analysis)? else {
            unfinished.add(object, 0);
            continue;
        };
        let finals = match settings.has_ended {
            true => finals::of(&set, burst),
            false => Vec::new(),
        };
        if settings.has_ended && finals.is_empty() {
            let unchecked = set.unchecked();
            if unchecked > 0 || set.reads.is_empty() {
                unread.add(object, unchecked);
            }
        }
        if settings.level == Level::Linearizable {
            report_stale(&mut set, &finals, analysis);
            order::check(&set, analysis);
        } else {
            report_lost(&set, &finals, analysis, |element, read| {
                late.add(history, element, read);
            });
        }
    }
    unread.doubt(analysis, no_final_read);
    unfinished.doubt(analysis, |_| OUT_OF_TIME.to_owned());
    late.note(analysis);
    Ok(())
}

/// Reports the reads that lack an element which was in the set before they began. If the last read is one of them, the element is lost.
fn report_stale(set: &mut Set<'_>, finals: &[usize], analysis: &mut Analysis) {
    let mut is_reported = vec![false; set.reads.len()];
    for (place, sighting) in finals::sightings(set, finals).into_iter().enumerate() {
        let element = &set.elements[place];
        let Some(read) = set.last_stale_read(element) else {
            continue;
        };
        if read + 1 == set.reads.len() {
            lost(set, element, read, sighting.present, analysis);
        } else if !std::mem::replace(&mut is_reported[read], true) {
            blame(analysis, set.reads[read].operation, element.proof(), |at| {
                let element = element.value.clone();
                CollectionAnomaly::StaleRead { element, at }
            });
        }
        set.elements[place].is_anomalous = true;
    }
}

/// Reports the elements that a final read lacks, and passes on those that were only late, each with the last read that lacks it.
fn report_lost(
    set: &Set<'_>,
    finals: &[usize],
    analysis: &mut Analysis,
    mut late: impl FnMut(&Element<'_>, &Operation),
) {
    let first_final = finals.first().map(|read| set.reads[*read].operation);
    let sightings = finals::sightings(set, finals);
    for (element, Sighting { absent, present }) in set.elements.iter().zip(sightings) {
        let Some(stale) = set.last_stale_read(element) else {
            continue;
        };
        // An add of unknown outcome may take effect in the middle of the final reads.
        let is_due = first_final.is_some_and(|read| element.known() < read.called);
        if let Some(read) = absent.filter(|_| is_due) {
            lost(set, element, read, present, analysis);
        } else if stale + 1 < set.reads.len() {
            late(element, set.reads[stale].operation);
        }
    }
}

/// Reports an element that a read lacks; `present` is a final read that has it.
fn lost(
    set: &Set<'_>,
    element: &Element<'_>,
    read: usize,
    present: Option<usize>,
    analysis: &mut Analysis,
) {
    let others = (element.proof()).chain(present.map(|other| set.reads[other].operation));
    let read = set.reads[read].operation;
    blame(analysis, read, others, |at| {
        CollectionAnomaly::LostFromSet {
            element: element.value.clone(),
            is_acknowledged: element.deadline() < read.called,
            is_in_other_read: present.is_some(),
            at,
        }
    });
}

fn no_final_read(unchecked: usize) -> String {
    let cause = match unchecked {
        0 => "no read succeeded".to_owned(),
        _ => format!(
            "{} not checked, because no successful read began after the last acknowledged add",
            elements_were(unchecked)
        ),
    };
    format!("{cause}; end the test with a read, and retry it until it succeeds")
}

/// The elements that were missing from a read, and that a later read has.
#[derive(Default)]
struct Late {
    elements: usize,
    /// In nanoseconds; zero if the history has no times.
    longest: u64,
}

impl Late {
    fn add(&mut self, history: &History, element: &Element<'_>, read: &Operation) {
        let source = |operation: &Operation| {
            let operations = history.operations();
            &history.sources[operations.partition_point(|other| other.called < operation.called)]
        };
        let known = element.proof().last().map(source);
        let since = known.and_then(|known| known.completion?.time);
        self.elements += 1;
        if let (Some(since), Some(until)) = (since, source(read).invocation.time) {
            self.longest = self.longest.max(until.saturating_sub(since));
        }
    }

    fn note(&self, analysis: &mut Analysis) {
        if self.elements == 0 {
            return;
        }
        let mut note = format!(
            "{} missing from a read and appeared later",
            elements_were(self.elements)
        );
        if self.longest > 0 {
            let longest = mvm_text::duration::show(Duration::from_nanos(self.longest));
            note += &format!("; the stalest read was {longest:.1} behind");
        }
        analysis.note(note);
    }
}
