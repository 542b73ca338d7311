//! Creates the files of [`crate::sdk`]. [`super::share`] mounts and serves the one for messages.

use std::fs::{self, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;
use std::time::Duration;

use rustix::mount::{UnmountFlags, mount_bind, mount_bind_recursive, unmount};

use crate::boot::INIT_PATH;
use crate::container::{DISK, OURS};
use crate::sdk::{self, DIRECTORY, LIBRARY, MESSAGES, OUTPUT, RANDOM, STOP_FAULTS};

const GENERATOR: &str = "/run/systemd/system-generators/mvm-sdk";
/// systemd reads it after the topology's `environment.conf`.
const MANAGER_SETTINGS: &str = "/run/systemd/system.conf.d/mvm-sdk.conf";
/// systemd reads it before the topology's `environment.conf`.
const MANAGER_DEFAULTS: &str = "/run/systemd/system.conf.d/00-mvm.conf";

/// Creates the files at boot, so that snapshots have them.
pub(super) fn create() -> io::Result<()> {
    let directory = Path::new(DIRECTORY);
    create_output(directory)?;
    write(directory.join(RANDOM), 0o666, &[0; 8])?;
    // Eight words and the counters. A hole could end a program with SIGBUS once `/run` is full.
    write(directory.join(sdk::PAUSES), 0o666, &vec![0; 64 + (4 << 16)])?;
    // Relative, since a container machine moves both.
    symlink(format!("../../..{INIT_PATH}"), directory.join(STOP_FAULTS))
}

/// Copies the library to its place in a new root, and configures that root's systemd.
pub(super) fn add_to_systemd(library: &Path) -> io::Result<()> {
    if Path::new(LIBRARY).exists() {
        fs::copy(LIBRARY, library)?;
    }
    let variables = sdk::variables(DIRECTORY).map(|(name, value)| format!("{name}={value}"));
    let settings = format!("[Manager]\nDefaultEnvironment={}\n", variables.join(" "));
    write(MANAGER_SETTINGS, 0o644, settings.as_bytes())?;
    let defaults = b"[Manager]\nDefaultEnvironment=PYTHONUNBUFFERED=1\n";
    write(MANAGER_DEFAULTS, 0o644, defaults)?;
    write(GENERATOR, 0o755, include_bytes!("sdk_generator.sh"))
}

/// Mounts the library in a container's root, and moves the output directory to the private disk.
///
/// A full disk does not fail the start: SDKs then use the variables, and output stays in memory.
pub(super) fn add_to_container() -> io::Result<()> {
    let library = format!("{OURS}{LIBRARY}");
    let has_mount_point = || Path::new(LIBRARY).is_file() || write(LIBRARY, 0o755, &[]).is_ok();
    if Path::new(&library).exists() && has_mount_point() {
        mount_bind(library, LIBRARY)?;
    }
    let disk = Path::new(DISK);
    if create_output(disk).is_ok() {
        mount_bind(path(MESSAGES)?, disk.join(MESSAGES))?;
        mount_bind_recursive(disk.join(OUTPUT), path(OUTPUT)?)?;
    }
    Ok(())
}

/// Removes the files, and so the variables, from a machine that runs no test.
pub(super) fn remove() -> io::Result<()> {
    disconnect();
    directory().map_or(Ok(()), fs::remove_dir_all)
}

/// Makes writes of messages fail instead of waiting for the host.
pub(super) fn disconnect() {
    if let Ok(file) = path(MESSAGES) {
        // It may not be mounted.
        let _ = unmount(file, UnmountFlags::FORCE | UnmountFlags::DETACH);
    }
}

/// Seeds the library's random numbers with the first bytes of `entropy`.
pub(super) fn seed(entropy: &[u8]) -> io::Result<()> {
    let (Ok(file), Some(seed)) = (path(RANDOM), entropy.first_chunk::<8>()) else {
        return Ok(());
    };
    // In place, because processes have mapped it.
    File::options().write(true).open(file)?.write_all(seed)
}

/// Returns the variables of all programs. They replace other values, which would lose messages.
pub(super) fn variables() -> impl Iterator<Item = (&'static str, String)> {
    directory()
        .into_iter()
        .flat_map(|found| sdk::variables(&found))
}

/// Returns the path of one of the files, unless the machine lacks them.
pub(super) fn path(file: &str) -> io::Result<String> {
    let directory = directory().ok_or(io::ErrorKind::NotFound)?;
    Ok(format!("{directory}/{file}"))
}

/// Runs as [`STOP_FAULTS`].
///
/// # Errors
///
/// Unless the only argument is a number of seconds, and the lab gets the request.
pub fn stop_faults(arguments: &[&str]) -> io::Result<()> {
    let seconds = arguments.join(" ").parse().ok();
    let seconds = seconds
        .filter(|seconds| Duration::try_from_secs_f64(*seconds).is_ok())
        .ok_or_else(|| io::Error::other("usage: $ANTITHESIS_STOP_FAULTS SECONDS"))?;
    let message = serde_json::json!({ "mvm_ci_stop_faults": { "seconds": seconds } });
    fs::write(path(MESSAGES)?, format!("{message}\n"))
}

fn directory() -> Option<String> {
    let mut places = [format!("{OURS}{DIRECTORY}"), DIRECTORY.to_owned()].into_iter();
    places.find(|place| Path::new(place).exists())
}

fn create_output(parent: &Path) -> io::Result<()> {
    write(parent.join(MESSAGES), 0o666, &[])?;
    fs::set_permissions(parent.join(OUTPUT), Permissions::from_mode(0o1777))
}

fn write(path: impl AsRef<Path>, mode: u32, content: &[u8]) -> io::Result<()> {
    fs::create_dir_all(path.as_ref().with_file_name(""))?;
    fs::write(&path, content)?;
    fs::set_permissions(path, Permissions::from_mode(mode))
}
