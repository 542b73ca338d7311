//! The flags and files that must be the same in all shards of a hunt. None of them has a path of
//! the host, because each host may have its checkout elsewhere.

use std::{collections::BTreeSet, fs, path::Path};

use mvm_machine_core::cache::Cache;
use mvm_suite::hunt::Hashes;
use mvm_text::duration::show;
use mvm_topology::{PathRole, WorkloadSection};

use crate::{cli::TestArgs, commands::workload::Test};

/// The types of files that a script or a client may load from the test's directory. The directory
/// as a whole cannot be compared: it may have logs, reports and run directories.
const SOURCES: [&str; 6] = ["py", "rb", "js", "pl", "sql", "cql"];

/// Returns the flags that decide what is tested, unlike `--jobs` or `--accelerator`.
pub(super) fn flags(arguments: &TestArgs) -> Vec<String> {
    let mut words = Vec::new();
    if let Some(time) = arguments.workload.hunt {
        words.extend(["--for".to_owned(), show(time).to_string()]);
    }
    words.extend(
        arguments
            .deterministic
            .then(|| "--deterministic".to_owned()),
    );
    words.extend(arguments.run.cold.then(|| "--cold".to_owned()));
    words.extend(arguments.workload.words());
    words.extend(arguments.compose.machine_words());
    words.extend(
        arguments
            .compose
            .profiles
            .iter()
            .map(|name| format!("--profile={name}")),
    );
    // A merge prints these words.
    words.retain(|word| !word.starts_with("--password="));
    words
}

/// Hashes the files of the test at `path`, except those that each host builds for itself.
pub(super) fn hashes(test: &Test, path: &Path, kernel: Option<&Path>, cache: &Cache) -> Hashes {
    let topology = &test.scenario.topology;
    let definition = Path::new(".").join(mvm_script::topology_file(path));
    let beside = fs::read_dir(definition.with_file_name(""))
        .into_iter()
        .flatten()
        .flatten();
    let sources = beside.map(|entry| entry.path()).filter(|file| {
        let extension = file.extension().unwrap_or_default();
        SOURCES.iter().any(|source| extension == *source)
    });
    let mut files = BTreeSet::from_iter(sources);
    for (role, path) in topology.paths() {
        match role {
            // The index of a layout has the digests of its images. Bare names are in `PATH`.
            PathRole::Image if path.components().count() > 1 => {
                files.extend([path.join("index.json"), path]);
            }
            PathRole::Copied => files.extend([path]),
            PathRole::Image | PathRole::Script | PathRole::ClientDirectory | PathRole::Unused => {}
        }
    }
    if let Some(section) = topology.workload.as_ref().and_then(WorkloadSection::client) {
        let words = section.host_words();
        files.extend(words.iter().map(|word| section.folder.join(word)));
    }
    files.extend(test.files.iter().cloned().chain(kernel.map(Path::to_owned)));
    files.extend(test.compose_inputs.iter().cloned());
    // This program is compared by itself, under any name.
    let skipped = topology
        .builds
        .iter()
        .map(|build| build.path())
        .chain(std::env::current_exe());
    let skipped = Vec::from_iter(skipped.flat_map(fs::canonicalize));
    let is_skipped = |file: &Path| {
        let mut places = file.ancestors().flat_map(fs::canonicalize);
        places.any(|place| skipped.contains(&place))
    };
    let mut hashes = Hashes::new();
    for file in files
        .iter()
        .filter(|file| file.is_file() && !is_skipped(file))
    {
        if let (Some(name), Ok(key)) = (file.file_name(), cache.file_key(file)) {
            let name = name.to_string_lossy().into_owned();
            hashes
                .entry(name)
                .or_default()
                .insert(key.short().to_owned());
        }
    }
    hashes
}
