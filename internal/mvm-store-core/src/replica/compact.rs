//! Bounds what a replica takes on its disk.
//!
//! The log gives up what the database has for good, but for a tail that spares followers a whole copy. The database gives back
//! the pages of deleted rows.

use std::{sync::Weak, time::Duration};

use tokio::time::{Instant, sleep, timeout};

use crate::{
    hang::{DATABASE_PATIENCE, LOG_PATIENCE},
    replica::Replica,
    room::SHORT_BYTES,
};

const LOOK: Duration = Duration::from_secs(1);
const MIB: u64 = 1024 * 1024;
const SYNC_TIMEOUT: Duration = Duration::from_secs(60);

/// The size at which the log is shortened, and how much of it stays.
#[derive(Clone, Copy, Debug)]
struct Limits {
    bytes_max: u64,
    bytes_kept: u64,
}

const USUAL: Limits = Limits {
    bytes_max: 96 * MIB,
    bytes_kept: 32 * MIB,
};
/// Otherwise the log alone could keep a small disk too full for new work.
const SHORT_OF_ROOM: Limits = Limits {
    bytes_max: 10 * MIB,
    bytes_kept: 2 * MIB,
};

/// Works until the replica is gone.
pub(crate) async fn keep_small(replica: Weak<Replica>) {
    loop {
        sleep(LOOK).await;
        let Some(replica) = replica.upgrade() else {
            return;
        };
        replica.loan().end_if_idle();
        // What nobody looks at is committed now and then, too. A failure ends the replica, which says so.
        let (hang, state) = (replica.log().hang(), replica.state());
        let _ = hang.watch(DATABASE_PATIENCE, state.settle()).await;
        let is_short = replica.log().free_bytes().await < SHORT_BYTES;
        let mut limits = if is_short { SHORT_OF_ROOM } else { USUAL };
        // A node that gets a copy needs the entries since then. If those are larger than the copy, a new copy is cheaper.
        limits.bytes_max += state.copied_bytes().unwrap_or(0);
        // A leader writes its own entries into memory, which nobody measures. If even that hangs, it keeps the log, and this finds it.
        let surplus = async {
            let log = replica.log().lock().await;
            log.surplus(limits.bytes_max, limits.bytes_kept)
        };
        if let Some(upto) = hang.watch(LOG_PATIENCE, surplus).await {
            // Raft reports a failure, and then stops.
            let _ = shorten(&replica, upto).await;
        }
        let began = Instant::now();
        while began.elapsed() < LOOK && hang.watch(DATABASE_PATIENCE, state.reclaim(is_short)).await
        {
        }
    }
}

/// Gives up the log up to an entry, once the database has it for good.
pub(crate) async fn shorten(replica: &Replica, upto: u64) -> Option<()> {
    let raft = replica.raft();
    let applied = *replica.applied().borrow();
    let upto = upto.min(applied);
    raft.trigger().snapshot().await.ok()?;
    let mut metrics = raft.metrics();
    let synced = metrics.wait_for(|metrics| {
        metrics.running_state.is_err() || metrics.snapshot.is_some_and(|last| last.index >= upto)
    });
    drop(timeout(SYNC_TIMEOUT, synced).await.ok()?.ok()?);
    raft.trigger().purge_log(upto).await.ok()
}
