//! The machines of a test, their segments, and its script and workload.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    time::Duration,
};

use mvm_machine_core::machine::Mtu;
use mvm_property::Rules;
use mvm_verdict::Syntax;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};

use crate::{
    container::Container,
    faults::FaultSection,
    host_build::HostBuild,
    image::{ImageContents, is_relative_path},
    limits::{DEFAULT_SCRIPT_TIMEOUT, SEGMENT_DEFAULT},
    links::LinkPlan,
    machine::MachineConfig,
    provision::GuestContent,
    verdict_section::VerdictSection,
    workload::WorkloadSection,
};

/// The machines of a lab, with their images and network.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Topology {
    /// The machines, in any order, including the routers that [`Topology::with_nat`] adds.
    pub machines: Vec<MachineConfig>,
    /// The default image of the machines.
    pub image: ImageContents,
    /// The backing of guest memory, which determines the speed of checkpoints.
    pub memory: MemoryPlan,
    /// Segment settings by number. Unlisted segments use [`SegmentConfig::default`].
    pub segments: BTreeMap<u8, SegmentConfig>,
    /// The time limit from a machine's launch until its agent responds. A value above the default
    /// also extends the time limits of preparations.
    pub boot_timeout: Duration,
    /// The wall clocks after a restore. By default, that depends on the kind of test.
    pub wall_clock: Option<WallClock>,
    /// The settings of the test script, if one is run.
    pub script: ScriptPlan,
    /// The workload, if there is one.
    pub workload: Option<WorkloadSection>,
    /// The faults to inject during the workload.
    pub faults: FaultSection,
    /// The properties that do not decide the verdict.
    pub properties: Rules,
    /// The codes that it allows or denies. [`Topology::policy`] adds their other spellings.
    pub verdict: VerdictSection,
    /// The language of its file.
    pub syntax: Syntax,
    /// The paths of the host to create before images are built.
    pub builds: Vec<HostBuild>,
    /// Likely mistakes in its file, until a [`crate::Definition`] takes them over.
    pub warnings: Vec<String>,
}

/// The settings of a topology's test script.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScriptPlan {
    /// The path, relative to the topology file. `None` derives it from the topology's path.
    pub path: Option<PathBuf>,
    /// The time limit for the whole script.
    pub timeout: Duration,
}

impl Default for ScriptPlan {
    fn default() -> ScriptPlan {
        ScriptPlan {
            path: None,
            timeout: DEFAULT_SCRIPT_TIMEOUT,
        }
    }
}

/// The backing of guest memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemoryPlan {
    /// Machines share identical pages, and a checkpoint takes seconds. Under KVM, machines that are
    /// restored from such a checkpoint share nothing.
    Shared,
    /// Each machine has its own copy of the snapshot's memory file, and a checkpoint takes a
    /// fraction of a second.
    Own,
}

/// The value of a guest's wall clock after a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum WallClock {
    /// The host's time.
    Now,
    /// The time at which the checkpoint was taken.
    Continues,
}

/// The settings of a network segment, on which linked machines exchange Ethernet frames.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SegmentConfig {
    /// The links between machines, and their delays.
    pub links: LinkPlan,
    /// The maximum packet size.
    #[serde(deserialize_with = "mtu", serialize_with = "mtu_bytes")]
    pub mtu: Mtu,
}

pub(crate) fn mtu<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Mtu, D::Error> {
    Mtu::new(u64::deserialize(deserializer)?).map_err(D::Error::custom)
}

fn mtu_bytes<S: Serializer>(mtu: &Mtu, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_u16(mtu.bytes())
}

impl Topology {
    /// Creates a topology of `machines` with the default image and segment settings.
    pub fn new(machines: Vec<MachineConfig>) -> Topology {
        Topology {
            machines,
            image: ImageContents::default(),
            memory: MemoryPlan::Shared,
            segments: BTreeMap::new(),
            boot_timeout: Duration::from_secs(180),
            wall_clock: None,
            script: ScriptPlan::default(),
            workload: None,
            faults: FaultSection::default(),
            properties: Rules::default(),
            verdict: VerdictSection::default(),
            syntax: Syntax::Toml,
            builds: Vec::new(),
            warnings: Vec::new(),
        }
    }

    /// Returns whether the image or an upgrade lists the program `name`.
    pub fn lists_program(&self, name: &str) -> bool {
        let upgrades = self.machines.iter().flat_map(|machine| &machine.upgrades);
        let mut later = upgrades.flat_map(|upgrade| upgrade.image.programs.values());
        self.image.programs.iter().any(|program| program == name)
            || later.any(|program| program.as_os_str() == name)
    }

    /// If the image lists the program `name`, replaces it with the file `host`, installed at
    /// `guest`. Upgrades that list it get `host` too.
    pub fn bring(&mut self, name: &str, host: &Path, guest: &str) {
        let count_before = self.image.programs.len();
        self.image.programs.retain(|program| program != name);
        if self.image.programs.len() < count_before {
            let renamed = (host.to_owned(), guest.to_owned());
            self.image.renamed_programs.push(renamed);
        }
        for program in self.programs_of_upgrades() {
            if program.as_os_str() == name {
                host.clone_into(program);
            }
        }
    }

    fn programs_of_upgrades(&mut self) -> impl Iterator<Item = &mut PathBuf> {
        let upgrades = self
            .machines
            .iter_mut()
            .flat_map(|machine| &mut machine.upgrades);
        upgrades.flat_map(|upgrade| upgrade.image.programs.values_mut())
    }

    /// Sets the link plan of segment 1.
    pub fn linked(mut self, links: LinkPlan) -> Topology {
        self.segments.entry(SEGMENT_DEFAULT).or_default().links = links;
        self
    }

    /// Resolves the relative host paths of the image and the machines against `folder`.
    pub(crate) fn find_host_files(&mut self, folder: &Path) {
        self.image.find_programs(folder);
        for machine in &mut self.machines {
            machine.change_versions(|version| version.provision.find_host_files(folder));
        }
        for program in self.programs_of_upgrades() {
            if is_relative_path(&program.to_string_lossy()) {
                *program = folder.join(program.as_path());
            }
        }
        self.change_containers(|container| {
            if let Ok(source) = container.image.parse::<mvm_oci::Source>() {
                container.image = source.relative_to(&absolute(folder)).to_string();
            }
        });
    }

    /// Returns the host files to copy, as `(machine, guest path, host path)`.
    pub(crate) fn host_files(&self) -> impl Iterator<Item = (&str, &str, &Path)> {
        let versions = self.machines.iter().flat_map(MachineConfig::versions);
        versions.flat_map(|machine| {
            let files = machine.provision.files.iter();
            files.filter_map(|(guest, file)| match &file.content {
                GuestContent::Host(host) => {
                    Some((machine.name.as_str(), guest.as_str(), host.as_path()))
                }
                GuestContent::Text(_) => None,
            })
        })
    }

    /// Pins container images to `digests`, which is keyed by image name.
    pub fn pin_images(&mut self, digests: &BTreeMap<String, String>) {
        self.change_containers(|container| {
            container.digest = digests.get(&container.image).cloned()
        });
    }

    pub(crate) fn change_containers(&mut self, change: impl Fn(&mut Container)) {
        for machine in &mut self.machines {
            machine.change_versions(|version| version.container.iter_mut().for_each(&change));
        }
    }
}

pub(crate) fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(Path::new(".").join(path)).unwrap_or_else(|_| path.to_owned())
}
