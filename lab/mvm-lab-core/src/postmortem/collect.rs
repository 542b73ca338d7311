//! Copies the paths of a machine's `collect` into the run directory, as regular files only.

use std::{
    error::Error,
    fs::{self, File},
    io::Write,
    os::unix::fs::OpenOptionsExt,
    path::{Component, Path, PathBuf},
};

use mvm_agent::client::{Agent, AgentError};
use mvm_text::quoted;

use crate::{
    event::Event,
    machine::{DependencyWait, Machine},
};

// The limits for one machine keep a run directory fit for an upload from CI.
const FILES_MAX: usize = 1000;
const BYTES_MAX: u64 = 64 << 20;
const FILE_BYTES_MAX: u64 = 16 << 20;
/// Expands the pattern without splitting it into words.
const LIST: &str = "IFS=; find -H $1 -type f -print0";

type Failure = Box<dyn Error + Send + Sync>;

/// Resumes or starts the machine if necessary, and copies its files. Problems are warnings.
pub(super) async fn copy(machine: &Machine, run: &Path) {
    if machine.member().config.collect.is_empty() || !machine.has_been_up() {
        return;
    }
    let folder = run.join("collected").join(machine.name());
    if let Err(why) = copy_all(machine, &folder).await {
        warn(machine, &format!("could not collect all files: {why}"));
    }
    if folder.exists() {
        let text = format!(
            "{0}: the run directory has its files in collected/{0}",
            machine.name()
        );
        machine.recorder().record(Event::Note { text });
    }
}

async fn copy_all(machine: &Machine, folder: &Path) -> Result<(), Failure> {
    if !machine.is_on().await {
        machine.start_with(DependencyWait::NoServices).await?;
    } else if machine.check_awake().is_err() {
        machine.resume().await?;
    }
    let (agent, mut files, mut left) = (machine.agent()?, 0, BYTES_MAX);
    for pattern in &machine.member().config.collect {
        let listed = agent.shell(LIST).args(["sh", pattern]).output().await?;
        if listed.stdout.is_empty() {
            warn(
                machine,
                &format!("found no file to collect at {}", quoted(pattern)),
            );
        }
        for path in String::from_utf8_lossy(&listed.stdout).split_terminator('\0') {
            let Some(target) = target(folder, path).filter(|it| !it.exists()) else {
                continue;
            };
            if files == FILES_MAX || left == 0 {
                return Err(
                    format!("the limit is {FILES_MAX} files and {} MiB", BYTES_MAX >> 20).into(),
                );
            }
            files += 1;
            if let Err(why) = copy_file(&agent, path, &target, &mut left).await {
                warn(
                    machine,
                    &format!("could not collect all of {}: {why}", quoted(path)),
                );
            }
        }
    }
    Ok(())
}

async fn copy_file(
    agent: &Agent,
    path: &str,
    target: &Path,
    left: &mut u64,
) -> Result<(), Failure> {
    let limit = FILE_BYTES_MAX.min(*left);
    let (content, is_cut) = match agent.download(path, limit).await {
        Err(AgentError::FileTooLarge { .. }) => {
            let tail = agent.command("tail").args(["-c", &limit.to_string(), path]);
            (
                tail.output_max_bytes(limit as usize).output().await?.stdout,
                true,
            )
        }
        whole => (whole?.0, false),
    };
    *left -= content.len() as u64;
    fs::create_dir_all(target.with_file_name(""))?;
    let file = File::options()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(target);
    file?.write_all(&content)?;
    if is_cut {
        return Err(format!(
            "it is too large, so the copy has its last {} bytes",
            content.len()
        )
        .into());
    }
    Ok(())
}

/// Returns the place of a guest's file, unless its name would leave `folder`.
fn target(folder: &Path, path: &str) -> Option<PathBuf> {
    let path = path.trim_start_matches('/').replace(char::is_control, "_");
    let mut parts = Path::new(&path).components();
    let is_inside = parts.all(|part| matches!(part, Component::Normal(_) | Component::CurDir));
    is_inside.then(|| folder.join(&path))
}

fn warn(machine: &Machine, text: &str) {
    let text = format!("{}: {text}", machine.name()).replace(char::is_control, " ");
    machine.recorder().record(Event::Warning { text });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_stay_within_the_folder() {
        let place = |path| target(Path::new("/run"), path);
        assert_eq!(place("//etc/a\nb"), Some("/run/etc/a_b".into()));
        assert_eq!(place("/data/../../a"), None);
    }
}
