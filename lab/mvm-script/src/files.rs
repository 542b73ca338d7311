//! Copies files and folders between the host and a machine.

use std::{
    fs::{DirEntry, Permissions},
    io,
    os::unix::fs::PermissionsExt,
    path::{Component, Path, PathBuf},
    sync::Arc,
};

use mvm_clock::on_host;
use mvm_lab_core::machine::{Machine, MachineError};
use serde_json::Value;
use tokio::{
    fs::OpenOptions,
    io::{AsyncRead, AsyncReadExt, AsyncWriteExt},
};

use crate::{
    commands::WORKING_DIRECTORY,
    machine::ScriptMachine,
    session::ScriptSession,
    wire::{RequestError, RequestResult},
};

/// The largest file that is copied out of a machine.
const FILE_BYTES_MAX: u64 = 1 << 30;
/// The permission bits of a file.
const MODE_BITS: u32 = 0o7777;
/// The bits that a guest's files keep on the host: no set-user-ID or set-group-ID.
const PERMISSION_BITS: u32 = 0o777;
/// Always set on the host, so that a later copy can overwrite the file.
const OWNERS_BITS: u32 = 0o600;

impl ScriptSession<'_> {
    /// Copies a file or folder into a machine, following links. The target is interpreted as by `cp
    /// -r` in [`WORKING_DIRECTORY`].
    pub(crate) async fn copy_from_host(
        &self,
        machine: &Arc<ScriptMachine>,
        source: &str,
        target: &str,
    ) -> RequestResult {
        let inner = self.ensure_up(machine).await?;
        let source = &*self.run.host_file(Path::new(source));
        let found = on_host(tokio::fs::metadata(source)).await;
        let is_folder = found.map_err(|error| unreadable(source, &error))?.is_dir();
        let target = resolve_target(inner, source, target).await?;
        if !is_folder {
            upload(inner, source, &target).await?;
            return Ok(Value::Null);
        }
        let mut folders = vec![(source.to_owned(), target)];
        while let Some((folder, destination)) = folders.pop() {
            make_folder_in(inner, &folder, &destination).await?;
            let listed = std::fs::read_dir(&folder).and_then(Iterator::collect);
            let mut entries: Vec<DirEntry> = listed.map_err(|error| unreadable(&folder, &error))?;
            entries.sort_by_key(DirEntry::file_name);
            for entry in entries {
                let (path, name) = (entry.path(), entry.file_name());
                let destination = format!("{destination}/{}", name.to_string_lossy());
                if path.is_dir() {
                    folders.push((path, destination))
                } else {
                    upload(inner, &path, &destination).await?
                }
            }
        }
        Ok(Value::Null)
    }

    /// Copies a file or folder to the host, following links. `target` is a folder, either absolute
    /// or within the run folder.
    pub(crate) async fn copy_from_machine(
        &self,
        machine: &Arc<ScriptMachine>,
        source: &str,
        target: &str,
    ) -> RequestResult {
        let inner = self.ensure_up(machine).await?;
        let folder = if Path::new(target).is_absolute() {
            PathBuf::from(target)
        } else {
            join_within(self.run.folder.path(), target)?
        };
        let source = absolute(source);
        let source = source.trim_end_matches('/');
        let parent = source.rfind('/').map_or("", |end| &source[..=end]);
        for (kind, is_file) in [("d", false), ("f", true)] {
            let find = format!("find -L {} -type {kind} -print0", quoted(source));
            let listed = succeed(inner, &find).await?;
            for path in listed.split('\0').filter(|path| !path.is_empty()) {
                let destination = join_within(&folder, path.strip_prefix(parent).unwrap_or(path))?;
                if is_file {
                    download(inner, path, &destination).await?
                } else {
                    make_folder(&destination).await?
                }
            }
        }
        Ok(Value::Null)
    }
}

/// Resolves a guest path against the working directory of commands.
fn absolute(path: &str) -> String {
    if path.starts_with('/') {
        path.to_owned()
    } else {
        format!("{WORKING_DIRECTORY}/{path}")
    }
}

/// Returns `target`, with the name of `source` appended if `target` is an existing folder.
async fn resolve_target(
    machine: &Machine,
    source: &Path,
    target: &str,
) -> Result<String, RequestError> {
    let target = absolute(target);
    let is_folder = machine
        .execute(&format!("test -d {}", quoted(&target)))
        .await?;
    let target = target.trim_end_matches('/');
    Ok(match (is_folder.success(), source.file_name()) {
        (true, Some(name)) => format!("{target}/{}", name.to_string_lossy()),
        _ => target.to_owned(),
    })
}

async fn download(machine: &Machine, path: &str, destination: &Path) -> Result<(), RequestError> {
    let downloaded = machine.agent()?.download(path, FILE_BYTES_MAX).await;
    let (content, mode) = downloaded.map_err(|source| machine.agent_error(source))?;
    make_folder(destination.parent().unwrap_or(destination)).await?;
    let mode = mode & PERMISSION_BITS | OWNERS_BITS;
    // Set the permissions before writing, because the content may be secret.
    let written = async {
        let mut options = OpenOptions::new();
        let options = options.write(true).create(true).truncate(true).mode(mode);
        let mut file = options.open(destination).await?;
        file.set_permissions(Permissions::from_mode(mode)).await?;
        file.write_all(&content).await?;
        file.flush().await
    };
    on_host(written)
        .await
        .map_err(|error| unwritable(destination, &error))
}

/// Creates a folder in a machine with the permissions that it has on the host, unless it exists.
async fn make_folder_in(
    machine: &Machine,
    folder: &Path,
    destination: &str,
) -> Result<(), RequestError> {
    let found = on_host(tokio::fs::metadata(folder)).await;
    let mode = found
        .map_err(|error| unreadable(folder, &error))?
        .permissions()
        .mode()
        & PERMISSION_BITS;
    let destination = quoted(destination);
    let make = format!(
        "[ -d {destination} ] || {{ mkdir -p {destination} && chmod {mode:o} {destination}; }}"
    );
    succeed(machine, &make).await?;
    Ok(())
}

/// Unlike [`Machine::succeed`], it reports a timeout as such.
async fn succeed(machine: &Machine, command: &str) -> Result<String, RequestError> {
    let output = machine.execute(command).await?;
    if !output.success() {
        return Err(machine.command_failure(command, &output).into());
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

async fn make_folder(destination: &Path) -> Result<(), RequestError> {
    let made = on_host(tokio::fs::create_dir_all(destination)).await;
    made.map_err(|error| unwritable(destination, &error))
}

async fn upload(machine: &Machine, source: &Path, target: &str) -> Result<(), RequestError> {
    let opened = async {
        let mut file = tokio::fs::File::open(source).await?;
        let mode = file.metadata().await?.permissions().mode() & MODE_BITS;
        if !mvm_clock::is_simulated() {
            return io::Result::Ok((Box::new(file) as Box<dyn AsyncRead + Send + Unpin>, mode));
        }
        // On virtual time, host I/O must complete before the guest runs.
        let mut content = Vec::new();
        file.read_to_end(&mut content).await?;
        Ok((Box::new(io::Cursor::new(content)), mode))
    };
    let (file, mode) = on_host(opened)
        .await
        .map_err(|error| unreadable(source, &error))?;
    let uploaded = machine.agent()?.upload_from(target, mode, file).await;
    let uploaded: Result<(), MachineError> = uploaded.map_err(|error| machine.agent_error(error));
    Ok(uploaded?)
}

fn unreadable(path: &Path, error: &io::Error) -> RequestError {
    RequestError::value(format!("could not read {}: {error}", path.display()))
}

fn unwritable(path: &Path, error: &io::Error) -> RequestError {
    RequestError::machine(format!("could not write {}: {error}", path.display()))
}

/// Joins `name` to `folder`. The name may come from a guest, and must not escape the folder.
fn join_within(folder: &Path, name: &str) -> Result<PathBuf, RequestError> {
    let inside = Path::new(name)
        .components()
        .all(|component| matches!(component, Component::Normal(_) | Component::CurDir));
    if inside {
        Ok(folder.join(name))
    } else {
        Err(RequestError::value(format!(
            "{name} is not a path within {}",
            folder.display(),
            name = mvm_text::quoted(name)
        )))
    }
}

pub(crate) fn quoted(word: &str) -> String {
    mvm_lab_core::run_folder::shell_line(&[word.to_owned()])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_stay_within_their_folder() {
        let folder = Path::new("/run");
        for (name, inside) in [
            ("", true),
            ("logs", true),
            ("./a/b", true),
            ("../a", false),
            ("a/../../b", false),
            ("/etc/passwd", false),
        ] {
            assert_eq!(join_within(folder, name).is_ok(), inside, "{name:?}");
        }
    }
}
