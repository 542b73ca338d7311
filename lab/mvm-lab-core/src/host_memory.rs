//! Checks that the host has enough memory for a lab's expected usage.
//!
//! Most of a machine's nominal memory is never touched. The estimate therefore uses the private
//! memory measured for machines of the same kind, and a guess only for a new kind.
//! Machines are of the same kind if their size, image kind and commands match.

use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
};

use mvm_machine_core::host::memory_available_bytes;
use mvm_text::{counted, listed};
use mvm_topology::Container;
use serde::{Deserialize, Serialize};

const MIB: u64 = 1 << 20;
/// The guess for a container of the default size, most of which few images touch.
const DEFAULT_CONTAINER_MIB: u32 = 512;

/// The host has too little memory.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MemoryError {
    /// One machine needs more than the host's total memory.
    #[error(
        "could not give machine {machine} {asked_mib} MiB of memory: the host has {host_mib} MiB in all"
    )]
    MachineTooLarge {
        /// The machine.
        machine: String,
        /// The machine's memory size.
        asked_mib: u64,
        /// The host's total memory.
        host_mib: u64,
    },
    /// All machines together would use more than is free.
    #[error(
        "could not start {}, which would use about {needed_mib} MiB: {available_mib} MiB are available; give them less with memory_mib or --memory-mib",
        counted(*machines, "machine", "machines")
    )]
    TooMany {
        /// The number of machines.
        machines: usize,
        /// The estimated total usage.
        needed_mib: u64,
        /// The host's available memory.
        available_mib: u64,
    },
}

/// The host's memory in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HostMemory {
    pub(crate) total_bytes: u64,
    pub(crate) available_bytes: u64,
}

impl HostMemory {
    /// Reads `/proc/meminfo` and the limits of this process's cgroups.
    pub(crate) fn read() -> io::Result<HostMemory> {
        let text = std::fs::read_to_string("/proc/meminfo")?;
        let total_kib = text.lines().find_map(|line| {
            let value = line.strip_prefix("MemTotal:")?;
            value.split_ascii_whitespace().next()?.parse::<u64>().ok()
        });
        match (total_kib, memory_available_bytes(Path::new("/"))) {
            (Some(total_kib), Some(available_bytes)) => Ok(HostMemory {
                total_bytes: total_kib * 1024,
                available_bytes,
            }),
            _ => Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "MemTotal or MemAvailable is missing in /proc/meminfo",
            )),
        }
    }
}

/// The memory requirement of a machine.
#[derive(Clone, Debug)]
pub(crate) struct MemoryRequest {
    pub(crate) machine: String,
    pub(crate) nominal_mib: u32,
    /// Whether it runs a service from a container image, and has the default size.
    pub(crate) is_default_container: bool,
    /// The key under which the usage of similar machines is recorded.
    pub(crate) kind: String,
}

/// Says which containers get less than the usual default, because the host is small.
pub(crate) fn reduced_default(requests: &[MemoryRequest]) -> Option<String> {
    let mut reduced = Vec::from_iter(requests);
    reduced.retain(|it| it.is_default_container && it.nominal_mib < Container::MEMORY_MIB);
    let mib = reduced.first()?.nominal_mib;
    let names = listed(reduced.iter().map(|it| &it.machine));
    Some(format!(
        "{names}: {mib} MiB of memory, because the host is small (memory_mib overrides this)"
    ))
}

/// The peak private memory of each kind of machine, persisted in a file.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct PeakMemoryUsage {
    #[serde(skip)]
    path: PathBuf,
    bytes_by_kind: BTreeMap<String, u64>,
}

impl PeakMemoryUsage {
    /// Loads the measurements of earlier runs. A missing or damaged file counts as empty.
    pub(crate) fn load(path: PathBuf) -> PeakMemoryUsage {
        let known = std::fs::read(&path)
            .ok()
            .and_then(|text| serde_json::from_slice(&text).ok());
        PeakMemoryUsage {
            path,
            ..known.unwrap_or_default()
        }
    }

    /// Raises the peak of `kind` to `bytes`, if that is higher.
    pub(crate) fn observe(&mut self, kind: &str, bytes: u64) {
        let known = self.bytes_by_kind.entry(kind.to_owned()).or_default();
        *known = bytes.max(*known);
    }

    /// Saves the measurements, merged with those that other runs have saved since loading.
    pub(crate) fn save(&self) -> io::Result<()> {
        let mut all = PeakMemoryUsage::load(self.path.clone());
        for (kind, bytes) in &self.bytes_by_kind {
            all.observe(kind, *bytes);
        }
        let folder = self.path.parent().unwrap_or(std::path::Path::new("."));
        let file = tempfile::NamedTempFile::new_in(folder)?;
        serde_json::to_writer(&file, &all)?;
        file.persist(&self.path).map_err(|error| error.error)?;
        Ok(())
    }

    fn expected_bytes(&self, request: &MemoryRequest) -> u64 {
        let known = self.bytes_by_kind.get(&request.kind).copied();
        let guess_mib = if request.is_default_container {
            DEFAULT_CONTAINER_MIB
        } else {
            request.nominal_mib
        };
        known.unwrap_or(u64::from(guess_mib) * MIB)
    }
}

/// Checks that `machines` fit into `host`.
pub(crate) fn check(
    host: HostMemory,
    machines: &[MemoryRequest],
    measured: &PeakMemoryUsage,
) -> Result<(), MemoryError> {
    for MemoryRequest {
        machine,
        nominal_mib,
        ..
    } in machines
    {
        let asked_mib = u64::from(*nominal_mib);
        if asked_mib * MIB > host.total_bytes {
            return Err(MemoryError::MachineTooLarge {
                machine: machine.clone(),
                asked_mib,
                host_mib: host.total_bytes / MIB,
            });
        }
    }
    let needed: u64 = machines
        .iter()
        .map(|request| measured.expected_bytes(request))
        .sum();
    if needed > host.available_bytes {
        return Err(MemoryError::TooMany {
            machines: machines.len(),
            needed_mib: needed / MIB,
            available_mib: host.available_bytes / MIB,
        });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOST: HostMemory = HostMemory {
        total_bytes: 4096 * MIB,
        available_bytes: 1024 * MIB,
    };

    fn machines(nominal_mib: u32, count: usize) -> Vec<MemoryRequest> {
        let machine = |number| MemoryRequest {
            machine: format!("node{number}"),
            nominal_mib,
            is_default_container: false,
            kind: format!("{nominal_mib} MiB"),
        };
        (1..=count).map(machine).collect()
    }

    #[test]
    fn a_reduced_default_is_named_with_its_key() {
        let said = |mib| {
            let mut requests = machines(mib, 2);
            requests[1].is_default_container = true;
            reduced_default(&requests)
        };
        assert_eq!(said(2048), None);
        assert_eq!(
            said(1024).unwrap(),
            "node2: 1024 MiB of memory, because the host is small (memory_mib overrides this)"
        );
    }

    #[test]
    fn nominal_sizes_count_until_measured() {
        let mut measured = PeakMemoryUsage::default();
        assert!(check(HOST, &machines(512, 2), &measured).is_ok());
        assert!(matches!(
            check(HOST, &machines(512, 3), &measured),
            Err(MemoryError::TooMany {
                needed_mib: 1536,
                ..
            })
        ));
        measured.observe("512 MiB", 100 * MIB);
        measured.observe("512 MiB", 90 * MIB);
        assert!(check(HOST, &machines(512, 10), &measured).is_ok());
        assert!(check(HOST, &machines(512, 11), &measured).is_err());
    }

    #[test]
    fn the_default_size_of_containers_is_not_reserved() {
        let mut requests = machines(2048, 3);
        for request in &mut requests {
            request.is_default_container = true;
        }
        let measured = PeakMemoryUsage::default();
        assert!(check(HOST, &requests[..2], &measured).is_ok());
        let error = check(HOST, &requests, &measured).unwrap_err();
        assert!(error.to_string().contains("--memory-mib"), "{error}");
    }

    #[test]
    fn one_machine_larger_than_the_host_is_named() {
        let error = check(HOST, &machines(5000, 1), &PeakMemoryUsage::default()).unwrap_err();
        assert_eq!(
            error.to_string(),
            "could not give machine node1 5000 MiB of memory: the host has 4096 MiB in all"
        );
    }

    #[test]
    fn measurements_last() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("memory.json");
        let mut measured = PeakMemoryUsage::load(path.clone());
        measured.observe("256 MiB", 7);
        measured.save().unwrap();
        let request = &machines(256, 1)[0];
        assert_eq!(
            PeakMemoryUsage::load(path.clone()).expected_bytes(request),
            7
        );
        std::fs::write(&path, "garbage").unwrap();
        assert_eq!(
            PeakMemoryUsage::load(path).expected_bytes(request),
            256 * MIB
        );
    }

    #[test]
    fn runs_side_by_side_keep_the_measurements_of_each_other() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("memory.json");
        let mut runs = [(); 2].map(|()| PeakMemoryUsage::load(path.clone()));
        for (run, kind) in runs.iter_mut().zip(["128 MiB", "256 MiB"]) {
            run.observe(kind, 7);
            run.save().unwrap();
        }
        let known = PeakMemoryUsage::load(path);
        for nominal_mib in [128, 256] {
            assert_eq!(known.expected_bytes(&machines(nominal_mib, 1)[0]), 7);
        }
    }
}
