//! The file of a regression test: a part of `workload.json`, and its measured failures.

use std::{
    collections::BTreeMap,
    fs,
    io::{self, Write as _},
    path::{Path, PathBuf},
};

use mvm_text::quoted;
use mvm_topology::{Definition, Selection};
use mvm_workload_core::{record::Record, shrink::Tally};
use serde::Deserialize;
use serde_json::Value;

use crate::directories::children;

const SUFFIX: &str = ".regression.json";
/// The keys of the file. The other keys of a record may describe the host.
const KEYS: &str = "version test selection cold servers seed turn kind dequeues clients time_ms \
                    broken denied property exits consistency failed runs checksum leader_change \
                    first_leader setup_seed mix faults";
/// The keys that the measured rate does not depend on.
const UNMEASURED: [&str; 6] = ["version", "test", "seed", "failed", "runs", "checksum"];

/// The file is unreadable or malformed.
#[derive(Debug, thiserror::Error)]
#[error("could not read the regression test {}: {}", quoted(.0.display()), .1)]
pub struct RegressionError(PathBuf, String);

/// A regression test.
#[derive(Clone, Debug)]
pub struct Regression {
    /// The schedule and the failure. Its `test` is a path on this host.
    pub record: Record,
    /// The failures of the unfixed program.
    pub before: Tally,
    /// Whether they were measured with `--cold`.
    pub is_cold: bool,
    /// Their number of servers. Among others, the same machines may be no majority.
    pub servers: Option<usize>,
    /// What has changed since they were measured. Such a test can fail, but cannot pass.
    pub changed: Option<&'static str>,
}

#[derive(Deserialize)]
struct FurtherKeys {
    failed: u32,
    runs: u32,
    #[serde(default)]
    cold: bool,
    servers: Option<usize>,
}

impl Regression {
    /// Returns whether a path has the name of such a file. Editors' hidden files do not count.
    pub fn is_named(path: &Path) -> bool {
        name(path).ends_with(SUFFIX) && !name(path).starts_with('.')
    }

    /// Returns the files beside a test, except those that belong to another test there.
    pub fn find(test: &Path) -> Vec<PathBuf> {
        let own = Definition::file(test);
        let is_foreign = |file: Regression| {
            let other = Definition::file(file.record.test.as_ref());
            other.file_name() != own.file_name() && other.exists()
        };
        let names = children(own.with_file_name(".")).filter(|path| Regression::is_named(path));
        let mut paths = Vec::from_iter(names.map(|path| own.with_file_name(name(&path))));
        paths.retain(|path| !Regression::read(path).is_ok_and(is_foreign));
        paths.sort();
        paths
    }

    /// Reads a file.
    pub fn read(path: &Path) -> Result<Regression, RegressionError> {
        let error = |why: &dyn ToString| RegressionError(path.to_owned(), why.to_string());
        let text = mvm_text::read(path).map_err(|why| error(&why))?;
        let mut record = Record::parse(text.as_bytes()).map_err(|why| error(&why))?;
        let keys: FurtherKeys = serde_json::from_str(&text).map_err(|why| error(&why))?;
        let all: BTreeMap<String, Value> =
            serde_json::from_str(&text).map_err(|why| error(&why))?;
        if let Some(key) = all.keys().find(|key| !KEYS.split(' ').any(|it| it == *key)) {
            return Err(error(&format!("it has the unknown key {}", quoted(key))));
        }
        let is_edited = all.get("checksum") != Some(&checksum(|key| all.get(key)));
        let FurtherKeys { failed, runs, .. } = keys;
        if failed > runs || !record.has_failure() {
            return Err(error(
                &"it must name a failure, and `failed` must not exceed `runs`",
            ));
        }
        let test = PathBuf::from_iter(path.with_file_name(&record.test).components());
        record.test = test.to_string_lossy().into_owned();
        Ok(Regression {
            record,
            before: Tally { runs, failed },
            is_cold: keys.cold,
            servers: keys.servers,
            changed: is_edited.then_some("the schedule"),
        })
    }

    /// Writes a new file beside the topology, and returns its path.
    pub fn write(&self) -> io::Result<PathBuf> {
        let (mut record, test) = (self.record.clone(), Path::new(&self.record.test));
        let topology = Definition::file(test);
        record.test = if test.is_dir() {
            ".".to_owned()
        } else {
            name(&topology)
        };
        record.selection = portable(&record.selection);
        record.exits.retain(|exit| exit.fails);
        record.exits.iter_mut().for_each(|exit| exit.lines.clear());
        let mut all = serde_json::to_value(record)?;
        (all["failed"], all["runs"]) = (self.before.failed.into(), self.before.runs.into());
        (all["cold"], all["servers"]) = (self.is_cold.into(), self.servers.into());
        all["checksum"] = checksum(|key| all.get(key));
        let kept = KEYS.split(' ').filter_map(|key| Some((key, all.get(key)?)));
        let kind = all["broken"].as_str().unwrap_or("property");
        let path =
            topology.with_file_name(format!("{kind}-{:06x}{SUFFIX}", self.record.seed >> 40));
        let lines = Vec::from_iter(kept.map(|(key, value)| match value {
            Value::Array(items) if !items.is_empty() => {
                let items = Vec::from_iter(items.iter().map(Value::to_string));
                format!("  \"{key}\": [\n    {}\n  ]", items.join(",\n    "))
            }
            _ => format!("  \"{key}\": {value}"),
        }));
        writeln!(
            fs::File::create_new(&path)?,
            "{{\n{}\n}}",
            lines.join(",\n")
        )?;
        Ok(path)
    }

    /// Takes paths, the login, the variant, the memory and rules for properties from `flags`.
    /// Fails with the name of a flag that selects another test than the measured one.
    pub fn apply(&mut self, flags: &Selection) -> Result<(), &'static str> {
        fn differs<T: Default + PartialEq>(set: &T, other: &T) -> bool {
            *set != T::default() && set != other
        }
        let (given, own) = (portable(flags), &mut self.record.selection);
        let conflicts = [
            ("--file", differs(&own.files, &given.files)),
            ("--env-file", differs(&own.env_files, &given.env_files)),
            ("--workload", differs(&given.kind, &Some(self.record.kind))),
            (
                "--consistency",
                differs(&given.consistency, &own.consistency),
            ),
            ("--client", differs(&given.client, &own.client)),
            ("--servers", differs(&given.servers, &own.servers)),
            ("--profile", differs(&given.profiles, &own.profiles)),
            ("--service", differs(&given.services, &own.services)),
            ("--without", differs(&given.without, &own.without)),
            ("--no-flush", differs(&given.no_flush, &own.no_flush)),
        ];
        let flags = flags.clone();
        (own.files, own.env_files) = (flags.files, flags.env_files);
        (own.password, own.properties) = (flags.password, flags.properties);
        own.port = flags.port.or(own.port);
        own.user = flags.user.or(own.user.take());
        own.database = flags.database.or(own.database.take());
        own.variant = flags.variant.or(own.variant.take());
        own.memory_mib = flags.memory_mib.or(own.memory_mib);
        let conflict = conflicts.into_iter().find(|(_, differs)| *differs);
        conflict.map_or(Ok(()), |(flag, _)| Err(flag))
    }
}

/// Hashes the file's own values with FNV-1a. Users commit the result, so it must never change.
fn checksum<'a>(get: impl Fn(&str) -> Option<&'a Value>) -> Value {
    let keys = KEYS.split(' ').filter(|key| !UNMEASURED.contains(key));
    let values = keys.filter_map(|key| Some((key, get(key)?.clone())));
    let step = |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
    let text = canonical(&values.collect());
    format!("{:016x}", text.bytes().fold(0xcbf2_9ce4_8422_2325, step)).into()
}

/// Ignores the order of keys, and how a formatter spells or rounds numbers.
fn canonical(value: &Value) -> String {
    match value {
        Value::Object(map) => {
            let sorted = BTreeMap::from_iter(map).into_iter();
            let pairs = sorted.map(|(key, it)| format!("{key}:{}", canonical(it)));
            format!("{{{}}},", String::from_iter(pairs))
        }
        Value::Array(items) => format!("[{}],", String::from_iter(items.iter().map(canonical))),
        Value::Number(number) => format!("{:.11e},", number.as_f64().unwrap_or_default()),
        _ => format!("{value},"),
    }
}

/// Keeps only the names of files, and no password.
fn portable(selection: &Selection) -> Selection {
    let mut selection = selection.clone();
    for path in selection.files.iter_mut().chain(&mut selection.env_files) {
        *path = name(path).into();
    }
    selection.password = None;
    selection
}

fn name(path: &Path) -> String {
    path.file_name()
        .unwrap_or_default()
        .to_string_lossy()
        .into_owned()
}
