//! The files, units, users and environment of a machine, and the rules for their names. The lab
//! installs them.

use std::{
    collections::BTreeMap,
    fmt,
    path::{Path, PathBuf},
    str::FromStr,
};

use mvm_agent::protocol::is_service_name;
use mvm_text::quoted;
use serde::{Deserialize, Serialize};

use crate::{
    image::{ImageContents, ImageKind},
    service::{JOURNAL, SERVICE_SUFFIX, ServiceSpec},
    suggestion::nearest,
    text_form::serde_as_text,
};

/// The configuration that is installed at every start, so that different machines can share an
/// image.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Provision {
    /// Files, by their absolute path in the machine.
    pub files: BTreeMap<String, GuestFile>,
    /// The contents of systemd unit files, by unit name. Requires systemd.
    pub units: BTreeMap<String, String>,
    /// Users to create, each with a home folder and a shell.
    pub users: Vec<String>,
    /// Environment variables for all commands and services. A service can override them.
    pub environment: BTreeMap<String, String>,
}

/// A file in a machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GuestFile {
    /// The content.
    pub content: GuestContent,
    /// The permission bits.
    pub mode: u32,
    /// Whether it is written only at the machine's first start, so that the guest's changes survive
    /// crashes and restarts. It must then be in a folder that the machine keeps on its disk.
    pub keep_changes: bool,
}

/// The source of a guest file's content.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GuestContent {
    /// An inline string.
    Text(String),
    /// A host file, which is read when the machine starts.
    Host(PathBuf),
}

/// The owner of a file: `USER` or `USER:GROUP`, by name or number, such as `munge:munge`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileOwner(String);

/// An error from parsing a [`FileOwner`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{} is not a file owner such as \"munge\" or \"munge:munge\"", quoted(.text))]
pub struct FileOwnerError {
    /// The input.
    pub text: String,
}

serde_as_text!(FileOwner);

impl fmt::Display for FileOwner {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

impl FromStr for FileOwner {
    type Err = FileOwnerError;

    fn from_str(text: &str) -> Result<FileOwner, FileOwnerError> {
        let is_name =
            |name: &str| !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_graphic());
        if text.split(':').count() <= 2 && text.split(':').all(is_name) {
            Ok(FileOwner(text.to_owned()))
        } else {
            Err(FileOwnerError {
                text: text.to_owned(),
            })
        }
    }
}

/// An invalid name or value in a machine's configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BadWord {
    /// The key that holds the value in a topology file.
    pub key: &'static str,
    /// The kind of value, such as "the service".
    pub what: &'static str,
    /// The invalid value.
    pub word: String,
    /// The rule that the value violates.
    pub rule: &'static str,
    /// A likely correction.
    pub meant: Option<String>,
}

/// The validation rule for one kind of name.
struct NameRule {
    key: &'static str,
    what: &'static str,
    rule: &'static str,
    is_valid: fn(&str) -> bool,
    /// Corrects the most common mistake. The result may still be invalid.
    correct: fn(&str) -> String,
}

const SERVICES: NameRule = NameRule {
    key: "services",
    what: "the service",
    rule: "a name must have 1 to 64 letters, digits, ., _, @ and -, without .service",
    is_valid: is_service,
    correct: |word| word.trim_end_matches(SERVICE_SUFFIX).to_owned(),
};
const SERVICES_WITH_SYSTEMD: NameRule = NameRule {
    rule: "with systemd, this name is reserved for the journal",
    is_valid: |word| word != JOURNAL,
    correct: str::to_owned,
    ..SERVICES
};
const PATHS: NameRule = NameRule {
    key: "files",
    what: "the file",
    rule: "a file's path must begin with / and must not contain ..",
    is_valid: is_path,
    correct: |word| format!("/{word}"),
};
const COLLECTED: NameRule = NameRule {
    key: "collect",
    what: "the collected path",
    rule: "it must be below /, without .. or control characters",
    is_valid: |word| is_path(word) && !word.contains(char::is_control),
    ..PATHS
};
const KEPT_ON_ROOT_DISK: NameRule = NameRule {
    what: "keep_changes for the file",
    rule: "a Debian machine keeps only /data, /etc, /home, /opt, /root, /srv, /usr/local and /var, without /var/lock and /var/run",
    is_valid: |path| {
        is_below(path, &ROOT_DISK_FOLDERS) && !is_below(path, &["/var/lock", "/var/run"])
    },
    correct: str::to_owned,
    ..PATHS
};
const KEPT_ON_DATA_DISK: NameRule = NameRule {
    rule: "a minimal machine keeps only /data, with data_disk = true; put the file there, or set image = \"debian\"",
    is_valid: |path| is_below(path, &["/data"]),
    ..KEPT_ON_ROOT_DISK
};
const KEPT_WITHOUT_DISK: NameRule = NameRule {
    is_valid: |_| false,
    ..KEPT_ON_DATA_DISK
};
/// The folders of a Debian machine that are on its disk, directly or through a link into `/var`.
const ROOT_DISK_FOLDERS: [&str; 8] = [
    "/data",
    "/etc",
    "/home",
    "/opt",
    "/root",
    "/srv",
    "/usr/local",
    "/var",
];
const UNITS: NameRule = NameRule {
    key: "units",
    what: "the unit",
    rule: "a unit has a name like web.service",
    is_valid: is_unit,
    correct: correct_unit,
};
const DISABLED_UNITS: NameRule = NameRule {
    key: "disabled_units",
    what: "the disabled unit",
    is_valid: is_unit_or_service,
    ..UNITS
};
const DISABLED_UNITS_WITHOUT_SYSTEMD: NameRule = NameRule {
    rule: "its image has no systemd; set image = \"debian\"",
    is_valid: |_| false,
    ..DISABLED_UNITS
};
const USERS: NameRule = NameRule {
    key: "users",
    what: "the user",
    rule: "a name must have 1 to 32 of a-z, 0-9, _ and -, a letter first",
    is_valid: is_user,
    correct: str::to_ascii_lowercase,
};
const VARIABLES: NameRule = NameRule {
    key: "environment",
    what: "the variable",
    rule: "a name must have only letters, digits and _, no digit first",
    is_valid: is_variable,
    correct: |word| word.replace(['-', '.', ' '], "_"),
};
const PACKAGES: NameRule = NameRule {
    key: "packages",
    what: "the package",
    rule: "a Debian package has a name of a-z, 0-9, +, - and .",
    is_valid: is_package,
    correct: str::to_ascii_lowercase,
};
const SUITES: NameRule = NameRule {
    key: "suite",
    what: "the suite",
    rule: "a Debian suite has a name like bookworm",
    is_valid: is_package,
    correct: str::to_ascii_lowercase,
};
/// The unit types of systemd.unit(5).
const UNIT_KINDS: &[&str] = &[
    "service",
    "socket",
    "device",
    "mount",
    "automount",
    "swap",
    "target",
    "path",
    "timer",
    "slice",
    "scope",
];

impl Provision {
    /// Returns the first invalid path, or name of a unit, user, variable, package or suite.
    pub(crate) fn bad_word(&self, image: &ImageContents) -> Option<BadWord> {
        let packages: &[String] = if image.kind.has_suite() {
            &image.packages
        } else {
            &[]
        };
        find_invalid(&PATHS, self.files.keys())
            .or_else(|| find_invalid(&UNITS, self.units.keys()))
            .or_else(|| find_invalid(&USERS, &self.users))
            .or_else(|| find_invalid(&VARIABLES, self.environment.keys()))
            .or_else(|| find_invalid(&PACKAGES, packages))
            .or_else(|| find_invalid(&SUITES, [&image.suite]))
    }

    /// Finds a file with `keep_changes` outside the machine's persistent folders.
    pub(crate) fn bad_kept_file(&self, image: &ImageContents, data_disk: bool) -> Option<BadWord> {
        let naming = match (image.has_root_disk(), data_disk) {
            _ if image.container.is_some() => return None,
            (true, _) => &KEPT_ON_ROOT_DISK,
            (false, true) => &KEPT_ON_DATA_DISK,
            (false, false) => &KEPT_WITHOUT_DISK,
        };
        let kept = self.files.iter().filter(|(_, file)| file.keep_changes);
        find_invalid(naming, kept.map(|(path, _)| path))
    }

    /// Resolves the relative paths of host files against `folder`.
    pub(crate) fn find_host_files(&mut self, folder: &Path) {
        for file in self.files.values_mut() {
            if let GuestContent::Host(path) = &mut file.content {
                *path = folder.join(&path);
            }
        }
    }
}

/// Finds a service name that is invalid for this kind of image.
pub(crate) fn bad_service(services: &[ServiceSpec], kind: ImageKind) -> Option<BadWord> {
    let names = || services.iter().map(|service| &service.name);
    let beside_journal = if kind.has_systemd() {
        find_invalid(&SERVICES_WITH_SYSTEMD, names())
    } else {
        None
    };
    beside_journal.or_else(|| find_invalid(&SERVICES, names()))
}

/// Finds a unit that cannot be disabled in a machine of this kind.
pub(crate) fn bad_disabled_unit(units: &[String], kind: ImageKind) -> Option<BadWord> {
    if kind.has_systemd() {
        find_invalid(&DISABLED_UNITS, units)
    } else {
        find_invalid(&DISABLED_UNITS_WITHOUT_SYSTEMD, units)
    }
}

pub(crate) fn bad_collected_path(paths: &[String]) -> Option<BadWord> {
    find_invalid(&COLLECTED, paths)
}

fn find_invalid<'a>(
    naming: &NameRule,
    words: impl IntoIterator<Item = &'a String>,
) -> Option<BadWord> {
    let word = words.into_iter().find(|word| !(naming.is_valid)(word))?;
    let corrected = (naming.correct)(word);
    Some(BadWord {
        key: naming.key,
        what: naming.what,
        word: word.clone(),
        rule: naming.rule,
        meant: (naming.is_valid)(&corrected).then_some(corrected),
    })
}

fn is_service(word: &str) -> bool {
    is_service_name(word) && !word.ends_with(SERVICE_SUFFIX)
}

fn is_path(word: &str) -> bool {
    word.len() > 1 && word.starts_with('/') && word.split('/').all(|part| part != "..")
}

fn is_below(path: &str, folders: &[&str]) -> bool {
    folders
        .iter()
        .any(|folder| Path::new(path).starts_with(folder))
}

fn is_unit(word: &str) -> bool {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b":-_.\\@".contains(&byte);
    word.rsplit_once('.')
        .is_some_and(|(stem, kind)| !stem.is_empty() && UNIT_KINDS.contains(&kind))
        && word.bytes().all(plain)
}

fn is_unit_or_service(word: &str) -> bool {
    is_unit(word) || (!word.contains('.') && is_unit(&format!("{word}{SERVICE_SUFFIX}")))
}

/// Corrects a misspelt unit type, or appends `.service` if the name has no type.
fn correct_unit(word: &str) -> String {
    match word.rsplit_once('.') {
        Some((stem, kind)) => {
            let kind = nearest(kind, UNIT_KINDS.iter().copied()).unwrap_or_default();
            format!("{stem}.{kind}")
        }
        None => format!("{word}.service"),
    }
}

fn is_user(word: &str) -> bool {
    let plain =
        |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"_-".contains(&byte);
    (1..=32).contains(&word.len())
        && word.starts_with(|first: char| first.is_ascii_lowercase())
        && word.bytes().all(plain)
}

fn is_variable(word: &str) -> bool {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
    !word.is_empty()
        && !word.starts_with(|first: char| first.is_ascii_digit())
        && word.bytes().all(plain)
}

fn is_package(word: &str) -> bool {
    let plain =
        |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"+-.".contains(&byte);
    word.starts_with(|first: char| first.is_ascii_alphanumeric()) && word.bytes().all(plain)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(is_valid: fn(&str) -> bool, good: &[&str], find_invalid: &[&str]) {
        for word in good {
            assert!(is_valid(word), "{word:?}");
        }
        for word in find_invalid {
            assert!(!is_valid(word), "{word:?}");
        }
    }

    #[test]
    fn changes_can_be_kept_in_every_folder_on_the_disk() {
        let layers = mvm_machine_core::data_disk::DataDisk::layers();
        for folder in layers.folders.iter().chain(&layers.plain) {
            assert!(ROOT_DISK_FOLDERS.contains(&folder.as_str()), "{folder}");
        }
        for folder in ROOT_DISK_FOLDERS {
            assert!(KEPT_ON_ROOT_DISK.rule.contains(folder), "{folder}");
        }
    }

    #[test]
    fn names_are_checked() {
        check(
            is_service,
            &["web", "a@b.1"],
            &["", "a/b", "a b", "web.service"],
        );
        check(is_path, &["/etc/a b"], &["", "/", "etc/a", "/etc/../a"]);
        check(
            is_unit,
            &["web.service", "a@b.socket", "x-y.timer"],
            &["web", ".service", "a/b.service", "web.srevice"],
        );
        check(
            is_unit_or_service,
            &["web", "web.service", "a@b.socket"],
            &["", "a b", "web.srevice"],
        );
        check(
            |word| word.parse::<FileOwner>().is_ok(),
            &["munge", "www-data:adm", "0:1000"],
            &["", ":", "munge:", ":munge", "a b", "a:b:c", "a\n"],
        );
        check(is_user, &["alice", "a_1-b"], &["", "1a", "Alice", "a b"]);
        check(is_variable, &["PATH", "_a1"], &["", "1a", "a-b", "a=b"]);
        check(
            is_package,
            &["nginx", "libstdc++6", "0ad"],
            &["", "-a", "a b", "a,b", "Nginx", "a;b"],
        );
    }
}
