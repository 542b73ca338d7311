//! Recognises failures that the size of a machine has caused. That size is often our default, so
//! they are no fault of the software.

use mvm_agent::container::TOOLS;
use mvm_verdict::{Code, Evidence};

use super::Machine;

/// The words of runtimes for a failed allocation, in lower case.
const OUT_OF_MEMORY: [&str; 8] = [
    "out of memory",
    "cannot allocate memory",
    "memory allocation of ",
    "std::bad_alloc",
    "java.lang.outofmemoryerror",
    "insufficient memory",
    "could not reserve enough space",
    "_alloc: cannot allocate",
];
/// The kernel logs this when it refuses a mapping that is larger than all memory.
const REFUSED_MAPPING: &str = "__vm_enough_memory";
const DISK_FULL: &str = "no space left on device";

/// Returns whether a line of a program's output reports a failed allocation.
pub(crate) fn is_out_of_memory(line: &str) -> bool {
    let lower = line.to_lowercase();
    line.starts_with("MemoryError") || OUT_OF_MEMORY.iter().any(|words| lower.contains(words))
}

/// The way in which a kernel has denied memory to a process.
pub(crate) enum MemoryDenial {
    Kill,
    /// The process may have coped with it.
    Refusal,
}

impl Machine {
    /// Returns the doubt that the last output of a failed program raises: a lack of memory, or of
    /// space in a container. A shortage that a fault may have caused is none.
    pub fn shortage_in(&self, output: &str) -> Option<Evidence> {
        let has_had_pressure = self.state.lock().has_had_pressure;
        if !has_had_pressure && output.lines().map(str::trim).any(is_out_of_memory) {
            return Some(self.lack_of_memory());
        }
        self.container()?;
        (output.to_lowercase().contains(DISK_FULL) && !self.has_had_full_disk()).then(|| {
            let (name, mib) = (
                self.name(),
                self.member().data_disk_bytes().unwrap_or_default() >> 20,
            );
            let text = format!(
                "{name} ran out of space; raise data_disk_mib, which is {mib}, or the size of \
                 its tmpfs or shm_size"
            );
            Evidence::new(Code::OutOfSpace, text).on(name)
        })
    }

    /// Returns the doubt that the machine is too small, with its limit and the remedy.
    pub(crate) fn lack_of_memory(&self) -> Evidence {
        let limit = match self
            .container()
            .and_then(|own| own.config.options.memory_bytes)
        {
            Some(limit) => format!("at its limit of {} MiB; raise mem_limit", limit >> 20),
            None => format!(
                "on a machine of {} MiB; raise memory_mib",
                self.member().config.memory_mib
            ),
        };
        let text = format!(
            "{} ran out of memory {limit}, or use --memory-mib",
            self.name()
        );
        Evidence::new(Code::OutOfMemory, text).on(self.name())
    }

    /// Asks the guest's kernel, unless a fault has taken memory. All of its boot counts, because
    /// the loss of a worker or of a set-up step may show much later.
    pub(crate) async fn memory_denial(&self) -> Option<MemoryDenial> {
        if self.state.lock().has_had_pressure || self.has_stalled_disk() {
            return None;
        }
        let counts = self.read_file("/proc/vmstat").await.ok()??;
        let is_kill = |line: &str| line.starts_with("oom_kill ") && line != "oom_kill 0";
        if counts.lines().any(is_kill) {
            return Some(MemoryDenial::Kill);
        }
        let log = self
            .run_setup(&format!("PATH={TOOLS}:$PATH dmesg"))
            .await
            .ok()?;
        String::from_utf8_lossy(&log.stdout)
            .contains(REFUSED_MAPPING)
            .then_some(MemoryDenial::Refusal)
    }
}
