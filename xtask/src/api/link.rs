//! Links the rustdoc JSON of several crates into the JSON of one crate.
//!
//! Rustdoc describes a re-export from another crate by its path alone, so `cargo-semver-checks` and
//! `cargo-public-api` cannot see through a facade. In the linked crate, each released crate is a
//! module, and each re-export refers to the item itself.

use std::collections::HashMap;

use serde_json::{Map, Value, json};

/// Each crate gets this many ids, from a multiple of this number. Id 0 is the new root.
const IDS_PER_CRATE: u64 = 10_000_000;

/// Links `crates`. Those that `released` names become the modules of the root.
pub(super) fn link(mut crates: Vec<Value>, released: &[String]) -> Value {
    let bases = || (1..).map(|number| number * IDS_PER_CRATE);
    let key = |summary: &Value| format!("{} {}", summary["kind"], summary["path"]);
    let mut definitions = HashMap::new();
    for (base, docs) in bases().zip(&crates) {
        let own = entries(&docs["paths"]).filter(|(_, summary)| summary["crate_id"] == 0);
        definitions.extend(own.map(|(id, summary)| (key(summary), base + id)));
    }
    let (mut index, mut paths, mut externals) = (Map::new(), Map::new(), Map::new());
    let mut modules = Vec::new();
    for (base, docs) in bases().zip(&mut crates) {
        let shift_crate = |mut entry: Value| {
            if entry["crate_id"] != 0 {
                renumber(&mut entry["crate_id"], &|id| base + id);
            }
            entry
        };
        let mut imported = HashMap::new();
        for (id, summary) in take_entries(&mut docs["paths"]) {
            match definitions.get(&key(&summary)) {
                Some(target) if summary["crate_id"] != 0 => drop(imported.insert(id, *target)),
                _ => drop(paths.insert((base + id).to_string(), shift_crate(summary))),
            }
        }
        for (id, mut item) in take_entries(&mut docs["index"]) {
            item["id"] = json!(base + id);
            item["links"] = json!({});
            // All numbers in there are ids.
            renumber(&mut item["inner"], &|id| {
                imported.get(&id).copied().unwrap_or(base + id)
            });
            if docs["root"] == id {
                item["inner"]["module"]["is_crate"] = json!(false);
                if released.iter().any(|name| item["name"] == *name) {
                    modules.push(base + id);
                }
            }
            index.insert((base + id).to_string(), shift_crate(item));
        }
        let used = take_entries(&mut docs["external_crates"]);
        externals.extend(used.map(|(id, external)| ((base + id).to_string(), external)));
    }
    let root = json!({
        "id": 0, "crate_id": 0, "name": "released", "visibility": "public", "links": {},
        "attrs": [],
        "inner": { "module": { "is_crate": true, "is_stripped": false, "items": modules } },
    });
    index.insert("0".to_owned(), root);
    let mut linked = crates.pop().unwrap_or_default();
    linked["root"] = json!(0);
    linked["index"] = index.into();
    super::aliases::instantiate(&mut linked["index"]);
    linked["paths"] = paths.into();
    linked["external_crates"] = externals.into();
    linked
}

/// Returns the entries of a table whose keys are ids.
pub(super) fn entries(table: &Value) -> impl Iterator<Item = (u64, &Value)> {
    let entries = table.as_object().into_iter().flatten();
    entries.filter_map(|(id, value)| Some((id.parse().ok()?, value)))
}

fn take_entries(table: &mut Value) -> impl Iterator<Item = (u64, Value)> + use<> {
    let entries = table
        .as_object_mut()
        .map(std::mem::take)
        .into_iter()
        .flatten();
    entries.filter_map(|(id, value)| Some((id.parse().ok()?, value)))
}

fn renumber(value: &mut Value, new: &impl Fn(u64) -> u64) {
    match value {
        Value::Number(id) => *value = json!(id.as_u64().map(new)),
        Value::Array(values) => values.iter_mut().for_each(|value| renumber(value, new)),
        Value::Object(values) => values.values_mut().for_each(|value| renumber(value, new)),
        Value::Null | Value::Bool(_) | Value::String(_) => {}
    }
}
