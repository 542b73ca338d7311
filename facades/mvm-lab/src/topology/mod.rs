//! The machines of a lab and the segments between them.
//!
//! Some settings of topology files have no field in these structs, such as containers, groups, the
//! public network and the newer keys of `workload` and `faults`. They travel in entries of
//! [`Provision::files`] and [`ImageContents::renamed_programs`] whose names begin with `mvm-ci:`.
//! No machine gets these entries; keep them when you edit a topology.

mod carrier;
mod container;
mod image;
mod machine;
mod provision;
mod workload;

use std::{collections::BTreeMap, path::Path, time::Duration};

use mvm_topology as internal;

use self::{carrier::WORKLOAD_KEY, workload::WorkloadExtras};

pub use mvm_check::checkers::{ConsistencyLevel as Promise, WorkloadKind};
pub use mvm_fault::FaultKind;
pub use mvm_topology::{
    BadWord, Card, CardAddress, CardAddressError, ClientPlan, FileError, FileOwner, FileOwnerError,
    FilePlace, GuestContent, ImageKind, LinkPlan, MemoryPlan, NatError, NatKind, PlanError, Reads,
    Region, Regions, Route, RouteError, ScriptPlan, SegmentConfig, TopologyError, file_schema,
};

pub use self::{
    container::{Condition, Container},
    image::ImageContents,
    machine::{MachineConfig, Member},
    provision::{GuestFile, Provision},
    workload::{FaultPlan, WorkloadPlan},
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
    /// The workload, if there is one that [`WorkloadKind`] and [`Promise`] can describe.
    pub workload: Option<WorkloadPlan>,
    /// What is done to it while clients ask.
    pub faults: FaultPlan,
}

impl Topology {
    /// Reads a topology from a TOML file, or from a compose file.
    ///
    /// # Errors
    ///
    /// If there is no such file, or it is no topology: with the line and the key where that can be told.
    pub fn read(path: &Path) -> Result<Topology, FileError> {
        internal::Topology::read(path).map(Into::into)
    }

    /// Reads a topology from TOML; `path` is what errors say of where it comes from.
    ///
    /// # Errors
    ///
    /// If it is no topology: with the line and the key where that can be told.
    pub fn parse(text: &str, path: &Path) -> Result<Topology, FileError> {
        internal::Topology::parse(text, path).map(Into::into)
    }

    /// A topology of `machines`, with nothing special in their image or about their segments.
    pub fn new(machines: Vec<MachineConfig>) -> Topology {
        Topology {
            machines,
            ..internal::Topology::new(Vec::new()).into()
        }
    }

    /// Gives a program of the image's that is not the host's own: where `name` is among its programs, `host` is brought
    /// as `guest`.
    pub fn bring(&mut self, name: &str, host: &Path, guest: &str) {
        let mut topology = internal::Topology::from(self.clone());
        topology.bring(name, host, guest);
        self.image = Topology::from(topology).image;
    }

    /// The topology with the machines of segment 1 linked as a plan says.
    pub fn linked(self, links: LinkPlan) -> Topology {
        Topology {
            segments: internal::Topology::from(self.clone())
                .linked(links)
                .segments,
            ..self
        }
    }

    /// Checks the topology, and numbers its machines.
    pub fn members(&self) -> Result<BTreeMap<String, Member>, TopologyError> {
        let members = internal::Topology::from(self.clone()).members()?;
        Ok(members
            .into_iter()
            .map(|(name, member)| (name, member.into()))
            .collect())
    }

    /// Puts a segment behind a NAT to segment 1, by adding the machine `routerSEGMENT` to [`Topology::machines`].
    ///
    /// The other machines keep their numbers and addresses. Those on the segment get a default route through the router.
    ///
    /// # Errors
    ///
    /// If the segment is 1, is out of range or has a NAT already, or if a machine has the router's name.
    pub fn with_nat(self, segment: u8, kind: NatKind) -> Result<Topology, NatError> {
        self.with_nat_to(segment, kind, 1)
    }

    /// [`Topology::with_nat`] with another outer segment, which may be behind a NAT itself.
    ///
    /// # Errors
    ///
    /// As [`Topology::with_nat`], and if the segment would be behind itself.
    pub fn with_nat_to(self, segment: u8, kind: NatKind, outer: u8) -> Result<Topology, NatError> {
        let topology = internal::Topology::from(self.clone()).with_nat_to(segment, kind, outer)?;
        let Topology {
            machines, segments, ..
        } = topology.into();
        Ok(Topology {
            machines,
            segments,
            ..self
        })
    }
}

impl From<Topology> for internal::Topology {
    fn from(mut topology: Topology) -> Self {
        let mut extras: Option<WorkloadExtras> = None;
        for machine in &mut topology.machines {
            extras = extras.or(carrier::remove(&mut machine.provision, WORKLOAD_KEY));
        }
        let programs = &mut topology.image.renamed_programs;
        for (json, _) in programs.extract_if(.., |(_, name)| name == WORKLOAD_KEY) {
            // The machines' copy wins, because the image may come from another topology.
            extras = extras.or(serde_json::from_str(&json.to_string_lossy()).ok());
        }
        let mut converted = Self {
            machines: topology.machines.into_iter().map(Into::into).collect(),
            image: topology.image.into(),
            memory: topology.memory,
            segments: topology.segments,
            boot_timeout: topology.boot_timeout,
            script: topology.script,
            workload: topology.workload.map(Into::into),
            faults: topology.faults.into(),
            properties: internal::Rules::default(),
            verdict: internal::VerdictSection::default(),
            syntax: mvm_verdict::Syntax::Toml,
            wall_clock: None,
            builds: Vec::new(),
            warnings: Vec::new(),
        };
        if let Some(extras) = extras {
            extras.apply(&mut converted);
        }
        converted
    }
}

impl From<internal::Topology> for Topology {
    fn from(topology: internal::Topology) -> Self {
        let extras = WorkloadExtras::of(&topology);
        let mut converted = Self {
            machines: topology.machines.into_iter().map(Into::into).collect(),
            image: topology.image.into(),
            memory: topology.memory,
            segments: topology.segments,
            boot_timeout: topology.boot_timeout,
            script: topology.script,
            workload: topology.workload.and_then(workload::released_workload),
            faults: workload::released_faults(&topology.faults),
        };
        // Programs replace the machines or the image as a whole, so each of them has a copy.
        if let Some(extras) = extras {
            for machine in &mut converted.machines {
                carrier::insert(&mut machine.provision, WORKLOAD_KEY, &extras);
            }
            let entry = (carrier::to_json(&extras).into(), WORKLOAD_KEY.to_owned());
            converted.image.renamed_programs.push(entry);
        }
        converted
    }
}
