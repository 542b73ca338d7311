//! The description of a test: machines, images, segments, NAT routers and the workload.
//!
//! A [`Topology`] is built in code, or read from a TOML file or a compose file.
//! [`Topology::members`] validates it and numbers its machines from 1 in the order of their names,
//! as the NixOS test driver does. `mvm-lab-core` starts them.
//!
//! This crate is internal and has no stable API.

#![forbid(unsafe_code)]

mod card;
mod command_prefix;
mod compose;
mod container;
mod definition;
mod error;
mod exemption;
mod exits;
mod faults;
mod file;
mod host_build;
mod host_use;
mod hosts;
mod image;
mod kubernetes;
mod limits;
mod links;
mod load;
mod log_pattern;
mod machine;
mod member;
mod nat;
mod operations;
mod provision;
mod references;
mod route;
mod service;
mod sharing;
mod suggestion;
mod text_form;
mod topology;
mod validate;
mod verdict;
mod verdict_section;
mod workload;

pub use mvm_fault_core::OperationName;
pub use mvm_property::Rules;

pub use self::{
    card::{Card, CardAddress, CardAddressError},
    command_prefix::CommandPrefix,
    container::{
        Build, BuildRecipe, Condition, Container, ContainerImage, Content, HealthOverrides, Hook,
        Mount, Port, SharedMount,
    },
    definition::{Definition, SCRIPT_FILE, Selection, TOPOLOGY_FILE},
    error::{TopologyError, bad_upgrade},
    exemption::Exemption,
    exits::{ExitPolicy, Exits},
    faults::{FaultMachines, FaultSection},
    file::{FileError, FilePlace, file_schema},
    host_build::HostBuild,
    host_use::{HostAccess, PathRole},
    hosts::{hosts, shared_names},
    image::{ImageContents, ImageKind},
    limits::MEMORY_MIB_MIN,
    links::{LinkPlan, PlanError, Region, Regions, ResolvedLinks, resolve_links},
    load::IntoTopology,
    log_pattern::LogPattern,
    machine::{MachineConfig, Upgrade},
    member::Member,
    nat::{NatError, NatKind, router_commands},
    operations::{DeclaredFaults, Membership, Operation, OperationTarget, Step, StepTimeout},
    provision::{BadWord, FileOwner, FileOwnerError, GuestContent, GuestFile, Provision},
    route::{Route, RouteError, is_ipv6_route},
    service::{FirstStart, JOURNAL, ServiceSpec, ServiceStart},
    topology::{MemoryPlan, ScriptPlan, SegmentConfig, Topology, WallClock},
    validate::container::dependencies,
    verdict_section::VerdictSection,
    workload::{
        ClientPlan, ClientSection, Driver, Preload, Reads, TestCommand, WorkloadKind,
        WorkloadSection,
    },
};
