//! Parses TOML topology files and reports errors with their line. `docs/topology.md` documents the
//! format.
//!
//! This module checks the file's structure, then calls [`Topology::members`] for validation.

mod command;
mod container;
mod document;
mod host_files;
mod literal;
mod machine;
mod nat;
mod place;
mod programs;
mod template;
#[cfg(test)]
mod tests;
pub(crate) mod upgrade;
pub(crate) mod workload;

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use mvm_machine_core::machine::Mtu;
use mvm_property::Rules;
use mvm_text::{listed, quoted};
use schemars::{JsonSchema, Schema, schema_for};
use serde::{Deserialize, Deserializer, de::Error as _};

use self::{
    document::Document,
    machine::{KindWord, MachineTable},
    nat::NatWord,
    template::{TableMachines, TemplateError},
};
use crate::{
    definition::{DEFAULT_VARIANT, Selection},
    error::TopologyError,
    file::workload::{FaultTable, WorkloadTable},
    host_build::HostBuild,
    image::ImageContents,
    links::{LinkPlan, Region, Regions},
    suggestion::nearest,
    topology::{MemoryPlan, ScriptPlan, SegmentConfig, Topology, WallClock, absolute, mtu},
    verdict::RuleProblem,
    verdict_section::VerdictSection,
};

pub use self::place::FilePlace;

/// An error from loading a topology file.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// The file could not be read.
    #[error("could not read the topology {}: {source}", quoted(.path.display()))]
    Read {
        /// The file.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// The file has a syntax error, or an invalid key or value.
    #[error("{place}: {problem}{}", did_you_mean(.suggestion))]
    Form {
        /// The location of the error.
        place: FilePlace,
        /// The error message.
        problem: String,
        /// A likely correction.
        suggestion: Option<String>,
    },
    /// The topology failed validation.
    #[error("{place}: {source}{}", did_you_mean(.suggestion))]
    Topology {
        /// The location of the error.
        place: FilePlace,
        /// The validation error.
        source: Box<TopologyError>,
        /// A likely correction.
        suggestion: Option<String>,
    },
    /// A host file to be copied into a machine is unreadable.
    #[error(
        "{place}: could not read the host's file {}: {source}{}",
        quoted(.path.display()),
        did_you_mean(.suggestion)
    )]
    HostFile {
        /// The location that refers to the file.
        place: FilePlace,
        /// The host's file.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
        /// A file with a similar name.
        suggestion: Option<String>,
    },
}

fn did_you_mean(suggestion: &Option<String>) -> String {
    let hint = suggestion
        .as_ref()
        .map(|word| format!("; did you mean {}?", quoted(word)));
    hint.unwrap_or_default()
}

impl Topology {
    pub(crate) fn read_toml(path: &Path, selection: &Selection) -> Result<Topology, FileError> {
        let text = mvm_text::read(path).map_err(|source| FileError::Read {
            path: path.to_owned(),
            source,
        })?;
        Topology::parse_toml(&text, path, selection)
    }

    /// Parses a topology from TOML. `path` appears in errors and is the base of relative paths.
    ///
    /// # Errors
    ///
    /// Fails if the topology is invalid. The error includes the line and key if they are known.
    pub fn parse(text: &str, path: &Path) -> Result<Topology, FileError> {
        Topology::parse_toml(text, path, &Selection::default())
    }

    fn parse_toml(text: &str, path: &Path, selection: &Selection) -> Result<Topology, FileError> {
        // The parser would keep CRLF in multi-line strings.
        let text = &text.replace("\r\n", "\n");
        let document = Document::parse(text, path, selection.named_variant())?;
        let mut file: TopologyFile = document.read()?;
        let folder = path.parent().unwrap_or(Path::new(""));
        for (name, table) in &file.machines {
            if let Some((key, problem)) = table.ineffective_key() {
                return Err(document.refused(&["machines", name, key], problem.to_owned()));
            }
        }
        let workload = WorkloadTable::section(file.workload.take(), selection, folder);
        let workload = workload.map_err(|problem| document.refused(&["workload"], problem))?;
        let (tables, nat_keys) = (file.tables(), file.nat_keys());
        let mut variants = vec![DEFAULT_VARIANT.to_owned()];
        variants.extend(file.variants.keys().cloned());
        let builds = std::mem::take(&mut file.build);
        let verdict = std::mem::take(&mut file.verdict);
        let mut topology = Topology::from(file);
        for (name, entry) in builds {
            let always = matches!(entry, BuildEntry::Table { always: true, .. });
            let commands = entry.commands();
            let build = HostBuild {
                directory: absolute(folder).into(),
                name,
                commands,
                always,
            };
            let refused = |why: &str| document.refused(&["build", &build.name], why.to_owned());
            build.check().map_err(refused)?;
            topology.builds.push(build);
        }
        for machine in topology
            .machines
            .iter_mut()
            .filter(|machine| !machine.is_nat_router())
        {
            machine.memory_mib = selection.memory_mib.unwrap_or(machine.memory_mib);
        }
        topology.change_containers(|container| container.skips_flush |= selection.no_flush);
        for keys in nat_keys {
            topology = keys.apply(topology, &document)?;
        }
        let refused = |source: TopologyError| FileError::Topology {
            place: document.place(&source.places()),
            suggestion: source.suggestion(),
            source: Box::new(source),
        };
        let members = topology.members().map_err(refused)?;
        let variant = selection.named_variant().unwrap_or(DEFAULT_VARIANT);
        let rendered = template::render(
            &tables,
            &mut topology.machines,
            &members,
            variant,
            &variants,
        );
        let rendered = rendered.map_err(|TemplateError { keys, problem }| FileError::Form {
            place: document.place(&[keys]),
            problem,
            suggestion: None,
        })?;
        command::split_all(&mut topology.machines, &document)?;
        topology.warnings = literal::warnings(&document, &rendered);
        topology.warnings.extend_from_slice(&document.warnings);
        topology.find_host_files(folder);
        let locate = |RuleProblem { keys, text }| FileError::Form {
            place: document
                .place(&["-", "_"].map(|dash| keys.map(|key| key.replace('-', dash)).into())),
            problem: text,
            suggestion: None,
        };
        for warning in topology.set_verdict(verdict).map_err(locate)? {
            topology.warnings.push(locate(warning).to_string());
        }
        topology.properties.merge(&selection.properties);
        topology
            .set_workload(workload)
            .map_err(|bad| document.refused(&bad.keys, bad.problem))?;
        topology.members().map_err(refused)?;
        host_files::check(&topology, &document)?;
        programs::add_to_image(&mut topology, &document);
        Ok(topology)
    }
}

/// Returns the JSON schema (draft 2020-12) of topology files, for editors.
pub fn file_schema() -> Schema {
    schema_for!(TopologyFile)
}

fn form_error(text: &str, path: &Path, key: String, error: &toml::de::Error) -> FileError {
    let start = error.span().map_or(0, |span| span.start);
    let place = FilePlace::at(text, path, start, key);
    let problem = error.message().trim().replace('\n', ", ");
    let problem = problem.trim_end_matches(", expected nothing").to_owned();
    FileError::Form {
        place,
        suggestion: suggestion(&problem).or_else(|| quoted_mode(&problem, &text[start..])),
        problem,
    }
}

/// Suggests the string form of a file mode such as `0644`, since TOML numbers cannot have a leading
/// zero.
fn quoted_mode(problem: &str, input: &str) -> Option<String> {
    let digits = input.split(|letter: char| !letter.is_ascii_digit());
    let is_mode = problem.starts_with("unexpected leading zero");
    is_mode.then(|| digits.take(1).collect())
}

/// Suggests a correction for serde's "unknown field" and "unknown variant" errors. Their first
/// backquoted word is the unknown one, and the rest are the expected ones.
pub(crate) fn suggestion(problem: &str) -> Option<String> {
    if !problem.starts_with("unknown ") {
        return None;
    }
    let mut words = problem.split('`').skip(1).step_by(2);
    let unknown = words.next()?;
    nearest(unknown, words)
}

/// The machines, network and test of an mvm-ci lab.
#[derive(Deserialize, JsonSchema)]
#[schemars(title = "Topology of mvm-ci")]
#[serde(deny_unknown_fields)]
struct TopologyFile {
    /// The machines by host name. They are numbered from 1 in the order of their names.
    machines: BTreeMap<String, MachineTable>,
    /// Settings of network segments, by number (1 to 254).
    #[serde(default)]
    #[schemars(with = "BTreeMap<String, SegmentTable>")]
    segments: BTreeMap<SegmentKey, SegmentTable>,
    /// The image that machines boot.
    #[serde(default)]
    image: ImageTable,
    /// Shell commands by the path that they create, relative to this file. They run on the host.
    #[serde(default)]
    #[schemars(extend("default" = {}))]
    build: BTreeMap<String, BuildEntry>,
    /// Whether machines share memory pages.
    #[serde(default)]
    memory: MemoryWord,
    /// The time limit for a machine to boot, such as "90s". Default: 180s.
    #[serde(default, deserialize_with = "duration_or_none")]
    #[schemars(with = "Option<String>")]
    boot_timeout: Option<Duration>,
    /// The wall clocks after a checkpoint is restored. Default: "continues" for test commands
    /// without a script, otherwise "now".
    wall_clock: Option<WallClock>,
    /// The test that `mvm-ci test` runs.
    #[serde(default)]
    script: ScriptTable,
    /// The workload to run against the machines.
    #[serde(default)]
    workload: Option<WorkloadTable>,
    /// The faults to inject during the workload.
    #[serde(default)]
    faults: FaultTable,
    /// Exceptions for the assertions that programs report.
    #[serde(default)]
    properties: Rules,
    /// The codes of evidence that are allowed or denied.
    #[serde(default)]
    verdict: VerdictSection,
    /// Variants by name. Each has top-level keys, which `--variant NAME` merges over the topology.
    #[serde(default)]
    #[schemars(with = "BTreeMap<String, BTreeMap<String, serde_json::Value>>")]
    variants: BTreeMap<String, toml::Table>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(untagged, deny_unknown_fields)]
#[serde(expecting = "expected shell commands, or { run = \"make\", always = true }")]
#[schemars(extend("type" = ["string", "object"]))]
enum BuildEntry {
    /// Shell commands that run if the path is missing.
    Commands(String),
    Table {
        /// The shell commands.
        run: String,
        /// Whether they run once for each command of mvm-ci, even if the path exists.
        #[serde(default)]
        always: bool,
    },
}

impl BuildEntry {
    fn commands(self) -> String {
        let (BuildEntry::Commands(run) | BuildEntry::Table { run, .. }) = self;
        run
    }
}

#[derive(Default, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
enum MemoryWord {
    /// Machines share identical memory pages.
    #[default]
    Shared,
    /// Each machine has its own memory, which makes checkpoints faster.
    Own,
}

#[derive(Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
#[serde(expecting = "a table such as { kind = \"debian\" }")]
struct ImageTable {
    /// The image kind of machines that do not set `image`.
    kind: KindWord,
    /// The suite of a Debian image. Default: bookworm.
    suite: Option<String>,
    /// Kernel modules to load at boot.
    modules: Vec<String>,
    /// Host programs to include with their libraries, by name or by path relative to this file; "mvm-ci" is the running program.
    programs: Vec<String>,
    /// Packages to include: copied from the host for minimal machines, installed from the suite for Debian machines.
    packages: Vec<String>,
    /// Whether the image includes iptables, ip6tables, nft, tc and their kernel modules.
    firewall: bool,
}

#[derive(Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
#[serde(expecting = "a table such as { path = \"test.py\" }")]
pub(crate) struct ScriptTable {
    /// The script's path, relative to this file. Default: test.py in a test directory, NAME.py beside NAME.toml.
    path: Option<PathBuf>,
    /// The time limit for the whole script, such as "10m". Default: 1h.
    #[serde(deserialize_with = "duration_or_none")]
    #[schemars(with = "Option<String>")]
    timeout: Option<Duration>,
}

#[derive(Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
#[serde(expecting = "a table such as { links = \"ring\" }")]
struct SegmentTable {
    /// The MTU: bytes after the Ethernet header, from 1280 to 65535. Default: 1500.
    #[serde(deserialize_with = "mtu")]
    #[schemars(with = "u16", range(min = 1280))]
    mtu: Mtu,
    /// Which machines are linked.
    links: LinksWord,
    /// Puts the segment behind a NAT of this kind. The topology gets the machine routerNUMBER for it.
    nat: Option<NatWord>,
    /// The segment on the public side of the NAT. Default: 1.
    #[schemars(range(min = 1, max = 254))]
    outer_segment: Option<u8>,
}

#[derive(Default, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[serde(expecting = "a word such as \"ring\", or { star = { centre = \"MACHINE\" } }")]
enum LinksWord {
    #[default]
    FullMesh,
    Ring,
    Line,
    Star {
        centre: String,
    },
    Regions(#[schemars(with = "RegionsTable")] ValidRegions),
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct RegionsTable {
    /// The machines of each region, by its name.
    machines: BTreeMap<String, Vec<String>>,
    /// Round trips between regions; pairs that are not listed have no delay.
    round_trips: Vec<RoundTrip>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct RoundTrip {
    /// Two regions.
    between: [String; 2],
    /// The round-trip time, such as "80ms".
    #[serde(deserialize_with = "duration")]
    #[schemars(with = "String")]
    time: Duration,
}

/// A segment number, parsed from a string because TOML keys are strings.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct SegmentKey(u8);

impl<'de> Deserialize<'de> for SegmentKey {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<SegmentKey, D::Error> {
        let key = String::deserialize(deserializer)?;
        let number = key.parse().map_err(|_| {
            D::Error::custom(format!(
                "{} is not the number of a segment: it must be 1 to 254",
                quoted(&key)
            ))
        })?;
        Ok(SegmentKey(number))
    }
}

/// Parses a duration such as `"30ms"` or `"1m 30s"`.
pub(crate) fn duration<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Duration, D::Error> {
    let text = String::deserialize(deserializer).map_err(|_| {
        D::Error::custom("a duration is a string with a unit, such as \"30s\" or \"5m\"")
    })?;
    mvm_text::duration::parse(&text).map_err(D::Error::custom)
}

pub(crate) fn duration_or_none<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<Duration>, D::Error> {
    duration(deserializer).map(Some)
}

impl TopologyFile {
    fn tables(&self) -> Vec<TableMachines> {
        let tables = self.machines.iter();
        tables
            .map(|(name, table)| TableMachines::new(name, table))
            .collect()
    }
}

impl From<TopologyFile> for Topology {
    /// Converts the tables. The caller must still render templates and add NAT routers.
    fn from(file: TopologyFile) -> Topology {
        let machines = file.machines.into_iter().flat_map(|(name, table)| {
            let names = TableMachines::new(&name, &table).machines;
            let machine = table.named(name);
            names.into_iter().map(move |name| {
                let mut machine = machine.clone();
                machine.change_versions(|version| version.name.clone_from(&name));
                machine
            })
        });
        let mut topology = Topology::new(machines.collect());
        let segments = file.segments.into_iter();
        topology.segments = segments
            .map(|(key, segment)| (key.0, segment.into()))
            .collect();
        topology.image = file.image.into();
        topology.memory = match file.memory {
            MemoryWord::Shared => MemoryPlan::Shared,
            MemoryWord::Own => MemoryPlan::Own,
        };
        topology.boot_timeout = file.boot_timeout.unwrap_or(topology.boot_timeout);
        topology.wall_clock = file.wall_clock;
        topology.faults = (&file.faults).into();
        topology.properties = file.properties;
        topology.script = file.script.into();
        topology
    }
}

impl From<ScriptTable> for ScriptPlan {
    fn from(script: ScriptTable) -> ScriptPlan {
        ScriptPlan {
            path: script.path,
            timeout: script.timeout.unwrap_or(ScriptPlan::default().timeout),
        }
    }
}

impl From<ImageTable> for ImageContents {
    fn from(image: ImageTable) -> ImageContents {
        let defaults = ImageContents::default();
        ImageContents {
            kind: image.kind.into(),
            suite: image.suite.unwrap_or(defaults.suite),
            modules: image.modules,
            programs: image.programs,
            renamed_programs: Vec::new(),
            container: None,
            packages: image.packages,
            firewall: image.firewall,
        }
    }
}

impl From<SegmentTable> for SegmentConfig {
    fn from(segment: SegmentTable) -> SegmentConfig {
        SegmentConfig {
            mtu: segment.mtu,
            links: segment.links.into(),
        }
    }
}

impl From<LinksWord> for LinkPlan {
    fn from(links: LinksWord) -> LinkPlan {
        match links {
            LinksWord::FullMesh => LinkPlan::FullMesh,
            LinksWord::Ring => LinkPlan::Ring,
            LinksWord::Line => LinkPlan::Line,
            LinksWord::Star { centre } => LinkPlan::Star { centre },
            LinksWord::Regions(ValidRegions(regions)) => LinkPlan::Regions(regions),
        }
    }
}

/// Regions whose round trips refer only to declared regions, each pair at most once.
#[derive(Deserialize)]
#[serde(try_from = "RegionsTable")]
struct ValidRegions(Regions);

impl TryFrom<RegionsTable> for ValidRegions {
    type Error = String;

    /// Builds the matrix of round trips. Unlisted pairs have no delay.
    fn try_from(table: RegionsTable) -> Result<ValidRegions, String> {
        let names: Vec<&String> = table.machines.keys().collect();
        let mut round_trips = vec![vec![Duration::ZERO; names.len()]; names.len()];
        let mut seen_pairs = BTreeSet::new();
        for RoundTrip { between, time } in &table.round_trips {
            let place = |region: &String| {
                let found = names.iter().position(|name| *name == region);
                found.ok_or_else(|| {
                    format!(
                        "there is no region {}, there are {}",
                        quoted(region),
                        listed(&names)
                    )
                })
            };
            let (one, other) = (place(&between[0])?, place(&between[1])?);
            if !seen_pairs.insert((one.min(other), one.max(other))) {
                return Err(format!(
                    "the round trip between {} and {} is given twice",
                    between[0], between[1]
                ));
            }
            round_trips[one][other] = *time;
            round_trips[other][one] = *time;
        }
        let regions = table.machines.into_iter();
        Ok(ValidRegions(Regions {
            regions: regions
                .map(|(name, machines)| Region { name, machines })
                .collect(),
            round_trips,
        }))
    }
}
