//! What is left on the disk of the data directory. Nothing breaks when it is full, but nothing goes on either; so what makes
//! it fuller is refused while there is room for what makes it emptier.

use std::{
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use mvm_queue_core::Change;
use mvm_store_core::{Replica, sometimes};

/// With less, nothing new is accepted ...
pub(super) const FOR_NEW_BYTES: u64 = 48 * 1024 * 1024;
/// ... and with less than this, nothing at all.
pub(super) const FOR_ALL_BYTES: u64 = 12 * 1024 * 1024;
pub(super) const LOOK: Duration = Duration::from_secs(1);
/// The pause after an attempt to hand over, which may delay writes.
const HAND_OVER_PAUSE: Duration = Duration::from_secs(3);

/// What was left when it was last looked.
#[derive(Debug)]
pub(super) struct Room {
    path: PathBuf,
    free: AtomicU64,
}

impl Room {
    pub(super) fn new(path: &Path) -> Self {
        Self {
            path: path.to_owned(),
            free: AtomicU64::new(u64::MAX),
        }
    }

    /// Looks now and then, until dropped.
    pub(super) async fn keep(&self) {
        loop {
            self.free
                .store(mvm_store_core::free_bytes(&self.path), Ordering::Relaxed);
            tokio::time::sleep(LOOK).await;
        }
    }

    pub(super) fn is_ample(&self) -> bool {
        self.free.load(Ordering::Relaxed) >= mvm_store_core::SHORT_BYTES
    }

    /// Whether a change may be made. If not, how much is left.
    pub(super) fn has_for(&self, change: &Change) -> Result<(), u64> {
        let free = self.free.load(Ordering::Relaxed);
        let needed = if is_new(change) {
            FOR_NEW_BYTES
        } else {
            FOR_ALL_BYTES
        };
        sometimes!(free < needed, "queue: a full disk refuses a command");
        if free >= needed { Ok(()) } else { Err(free) }
    }
}

/// Hands the leadership to a node that would accept changes which this one refuses for lack of
/// space. Runs until dropped.
pub(super) async fn lead_with_room(replica: Arc<Replica>, room: Arc<Room>) {
    loop {
        tokio::time::sleep(LOOK).await;
        let (node, free_bytes) = (replica.node(), room.free.load(Ordering::Relaxed));
        if free_bytes >= FOR_NEW_BYTES || replica.view().leader != Some(node) {
            continue;
        }
        if replica.hand_over_for_room(FOR_NEW_BYTES).await
            || free_bytes < FOR_ALL_BYTES && replica.hand_over_for_room(FOR_ALL_BYTES).await
        {
            tracing::warn!(
                node,
                free_bytes,
                "the disk is nearly full, so another node leads"
            );
        }
        tokio::time::sleep(HAND_OVER_PAUSE).await;
    }
}

/// Whether a change brings what was not there; others end, free or forget something, or keep a lease.
pub(super) fn is_new(change: &Change) -> bool {
    match change {
        Change::Log { bytes, .. } if is_cut_remark(bytes) => false,
        Change::Submit { .. }
        | Change::SetSchedule { .. }
        | Change::Log { .. }
        | Change::LogChunks { .. }
        | Change::Append { .. }
        | Change::Send { .. }
        | Change::PutChunk { .. }
        | Change::Deploy { .. } => true,
        Change::All { changes } => changes.iter().any(is_new),
        Change::Claim { .. }
        | Change::Start { .. }
        | Change::Renew { .. }
        | Change::Finish { .. }
        | Change::Expire { .. }
        | Change::Cancel { .. }
        | Change::Retry { .. }
        | Change::Pause { .. }
        | Change::Resume { .. }
        | Change::Ready { .. }
        | Change::Due { .. }
        | Change::Settle { .. }
        | Change::SkipTick { .. }
        | Change::RemoveSchedule { .. }
        | Change::Prune { .. }
        | Change::Delete { .. }
        | Change::SetRecord { .. }
        | Change::Park { .. } => false,
    }
}

/// The beginnings of the chunks with which a worker marks a log as incomplete. A disk that is too
/// full for output still accepts them.
pub(crate) const CUT_REMARKS: [&str; 2] = ["\n[the log is incomplete]\n", "[the rest could not be"];

fn is_cut_remark(bytes: &[u8]) -> bool {
    const BYTES_MAX: usize = 2 * 1024;
    let begins_with = |remark: &&str| bytes.starts_with(remark.as_bytes());
    bytes.len() <= BYTES_MAX && CUT_REMARKS.iter().any(begins_with)
}

#[cfg(test)]
mod tests {
    use mvm_queue_core::{FencingToken, JobId};

    use super::*;

    #[test]
    fn a_disk_that_is_nearly_full_takes_what_empties_it() {
        let room = Room::new(Path::new("/"));
        let job = JobId("job".into());
        let token = FencingToken(1);
        let renew = Change::Renew { job, token };
        let remove = Change::RemoveSchedule { name: "n".into() };
        let put = Change::PutChunk {
            hash: String::new(),
            number: 0,
            bytes: Vec::new(),
        };
        for (free, new, other) in [
            (u64::MAX, true, true),
            (FOR_NEW_BYTES, true, true),
            (FOR_NEW_BYTES - 1, false, true),
            (FOR_ALL_BYTES - 1, false, false),
        ] {
            room.free.store(free, Ordering::Relaxed);
            assert_eq!(room.has_for(&put).is_ok(), new, "{free}");
            assert_eq!(room.has_for(&renew).is_ok(), other, "{free}");
            assert_eq!(room.has_for(&remove).is_ok(), other, "{free}");
        }
    }
}
