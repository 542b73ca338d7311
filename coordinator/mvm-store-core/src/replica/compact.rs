//! Bounds what a replica takes on its disk.
//!
//! The log drops entries that the database has synced. It keeps a tail, and the entries that a node
//! is catching up on, since that node would need a whole copy otherwise. The database releases the
//! pages of deleted rows.

use std::{collections::BTreeMap, sync::Weak, time::Duration};

use openraft::rt::WatchReceiver as _;
use tokio::time::{Instant, sleep, timeout};

use crate::{
    blocking::aside,
    hang::{DATABASE_PATIENCE, LOG_PATIENCE},
    replica::Replica,
    room::SHORT_BYTES,
    state::database_bytes,
    types::LogId,
};

const LOOK: Duration = Duration::from_secs(1);
const MIB: u64 = 1024 * 1024;
const SYNC_TIMEOUT: Duration = Duration::from_secs(60);

/// No entries are kept for a follower that has been silent for this long.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// A node may lag by this many times the database's size. On a link that is faster than the load,
/// less than one is written while a copy is sent; the second covers making and checking the copy.
const LAG_DATABASES_MAX: u64 = 2;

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
    // When a copy at each index was last in use. It counts for a while longer, until Raft reports
    // the new position of its receiver.
    let mut copies = BTreeMap::new();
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
        let now = Instant::now();
        copies.extend(state.copied_indexes().into_iter().map(|index| (index, now)));
        copies.retain(|_, used| now - *used < SILENCE_MAX);
        let (limits, positions) = if is_short {
            (SHORT_OF_ROOM, Vec::new())
        } else {
            let mut positions = follower_positions(&replica);
            positions.extend(copies.keys());
            (USUAL, positions)
        };
        // A leader's own appends are not watched. If one hangs, it holds the log, and this notices.
        let surplus = surplus(&replica, limits, positions);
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

/// On a leader, returns the index of the last entry of each follower that answers.
fn follower_positions(replica: &Replica) -> Vec<u64> {
    let followers = replica
        .raft()
        .metrics()
        .borrow_watched()
        .replication
        .clone();
    let position = |(node, matching): (u64, Option<LogId>)| {
        let silence = replica.links().answered.age(node)?;
        (silence < SILENCE_MAX).then_some(matching?.index)
    };
    followers
        .into_iter()
        .flatten()
        .filter_map(position)
        .collect()
}

/// Returns the last entry to drop, if any. Other nodes need the entries after their `positions`.
async fn surplus(replica: &Replica, limits: Limits, mut positions: Vec<u64>) -> Option<u64> {
    let Limits {
        bytes_max,
        bytes_kept,
    } = limits;
    let upto = replica.log().lock().await.surplus(bytes_max, bytes_kept)?;
    let folder = replica.options().folder.clone();
    let lag_max = bytes_max + LAG_DATABASES_MAX * aside(move || database_bytes(&folder)).await;
    let log = replica.log().lock().await;
    let purged = log.purged().map(|purged| purged.index);
    positions.retain(|index| Some(*index) >= purged && log.bytes_after(*index) <= lag_max);
    let upto = positions.into_iter().fold(upto, u64::min);
    (Some(upto) > purged).then_some(upto)
}

/// Gives up the log up to an entry, once the database has it for good.
pub(crate) async fn shorten(replica: &Replica, upto: u64) -> Option<()> {
    let raft = replica.raft();
    let applied = *replica.applied().borrow();
    let upto = upto.min(applied);
    raft.trigger().snapshot().await.ok()?;
    let mut metrics = raft.metrics();
    let synced = metrics.wait_until(|metrics| {
        metrics.running_state.is_err() || metrics.snapshot.is_some_and(|last| last.index >= upto)
    });
    drop(timeout(SYNC_TIMEOUT, synced).await.ok()?.ok()?);
    raft.trigger().purge_log(upto).await.ok()
}
