//! Looks for a common cause of lost data: a server that keeps it in memory, where no restart of its
//! machine spares it.

use std::{collections::BTreeSet, time::Duration};

use async_recursion::async_recursion as boxed;
use futures_util::future::join_all;
use mvm_clock::timeout;
use mvm_lab_core::{
    machine::{Machine, MachineError},
    run_folder::shell_line,
    scenario::Run,
};
use mvm_text::listed;

use crate::faults::PlannedFault;

/// The verdict is known, and must not wait long for a hint.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Returns a hint if faults restarted machines, and none of these seems to store anything. One that
/// stores nothing beside others that do is more likely a proxy.
#[boxed]
pub(super) async fn hint(run: &Run, port: u16, faults: &[PlannedFault]) -> Option<String> {
    let reboots = faults.iter().filter(|fault| fault.action.reboots());
    let names = BTreeSet::from_iter(reboots.flat_map(|fault| &fault.machines));
    let looks = Vec::from_iter(names.iter().map(|name| may_store(run.machine(name), port)));
    let found = timeout(TIMEOUT, join_all(looks)).await.ok()?;
    let stores_nothing = found.iter().all(|stores| matches!(stores, Ok(false)));
    (stores_nothing && !names.is_empty()).then(|| {
        format!(
            "the data may have been on no disk: {} restarted, and none of the files that the \
             server has open is on a disk; keep the data in /data, or in another directory on a disk",
            listed(names)
        )
    })
}

async fn may_store(machine: &Machine, port: u16) -> Result<bool, MachineError> {
    let first = machine.server(port).await.ok();
    let others = machine.servers_besides(first.as_ref()).await?;
    let servers = Vec::from_iter(first.into_iter().chain(others));
    if servers.is_empty() || servers.iter().any(|server| !server.files.is_empty()) {
        return Ok(true);
    }
    // A server may open its files only for a moment, and they may be empty after the loss.
    // Debian's packages keep them in a directory with their name.
    let services = servers.iter().filter_map(|server| server.service.as_ref());
    let units = services.filter_map(|name| name.strip_suffix(".service"));
    let places = shell_line(&Vec::from_iter(
        units.map(|name| format!("/var/lib/{name}")),
    ));
    let search = format!("find /data {places} -type f 2>/dev/null | head -n 1");
    let files = machine.execute(&search).await?;
    Ok(!files.stdout.is_empty())
}
