//! A workload's part of the key of its cluster's checkpoint: all inputs of `setup`.

use std::{
    collections::BTreeSet,
    ffi::OsStr,
    path::{Path, PathBuf},
};

use mvm_machine_core::cache::Cache;
use mvm_topology::{ClientPlan, Driver};

use crate::spec::Spec;

/// The extensions of files from which `setup` may read a schema.
const SCHEMAS: [&str; 2] = ["sql", "cql"];
/// A larger file is not source code.
const SOURCE_BYTES_MAX: u64 = 1 << 20;

pub(super) fn of(spec: &Spec) -> String {
    let forbidden_logs = &spec.section.forbidden_logs;
    let section = match &spec.section.driver {
        Driver::Clients(section) => section,
        Driver::Commands(named) => {
            let awaits_report = named.is_empty() && !spec.request.selection.no_setup_complete;
            return serde_json::json!([spec.section.kind(), awaits_report, forbidden_logs])
                .to_string();
        }
    };
    let cache = Cache::for_user().ok();
    let (words, files) = match &section.client {
        ClientPlan::BuiltIn(name) => (std::slice::from_ref(name), BTreeSet::new()),
        ClientPlan::Program(words) => (
            &words[..],
            sources(words, &Path::new(".").join(&section.folder)),
        ),
    };
    let content = |file: &PathBuf| Some(cache.as_ref()?.file_key(file).ok()?.short().to_owned());
    let contents = Vec::from_iter(files.iter().map(content));
    let uses_level = matches!(section.client, ClientPlan::Program(_))
        && (files.is_empty() || files.iter().any(|file| may_use_level(file)));
    serde_json::json!([
        // Checkpoints of earlier versions were not checked for this.
        "one data set",
        section.kind,
        section.port,
        section.preload,
        spec.keeps_edges(),
        forbidden_logs,
        spec.machines,
        spec.section.servers.is_empty(),
        uses_level.then_some(section.consistency),
        [&section.user, &section.password, &section.database],
        words,
        contents
    ])
    .to_string()
}

/// Returns whether a client's file may read `consistency` of `open`, and so set up another system
/// for another level. That is unknown for a compiled program.
fn may_use_level(file: &Path) -> bool {
    let is_small = file
        .metadata()
        .is_ok_and(|file| file.len() <= SOURCE_BYTES_MAX);
    let source = is_small
        .then(|| std::fs::read_to_string(file).ok())
        .flatten();
    source.is_none_or(|source| source.to_lowercase().contains("consistency"))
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
    use crate::spec::{Request, tests::spec_in};

    #[test]
    fn credentials_are_inputs_and_the_level_only_if_the_client_reads_it() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("a.py"), "pass").unwrap();
        std::fs::write(folder.path().join("b.rb"), "open['consistency']").unwrap();
        for (client, uses_level) in [
            ("client = 'postgres'", false),
            ("program = ['python3', 'a.py']", false),
            ("program = ['ruby', 'b.rb']", true),
        ] {
            let inputs = |key: &str| {
                let text =
                    format!("[machines.a]\n[workload]\nkind = 'append'\nport = 1\n{client}\n{key}");
                of(&spec_in(folder.path(), &text, Request::default()).unwrap())
            };
            assert_eq!(
                inputs("") != inputs("consistency = 'read-committed'"),
                uses_level
            );
            assert_ne!(inputs("preload = 1"), inputs("preload = 2"));
            assert_ne!(inputs(""), inputs("value_bytes = 99"));
            assert_ne!(inputs(""), inputs("database = 'other'"));
        }
    }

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
