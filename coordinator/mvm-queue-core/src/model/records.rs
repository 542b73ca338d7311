//! Records: small texts by set and key.
//!
//! They are never pruned. They hold the names of drained workers, which a claim checks, and the
//! commits of a forge's branches and tags.

use std::collections::BTreeMap;

use super::{Outcome, Queue};
use crate::{effect::Effect, limits::RECORD_SET_BYTES_MAX, refusal::Refusal};

impl Queue {
    pub(super) fn set_record(&mut self, set: &str, key: &str, value: Option<&str>) -> Outcome {
        let mut records = self.records(set);
        let existed = records.remove(key).is_some();
        records.extend(value.map(|value| (key.to_owned(), value.to_owned())));
        let sizes = records.iter().map(|(key, value)| key.len() + value.len());
        if sizes.sum::<usize>() > RECORD_SET_BYTES_MAX {
            return Err(Refusal::RecordsFull);
        }
        self.records.insert(set.to_owned(), records);
        Ok(Effect::RecordSet { existed })
    }

    pub(super) fn records(&self, set: &str) -> BTreeMap<String, String> {
        self.records.get(set).cloned().unwrap_or_default()
    }
}
