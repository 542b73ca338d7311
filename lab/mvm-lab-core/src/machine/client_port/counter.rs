//! Counts the data that passes a port for clients.

use std::{
    collections::BTreeSet,
    hash::{DefaultHasher, Hasher},
    mem,
    sync::atomic::{AtomicU64, Ordering},
};

use parking_lot::Mutex;

/// The counts of one [`super::ClientPort`]. A transfer is a piece of data that was read at once.
#[derive(Default)]
pub struct PortCounter {
    transfers: AtomicU64,
    /// The hashes of requests and of replies.
    distinct: Mutex<[BTreeSet<u64>; 2]>,
}

impl PortCounter {
    /// Further distinct transfers in one direction are not counted.
    pub const DISTINCT_MAX: usize = 10;

    /// Counts a transfer, to the server if it `is_request`.
    pub fn add(&self, bytes: &[u8], is_request: bool) {
        self.transfers.fetch_add(1, Ordering::Relaxed);
        let hashes = &mut self.distinct.lock()[usize::from(!is_request)];
        if hashes.len() < Self::DISTINCT_MAX {
            let mut hasher = DefaultHasher::new();
            hasher.write(bytes);
            hashes.insert(hasher.finish());
        }
    }

    /// Returns the number of transfers in both directions.
    pub fn transfers(&self) -> u64 {
        self.transfers.load(Ordering::Relaxed)
    }

    /// Returns the numbers of distinct requests and replies since the last call.
    pub fn take_distinct(&self) -> [usize; 2] {
        mem::take(&mut *self.distinct.lock()).map(|hashes| hashes.len())
    }
}
