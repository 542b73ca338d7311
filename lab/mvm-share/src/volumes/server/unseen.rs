//! Finds the changes that a watch or a copy has missed, and conflicting locks of directories.
//!
//! FUSE reports neither watches nor such locks, so they come from `fdinfo` files and the agents.

use super::{Call, FuseOperation, HANDLES_MAX, MachineId, Observation, VolumeServer};

/// The `inotify` events about content and attributes, about entries, and about a removal.
const CONTENT: u64 = 0x00e;
const ENTRIES: u64 = 0x3c0;
const REMOVAL: u64 = 0x404;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
pub(super) enum Descriptor {
    Watch { mask: u64 },
    Lock { is_exclusive: bool },
}

fn parse(line: &str) -> Option<(u64, Descriptor)> {
    let hex = |text| u64::from_str_radix(text, 16).ok();
    match Vec::from_iter(line.split([' ', ':']).filter(|it| !it.is_empty()))[..] {
        ["inotify", _, _, "ino", node, _, _, "mask", mask, ..] => {
            Some((hex(node)?, Descriptor::Watch { mask: hex(mask)? }))
        }
        [.., "FLOCK", _, kind, _, _, _, node, _, _] => {
            let is_exclusive = kind == "WRITE";
            Some((node.parse().ok()?, Descriptor::Lock { is_exclusive }))
        }
        _ => None,
    }
}

impl VolumeServer {
    pub(in crate::volumes) fn note_descriptor(&mut self, machine: MachineId, line: &[u8]) {
        let known = &mut self.guests[machine].descriptors;
        let line = String::from_utf8_lossy(line);
        let Some(key) = parse(line.trim_start_matches('-')) else {
            return;
        };
        if known.len() >= HANDLES_MAX && !known.contains_key(&key) {
            // No node has this number, so the watch counts as having missed a removal.
            known.insert((0, Descriptor::Watch { mask: REMOVAL }), 1);
            return;
        }
        let count = known.entry(key).or_default();
        *count = count.saturating_add_signed(if line.starts_with('-') { -1 } else { 1 });
    }

    /// Returns the nodes for which an operation causes events if it succeeds.
    pub(super) fn events(&self, node: u64, operation: &FuseOperation<'_>) -> Vec<(u64, u64)> {
        use FuseOperation as Op;
        match operation {
            Op::Write { .. } | Op::Change(_) => {
                let folder = self.tree.get(node).map_or(node, |it| it.location.0);
                vec![(node, CONTENT), (folder, CONTENT)]
            }
            Op::Rename { new_folder, .. } => vec![(node, ENTRIES), (*new_folder, ENTRIES)],
            Op::Create { .. } => vec![(node, ENTRIES | CONTENT)],
            Op::MakeFolder { .. }
            | Op::SymbolicLink { .. }
            | Op::Link { .. }
            | Op::Unlink(_)
            | Op::RemoveFolder(_) => vec![(node, ENTRIES)],
            _ => Vec::new(),
        }
    }

    /// Returns the node that loses a link if an operation succeeds.
    pub(super) fn removed_by(&self, node: u64, operation: &FuseOperation<'_>) -> Option<u64> {
        use FuseOperation as Op;
        let entry = match operation {
            Op::Unlink(name) | Op::RemoveFolder(name) => (node, name.bytes()),
            Op::Rename {
                new_folder,
                new_name,
                ..
            } => (*new_folder, new_name.bytes()),
            _ => return None,
        };
        self.tree.find(entry).ok()
    }

    /// Forgets the watches of what a machine has removed itself, if they have missed nothing.
    pub(super) fn end_own_watches(&mut self, machine: MachineId, removed: Option<u64>) {
        let inode = removed.and_then(|node| self.tree.get(node).ok());
        let Some(inode) = inode.filter(|it| it.links == 0) else {
            return;
        };
        let missed = inode
            .missed
            .get(&machine)
            .map_or(0, |it| it.since_first_use);
        self.guests[machine].descriptors.retain(|&(node, kind), _| {
            Some(node) != removed
                || !matches!(kind, Descriptor::Watch { mask } if mask & missed == 0)
        });
    }

    /// Records a request. Adding a watch and copying are among them, so they miss no earlier event.
    pub(super) fn note_events(&mut self, call: Call, events: Vec<(u64, u64)>) {
        if let Ok(inode) = self.tree.get_mut(call.node) {
            inode.missed.entry(call.machine).or_default().since_last_use = 0;
        }
        for (node, mask) in events {
            let all = self
                .tree
                .get_mut(node)
                .into_iter()
                .flat_map(|it| &mut it.missed);
            for (_, missed) in all.filter(|(other, _)| **other != call.machine) {
                missed.since_first_use |= mask;
                missed.since_last_use |= mask;
            }
        }
    }

    pub(in crate::volumes) fn check_descriptors(
        &mut self,
        lines: &[(MachineId, String)],
        has_failed: bool,
    ) {
        let mut locks = Vec::new();
        let mut all = Vec::from_iter(lines.iter().filter_map(|it| Some((it.0, parse(&it.1)?))));
        for (machine, guest) in self.guests.iter().enumerate().filter(|_| has_failed) {
            let reported = guest.descriptors.iter().filter(|(_, count)| **count > 0);
            all.extend(reported.map(|(it, _)| (machine, *it)));
        }
        for (machine, (node, descriptor)) in all {
            let call = Call {
                machine,
                node,
                ..Call::default()
            };
            match descriptor {
                Descriptor::Watch { mask } => {
                    // A kernel ends the watches of what it removes itself.
                    let inode = self
                        .tree
                        .get(node)
                        .ok()
                        .filter(|it| it.links + it.references > 0);
                    let events = inode.map_or(REMOVAL, |inode| match inode.missed.get(&machine) {
                        Some(missed) if has_failed => missed.since_first_use,
                        missed => missed.map_or(0, |it| it.since_last_use),
                    });
                    if events & mask != 0 {
                        self.observe(call, Observation::MissedEvent);
                    }
                }
                Descriptor::Lock { is_exclusive } => locks.push((call, is_exclusive)),
            }
        }
        for (one, _) in locks.iter().filter(|(_, is_exclusive)| *is_exclusive) {
            // Node 0 stands for locks that an agent has missed.
            if locks
                .iter()
                .any(|(it, _)| [it.node, 0].contains(&one.node) && it.machine != one.machine)
            {
                self.observe(*one, Observation::FolderLock);
            }
        }
    }

    pub(in crate::volumes) fn check_copy(&mut self, machine: MachineId, target: &std::path::Path) {
        let mut pending = Vec::from_iter(self.guests[machine].mounts.get(target).copied());
        while let Some(node) = pending.pop()
            && let Ok(inode) = self.tree.get(node)
        {
            if inode
                .missed
                .get(&machine)
                .is_some_and(|it| it.since_last_use != 0)
            {
                return self.observe(
                    Call {
                        machine,
                        node,
                        ..Call::default()
                    },
                    Observation::StaleCopy,
                );
            }
            pending.extend(inode.entries.values().map(|(_, node)| node));
        }
    }
}
