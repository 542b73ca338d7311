//! Carries settings for which the released structs have no fields, as JSON in a machine's files.
//!
//! The keys are not absolute paths, so no guest file can have one. An entry that a program has
//! damaged stays among the files, and validation refuses it by its key.

use serde::{Serialize, de::DeserializeOwned};

use super::{GuestContent, GuestFile, Provision};

pub(super) const MACHINE_KEY: &str = "mvm-ci:machine";
pub(super) const WORKLOAD_KEY: &str = "mvm-ci:workload";

pub(super) fn to_json(settings: &impl Serialize) -> String {
    serde_json::to_string(settings).expect("settings serialize")
}

pub(super) fn insert(provision: &mut Provision, key: &str, settings: &impl Serialize) {
    let content = GuestContent::Text(to_json(settings));
    provision
        .files
        .insert(key.to_owned(), GuestFile { content, mode: 0 });
}

pub(super) fn remove<T: DeserializeOwned>(provision: &mut Provision, key: &str) -> Option<T> {
    let GuestContent::Text(text) = &provision.files.get(key)?.content else {
        return None;
    };
    let settings = serde_json::from_str(text).ok()?;
    provision.files.remove(key);
    Some(settings)
}
