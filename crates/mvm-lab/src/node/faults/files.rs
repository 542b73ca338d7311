//! Faults of the files in a guest. The disks' server has no part in them.
//!
//! A disk is full because of ballast files, which are synced and so survive a crash. A machine needs space to start, so a
//! start removes them and fills the disk again before any service runs.

use std::collections::BTreeSet;

use async_recursion::async_recursion as boxed;
use mvm_agent::fault::{FileSystems, Order};

use super::{
    Disk,
    state::{DiskSetting, MachineSetting},
};
use crate::{
    event::{Event, Injected},
    lock::lock,
    node::{Node, NodeError},
};

const FILL: &str = "fill a disk of";

impl Node {
    /// Removes ballast that should not be there, before the machine is provisioned.
    pub(in crate::node) async fn free_disks(&self) -> Result<(), NodeError> {
        let wanted = self.wanted();
        for disk in self.disks_with_ballast()? {
            let wanted = wanted.disk(&disk.name);
            if wanted.full {
                continue;
            }
            // A disk that lies may have lost an earlier removal, and may lose this one.
            disk.empty().await?;
            if !wanted.faults.lying_flush {
                let ballast = &mut lock(&self.faults).applied.ballast;
                ballast.retain(|name, ballast| *name != disk.name || ballast.is_there);
            }
        }
        Ok(())
    }

    /// Applies the faults of files to a machine that is provisioned, and has not started its services yet.
    pub(in crate::node) async fn apply_before_services(&self) -> Result<(), NodeError> {
        for disk in self.disks_with_ballast()? {
            if self.wanted().disk(&disk.name).full {
                disk.fill_again().await?;
            }
        }
        Ok(())
    }

    /// Fills and empties disks as the ledger says. One that stalls waits until it responds again.
    #[boxed]
    pub(super) async fn apply_fills(&self) -> Result<(), NodeError> {
        let wanted = self.wanted();
        let mut applied = Ok(());
        for (name, _) in self.private_disks() {
            let (disk, wanted) = (self.disk(&name)?, wanted.disk(&name));
            applied = applied.and(match (wanted.full, disk.has_ballast()) {
                _ if wanted.faults.stalled => Ok(()),
                (true, false) => disk.fill_again().await,
                (false, true) => disk.empty().await,
                (true, true) | (false, false) => Ok(()),
            });
        }
        applied
    }

    fn disks_with_ballast(&self) -> Result<Vec<Disk<'_>>, NodeError> {
        let names: Vec<String> = lock(&self.faults).applied.ballast.keys().cloned().collect();
        names.iter().map(|name| self.disk(name)).collect()
    }
}

impl Disk<'_> {
    pub(super) async fn fill_by(&self, new: &Injected) -> Result<(), NodeError> {
        if self.node.wanted().disk(&self.name).faults.stalled {
            let why = format!("disk {} stalls; fill it first", self.device);
            return Err(self.node.impossible(FILL, why));
        }
        let setting = MachineSetting::Disk(self.name.clone(), DiskSetting::Full);
        let filled = async { self.add_ballast(BTreeSet::new()).await.map(drop) };
        self.node.set_in_guest(new, setting, filled).await
    }

    async fn fill_again(&self) -> Result<(), NodeError> {
        if !self.add_ballast(self.known_types()).await? {
            self.warn("is not full any more, because its file system is gone");
        }
        Ok(())
    }

    /// Fills the disk's mounted file systems, and unmounted ones of these types. Returns whether there is any.
    async fn add_ballast(&self, unmounted: BTreeSet<String>) -> Result<bool, NodeError> {
        let _turn = self.node.fill_turn.lock().await;
        // Noted first, because an order that fails or is cancelled may leave files.
        self.note_ballast(true, &BTreeSet::new());
        let order = Order::Fill(self.file_systems(unmounted));
        let types = self.node.order(FILL, &order).await?.types;
        self.note_ballast(true, &types);
        Ok(!types.is_empty())
    }

    /// Removes the ballast. A file system that fails or is read-only keeps it until the next attempt, with a warning.
    async fn empty(&self) -> Result<(), NodeError> {
        let _turn = self.node.fill_turn.lock().await;
        let order = Order::Empty(self.file_systems(self.known_types()));
        match self.node.order("empty a disk of", &order).await {
            Ok(_) => self.note_ballast(false, &BTreeSet::new()),
            Err(NodeError::Impossible { why, .. }) => {
                self.warn(&format!(
                    "stays full until it works again or the machine restarts: {why}"
                ));
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    fn file_systems(&self, unmounted: BTreeSet<String>) -> FileSystems {
        let disk = self.device.clone();
        FileSystems { disk, unmounted }
    }

    fn has_ballast(&self) -> bool {
        let ballast = &lock(&self.node.faults).applied.ballast;
        ballast.get(&self.name).is_some_and(|known| known.is_there)
    }

    fn known_types(&self) -> BTreeSet<String> {
        let ballast = &lock(&self.node.faults).applied.ballast;
        let known = ballast.get(&self.name).cloned();
        known.unwrap_or_default().types
    }

    fn note_ballast(&self, is_there: bool, types: &BTreeSet<String>) {
        let ballast = &mut lock(&self.node.faults).applied.ballast;
        let known = ballast.entry(self.name.clone()).or_default();
        known.is_there = is_there;
        known.types.extend(types.iter().cloned());
    }

    fn warn(&self, text: &str) {
        let text = format!("disk {} of {} {text}", self.device, self.node.name());
        self.node.common.recorder.record(Event::Warning { text });
    }
}
