//! Reads the host's files for clients, without what differs between two checkouts of one test.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

use mvm_inputs::Entry;
use rustix::{
    fs::{Access, Dir, FileType, Mode, OFlags, access, lstat, open, readlink},
    io::Errno,
};

const BYTECODE: &str = "__pycache__";
/// Files in these directories come from packages.
const SYSTEM: [&str; 5] = ["/etc", "/lib", "/usr/lib", "/usr/lib64", "/usr/share"];
/// The endings of the names that mvm-ci adds to a test's directory.
const PRODUCTS: [&str; 3] = ["mvm-ci-runs", ".mvmpack", ".regression.json"];

/// The host's files, at the paths that clients know them by.
#[derive(Debug, Default)]
pub struct HostFiles {
    /// The host's path for each one of the clients that has moved. The longest match applies.
    pub moves: BTreeMap<PathBuf, PathBuf>,
    /// Directories that clients see even if the host lacks them.
    pub directories: BTreeSet<PathBuf>,
    /// The permissions of files in an earlier run, which hide the umask of today's checkout.
    pub modes: BTreeMap<PathBuf, u32>,
    /// Directories of the host that listings omit, because they have this run.
    pub unlisted: Vec<PathBuf>,
}

impl HostFiles {
    /// Returns the host's path for one of the clients.
    pub fn locate(&self, path: &Path) -> PathBuf {
        let mut moves = self.moves.iter().rev();
        let moved = moves.find_map(|(seen, host)| Some(host.join(path.strip_prefix(seen).ok()?)));
        moved.as_deref().unwrap_or(path).components().collect()
    }

    pub(super) fn entry(&self, path: &Path) -> Result<Entry, Errno> {
        if self.directories.contains(path) {
            return Ok(Entry::Directory);
        }
        describe(&self.locate(path), self.modes.get(path).copied())
    }

    pub(super) fn list(&self, path: &Path) -> Result<BTreeMap<String, u32>, Errno> {
        let (directory, mut names) = (self.locate(path), BTreeMap::new());
        let flags = OFlags::DIRECTORY | OFlags::CLOEXEC;
        let entries = match open(&directory, flags, Mode::empty()) {
            Err(Errno::NOENT | Errno::ACCESS | Errno::NOTDIR) => return Ok(names),
            opened => Dir::new(opened?)?,
        };
        for entry in entries {
            let entry = entry?;
            if let Ok(name) = entry.file_name().to_str()
                && (matches!(name, "." | "..") || !self.is_unlisted(name, &directory.join(name)))
            {
                names.insert(name.to_owned(), entry.file_type().as_raw_mode());
            }
        }
        Ok(names)
    }

    fn is_unlisted(&self, name: &str, file: &PathBuf) -> bool {
        PRODUCTS.iter().any(|ending| name.ends_with(ending))
            || name == ".git"
            || self.unlisted.contains(file)
            || file.join("latest/run").is_symlink()
            || is_local_bytecode(file)
    }
}

/// Returns the entry for the host's `file`. It has the `earlier` mode, if a umask explains that.
pub(super) fn describe(file: &Path, earlier: Option<u32>) -> Result<Entry, Errno> {
    let stat = match lstat(file) {
        // Another user's home looks the same whether it is private or on another host.
        Err(Errno::NOENT | Errno::ACCESS | Errno::NOTDIR) => return Ok(Entry::Absent),
        stat => stat?,
    };
    // Python recompiles a module unless its mtime matches the one in its bytecode.
    let has_bytecode = file.extension().is_some_and(|extension| extension == "py")
        && file.with_file_name(BYTECODE).exists()
        && is_installed(file);
    let epoch = mvm_clock::EPOCH.as_secs().cast_signed();
    Ok(match FileType::from_raw_mode(stat.st_mode) {
        FileType::Directory if is_local_bytecode(file) => Entry::Absent,
        FileType::Directory => Entry::Directory,
        FileType::Symlink => Entry::Link(readlink(file, [])?.to_string_lossy().into_owned().into()),
        FileType::RegularFile if access(file, Access::READ_OK).is_ok() => Entry::File {
            mode: (earlier.filter(|mode| (mode ^ stat.st_mode) & 0o100 == 0))
                .unwrap_or(stat.st_mode & 0o755),
            size: stat.st_size.cast_unsigned(),
            mtime: if has_bytecode { stat.st_mtime } else { epoch },
            blob: None,
        },
        kind => Entry::Unreadable(kind.as_raw_mode()),
    })
}

fn is_local_bytecode(file: &Path) -> bool {
    file.ends_with(BYTECODE) && !is_installed(file)
}

/// Python's library and installed packages keep their bytecode: compiling them would take minutes.
fn is_installed(file: &Path) -> bool {
    let directories = file.ancestors().skip(1).flat_map(fs::read_dir);
    let mut names = directories.flatten().flatten().map(|it| it.file_name());
    SYSTEM.iter().any(|system| file.starts_with(system))
        || names.any(|name| name == "os.py" || name.as_encoded_bytes().ends_with(b".dist-info"))
}
