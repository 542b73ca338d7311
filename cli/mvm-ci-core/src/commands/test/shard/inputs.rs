//! The flags and files that must be the same in all shards of a hunt. None of them has a path of
//! the host, because each host may have its checkout elsewhere.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

use mvm_lab_core::container::images::Source;
use mvm_machine_core::cache::Cache;
use mvm_suite::hunt::Hashes;
use mvm_text::duration::show;
use mvm_topology::{ClientPlan, Content, Driver, GuestContent, Topology};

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
    let mut files = BTreeSet::from_iter(sources.chain(named_files(topology)));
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

/// Returns the paths of the host that a topology names.
fn named_files(topology: &Topology) -> Vec<PathBuf> {
    let programs = topology
        .image
        .programs
        .iter()
        .filter(|name| name.contains('/'));
    let mut files = Vec::from_iter(programs.map(PathBuf::from));
    files.extend(
        topology
            .image
            .renamed_programs
            .iter()
            .map(|(host, _)| host.clone()),
    );
    if let Some(workload) = &topology.workload
        && let Driver::Clients(section) = &workload.driver
        && let ClientPlan::Program(words) = &section.client
    {
        files.extend(words.iter().map(|word| section.folder.join(word)));
    }
    let upgrades = topology
        .machines
        .iter()
        .flat_map(|machine| &machine.upgrades);
    for machine in upgrades
        .map(|upgrade| &upgrade.config)
        .chain(&topology.machines)
    {
        if let Some(container) = &machine.container
            && let Ok(source) = container.image.parse::<Source>()
            && let Some(path) = source.path()
        {
            // An archive, or a layout, whose index has the digests of its images.
            files.extend([path.to_owned(), path.join("index.json")]);
        }
        for file in machine.provision.files.values() {
            if let GuestContent::Host(path) = &file.content {
                files.push(path.clone());
            }
        }
        for mount in machine
            .container
            .iter()
            .flat_map(|container| &container.mounts)
        {
            if let Content::Host(path) = &mount.content {
                files.push(path.clone());
            }
        }
    }
    files
}
