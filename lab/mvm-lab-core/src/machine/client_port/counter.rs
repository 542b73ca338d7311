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
    /// The hashes of transfers to the server.
    requests: Mutex<BTreeSet<u64>>,
}

impl PortCounter {
    /// Further distinct requests are not counted.
    pub const DISTINCT_MAX: usize = 10;

    /// Counts a transfer, to the server if it `is_request`.
    pub fn add(&self, bytes: &[u8], is_request: bool) {
        self.transfers.fetch_add(1, Ordering::Relaxed);
        let mut requests = self.requests.lock();
        if is_request && requests.len() < Self::DISTINCT_MAX {
            let mut hasher = DefaultHasher::new();
            hasher.write(bytes);
            requests.insert(hasher.finish());
        }
    }

    /// Returns the number of transfers in both directions.
    pub fn transfers(&self) -> u64 {
        self.transfers.load(Ordering::Relaxed)
    }

    /// Returns the number of distinct transfers to the server since the last call.
    pub fn take_distinct_requests(&self) -> usize {
        mem::take(&mut *self.requests.lock()).len()
    }
}
