//! A workload's part of the key of its cluster's checkpoint: all inputs of `setup`.

use std::{
    collections::BTreeSet,
    ffi::OsStr,
    path::{Path, PathBuf},
};

use mvm_machine::cache::Cache;
use mvm_topology::ClientPlan;

use crate::spec::Spec;

/// The extensions of files from which `setup` may read a schema.
const SCHEMAS: [&str; 2] = ["sql", "cql"];

pub(super) fn of(spec: &Spec) -> String {
    let (section, cache) = (&spec.section, Cache::for_user().ok());
    let (words, files) = match &section.client {
        ClientPlan::BuiltIn(name) => (std::slice::from_ref(name), BTreeSet::new()),
        ClientPlan::Program(words) => (
            &words[..],
            sources(words, &Path::new(".").join(&section.folder)),
        ),
    };
    let content = |file: &PathBuf| Some(cache.as_ref()?.file_key(file).ok()?.short().to_owned());
    let contents = Vec::from_iter(files.iter().map(content));
    serde_json::json!([
        section.kind,
        section.port,
        spec.machines,
        section.consistency,
        words,
        contents
    ])
    .to_string()
}

/// Returns the files that a command names, and the schemas and files of their types in its folder,
/// which it may import.
fn sources(command: &[String], folder: &Path) -> BTreeSet<PathBuf> {
    let named = command.iter().map(|word| folder.join(word));
    let named = Vec::from_iter(named.filter(|path| path.is_file()));
    let types = named
        .iter()
        .filter_map(|path| path.extension())
        .chain(SCHEMAS.map(OsStr::new));
    let types = Vec::from_iter(types);
    let beside = std::fs::read_dir(folder)
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path());
    let beside = beside.filter(|path| {
        path.extension()
            .is_some_and(|extension| types.contains(&extension))
    });
    beside.chain(named.iter().cloned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn modules_and_schemas_of_a_client_are_inputs_and_logs_are_not() {
        let folder = tempfile::tempdir().unwrap();
        for name in [
            "client.py",
            "tables.py",
            "schema.sql",
            "out.log",
            "topology.toml",
        ] {
            std::fs::write(folder.path().join(name), "").unwrap();
        }
        let found = sources(
            &["python3".to_owned(), "client.py".to_owned()],
            folder.path(),
        );
        let names = Vec::from_iter(found.iter().filter_map(|path| path.file_name()));
        assert_eq!(names, ["client.py", "schema.sql", "tables.py"]);
    }
}
