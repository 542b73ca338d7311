//! Extracts artifacts from a sandbox. The guest writes the archive, so only regular files with safe
//! relative paths are accepted. Links among them become copies, each with a record.

mod links;

use std::{
    fs::{self, File, Permissions},
    io::{self, Read},
    os::unix::fs::PermissionsExt as _,
    path::{Component, Path, PathBuf},
};

use mvm_disk::Disk;
use mvm_job_core::order::UNMATCHED;
use mvm_text::quoted;
use tar::{Archive, EntryType};

use self::links::{Entry, Tree};
use super::{Sandbox, SandboxError, host_error, link_records};

const ENTRIES_MAX: usize = 10_000;
const PATH_BYTES_MAX: u64 = 1024;
const DEPTH_MAX: usize = 32;
/// Three paths and a hash.
const RECORD_BYTES_MAX: u64 = 4 * PATH_BYTES_MAX;

/// The number of files, and the reason why others are missing. The reason may become public, so it
/// has nothing that the guest wrote.
type Saved = (usize, Option<&'static str>);
const DROPPED: &str = "a link or a special file was not kept";

impl Sandbox {
    /// Copies the files that match into the new folder `target`, all or none. The patterns that
    /// are `optional` need not match.
    pub(crate) async fn save_artifacts(
        &self,
        patterns: &[String],
        optional: &[String],
        target: PathBuf,
        mib_max: u32,
    ) -> Result<Saved, SandboxError> {
        let words = Vec::from_iter(
            ["pack"]
                .into_iter()
                .chain(patterns.iter().map(String::as_str)),
        );
        let omission = omission(&self.step(&words).await?, optional);
        let disk = Disk::new(
            self.disk(0).seal().map_err(host_error)?,
            self.lab.scratch_folder(),
        )
        .map_err(host_error)?;
        let new = self.machine().scratch_file("artifacts");
        let copying = mvm_clock::blocking(move || {
            // It exists if an earlier call has failed.
            let _ = fs::remove_dir_all(&new);
            let size = disk.size_bytes();
            let (count, dropped) =
                unpack(DiskReader { disk, offset: 0 }.take(size), &new, mib_max)?;
            if count > 0 {
                fs::create_dir_all(target.with_file_name(""))?;
                fs::rename(new, target)?;
            }
            io::Result::Ok((count, dropped.or(omission)))
        });
        copying.await.map_err(host_error)?.map_err(host_error)
    }
}

/// Logs the warnings of the guest, and returns why they make the artifacts incomplete.
fn omission(warnings: &str, optional: &[String]) -> Option<&'static str> {
    let shown = |path: &String| format!("\"{}\"", path.strip_prefix("./").unwrap_or(path));
    let mut omission = None;
    for warning in warnings.lines() {
        tracing::warn!("{warning}");
        match warning.strip_prefix("no file matches the artifact path ") {
            None => omission = Some(DROPPED),
            Some(path) if optional.iter().any(|it| shown(it) == path) => {}
            Some(_) => omission = Some(UNMATCHED),
        }
    }
    omission
}

fn unpack(archive: impl Read, folder: &Path, mib_max: u32) -> io::Result<Saved> {
    let (mut tree, mut dropped) = (Tree::default(), Vec::new());
    let (mut archive, mut bytes, mut count) = (Archive::new(archive), 0u64, 0);
    let (mut long_name, mut long_link) = (None, None);
    // Raw, because the library would read a long name of any size into memory.
    for (number, entry) in archive.entries()?.raw(true).enumerate() {
        let mut entry = entry?;
        bytes = bytes.saturating_add(entry.size());
        if number >= ENTRIES_MAX || bytes > u64::from(mib_max) << 20 {
            return Err(io::Error::other(format!(
                "they exceed {mib_max} MiB (artifacts_mib) or {ENTRIES_MAX} entries"
            )));
        }
        let kind = entry.header().entry_type();
        if kind.is_gnu_longname() || kind.is_gnu_longlink() {
            let long = if kind.is_gnu_longname() {
                &mut long_name
            } else {
                &mut long_link
            };
            entry
                .take(PATH_BYTES_MAX + 1)
                .read_to_end(long.insert(Vec::new()))?;
            continue;
        }
        let name = safe_path(
            &long_name
                .take()
                .unwrap_or_else(|| entry.path_bytes().into_owned()),
        )?;
        let link = long_link
            .take()
            .or_else(|| entry.link_name_bytes().map(Vec::from));
        let path = folder.join(&name);
        // Patterns may overlap, and only the host writes records.
        if tree.entries.contains_key(&name) || name.starts_with(link_records::FOLDER) {
            continue;
        }
        let other = match (kind, &link) {
            (EntryType::Directory, _) => Some(Entry::Folder),
            (EntryType::Symlink, Some(target)) => Some(Entry::Link(
                String::from_utf8_lossy(target)
                    .trim_end_matches('\0')
                    .into(),
            )),
            (EntryType::Regular | EntryType::Link, _) => None,
            _ => {
                dropped.push(name);
                continue;
            }
        };
        if let Some(other) = other {
            tree.entries.insert(name, other);
            continue;
        }
        fs::create_dir_all(path.with_file_name(""))?;
        bytes += match link.filter(|_| kind.is_hard_link()) {
            Some(original) => fs::copy(folder.join(safe_path(&original)?), &path)?,
            None => io::copy(&mut entry, &mut File::create_new(&path)?).map(|_| 0)?,
        };
        if entry.header().mode().is_ok_and(|mode| mode & 0o111 != 0) {
            fs::set_permissions(&path, Permissions::from_mode(0o755))?;
        }
        File::open(&path)?.sync_data()?;
        tree.entries
            .insert(name, Entry::File(path.metadata()?.len()));
        count += 1;
    }
    let room = (u64::from(mib_max) << 20).saturating_sub(bytes);
    dropped.extend(copy_links(&tree, folder, &mut count, room)?);
    for name in &dropped {
        tracing::warn!(
            "the artifact {} is not kept: it is a special file, or a link that leaves the \
             artifacts, loops or exceeds their limits; keep its target too, or pack it with tar",
            quoted(name.display())
        );
    }
    Ok((count, dropped.first().map(|_| DROPPED)))
}

/// Copies the targets of links within `room` bytes, and returns the links that are not kept.
fn copy_links(
    tree: &Tree,
    folder: &Path,
    count: &mut usize,
    mut room: u64,
) -> io::Result<Vec<PathBuf>> {
    let mut dropped = Vec::new();
    for (name, entry) in &tree.entries {
        let Entry::Link(text) = entry else { continue };
        let found = tree.resolve(name, 0).zip(tree.copies(name));
        let Some((real, copies)) = found.filter(|(_, copies)| {
            *count + copies.len() < ENTRIES_MAX
                && copies.iter().map(|(.., bytes)| bytes).sum::<u64>() + RECORD_BYTES_MAX <= room
                && copies.iter().all(|(_, target, _)| {
                    safe_path(target.as_os_str().as_encoded_bytes()).is_ok()
                        && !folder.join(target).exists()
                })
        }) else {
            dropped.push(name.clone());
            continue;
        };
        for (source, target, bytes) in copies {
            let target = folder.join(target);
            fs::create_dir_all(target.with_file_name(""))?;
            fs::copy(folder.join(source), &target)?;
            File::open(target)?.sync_data()?;
            (*count, room) = (*count + 1, room - bytes);
        }
        // An empty directory has no copy.
        if folder.join(name).exists() {
            let bytes = link_records::write(folder, name, text, &real)?;
            (*count, room) = (*count + 1, room.saturating_sub(bytes));
        }
    }
    Ok(dropped)
}

/// Validates a path of the archive, which must not escape the folder that it is joined to.
fn safe_path(name: &[u8]) -> io::Result<PathBuf> {
    let name = String::from_utf8_lossy(name.strip_suffix(b"\0").unwrap_or(name));
    let parts = Vec::from_iter(
        Path::new(&*name)
            .components()
            .filter(|part| *part != Component::CurDir),
    );
    if name.len() as u64 <= PATH_BYTES_MAX
        && parts.len() <= DEPTH_MAX
        && parts
            .iter()
            .all(|part| matches!(part, Component::Normal(_)))
    {
        Ok(parts.into_iter().collect())
    } else {
        Err(io::Error::other(format!(
            "the path {} leaves the workspace, or exceeds {PATH_BYTES_MAX} bytes or {DEPTH_MAX} levels",
            quoted(&name)
        )))
    }
}

struct DiskReader {
    disk: Disk,
    offset: u64,
}

impl Read for DiskReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.disk.read(self.offset, buffer)?;
        self.offset += buffer.len() as u64;
        Ok(buffer.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Unpacks entries of a kind, a path and a link target each, beside a file `outside`, which
    /// must stay as it is.
    fn check(entries: &[(EntryType, &str, &str)]) -> io::Result<Saved> {
        let mut archive = tar::Builder::new(Vec::new());
        for (kind, path, link) in entries {
            let mut header = tar::Header::new_gnu();
            header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
            header.set_link_name_literal(link).unwrap();
            header.set_entry_type(*kind);
            header.set_size(0);
            header.set_cksum();
            archive.append(&header, io::empty()).unwrap();
        }
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("outside"), "kept").unwrap();
        let count = unpack(
            &archive.into_inner().unwrap()[..],
            &folder.path().join("new"),
            1,
        );
        assert_eq!(fs::read(folder.path().join("outside")).unwrap(), b"kept");
        assert!(!folder.path().join("other").exists());
        count
    }

    #[test]
    fn only_an_optional_path_may_match_nothing() {
        for (path, expected) in [("shots/", None), ("dist", Some(UNMATCHED))] {
            let warning = format!("no file matches the artifact path \"{path}\"");
            assert_eq!(omission(&warning, &["./shots/".into()]), expected);
        }
    }

    #[test]
    fn links_within_the_artifacts_become_copies_with_records() {
        use EntryType::{Directory, Regular, Symlink};
        let absolute = format!("{}/lib/a.1", mvm_job_core::order::WORKSPACE);
        for (target, expected) in [
            ("../lib/a", (5, None)),
            (&absolute, (5, None)),
            ("../lib/", (6, None)),
            ("../../outside", (3, Some(DROPPED))),
            ("/lib/a", (3, Some(DROPPED))),
            ("missing", (3, Some(DROPPED))),
            ("link", (3, Some(DROPPED))),
            (".", (3, Some(DROPPED))),
        ] {
            let entries = [
                (Directory, "bin", ""),
                (Symlink, "bin/link", target),
                (Directory, "lib", ""),
                (Symlink, "lib/a", "a.1"),
                (Regular, "lib/a.1", ""),
            ];
            assert_eq!(check(&entries).unwrap(), expected, "{target}");
        }
    }

    #[test]
    fn a_forged_archive_reaches_no_other_file() {
        use EntryType::{Link, Regular, Symlink};
        for entry in [(Regular, "../other", ""), (Link, "a", "../outside")] {
            assert!(
                check(&[entry])
                    .unwrap_err()
                    .to_string()
                    .contains("leaves the workspace")
            );
        }
        assert_eq!(
            check(&[
                (Symlink, "up", ".."),
                (Regular, "up/other", ""),
                (Link, "b", "./up/other")
            ])
            .unwrap(),
            (2, Some(DROPPED))
        );
        assert!(
            check(&vec![(Regular, "a", ""); ENTRIES_MAX + 1])
                .unwrap_err()
                .to_string()
                .contains("10000 entries")
        );
    }
}
