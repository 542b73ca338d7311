//! Decodes the file calls of stopped threads. It reads only `/proc`, because a disk may stall.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use glob::Pattern;

use crate::daemon::fault::{data_files::may_hold_data, process::REMOVED};
use crate::trace::{FileCall, FilePoint};

/// The crate `libc` lacks these numbers for arm64.
const RENAMEAT: i64 = if cfg!(target_arch = "x86_64") {
    264
} else {
    38
};
const SENDFILE: i64 = if cfg!(target_arch = "x86_64") { 40 } else { 71 };
const SYNC_RANGE: i64 = if cfg!(target_arch = "x86_64") {
    277
} else {
    84
};
const CWD: u64 = libc::AT_FDCWD as u64;
const UNWRITTEN_MAX: usize = 1024;

pub(super) struct Call {
    kind: FileCall,
    /// A rename has its new name first.
    paths: Vec<String>,
    /// Whether it writes to standard output or error, which are logs.
    is_output: bool,
    /// The ending of its point, if it is a write that continues an update.
    mark: String,
}

/// Finds the writes that continue an update. They are rare among the appends to the same file, so
/// they are points of their own.
#[derive(Default)]
pub(super) struct EarlierCalls {
    unwritten: BTreeSet<String>,
    /// The last call of each thread that changed a data file.
    last: BTreeMap<i32, FileCall>,
}

impl EarlierCalls {
    /// Notes a call that has succeeded.
    pub(super) fn add(&mut self, thread: i32, call: &Call) {
        use FileCall::{Create, Sync, Write};
        if call.kind == Create && self.unwritten.len() < UNWRITTEN_MAX {
            self.unwritten.insert(call.paths[0].clone());
        } else if call.kind == Write {
            self.unwritten.remove(&call.paths[0]);
        }
        if call.kind != Sync && call.data_path().is_some() {
            self.last.insert(thread, call.kind);
        }
    }

    pub(super) fn mark(&self, thread: i32, call: &mut Call) {
        use FileCall::{Remove, Rename, Resize, Write};
        let is_first_write = call.kind == Write && self.unwritten.contains(&call.paths[0]);
        // A shell writes its files through standard output.
        call.is_output &= !is_first_write;
        call.mark = match (call.kind, self.last.get(&thread)) {
            _ if is_first_write => FilePoint::NEW.to_owned(),
            (Write, Some(last @ (Remove | Rename | Resize))) => {
                format!("{}{last})", FilePoint::AFTER)
            }
            _ => String::new(),
        };
    }
}

impl Call {
    pub(super) fn point(&self) -> Option<FilePoint> {
        let (call, file) = (self.kind, pattern(self.data_path()?) + &self.mark);
        Some(FilePoint { call, file })
    }

    pub(super) fn matching_path(
        &self,
        point: &FilePoint,
        glob: Option<&Pattern>,
    ) -> Option<&String> {
        match glob {
            _ if self.kind != point.call => None,
            Some(glob) => self.paths.iter().find(|path| glob.matches(path)),
            None => self
                .data_path()
                .filter(|_| self.point().as_ref() == Some(point)),
        }
    }

    fn data_path(&self) -> Option<&String> {
        self.paths
            .iter()
            .find(|it| !self.is_output && may_hold_data(Path::new(it)))
    }
}

/// Returns the file call that a thread is about to make, if any.
pub(super) fn entered_by(thread: i32, number: i64, [a, b, c, d]: [u64; 4]) -> Option<Call> {
    use FileCall::{Create, Mkdir, Remove, Rename, Resize, Sync, Write};
    let open = |descriptor| path_of(thread, descriptor);
    let at = |directory, address| path_at(thread, directory, address);
    let creates = |flags: u64| flags as i32 & (libc::O_CREAT | libc::O_TRUNC) != 0;
    let (kind, path, old_path) = match number {
        libc::SYS_write | libc::SYS_writev | SENDFILE => (Write, open(a), None),
        libc::SYS_pwrite64 | libc::SYS_pwritev | libc::SYS_pwritev2 => (Write, open(a), None),
        libc::SYS_copy_file_range | libc::SYS_splice => (Write, open(c), None),
        libc::SYS_fsync | libc::SYS_fdatasync | SYNC_RANGE => (Sync, open(a), None),
        libc::SYS_ftruncate | libc::SYS_fallocate => (Resize, open(a), None),
        libc::SYS_truncate => (Resize, at(CWD, a), None),
        libc::SYS_openat if creates(c) => (Create, at(a, b), None),
        libc::SYS_linkat => (Create, at(c, d), None),
        libc::SYS_symlinkat => (Create, at(b, c), None),
        RENAMEAT | libc::SYS_renameat2 => (Rename, at(c, d), at(a, b)),
        libc::SYS_unlinkat => (Remove, at(a, b), None),
        libc::SYS_mkdirat => (Mkdir, at(a, b), None),
        #[cfg(target_arch = "x86_64")]
        _ => match number {
            libc::SYS_open if creates(b) => (Create, at(CWD, a), None),
            libc::SYS_creat => (Create, at(CWD, a), None),
            libc::SYS_link | libc::SYS_symlink => (Create, at(CWD, b), None),
            libc::SYS_rename => (Rename, at(CWD, b), at(CWD, a)),
            libc::SYS_unlink | libc::SYS_rmdir => (Remove, at(CWD, a), None),
            libc::SYS_mkdir => (Mkdir, at(CWD, a), None),
            _ => return None,
        },
        #[cfg(not(target_arch = "x86_64"))]
        _ => return None,
    };
    let paths = [path?].into_iter().chain(old_path);
    Some(Call {
        kind,
        paths: paths.map(|it| it.to_string_lossy().into_owned()).collect(),
        is_output: kind == Write && matches!(a, 1 | 2),
        mark: String::new(),
    })
}

/// Returns `None` for sockets, pipes and files without a name.
fn path_of(thread: i32, descriptor: u64) -> Option<PathBuf> {
    let link = match descriptor as i32 {
        libc::AT_FDCWD => format!("/proc/{thread}/cwd"),
        number => format!("/proc/{thread}/fd/{number}"),
    };
    let path = fs::read_link(link).ok();
    path.filter(|it| it.is_absolute() && !it.to_string_lossy().ends_with(REMOVED))
}

fn path_at(thread: i32, directory: u64, address: u64) -> Option<PathBuf> {
    let mut memory = File::open(format!("/proc/{thread}/mem")).ok()?;
    memory.seek(SeekFrom::Start(address)).ok()?;
    let memory = BufReader::with_capacity(128, memory.take(libc::PATH_MAX as u64));
    let mut path = PathBuf::from(&*String::from_utf8_lossy(&memory.split(0).next()?.ok()?));
    if path.is_relative() {
        path = path_of(thread, directory)?.join(path);
    }
    Some(path.components().collect())
}

fn pattern(path: &str) -> String {
    let is_temporary = |name: &str| name.starts_with("tmp") && name.len() == "tmpXXXXXXXX".len();
    // The random names of Python may contain underscores.
    let path = mask(path, |it| it.is_alphanumeric() || it == '_', is_temporary);
    mask(&path, char::is_alphanumeric, |word| {
        // Unlike camel case, the names of mkstemp(3) have short runs of small letters.
        let runs = word.strip_prefix(char::is_uppercase).unwrap_or(word);
        let is_jumbled = runs.split(char::is_uppercase).any(|run| run.len() < 3);
        // A hexadecimal counter may have no digit.
        let is_hexadecimal =
            !word.eq_ignore_ascii_case("db") && word.chars().all(|it| it.is_ascii_hexdigit());
        word.contains(|it: char| it.is_ascii_digit())
            || is_hexadecimal
            || word.len() >= 6 && word.contains(char::is_lowercase) && is_jumbled
    })
}

fn mask(path: &str, is_in_word: fn(char) -> bool, varies: fn(&str) -> bool) -> String {
    let characters = Vec::from_iter(path.chars());
    let words = characters.chunk_by(|one, next| is_in_word(*one) && is_in_word(*next));
    let words = words.map(String::from_iter);
    String::from_iter(words.map(|word| if varies(&word) { "*".into() } else { word }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn random_names_merge_and_a_first_write_is_a_point_even_on_standard_output() {
        let mut earlier = EarlierCalls::default();
        let files = [FileCall::Create, FileCall::Write, FileCall::Write].map(|kind| {
            let mut call = Call {
                kind,
                paths: vec!["/data/CURRENT/lastEpoch-2/tmpab_cdefg/gen.kVuhps".into()],
                is_output: kind == FileCall::Write,
                mark: String::new(),
            };
            earlier.mark(1, &mut call);
            earlier.add(1, &call);
            call.point().map(|it| it.file).unwrap_or_default()
        });
        let file = "/data/CURRENT/lastEpoch-*/*/gen.*";
        assert_eq!(files, [file, &format!("{file} (new)"), ""]);
    }

    #[test]
    fn hexadecimal_counters_merge() {
        let paths = ["/data/log.1f", "/data/log.bd", "/data/FE/state.db"];
        let merged = ["/data/log.*", "/data/log.*", "/data/*/state.db"];
        assert_eq!(paths.map(pattern), merged);
    }

    #[test]
    fn the_next_write_of_a_thread_after_a_removal_is_a_point() {
        use FileCall::{Remove, Sync, Write};
        let mut earlier = EarlierCalls::default();
        let calls = [
            (1, Remove, 3),
            (1, Sync, 3),
            (2, Write, 3),
            (1, Write, 2),
            (1, Write, 3),
            (1, Write, 3),
        ];
        let files = calls.map(|(thread, kind, descriptor)| {
            let mut call = Call {
                kind,
                paths: vec!["/data/wal.1".into()],
                is_output: descriptor == 2,
                mark: String::new(),
            };
            earlier.mark(thread, &mut call);
            earlier.add(thread, &call);
            call.point().map(|it| it.file).unwrap_or_default()
        });
        let file = "/data/wal.*";
        let marked = "/data/wal.* (after remove)";
        assert_eq!(files, [file, file, file, "", marked, file]);
    }
}
