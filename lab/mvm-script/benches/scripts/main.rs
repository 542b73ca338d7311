//! The cost of test scripts on minimal and Debian machines: start time, call latency, the duration
//! of a whole test, and cache size.
//!
//! Prints one line of JSON per measurement; `cargo xtask bench scripts` repeats the program and
//! prints the medians. The first run builds the Debian image, which takes minutes and is not
//! measured.

// The benchmark prints its results, and panics if a measurement fails.
#![allow(clippy::print_stdout, clippy::unwrap_used)]

mod calls;
mod starts;
mod whole;

use std::{
    path::Path,
    sync::{Arc, Mutex},
    time::Duration,
};

use mvm_lab_core::{
    event::TimedEvent,
    lab::StartBy,
    runner::{self, RunOptions},
    scenario::Scenario,
};
use mvm_topology::{ImageContents, ImageKind, MachineConfig, Topology};
use mvm_verdict::Verdict;
use serde_json::json;

/// Long enough for three Debian machines to boot cold under emulation.
const BOOT_TIMEOUT: Duration = Duration::from_secs(300);

/// The image and size of the measured machines.
#[derive(Clone, Copy)]
pub(crate) struct MachineKind {
    pub(crate) name: &'static str,
    pub(crate) image: ImageKind,
    pub(crate) memory_mib: u32,
    /// The packages of the whole test, so that all measurements use one image.
    packages: &'static [&'static str],
}

pub(crate) const MINIMAL: MachineKind = MachineKind {
    name: "minimal",
    image: ImageKind::Minimal,
    memory_mib: 128,
    packages: &[],
};
pub(crate) const DEBIAN: MachineKind = MachineKind {
    name: "debian",
    image: ImageKind::Debian,
    memory_mib: 320,
    packages: &["busybox", "curl", "iproute2", "iputils-ping", "iptables"],
};

impl MachineKind {
    /// Returns a topology with this number of machines.
    pub(crate) fn topology(self, machines: usize) -> Topology {
        let machines = (1..=machines).map(|number| MachineConfig {
            memory_mib: self.memory_mib,
            ..MachineConfig::new(format!("node{number}"))
        });
        self.with_image(Topology::new(machines.collect()), ImageContents::default())
    }

    /// Sets the image of a topology. A minimal image gets the contents `minimal`.
    pub(crate) fn with_image(self, topology: Topology, minimal: ImageContents) -> Topology {
        let image = match self.image {
            ImageKind::Minimal => minimal,
            ImageKind::Debian => ImageContents {
                kind: ImageKind::Debian,
                packages: self.packages.iter().copied().map(str::to_owned).collect(),
                firewall: true,
                ..ImageContents::default()
            },
        };
        Topology {
            image,
            boot_timeout: BOOT_TIMEOUT,
            ..topology
        }
    }
}

fn main() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    for kind in [MINIMAL, DEBIAN] {
        runtime.block_on(starts::measure(kind));
        runtime.block_on(calls::measure(kind));
        runtime.block_on(whole::measure(kind));
    }
}

pub(crate) fn print(name: &str, unit: &str, value: f64, at_most: Option<f64>) {
    println!(
        "{}",
        json!({ "name": name, "unit": unit, "value": value, "at_most": at_most })
    );
}

/// Runs a scenario, which must pass, and returns its events.
pub(crate) async fn run(scenario: &Scenario, start: StartBy) -> Vec<TimedEvent> {
    let events = Arc::new(Mutex::new(Vec::new()));
    let sink = Arc::clone(&events);
    let runs = Path::new(env!("CARGO_TARGET_TMPDIR")).join("runs");
    let options = RunOptions {
        start,
        listeners: vec![Box::new(move |stamped| {
            sink.lock().unwrap().push(stamped.clone());
        })],
        ..RunOptions::new(runs, ["cargo", "xtask", "bench", "scripts"])
    };
    let report = runner::run(scenario, options).await.unwrap();
    assert_eq!(report.verdict(), Verdict::Passed, "{}", report.conclusion);
    let mut events = events.lock().unwrap();
    std::mem::take(&mut *events)
}
