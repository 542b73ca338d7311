//! Counts what the layers of one image use of their [`Limits`]. Errors carry a [`Cause`], so that they can pass through readers.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::cancel::Cancel;
use crate::error::Cause;
use crate::options::Limits;

pub(super) struct Budget<'a> {
    pub(super) cancel: &'a Cancel,
    limits: Limits,
    bytes: AtomicU64,
    entries: AtomicU64,
    name_bytes: AtomicU64,
}

impl<'a> Budget<'a> {
    pub(super) fn new(limits: Limits, cancel: &'a Cancel) -> Self {
        Self {
            cancel,
            limits,
            bytes: limits.unpacked_bytes.into(),
            entries: limits.entries.into(),
            name_bytes: limits.name_bytes.into(),
        }
    }

    /// Fails early for a file whose header states more than is left.
    pub(super) fn expect_bytes(&self, bytes: u64) -> io::Result<()> {
        match bytes <= self.bytes.load(Ordering::Relaxed) {
            true => Ok(()),
            false => Err(self.too_large()),
        }
    }

    pub(super) fn spend_bytes(&self, bytes: u64) -> io::Result<()> {
        self.cancel.check()?;
        spend(&self.bytes, bytes).ok_or_else(|| self.too_large())
    }

    pub(super) fn spend_entry(&self, name_bytes: usize) -> io::Result<()> {
        let entries = || Cause::too_many(self.limits.entries, "entries");
        let names = || Cause::too_large(self.limits.name_bytes, "of names and extended attributes");
        spend(&self.entries, 1).ok_or_else(|| io::Error::other(entries()))?;
        spend(&self.name_bytes, name_bytes as u64).ok_or_else(|| io::Error::other(names()))
    }

    fn too_large(&self) -> io::Error {
        io::Error::other(Cause::too_large(self.limits.unpacked_bytes, "unpacked"))
    }
}

fn spend(left: &AtomicU64, amount: u64) -> Option<()> {
    let result = left.try_update(Ordering::Relaxed, Ordering::Relaxed, |left| {
        left.checked_sub(amount)
    });
    result.ok().map(drop)
}
