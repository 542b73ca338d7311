//! The released form of guest files, in which `keep_changes` is a bit of the mode.

use std::collections::BTreeMap;

use mvm_topology as internal;

use crate::topology::GuestContent;

/// What is put into a machine whenever it starts, so that machines of one image may differ.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Provision {
    /// Files, by their absolute path in the machine.
    pub files: BTreeMap<String, GuestFile>,
    /// systemd's units of its own, the text of each by its name. Only machines with systemd can have any.
    pub units: BTreeMap<String, String>,
    /// Users beside root, each with a home and a shell.
    pub users: Vec<String>,
    /// Variables for all commands, and for all services that do not say otherwise.
    pub environment: BTreeMap<String, String>,
}

/// A file in a machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GuestFile {
    /// What is in it.
    pub content: GuestContent,
    /// Its permission bits, and optionally the flag [`GuestFile::KEEP_CHANGES`].
    pub mode: u32,
}

impl GuestFile {
    /// A flag for [`GuestFile::mode`], as in `0o644 | GuestFile::KEEP_CHANGES`: the file is written only at the machine's first start, so what
    /// the guest does to it survives crashes and restarts. It must be in a folder that the machine keeps on its disk.
    pub const KEEP_CHANGES: u32 = 1 << 31;
}

impl From<Provision> for internal::Provision {
    fn from(provision: Provision) -> Self {
        Self {
            files: provision
                .files
                .into_iter()
                .map(|(path, file)| (path, file.into()))
                .collect(),
            units: provision.units,
            users: provision.users,
            environment: provision.environment,
        }
    }
}

impl From<internal::Provision> for Provision {
    fn from(provision: internal::Provision) -> Self {
        Self {
            files: provision
                .files
                .into_iter()
                .map(|(path, file)| (path, file.into()))
                .collect(),
            units: provision.units,
            users: provision.users,
            environment: provision.environment,
        }
    }
}

impl From<GuestFile> for internal::GuestFile {
    fn from(file: GuestFile) -> Self {
        Self {
            content: file.content,
            mode: file.mode & !GuestFile::KEEP_CHANGES,
            keep_changes: file.mode & GuestFile::KEEP_CHANGES != 0,
        }
    }
}

impl From<internal::GuestFile> for GuestFile {
    fn from(file: internal::GuestFile) -> Self {
        let flag = if file.keep_changes {
            GuestFile::KEEP_CHANGES
        } else {
            0
        };
        Self {
            content: file.content,
            mode: file.mode | flag,
        }
    }
}
