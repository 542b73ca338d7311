//! A directory of cores, which also has their programs and libraries by their file names.

use std::fs::{self, DirBuilder, File};
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::{DirBuilderExt, FileExt};
use std::path::{Path, PathBuf};

use super::{elf::Core, memory::FILE_HEAD_BYTES};
use crate::fault::{CORES_PREFIX, is_plain};
use crate::protocol::{SHARED_DATA_BYTES_MAX, SHARED_FOLDER};

/// Each running handler of a crash has a shared lock on this file, which is in memory.
pub(super) const LOCK: &str = "/dev/.mvm-crash";
/// The host ignores these two files, because their names are not plain.
const FILE_LIST: &str = "~files";
const UNFINISHED: &str = "~copy";
const FILES_BYTES_MAX: u64 = 512 << 20;

fn directory(name: &str) -> PathBuf {
    format!("{SHARED_FOLDER}/{CORES_PREFIX}{name}").into()
}

pub(super) fn create(name: &str) -> io::Result<()> {
    // A test may have mounted something else there.
    if rustix::fs::statfs(SHARED_FOLDER)?.f_type != libc::FUSE_SUPER_MAGIC {
        return Err(io::ErrorKind::NotFound.into());
    }
    DirBuilder::new().mode(0o700).create(directory(name))
}

/// Files of up to `files_bytes` come first, as a core that a power cut has shortened still opens.
pub(super) fn save(name: &str, pid: i32, core: &Core, files_bytes: u64) -> io::Result<()> {
    let directory = directory(name);
    let (program, _) = core
        .files
        .first()
        .ok_or(io::Error::other("it is no 64-bit program"))?;
    fs::write(directory.join(FILE_LIST), serde_json::to_vec(&core.files)?)?;
    copy_files(name, files_bytes)?;
    core.write(writer(
        &directory.join(format!("{}.{pid}.core", plain_name(program))),
    )?)
}

/// Waits for the handlers of crashes, and copies the files that the latest core still lacks.
pub(in crate::daemon::fault) fn complete(name: &str) -> io::Result<()> {
    File::create(LOCK)?.lock()?;
    copy_files(name, FILES_BYTES_MAX)
}

fn copy_files(name: &str, mut bytes_left: u64) -> io::Result<()> {
    let directory = directory(name);
    let files: Vec<(String, u32)> = serde_json::from_slice(&fs::read(directory.join(FILE_LIST))?)?;
    for (path, checksum) in files {
        let (target, mut head) = (directory.join(plain_name(&path)), [0; FILE_HEAD_BYTES]);
        // An upgrade may have replaced the file.
        if !target.exists()
            && let Ok(mut file) = File::open(&path)
            && file.read_at(&mut head, 0).is_ok()
            && crc32fast::hash(&head) == checksum
            && let Some(left) = bytes_left.checked_sub(file.metadata()?.len())
        {
            bytes_left = left;
            let mut copy = writer(&directory.join(UNFINISHED))?;
            io::copy(&mut file as &mut dyn io::Read, &mut copy)?;
            copy.flush()?;
            fs::rename(directory.join(UNFINISHED), &target)?;
            add_aliases(Path::new(&path), &target)?;
        }
    }
    Ok(())
}

/// gdb looks for a library by the name of the link through which it was loaded.
fn add_aliases(file: &Path, copy: &Path) -> io::Result<()> {
    for entry in fs::read_dir(file.with_file_name(""))?.flatten() {
        if entry.file_name().to_string_lossy().contains(".so")
            && fs::read_link(entry.path()).is_ok_and(|it| it.file_name() == file.file_name())
        {
            let _ = fs::hard_link(copy, copy.with_file_name(entry.file_name()));
        }
    }
    Ok(())
}

fn plain_name(path: &str) -> String {
    let name = path.rsplit('/').next().unwrap_or(path);
    name.replace(|it| !is_plain(it), "_")
}

fn writer(path: &Path) -> io::Result<BufWriter<File>> {
    File::create(path).map(|file| BufWriter::with_capacity(SHARED_DATA_BYTES_MAX, file))
}
