//! Volumes and copies of the host's files: folders on the private disk, each filled once and mounted at every start.

use std::collections::BTreeSet;
use std::ffi::CString;
use std::fs::{self, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use rustix::mount::{MountFlags, mount, mount_bind, mount_remount};

use super::{renewal::Baseline, trying, user::User};
use crate::container::{
    CONTENT, DISK, DIVERGED_FILE, Mount, OURS, Plan, SHARED_VOLUMES, Source, TOOLS,
};
use crate::daemon::mounts;
use crate::protocol::SHARED_FOLDER;

const STICKY_FOR_ALL: u32 = 0o1777;
const MOUNT_TIMEOUT: Duration = Duration::from_secs(120);
const MOUNT_POLL: Duration = Duration::from_millis(10);
/// The file beside a copy of shared files that has its [`Baseline`].
const BASELINE: &str = "baseline.json";

/// Returns the keys of the copies that the host has yet to send.
pub(super) fn missing_copies(plan: &Plan) -> BTreeSet<&str> {
    let keys = plan.mounts.iter().filter_map(|mount| match &mount.source {
        Source::Copy { key, .. } => Some(key.as_str()),
        Source::Volume { .. } | Source::Shared { .. } | Source::Memory { .. } => None,
    });
    keys.filter(|key| !place(key).exists()).collect()
}

/// Unpacks a copy from standard input.
pub(super) fn store_copy(plan: &Plan, key: &str) -> io::Result<()> {
    let owner = plan.mounts.iter().find_map(|mount| match &mount.source {
        Source::Copy { key: other, owner } if other == key => *owner,
        _ => None,
    });
    let (uid, gid) = owner.unwrap_or_else(|| entrypoint_ids(plan));
    fill(key, |content| {
        succeed(
            tool("tar")
                .args(["-x", "-f", "-", "-C"])
                .arg(content.with_file_name("")),
        )?;
        if (uid, gid) != (0, 0) {
            succeed(
                tool("chown")
                    .args(["-R", "-h", &format!("{uid}:{gid}")])
                    .arg(content),
            )?;
        }
        Ok(true)
    })
}

/// A user that does not exist is reported by the entrypoint.
fn entrypoint_ids(plan: &Plan) -> (u32, u32) {
    User::of(&plan.entrypoint).map_or((0, 0), |user| (user.uid, user.gid))
}

/// Performs the step [`crate::container::JOIN`].
pub(super) fn join_shared() -> io::Result<()> {
    let plan: Plan = serde_json::from_slice(io::read_to_string(io::stdin())?.as_bytes())?;
    for planned in &plan.mounts {
        if let Source::Shared {
            path,
            is_filled: true,
            ..
        } = &planned.source
        {
            let volume = served(path)?;
            if fs::read_dir(&volume)?.next().is_none() {
                trying(
                    format_args!("create the volume for {}", planned.target),
                    begin_volume(&volume, Some(Path::new(&planned.target))),
                )?;
            }
        }
    }
    let (uid, gid) = entrypoint_ids(&plan);
    writeln!(io::stdout(), "[{uid},{gid}]")
}

/// Returns the place of shared files, once the daemon has mounted them.
fn served(path: &str) -> io::Result<PathBuf> {
    let began = Instant::now();
    while !mounts::is_mounted(SHARED_VOLUMES, "fuse") {
        if began.elapsed() > MOUNT_TIMEOUT {
            return Err(io::Error::other("the shared volumes were not mounted"));
        }
        std::thread::sleep(MOUNT_POLL);
    }
    Ok(Path::new(SHARED_VOLUMES).join(path))
}

/// Copies shared files to the private disk, or renews the copy if the plan says so.
fn copy_shared(plan: &Plan, path: &str, key: &str, target: &str) -> io::Result<()> {
    let copy_tree = |from: &Path, to: &Path| succeed(tool("cp").arg("-a").arg(from).arg(to));
    let (source, copy) = (|| fs::canonicalize(served(path)?), place(key));
    if !copy.exists() {
        return fill(key, |content| {
            let source = source()?;
            copy_tree(&source, content)?;
            let baseline = serde_json::to_vec(&Baseline::take(&source, content)?)?;
            fs::write(content.with_file_name(BASELINE), baseline)?;
            Ok(true)
        });
    }
    if plan.renews_copies {
        let baseline: Baseline = serde_json::from_slice(&fs::read(copy.join(BASELINE))?)?;
        if baseline.renew(&source()?, &copy.join(CONTENT), copy_tree)? {
            fs::write(DIVERGED_FILE, target)?;
        }
    }
    Ok(())
}

/// Mounts the plan's volumes, and the shared directory.
pub(super) fn mount_all(plan: &Plan) -> io::Result<()> {
    let mut copied = BTreeSet::new();
    // Before an outer mount hides the image's folder.
    for planned in &plan.mounts {
        if let Source::Shared {
            path,
            copy: Some(key),
            ..
        } = &planned.source
            && copied.insert(key)
        {
            trying(
                format_args!("copy the files for {}", planned.target),
                copy_shared(plan, path, key, &planned.target),
            )?;
        }
        if let Source::Volume { key, is_empty } = &planned.source
            && !place(key).exists()
        {
            let original = (!is_empty).then_some(Path::new(&planned.target));
            trying(
                format_args!("create the volume for {}", planned.target),
                fill(key, |content| begin_volume(content, original)),
            )?;
        }
    }
    for planned in &plan.mounts {
        trying(format_args!("mount {}", planned.target), mount_one(planned))?;
    }
    let directory = &plan.entrypoint.directory;
    trying(
        format_args!("create the working directory {directory}"),
        fs::create_dir_all(directory),
    )?;
    trying(format_args!("mount {SHARED_FOLDER}"), mount_shared(plan))?;
    // Only now, since inner mounts need their mount points.
    for planned in plan.mounts.iter().filter(|planned| planned.read_only) {
        let made = mount_remount(&planned.target, MountFlags::BIND | MountFlags::RDONLY, "");
        trying(format_args!("make {} read-only", planned.target), made)?;
    }
    Ok(())
}

fn mount_one(planned: &Mount) -> io::Result<()> {
    let target = Path::new(&planned.target);
    let source = match &planned.source {
        Source::Memory { bytes, mode } => {
            let size = bytes
                .map(|bytes| format!(",size={bytes}"))
                .unwrap_or_default();
            let options = CString::new(format!("mode={:o}{size}", mode.unwrap_or(STICKY_FOR_ALL)))?;
            fs::create_dir_all(target)?;
            return Ok(mount(
                "tmpfs",
                target,
                "tmpfs",
                MountFlags::empty(),
                Some(options.as_c_str()),
            )?);
        }
        Source::Volume { key, .. }
        | Source::Copy { key, .. }
        | Source::Shared {
            copy: Some(key), ..
        } => place(key).join(CONTENT),
        Source::Shared { path, .. } => served(path)?,
    };
    match (
        source.is_dir(),
        fs::metadata(target).map(|found| found.is_dir()),
    ) {
        (true, Ok(false)) => {
            return Err(io::Error::other(
                "its source is a directory, and the image has a file there",
            ));
        }
        (false, Ok(true)) => {
            return Err(io::Error::other(
                "its source is a file, and the image has a directory there",
            ));
        }
        (_, Ok(_)) => {}
        (true, Err(_)) => fs::create_dir_all(target)?,
        (false, Err(_)) => {
            fs::create_dir_all(target.with_file_name(""))?;
            // A link that leads nowhere.
            let _ = fs::remove_file(target);
            File::create(target)?;
        }
    }
    Ok(mount_bind(source, target)?)
}

/// Gives a new volume the owner, mode and files of a folder of the image. Returns whether it has files.
fn begin_volume(content: &Path, original: Option<&Path>) -> io::Result<bool> {
    fs::create_dir_all(content)?;
    let Some(original) = original.filter(|original| original.is_dir()) else {
        return Ok(false);
    };
    let has_files = fs::read_dir(original)?.next().is_some();
    if has_files {
        succeed(tool("cp").arg("-a").arg(original.join(".")).arg(content))?;
    }
    let found = fs::metadata(original)?;
    chown(content, Some(found.uid()), Some(found.gid()))?;
    fs::set_permissions(content, found.permissions())?;
    Ok(has_files)
}

/// Creates the folder of a key so that a power loss leaves all of it or nothing. `write` returns whether it has written any file.
fn fill(key: &str, write: impl FnOnce(&Path) -> io::Result<bool>) -> io::Result<()> {
    let begun = place(&format!("{key}.new"));
    // What a start that was cut short has left.
    let _ = fs::remove_dir_all(&begun);
    fs::create_dir_all(&begun)?;
    if !write(&begun.join(CONTENT))? {
        // A program that syncs a new file in it commits this too.
        return fs::rename(begun, place(key));
    }
    rustix::fs::syncfs(File::open(&begun)?)?;
    fs::rename(begun, place(key))?;
    // A program that overwrites a file in place need not commit the journal.
    File::open(place(""))?.sync_all()
}

/// Commands start in `/tmp`, so that is made in any case.
fn mount_shared(plan: &Plan) -> io::Result<()> {
    if !Path::new("/tmp").exists() {
        fs::create_dir("/tmp")?;
        fs::set_permissions("/tmp", Permissions::from_mode(STICKY_FOR_ALL))?;
    }
    let is_taken = plan
        .mounts
        .iter()
        .any(|mount| Path::new(&mount.target).starts_with(SHARED_FOLDER));
    if is_taken || !plan.has_shared_folder {
        return Ok(());
    }
    fs::create_dir_all(SHARED_FOLDER)?;
    Ok(mount_bind(format!("{OURS}{SHARED_FOLDER}"), SHARED_FOLDER)?)
}

fn place(key: &str) -> PathBuf {
    Path::new(DISK).join("volumes").join(key)
}

fn tool(name: &str) -> Command {
    Command::new(Path::new(TOOLS).join(name))
}

fn succeed(command: &mut Command) -> io::Result<()> {
    match command.status()? {
        status if status.success() => Ok(()),
        status => Err(io::Error::other(format!(
            "{} ended with {status}",
            command.get_program().display()
        ))),
    }
}
