//! The released interface of `mvm-lab`: clusters of virtual machines, faults, steps and a verdict.
//!
//! The implementation is in `mvm-topology` and `mvm-lab-core`. Unchanged types are re-exported;
//! the others keep their released definitions here, with conversions.

#![forbid(unsafe_code)]

mod cluster_test;
pub mod control;
pub mod environment;
pub mod event;
mod failure;
pub mod lab;
pub mod node;
pub mod report;
pub mod runner;
pub mod scenario;
pub mod script;
pub mod topology;

pub use cluster_test::{IntoTopology, test_cluster};
pub use mvm_lab_core::{AgentError, ExitStatus, Forward, MemoryError, Output, PowerLoss, choose};

/// Checkpoints of all machines of a lab.
pub mod checkpoint {
    pub use mvm_lab_core::checkpoint::{CHECKPOINTS, Checkpoint, CheckpointError, WallClock};
}

/// The durations of earlier runs.
pub mod durations {
    pub use mvm_lab_core::durations::Durations;
}

/// Faults as values.
pub mod fault {
    pub use mvm_fault::{
        Directions, Fault, FaultId, FaultKind, InvalidFault, JitterShape, NetworkFault,
    };
    pub use mvm_lab_core::fault::FaultError;

    pub use crate::event::Injected;
}

/// Probes of the connectivity between machines.
pub mod greeting {
    pub use mvm_lab_core::connectivity::Greetings;
}

/// The network between the machines, and its faults.
pub mod network {
    pub use mvm_lab_core::network::{
        Capture, Cause, ConnectError, Delay, Directions, Disturbance, Drops, Flap, GilbertElliott,
        Impairment, Jitter, Latency, Loss, Network, NetworkError, PacketCaptureSummary,
        PortCounters, Probability, Rate, Reorder, Traffic,
    };
    pub use mvm_topology::{LinkPlan, PlanError, Region, Regions};
}

/// The files that a run leaves.
pub mod run_folder {
    pub use mvm_lab_core::run_folder::{
        POINTER, RunFolder, RunFolderError, VerdictFile, shell_line,
    };
}

/// Temporary folders.
pub mod scratch {
    pub use mvm_lab_core::scratch::folder;
}

/// The seed of a run's random choices.
pub mod seed {
    pub use mvm_lab_core::seed::{SEED_VARIABLE, Seed, SeedError};
}

/// Long-running programs in machines.
pub mod service {
    pub use mvm_lab_core::service::ServiceError;
    pub use mvm_topology::{ServiceSpec, ServiceStart};
}

/// The size limit of the cache.
pub mod storage {
    pub use mvm_lab_core::storage::{CHECKPOINTS, bytes_max, entries, is_bounded, shrink};
}

/// Verdicts and their exit codes.
pub mod verdict {
    pub use mvm_verdict::{EXIT_CODES, Verdict};
}

/// Polling with a time limit.
pub mod wait {
    pub use mvm_lab_core::wait::{POLL_INTERVAL, ProbeResult as Seen, WaitError, until};
}

/// A pool of machines that are resumed in advance.
pub mod warm {
    pub use mvm_lab_core::warm::{WarmError, pool};
}
