//! What a machine has beside its image: files, units, users and environment. Putting it there is the node's.

use std::{
    collections::BTreeMap,
    fmt,
    path::{Path, PathBuf},
    str::FromStr,
};

use mvm_agent::protocol::is_service_name;
use mvm_text::quoted;

use crate::{
    image::{ImageContents, ImageKind},
    service::{JOURNAL, ServiceSpec},
    suggestion::nearest,
};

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
    /// Its permission bits.
    pub mode: u32,
    /// Whether it is written only at the machine's first start, so that the guest's changes survive
    /// crashes and restarts. It must then be in a folder that the machine keeps on its disk.
    pub keep_changes: bool,
}

/// Where the content of a file comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GuestContent {
    /// Told here.
    Text(String),
    /// What a file of the host holds when the machine starts.
    Host(PathBuf),
}

/// Whom a file belongs to: a user, or a user and a group, by name or number: `munge:munge`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileOwner(String);

/// Something is no owner of a file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{} is not a file owner such as \"munge\" or \"munge:munge\"", quoted(.text))]
pub struct FileOwnerError {
    /// What was written.
    pub text: String,
}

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
        match text.split(':').count() <= 2 && text.split(':').all(is_name) {
            true => Ok(FileOwner(text.to_owned())),
            false => Err(FileOwnerError {
                text: text.to_owned(),
            }),
        }
    }
}

/// A name that nothing can have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BadWord {
    /// The key of a file's under which such things are told.
    pub key: &'static str,
    /// What is named so.
    pub what: &'static str,
    /// The name.
    pub word: String,
    /// What names are like.
    pub rule: &'static str,
    /// What may be meant.
    pub meant: Option<String>,
}

/// What the names of one sort of things are like.
struct Naming {
    key: &'static str,
    what: &'static str,
    rule: &'static str,
    is_good: fn(&str) -> bool,
    /// Makes a good name of a bad one, if it is bad in the usual way.
    mend: fn(&str) -> String,
}

const SERVICES: Naming = Naming {
    key: "services",
    what: "the service",
    rule: "a name must have 1 to 64 letters, digits, ., _, @ and -, without .service",
    is_good: is_service,
    mend: |word| word.trim_end_matches(SERVICE_SUFFIX).to_owned(),
};
const SERVICES_BESIDE_JOURNAL: Naming = Naming {
    rule: "with systemd, this name is reserved for the journal",
    is_good: |word| word != JOURNAL,
    mend: str::to_owned,
    ..SERVICES
};
const PATHS: Naming = Naming {
    key: "files",
    what: "the file",
    rule: "a file's path must begin with / and must not contain ..",
    is_good: is_path,
    mend: |word| format!("/{word}"),
};
const KEPT_ON_ROOT_DISK: Naming = Naming {
    what: "keep_changes for the file",
    rule: "a Debian machine keeps only /data, /etc, /home, /opt, /root, /srv, /usr/local and /var, without /var/lock and /var/run",
    is_good: |path| {
        is_below(path, &ROOT_DISK_FOLDERS) && !is_below(path, &["/var/lock", "/var/run"])
    },
    mend: str::to_owned,
    ..PATHS
};
const KEPT_ON_DATA_DISK: Naming = Naming {
    rule: "a minimal machine keeps only /data, with data_disk = true; put the file there, or set image = \"debian\"",
    is_good: |path| is_below(path, &["/data"]),
    ..KEPT_ON_ROOT_DISK
};
const KEPT_WITHOUT_DISK: Naming = Naming {
    is_good: |_| false,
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
const UNITS: Naming = Naming {
    key: "units",
    what: "the unit",
    rule: "a unit has a name like web.service",
    is_good: is_unit,
    mend: mended_unit,
};
const DISABLED_UNITS: Naming = Naming {
    key: "disabled_units",
    what: "the disabled unit",
    is_good: is_unit_or_service,
    ..UNITS
};
const DISABLED_UNITS_WITHOUT_SYSTEMD: Naming = Naming {
    rule: "its image has no systemd; set image = \"debian\"",
    is_good: |_| false,
    ..DISABLED_UNITS
};
const USERS: Naming = Naming {
    key: "users",
    what: "the user",
    rule: "a name must have 1 to 32 of a-z, 0-9, _ and -, a letter first",
    is_good: is_user,
    mend: str::to_ascii_lowercase,
};
const VARIABLES: Naming = Naming {
    key: "environment",
    what: "the variable",
    rule: "a name must have only letters, digits and _, no digit first",
    is_good: is_variable,
    mend: |word| word.replace(['-', '.', ' '], "_"),
};
const PACKAGES: Naming = Naming {
    key: "packages",
    what: "the package",
    rule: "a Debian package has a name of a-z, 0-9, +, - and .",
    is_good: is_package,
    mend: str::to_ascii_lowercase,
};
const SUITES: Naming = Naming {
    key: "suite",
    what: "the suite",
    rule: "a Debian suite has a name like bookworm",
    is_good: is_package,
    mend: str::to_ascii_lowercase,
};
/// Whoever asks for a service may add it, so that a name with it would not be found.
const SERVICE_SUFFIX: &str = ".service";
/// The kinds of units that systemd has (systemd.unit(5)).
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
    /// Finds a name that nothing can have.
    pub(crate) fn bad_word(&self, image: &ImageContents) -> Option<BadWord> {
        let packages: &[String] = match image.kind.has_suite() {
            true => &image.packages,
            false => &[],
        };
        bad(&PATHS, self.files.keys())
            .or_else(|| bad(&UNITS, self.units.keys()))
            .or_else(|| bad(&USERS, &self.users))
            .or_else(|| bad(&VARIABLES, self.environment.keys()))
            .or_else(|| bad(&PACKAGES, packages))
            .or_else(|| bad(&SUITES, [&image.suite]))
    }

    /// Finds a file that is to keep its changes where the machine loses them.
    pub(crate) fn bad_kept_file(&self, image: &ImageContents, data_disk: bool) -> Option<BadWord> {
        let naming = match (image.has_root_disk(), data_disk) {
            _ if image.container.is_some() => return None,
            (true, _) => &KEPT_ON_ROOT_DISK,
            (false, true) => &KEPT_ON_DATA_DISK,
            (false, false) => &KEPT_WITHOUT_DISK,
        };
        let kept = self.files.iter().filter(|(_, file)| file.keep_changes);
        bad(naming, kept.map(|(path, _)| path))
    }

    /// Looks for the host's files in `folder`, as far as their paths are relative.
    pub(crate) fn find_host_files(&mut self, folder: &Path) {
        for file in self.files.values_mut() {
            if let GuestContent::Host(path) = &mut file.content {
                *path = folder.join(&path);
            }
        }
    }
}

/// Finds a service's name that none can have in a machine of this kind.
pub(crate) fn bad_service(services: &[ServiceSpec], kind: ImageKind) -> Option<BadWord> {
    let names = || services.iter().map(|service| &service.name);
    let beside_journal = match kind.has_systemd() {
        true => bad(&SERVICES_BESIDE_JOURNAL, names()),
        false => None,
    };
    beside_journal.or_else(|| bad(&SERVICES, names()))
}

/// Finds a unit that cannot be disabled in a machine of this kind.
pub(crate) fn bad_disabled_unit(units: &[String], kind: ImageKind) -> Option<BadWord> {
    match kind.has_systemd() {
        true => bad(&DISABLED_UNITS, units),
        false => bad(&DISABLED_UNITS_WITHOUT_SYSTEMD, units),
    }
}

fn bad<'a>(naming: &Naming, words: impl IntoIterator<Item = &'a String>) -> Option<BadWord> {
    let word = words.into_iter().find(|word| !(naming.is_good)(word))?;
    let mended = (naming.mend)(word);
    Some(BadWord {
        key: naming.key,
        what: naming.what,
        word: word.clone(),
        rule: naming.rule,
        meant: (naming.is_good)(&mended).then_some(mended),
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

/// With a kind that there is, in the place of what may be a slip of it; services are what people mean who tell none.
fn mended_unit(word: &str) -> String {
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
    fn check(is_good: fn(&str) -> bool, good: &[&str], bad: &[&str]) {
        for word in good {
            assert!(is_good(word), "{word:?}");
        }
        for word in bad {
            assert!(!is_good(word), "{word:?}");
        }
    }

    #[test]
    fn changes_can_be_kept_in_every_folder_on_the_disk() {
        let layers = mvm_machine::data_disk::DataDisk::layers();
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
