//! Faults of the files in a guest: damage to stored data, and full disks. The disks' server has no
//! part in them.
//!
//! A disk is full because of ballast files, which are synced and so survive a crash. A machine
//! needs space to start, so a start removes them and fills the disk again before any service runs.

use std::{collections::BTreeSet, ops::Range};

use async_recursion::async_recursion as boxed;
use mvm_agent::fault::{Answer, Damage, FileSystems, Order};
use mvm_fault_core::Fault;
use mvm_text::{counted, quoted};

use super::{
    Disk,
    state::{DiskSetting, MachineSetting, PendingDamage},
};
use crate::{
    event::{Event, InjectedFault},
    ledger::EventSubject,
    machine::{Machine, MachineError, is_refused_fault},
};

const FILL: &str = "fill a disk of";
const DAMAGE: &str = "damage files on";
/// Activates the volumes of LVM that a boot activates.
const ACTIVATE_VOLUMES: &str = "vgchange --quiet --activate ay";
/// Mounts the local file systems of `/etc/fstab`, also those with `nofail`.
const MOUNT_LOCAL: &str = "mount --all --test-opts no_netdev --types nonfs,nfs4,cifs";

impl Machine {
    /// Flips `bits` different bits in each file that matches `path`, and returns these files. The
    /// run's seed chooses the bits within `bytes`, or else anywhere up to a file's last byte that
    /// is not zero.
    ///
    /// `path` is absolute, and may be a folder or a pattern with `*`, `?`, `[a-z]` and `**`. The
    /// damage is synced. If the machine is off, it happens during the next start, before any
    /// service runs, and no files are returned.
    ///
    /// # Errors
    ///
    /// If no file with data matches, or one cannot be written; if the machine is paused or hanging,
    /// or a disk stalls.
    #[boxed]
    pub async fn corrupt_files(
        &self,
        path: &str,
        bits: u32,
        bytes: Option<Range<u64>>,
    ) -> Result<Vec<String>, MachineError> {
        let (path, bytes) = (path.to_owned(), bytes.map(|bytes| (bytes.start, bytes.end)));
        let fault = |machine| Fault::CorruptFiles {
            machine,
            path,
            bits,
            bytes,
        };
        Ok(self.inject(fault).await?.answer.files)
    }

    /// Shortens each file that matches `path` by so many bytes, and returns these files. With
    /// `None`, the run's seed chooses a place before a file's last byte that is not zero. Otherwise
    /// it works like [`Machine::corrupt_files`].
    ///
    /// # Errors
    ///
    /// As [`Machine::corrupt_files`].
    #[boxed]
    pub async fn truncate_files(
        &self,
        path: &str,
        by: Option<u64>,
    ) -> Result<Vec<String>, MachineError> {
        let path = path.to_owned();
        let fault = |machine| Fault::TruncateFiles { machine, path, by };
        Ok(self.inject(fault).await?.answer.files)
    }

    pub(super) async fn damage(
        &self,
        new: &InjectedFault,
        path: &str,
        damage: Damage,
    ) -> Result<Answer, MachineError> {
        if !path.starts_with('/') {
            let why = format!("{} is not an absolute path", quoted(path));
            return Err(self.impossible(DAMAGE, why));
        }
        let order = Order::Damage {
            path: path.to_owned(),
            damage,
            seed: self.next_choice(),
        };
        if self.is_on().await {
            if self.has_stalled_disk() {
                let why = "one of its disks stalls; clear it first".to_owned();
                return Err(self.impossible(DAMAGE, why));
            }
            return self.damage_now(new, &order).await;
        }
        let words = format!("at the next start: {}", new.fault.description());
        let (id, fault) = (new.id, new.fault.clone());
        self.state.lock().faults.unapplied.insert(id);
        self.state
            .lock()
            .faults
            .waiting
            .push(PendingDamage { id, fault, order });
        self.record_fault(words, EventSubject::None);
        Ok(Answer::default())
    }

    /// Returns whether damage to files still waits for a start, or was reverted, refused or
    /// discarded by a restore while it waited.
    pub fn has_unapplied_damage(&self) -> bool {
        !self.state.lock().faults.unapplied.is_empty()
    }

    pub(crate) fn forget_unapplied_damage(&self) {
        self.state.lock().faults.unapplied.clear();
    }

    /// Returns whether a fault has ever filled one of the machine's disks.
    pub(in crate::machine) fn has_had_full_disk(&self) -> bool {
        !self.state.lock().faults.applied.ballast.is_empty()
    }

    /// Warns at the end of a run of damage that never happened.
    pub(crate) fn warn_of_waiting_damage(&self) {
        let waiting = std::mem::take(&mut self.state.lock().faults.waiting);
        for PendingDamage { fault, .. } in waiting {
            let text = format!(
                "this fault never happened, because its machine did not start again: {fault}"
            );
            self.common.recorder.record(Event::Warning { text });
        }
    }

    async fn damage_now(&self, new: &InjectedFault, order: &Order) -> Result<Answer, MachineError> {
        let damaged = self.order(DAMAGE, order).await?;
        let files = match damaged.files.as_slice() {
            [file] => file.clone(),
            files => counted(files.len(), "file", "files"),
        };
        let words = format!("{} ({files})", new.fault.description());
        self.record_fault(words, EventSubject::Instant(new));
        Ok(damaged)
    }

    /// Removes ballast that should not be there, before the machine is provisioned.
    pub(in crate::machine) async fn free_disks(&self) -> Result<(), MachineError> {
        let wanted = self.wanted();
        for disk in self.disks_with_ballast()? {
            let wanted = wanted.disk(&disk.name);
            if wanted.full {
                continue;
            }
            // A disk that lies may have lost an earlier removal, and may lose this one.
            disk.empty().await?;
            if !wanted.faults.lying_flush {
                let ballast = &mut self.state.lock().faults.applied.ballast;
                ballast.retain(|name, ballast| *name != disk.name || ballast.is_there);
            }
        }
        Ok(())
    }

    /// Applies the faults of files to a machine that is provisioned, and has not started its
    /// services yet.
    pub(in crate::machine) async fn apply_before_services(&self) -> Result<(), MachineError> {
        if !self.state.lock().faults.waiting.is_empty() {
            self.run_if_systemd(&format!("{ACTIVATE_VOLUMES}; {MOUNT_LOCAL}"))
                .await?;
        }
        // Each stays in the list until the guest has answered, so that a start which fails loses
        // none.
        let next = || self.state.lock().faults.waiting.first().cloned();
        while let Some(PendingDamage { id, fault, order }) = next() {
            let damaged = self.damage_now(&InjectedFault { id, fault }, &order).await;
            if damaged.as_ref().err().is_none_or(is_refused_fault) {
                self.state
                    .lock()
                    .faults
                    .waiting
                    .retain(|waiting| waiting.id != id);
            }
            damaged?;
            self.state.lock().faults.unapplied.remove(&id);
        }
        for disk in self.disks_with_ballast()? {
            if self.wanted().disk(&disk.name).full {
                disk.fill_again().await?;
            }
        }
        Ok(())
    }

    /// Fills and empties disks to match the ledger. A stalled disk is skipped until it responds
    /// again.
    #[boxed]
    pub(super) async fn apply_fills(&self) -> Result<(), MachineError> {
        let wanted = self.wanted();
        let names = self.private_disks().into_iter().map(|(name, _)| name);
        let names = names.filter(|name| !wanted.disk(name).faults.stalled);
        let disks: Vec<Disk<'_>> = names
            .map(|name| self.disk(&name))
            .collect::<Result<_, _>>()?;
        let (full, free): (Vec<_>, Vec<_>) =
            disks.iter().partition(|disk| wanted.disk(&disk.name).full);
        let (mut applied, mut has_emptied) = (Ok(()), false);
        for disk in free.into_iter().filter(|disk| disk.has_ballast()) {
            applied = applied.and(disk.empty().await);
            has_emptied |= !disk.has_ballast();
        }
        // Disks of one volume or array share a file system, which has just lost the ballast of all
        // of them.
        for disk in full
            .into_iter()
            .filter(|disk| has_emptied || !disk.has_ballast())
        {
            applied = applied.and(disk.fill_again().await);
        }
        applied
    }

    /// Does early what systemd does after a start. Errors are left for systemd to meet and report.
    async fn run_if_systemd(&self, command: &str) -> Result<(), MachineError> {
        if self.has_systemd() {
            self.run_setup(command).await?;
        }
        Ok(())
    }

    fn disks_with_ballast(&self) -> Result<Vec<Disk<'_>>, MachineError> {
        let names: Vec<String> = self
            .state
            .lock()
            .faults
            .applied
            .ballast
            .keys()
            .cloned()
            .collect();
        names.iter().map(|name| self.disk(name)).collect()
    }
}

impl Disk<'_> {
    pub(super) async fn fill_by(&self, new: &InjectedFault) -> Result<(), MachineError> {
        if self.machine.wanted().disk(&self.name).faults.stalled {
            let why = format!("disk {} stalls; fill it first", self.device);
            return Err(self.machine.impossible(FILL, why));
        }
        let setting = MachineSetting::Disk(self.name.clone(), DiskSetting::Full);
        let filled = async {
            let was_full = self.has_ballast();
            let added = self.add_ballast(BTreeSet::new()).await;
            if !was_full && added.as_ref().is_err_and(is_refused_fault) {
                // If this fails too, the next start removes the files that the attempt has left.
                let order = Order::Empty(self.file_systems(BTreeSet::new()));
                let _ = self.machine.order(FILL, &order).await;
                self.note_ballast(false, &BTreeSet::new());
            }
            added.map(drop)
        };
        self.machine.set_in_guest(new, setting, filled).await
    }

    async fn fill_again(&self) -> Result<(), MachineError> {
        if !self.add_ballast(self.known_types()).await? {
            self.warn("may not be full: its file system was not found");
        }
        Ok(())
    }

    /// Fills the disk's mounted file systems, and unmounted ones of these types. Returns whether it
    /// found all of these.
    async fn add_ballast(&self, unmounted: BTreeSet<String>) -> Result<bool, MachineError> {
        let _gate = self.machine.gates.fill.lock().await;
        // Noted first, because an order that fails or is cancelled may leave files.
        self.note_ballast(true, &BTreeSet::new());
        let types = self.order(FILL, Order::Fill, unmounted.clone()).await?;
        self.note_ballast(true, &types);
        Ok(unmounted.is_subset(&types))
    }

    /// Removes the ballast. A file system that fails, is read-only or is not found keeps it until
    /// the next attempt.
    async fn empty(&self) -> Result<(), MachineError> {
        let _gate = self.machine.gates.fill.lock().await;
        let known = self.known_types();
        let why = match self
            .order("empty a disk of", Order::Empty, known.clone())
            .await
        {
            Ok(types) if known.is_subset(&types) => {
                self.note_ballast(false, &types);
                return Ok(());
            }
            Ok(_) => "its file system was not found".to_owned(),
            Err(MachineError::Impossible { why, .. }) => why,
            Err(error) => return Err(error),
        };
        self.note_ballast(true, &known);
        self.warn(&format!(
            "may stay full until it is cleared again or the machine restarts: {why}"
        ));
        Ok(())
    }

    /// Sends a request for the disk's file systems, and returns their types.
    async fn order(
        &self,
        what: &'static str,
        order: fn(FileSystems) -> Order,
        unmounted: BTreeSet<String>,
    ) -> Result<BTreeSet<String>, MachineError> {
        let order = order(self.file_systems(unmounted.clone()));
        let types = self.machine.order(what, &order).await?.types;
        if unmounted.is_subset(&types) {
            return Ok(types);
        }
        self.machine.run_if_systemd(ACTIVATE_VOLUMES).await?;
        Ok(self.machine.order(what, &order).await?.types)
    }

    fn file_systems(&self, unmounted: BTreeSet<String>) -> FileSystems {
        let disk = self.device.clone();
        FileSystems { disk, unmounted }
    }

    fn has_ballast(&self) -> bool {
        let ballast = &self.machine.state.lock().faults.applied.ballast;
        ballast.get(&self.name).is_some_and(|known| known.is_there)
    }

    fn known_types(&self) -> BTreeSet<String> {
        let ballast = &self.machine.state.lock().faults.applied.ballast;
        let known = ballast.get(&self.name).cloned();
        known.unwrap_or_default().types
    }

    fn note_ballast(&self, is_there: bool, types: &BTreeSet<String>) {
        let ballast = &mut self.machine.state.lock().faults.applied.ballast;
        let known = ballast.entry(self.name.clone()).or_default();
        known.is_there = is_there;
        known.types.extend(types.iter().cloned());
    }

    fn warn(&self, text: &str) {
        let text = format!(
            "disk {} ({}) of {} {text}",
            self.name,
            self.device(),
            self.machine.name()
        );
        self.machine.common.recorder.record(Event::Warning { text });
    }
}
