//! The properties of a run, or of several. `text` has their wording.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{
    message::{Assertion, Kind, label},
    property::{Example, Property, Status},
    rules::Rules,
};

/// The file in a run directory that holds [`Properties`], unless they are empty.
pub const PROPERTIES_FILE: &str = "properties.json";

/// Bounds the table if a program puts values into its names.
pub(crate) const PROPERTIES_MAX: usize = 10_000;
/// Further rows that only violations can take, so that a full table cannot hide a failure.
const VIOLATIONS_RESERVE: usize = 100;
/// Divided by the number of rows so far, it bounds the details of an example that fails no run.
const DETAILS_BUDGET_BYTES: usize = 1 << 20;

/// A bounded table of properties. It displays as lines of text, without a final line end.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Properties {
    /// Sorted by name and kind.
    all: Vec<Property>,
    rules: Rules,
    /// Whether a program has reported that the system is ready.
    pub setup_complete: bool,
    /// The sources of assertions, and whether each has reported a condition's result since then.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub asserting: BTreeMap<String, bool>,
    /// The number of messages that could not be read.
    pub unreadable: u64,
    /// Whether properties were left out because the table was full.
    pub truncated: bool,
    /// The machines whose catalog could not be read in full, each with the reason.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) unread_catalogs: BTreeMap<String, String>,
}

impl Properties {
    /// Returns whether there is nothing to report.
    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
            && self.rules.is_empty()
            && self.unreadable == 0
            && self.unread_catalogs.is_empty()
    }

    /// Returns the properties, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = &Property> {
        self.all.iter()
    }

    /// Returns the properties that have `status`.
    pub fn with_status(&self, status: Status) -> impl Iterator<Item = &Property> {
        self.iter()
            .filter(move |property| property.status == status)
    }

    /// Returns the property that was violated first, apart from known failures.
    pub fn first_violated(&self) -> Option<&Property> {
        self.with_status(Status::Violated)
            .min_by_key(|property| property.violation().map(|example| example.at_ms))
    }

    /// Returns the rules.
    pub fn rules(&self) -> &Rules {
        &self.rules
    }

    /// Adds rules, which also apply to earlier results.
    pub fn add_rules(&mut self, rules: &Rules) {
        self.rules.merge(rules);
        for property in &mut self.all {
            property.update_status(&self.rules);
        }
    }

    /// Adds a result or a catalog entry. Returns its property if this is its first violation.
    pub fn record(&mut self, machine: &str, at_ms: u64, assertion: Assertion) -> Option<&Property> {
        let result = assertion.condition.map(|condition| match assertion.kind {
            Kind::Reachable => true,
            Kind::Unreachable => false,
            Kind::Always
            | Kind::AlwaysOrUnreachable
            | Kind::Sometimes
            | Kind::SometimesOrUnreachable => condition,
        });
        let example = Example {
            machine: machine.to_owned(),
            at_ms,
            restored: false,
            location: assertion.location.clone(),
            details: assertion.details,
        };
        let (first_true, first_false) = match result {
            Some(true) => (Some(example), None),
            Some(false) => (None, Some(example)),
            None => (None, None),
        };
        self.add(Property {
            name: label(&assertion.name),
            kind: assertion.kind,
            status: Status::Unreached,
            location: assertion.location,
            in_catalog: result.is_none(),
            first_true,
            first_false,
        })
    }

    /// Notes that the catalog of `machine` is incomplete.
    pub fn note_unread_catalog(&mut self, machine: &str, reason: &str) {
        self.unread_catalogs
            .insert(machine.to_owned(), label(reason));
    }

    /// Adds the results and rules of a later run. Examples that this table has are kept.
    pub fn merge(&mut self, other: &Properties) {
        self.add_rules(&other.rules);
        for property in other.iter() {
            self.add(property.clone());
        }
        self.setup_complete |= other.setup_complete;
        self.truncated |= other.truncated;
        self.unread_catalogs.extend(other.unread_catalogs.clone());
        self.unreadable = self.unreadable.saturating_add(other.unreadable);
    }

    /// Adds the results, but not the rules, of a checkpoint that is restored at `at_ms`. Returns
    /// the properties whose violation is new.
    pub fn restore(&mut self, saved: &Properties, at_ms: u64) -> Vec<Property> {
        let mut violated = Vec::new();
        for mut property in saved.iter().cloned() {
            for example in property
                .first_true
                .iter_mut()
                .chain(&mut property.first_false)
            {
                example.at_ms = at_ms;
                example.restored = true;
            }
            violated.extend(self.add(property).cloned());
        }
        self.setup_complete |= saved.setup_complete;
        for (source, has_checked) in &saved.asserting {
            *self.asserting.entry(source.clone()).or_default() |= has_checked;
        }
        self.truncated |= saved.truncated;
        self.unread_catalogs.extend(saved.unread_catalogs.clone());
        self.unreadable = self.unreadable.max(saved.unreadable);
        violated
    }

    /// Returns the row of `new` if it was not violated before, and is now.
    fn add(&mut self, mut new: Property) -> Option<&Property> {
        new.update_status(&self.rules);
        new.shorten_details(DETAILS_BUDGET_BYTES / self.all.len().clamp(1, PROPERTIES_MAX));
        let found = self
            .all
            .binary_search_by(|old| (&old.name, old.kind).cmp(&(&new.name, new.kind)));
        let was_violated = found.is_ok_and(|index| self.all[index].violation().is_some());
        let (Ok(index) | Err(index)) = found;
        if found.is_ok() {
            let old = &mut self.all[index];
            old.in_catalog |= new.in_catalog;
            old.location = old.location.take().or(new.location);
            old.first_true = old.first_true.take().or(new.first_true);
            old.first_false = old.first_false.take().or(new.first_false);
            old.update_status(&self.rules);
        } else {
            let reserve = usize::from(new.status == Status::Violated) * VIOLATIONS_RESERVE;
            if self.all.len() >= PROPERTIES_MAX + reserve {
                self.truncated = true;
                return None;
            }
            self.all.insert(index, new);
        }
        self.all
            .get(index)
            .filter(|row| !was_violated && row.violation().is_some())
    }
}
