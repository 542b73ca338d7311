//! Ends a job before it fills the disk that the node's store is on.

use std::{path::Path, time::Duration};

use mvm_job_core::{order::Order, retention::used_bytes};

use crate::sandbox::SandboxError;

const PERIOD: Duration = Duration::from_millis(100);
/// The guest decides how much its console prints.
const LOGS_MIB_MAX: u64 = 64;

pub(crate) async fn with_watchdog<T>(
    order: &Order,
    logs: &Path,
    work: impl Future<Output = Result<T, SandboxError>>,
) -> Result<T, SandboxError> {
    tokio::select! {
        biased;
        error = watch(logs, order.machines.reserve_mib) => Err(error),
        done = work => done,
    }
}

/// Returns once the machine's logs are too large, or the current directory has too little room.
async fn watch(logs: &Path, reserve_mib: u32) -> SandboxError {
    let mut ticks = tokio::time::interval(PERIOD);
    loop {
        if rustix::fs::statvfs(".").is_ok_and(|disk| {
            disk.f_bavail.saturating_mul(disk.f_frsize) >> 20 < u64::from(reserve_mib)
        }) {
            return SandboxError::Host(format!(
                "the host's data directory has less than {reserve_mib} MiB free (machines.reserve_mib)"
            ));
        }
        if used_bytes(logs) >> 20 > LOGS_MIB_MAX {
            return SandboxError::Invalid(format!(
                "the machine wrote more than {LOGS_MIB_MAX} MiB to its console"
            ));
        }
        ticks.tick().await;
    }
}
