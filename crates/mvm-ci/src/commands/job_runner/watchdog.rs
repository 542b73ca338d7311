//! Ends a job before it fills the disk that the node's store is on.

use std::{path::Path, time::Duration};

use mvm_job::{order::Ending, retention::used_bytes};

const PERIOD: Duration = Duration::from_millis(100);
/// The guest decides how much its console prints.
const LOGS_MIB_MAX: u64 = 64;

/// Returns once the machine's logs are too large, or the current directory has too little room.
pub(super) async fn watch(logs: &Path, reserve_mib: u32) -> Ending {
    let mut ticks = tokio::time::interval(PERIOD);
    loop {
        if rustix::fs::statvfs(".").is_ok_and(|disk| {
            disk.f_bavail.saturating_mul(disk.f_frsize) >> 20 < u64::from(reserve_mib)
        }) {
            return Ending::Lost(format!(
                "the host's data directory has less than {reserve_mib} MiB free (machines.reserve_mib)"
            ));
        }
        if used_bytes(logs) >> 20 > LOGS_MIB_MAX {
            return Ending::Failed(format!(
                "the machine wrote more than {LOGS_MIB_MAX} MiB to its console"
            ));
        }
        ticks.tick().await;
    }
}
