//! Notices when the reads of an episode keep suggesting a loss, which only final reads can prove.

use std::time::Duration;

use mvm_check_core::operations::Value;
use mvm_clock::sleep;

use super::gaps::GapSummary;
use crate::{models::Contents, pool::ClientPool};

const ROUND: Duration = Duration::from_secs(2);
/// A round copies the history, so it waits a millisecond more for so many of its bytes.
const BYTES_PER_MS: u64 = 10_000;
/// Clients read so many suspect keys again in a round.
const PROBES_MAX: usize = 4;

/// Returns once old writes were missing from the new reads of `patience` rounds, none of them
/// during an outage or a cut.
pub(super) async fn until_suspected(pool: &ClientPool<'_>, patience: u32) {
    use Contents::{Balances, Queue, Stream};
    let model = &pool.launcher().spec.model;
    // Such a read is a violation by itself, or there are no final reads.
    if !pool.state().reads_each_member && !matches!(model.contents, Balances | Queue | Stream) {
        return std::future::pending().await;
    }
    let (mut rounds, mut before, mut seen) = (0, 0, 0);
    while rounds < patience {
        let bytes = pool.state().checker.bytes() as u64;
        sleep(ROUND + Duration::from_millis(bytes / BYTES_PER_MS)).await;
        pool.until(|state| state.disturbed.is_empty()).await;
        let count = pool.state().checker.count();
        let suspects = if model.contents == Stream {
            // The checker finds events that polls skip without a gap.
            let state = pool.state();
            let gaps = GapSummary::of(state.checker.events(), before, state.removable_before());
            Vec::from_iter((gaps.unexplained > 0).then_some((count, Value::Nil)))
        } else {
            let snapshot = pool.state().checker.snapshot(false);
            let found = mvm_clock::blocking(move || snapshot.suspects(before)).await;
            let found = found.unwrap_or_default();
            let keys = found.iter().take(PROBES_MAX).map(|(_, key)| key.clone());
            pool.state().probes = keys.filter_map(|key| Some(model.read?(key))).collect();
            found
        };
        match suspects.first() {
            Some((read, _)) => rounds += u32::from(*read >= seen),
            None => (rounds, before) = (0, count),
        }
        seen = count;
    }
}
