//! The peak memory of our child processes together. `getrusage` tells only that of the largest one.

use std::fs;
use std::pin::pin;
use std::time::Duration;

use anyhow::ensure;

/// The kernel keeps each process's peak, so only growth within this time before its end is missed.
const INTERVAL: Duration = Duration::from_millis(20);

/// Awaits work that runs processes. Returns its result, and the largest sum of the resident peaks of processes that lived at the same time.
pub(super) async fn with_peak_mib<T>(
    work: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<(T, f64)> {
    let (mut work, mut peak_kib) = (pin!(work), 0);
    loop {
        if let Ok(result) = tokio::time::timeout(INTERVAL, &mut work).await {
            let value = result?;
            ensure!(peak_kib > 0, "could not find a child process in /proc");
            return Ok((value, peak_kib as f64 / 1024.0));
        }
        peak_kib = peak_kib.max(descendants_kib("self"));
    }
}

/// A process that ends meanwhile counts as 0.
fn descendants_kib(pid: &str) -> u64 {
    let kib = |child: &String| own_kib(child).unwrap_or(0) + descendants_kib(child);
    children(pid).iter().map(kib).sum()
}

pub(super) fn children(pid: &str) -> Vec<String> {
    let threads = fs::read_dir(format!("/proc/{pid}/task"));
    let threads = threads.into_iter().flatten().flatten();
    let children: String = threads
        .filter_map(|thread| fs::read_to_string(thread.path().join("children")).ok())
        .collect();
    children.split_whitespace().map(str::to_owned).collect()
}

fn own_kib(pid: &str) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let (_, rest) = status.split_once("VmHWM:")?;
    rest.split_whitespace().next()?.parse().ok()
}
