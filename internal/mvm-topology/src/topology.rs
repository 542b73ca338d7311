//! The machines of a test, their segments, and its script and workload.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    time::Duration,
};

use mvm_machine::machine::Mtu;

use crate::{
    container::Container,
    image::ImageContents,
    limits::{SCRIPT_TIMEOUT_DEFAULT, SEGMENT_DEFAULT},
    links::LinkPlan,
    machine::MachineConfig,
    provision::GuestContent,
    workload::{FaultSection, WorkloadSection},
};

/// The machines of one lab and what they boot.
#[derive(Clone, Debug)]
pub struct Topology {
    /// The machines, in any order, including the routers that [`Topology::with_nat`] adds.
    pub machines: Vec<MachineConfig>,
    /// The image that machines boot which say nothing else.
    pub image: ImageContents,
    /// Where the machines' memory lies, which decides how quick a checkpoint of them is.
    pub memory: MemoryPlan,
    /// What is special about segments, by number. Others are as [`SegmentConfig::default`] says.
    pub segments: BTreeMap<u8, SegmentConfig>,
    /// How long a machine may take from launch to an answering agent. If that is longer than usual, preparations have more time,
    /// too.
    pub boot_timeout: Duration,
    /// The test script that belongs to it, where one is run.
    pub script: ScriptPlan,
    /// The workload, if there is one.
    pub workload: Option<WorkloadSection>,
    /// What is done to it while clients ask.
    pub faults: FaultSection,
}

/// What a topology says of its test script.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScriptPlan {
    /// Where it is, seen from the topology's file; `None` where its name follows from that of the topology.
    pub path: Option<PathBuf>,
    /// How long all of it may take.
    pub timeout: Duration,
}

impl Default for ScriptPlan {
    fn default() -> ScriptPlan {
        ScriptPlan {
            path: None,
            timeout: SCRIPT_TIMEOUT_DEFAULT,
        }
    }
}

/// Where machines' memory lies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemoryPlan {
    /// What they have in common is shared; a checkpoint takes a detour that takes seconds. Under KVM, machines that are restored from
    /// such a checkpoint share nothing.
    Shared,
    /// Each has a file of its own, copied from the snapshot: a checkpoint takes a fraction of a second.
    Own,
}

/// A segment of the network: machines on it exchange Ethernet frames, as far as they are linked.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SegmentConfig {
    /// Which machines are linked, and how far apart they are.
    pub links: LinkPlan,
    /// The largest packet that its cards send.
    pub mtu: Mtu,
}

impl Topology {
    /// A topology of `machines`, with nothing special in their image or about their segments.
    pub fn new(machines: Vec<MachineConfig>) -> Topology {
        Topology {
            machines,
            image: ImageContents::default(),
            memory: MemoryPlan::Shared,
            segments: BTreeMap::new(),
            boot_timeout: Duration::from_secs(180),
            script: ScriptPlan::default(),
            workload: None,
            faults: FaultSection::default(),
        }
    }

    /// Gives a program of the image's that is not the host's own: where `name` is among its programs, `host` is brought
    /// as `guest`.
    pub fn bring(&mut self, name: &str, host: &Path, guest: &str) {
        let asked = self.image.programs.len();
        self.image.programs.retain(|program| program != name);
        if self.image.programs.len() < asked {
            let renamed = (host.to_owned(), guest.to_owned());
            self.image.renamed_programs.push(renamed);
        }
    }

    /// The topology with the machines of segment 1 linked as a plan says.
    pub fn linked(mut self, links: LinkPlan) -> Topology {
        self.segments.entry(SEGMENT_DEFAULT).or_default().links = links;
        self
    }

    /// Looks for the host's files of its image and machines in `folder`, as far as their paths are relative.
    pub(crate) fn find_host_files(&mut self, folder: &Path) {
        self.image.find_programs(folder);
        for machine in &mut self.machines {
            machine.provision.find_host_files(folder);
        }
        self.change_containers(|container| {
            if let Ok(source) = container.image.parse::<mvm_oci::Source>() {
                container.image = source.relative_to(&absolute(folder)).to_string();
            }
        });
    }

    /// The host's files that its machines are to have: the machine, the file's path in it, and the host's.
    pub(crate) fn host_files(&self) -> impl Iterator<Item = (&str, &str, &Path)> {
        self.machines.iter().flat_map(|machine| {
            let files = machine.provision.files.iter();
            files.filter_map(|(guest, file)| match &file.content {
                GuestContent::Host(host) => {
                    Some((machine.name.as_str(), guest.as_str(), host.as_path()))
                }
                GuestContent::Text(_) => None,
            })
        })
    }

    /// Has container machines run the images with these digests, by the images' names.
    pub fn pin_images(&mut self, digests: &BTreeMap<String, String>) {
        self.change_containers(|container| {
            container.digest = digests.get(&container.image).cloned()
        });
    }

    pub(crate) fn change_containers(&mut self, change: impl Fn(&mut Container)) {
        for machine in &mut self.machines {
            if let Some(container) = &mut machine.container {
                change(container);
            }
        }
    }
}

pub(crate) fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(Path::new(".").join(path)).unwrap_or_else(|_| path.to_owned())
}
