//! The output folder of a run: events, consoles, logs, the verdict and the command to repeat it.

use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
};

use mvm_text::quoted;
use mvm_verdict::Verdict;
use serde::Serialize;
use serde_json::{Map, Value};

/// The file in a run folder that maps image names to digests.
pub const DIGESTS: &str = "images.json";

/// The JSON file that holds the path of a running lab's control socket.
pub const POINTER: &str = "control.json";

/// An error from writing to a run folder.
#[derive(Debug, thiserror::Error)]
#[error("could not write {} in the run directory: {source}", quoted(.path.display()))]
pub struct RunFolderError {
    /// The file or folder.
    pub path: PathBuf,
    /// The I/O error.
    pub source: io::Error,
}

/// A run's folder. It stays after the run.
#[derive(Clone, Debug)]
pub struct RunFolder {
    path: PathBuf,
}

/// The contents of `verdict.json`.
#[derive(Debug, Serialize)]
pub struct VerdictFile<'a> {
    /// The scenario's name.
    pub scenario: &'a str,
    /// The verdict.
    pub verdict: Verdict,
    /// The verdict's exit code.
    pub exit_code: u8,
    /// The reason, unless the run passed.
    pub message: Option<&'a str>,
    /// The duration of the run.
    pub duration_ms: u64,
    /// The command line that runs it again.
    pub command: &'a [String],
}

#[derive(Serialize)]
struct WithKeys<'a, T> {
    #[serde(flatten)]
    verdict: &'a VerdictFile<'a>,
    #[serde(flatten)]
    further: T,
}

impl RunFolder {
    /// Creates a folder in `root`, named after the scenario, the time and the process id.
    pub fn create(root: &Path, scenario: &str) -> Result<RunFolder, RunFolderError> {
        let now = jiff::Timestamp::now().strftime("%Y%m%d-%H%M%S");
        let root = std::path::absolute(root).unwrap_or_else(|_| root.to_owned());
        let name = format!("{scenario}-{now}-{}", std::process::id());
        let failed = |path: &Path, source| RunFolderError {
            path: path.to_owned(),
            source,
        };
        std::fs::create_dir_all(&root).map_err(|source| failed(&root, source))?;
        let mut path = root.join(&name);
        for more in 2.. {
            match std::fs::create_dir(&path) {
                Ok(()) => break,
                // The same scenario may run twice at once.
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                    path = root.join(format!("{name}-{more}"));
                }
                Err(source) => return Err(failed(&path, source)),
            }
        }
        Ok(RunFolder { path })
    }

    pub(crate) fn open(path: PathBuf) -> RunFolder {
        RunFolder { path }
    }

    /// Creates a subfolder for a fork.
    pub fn below(&self, name: &str) -> Result<RunFolder, RunFolderError> {
        let path = self.path.join(name);
        std::fs::create_dir_all(&path).map_err(|source| RunFolderError {
            path: path.clone(),
            source,
        })?;
        Ok(RunFolder { path })
    }

    /// Creates the first unused subfolder `NAME-1`, `NAME-2`, ... for a fork of a checkpoint.
    pub(crate) fn for_fork(&self, checkpoint: &str) -> Result<RunFolder, RunFolderError> {
        let mut names = (1..).map(|number: u64| format!("{checkpoint}-{number}"));
        let new = names.find(|name| !self.path.join(name).exists());
        self.below(&new.expect("numbers do not end"))
    }

    /// Returns the folder's path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the event file.
    pub fn events(&self) -> PathBuf {
        self.path.join("events.jsonl")
    }

    /// Returns the file that holds the path of the control socket while the lab runs.
    pub fn control(&self) -> PathBuf {
        self.path.join(POINTER)
    }

    /// Returns the folder that the host shares with all machines.
    pub fn shared(&self) -> PathBuf {
        self.path.join("shared")
    }

    /// Returns the file for a machine's serial console.
    pub fn console(&self, machine: &str) -> PathBuf {
        self.path.join(format!("{machine}-console.log"))
    }

    /// Returns the file for QEMU's own diagnostics about a machine.
    pub fn qemu_log(&self, machine: &str) -> PathBuf {
        self.path.join(format!("{machine}-qemu.log"))
    }

    /// Returns the file for a capture of the whole network.
    pub fn network_capture(&self) -> PathBuf {
        self.path.join("network.pcapng")
    }

    /// Returns the file that records power losses: for each disk the seed, the writes that were not
    /// flushed, and those that survived.
    pub fn power_losses(&self) -> PathBuf {
        self.path.join("power-losses.jsonl")
    }

    /// Returns the file for a service's output.
    pub fn service_log(&self, machine: &str, service: &str) -> PathBuf {
        self.path.join(format!("{machine}-{service}.log"))
    }

    /// Writes `verdict.json`, preserving the checker's keys, and the command that repeats the run
    /// to `again.txt`. Only callers of the released API use it.
    pub fn conclude(&self, verdict: &VerdictFile<'_>) -> Result<(), RunFolderError> {
        const KEPT: [&str; 6] = [
            "validity",
            "reason",
            "operations",
            "explanation",
            "findings",
            "exits",
        ];
        let old = std::fs::read(self.path.join("verdict.json")).unwrap_or_default();
        let mut kept: Map<String, Value> = serde_json::from_slice(&old).unwrap_or_default();
        kept.retain(|key, _| KEPT.contains(&key.as_str()));
        self.conclude_with(verdict, kept)
    }

    pub(crate) fn conclude_with(
        &self,
        verdict: &VerdictFile<'_>,
        further: impl Serialize,
    ) -> Result<(), RunFolderError> {
        self.write_json("verdict.json", &WithKeys { verdict, further })?;
        self.write("again.txt", &shell_line(verdict.command))
    }

    /// Records the digests of the run's container images, if it has any.
    pub(crate) fn write_digests(
        &self,
        digests: &BTreeMap<String, String>,
    ) -> Result<(), RunFolderError> {
        if digests.is_empty() {
            Ok(())
        } else {
            self.write_json(DIGESTS, digests)
        }
    }

    pub(crate) fn write_json(
        &self,
        name: &str,
        value: &impl Serialize,
    ) -> Result<(), RunFolderError> {
        self.write(
            name,
            &serde_json::to_string_pretty(value).expect("its keys are strings"),
        )
    }

    fn write(&self, name: &str, text: &str) -> Result<(), RunFolderError> {
        let path = self.path.join(name);
        std::fs::write(&path, format!("{text}\n")).map_err(|source| RunFolderError { path, source })
    }
}

/// Quotes a command line for a POSIX shell.
pub fn shell_line(command: &[String]) -> String {
    let words = command.iter().map(|word| {
        if !word.is_empty() && word.bytes().all(is_plain) {
            word.clone()
        } else {
            format!("'{}'", word.replace('\'', r"'\''"))
        }
    });
    words.collect::<Vec<_>>().join(" ")
}

/// Returns whether `byte` never needs quoting in a shell word.
pub fn is_plain(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"-_./=:,@%+".contains(&byte)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shell_lines_survive_a_shell() {
        let words = ["mvm-ci", "test", "", "it's", "a b", "$(rm)"].map(str::to_owned);
        let line = shell_line(&words);
        let output = std::process::Command::new("sh")
            .args([
                "-c",
                &format!("for word in {line}; do printf '%s\\n' \"$word\"; done"),
            ])
            .output()
            .unwrap();
        assert_eq!(
            String::from_utf8(output.stdout)
                .unwrap()
                .lines()
                .collect::<Vec<_>>(),
            words
        );
    }

    #[test]
    fn what_a_checker_wrote_stays() {
        let root = tempfile::tempdir().unwrap();
        let folder = RunFolder::create(root.path(), "cluster").unwrap();
        let path = folder.path().join("verdict.json");
        std::fs::write(&path, r#"{"validity": "invalid", "verdict": "old"}"#).unwrap();
        let verdict = VerdictFile {
            scenario: "cluster",
            verdict: Verdict::Failed,
            exit_code: 1,
            message: None,
            duration_ms: 1,
            command: &[],
        };
        folder.conclude(&verdict).unwrap();
        let written: Value = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
        assert_eq!(written["validity"], "invalid");
        assert_eq!(written["verdict"], "failed");
    }

    #[test]
    fn each_fork_has_a_folder_of_its_own() {
        let root = tempfile::tempdir().unwrap();
        let folder = RunFolder::create(root.path(), "cluster").unwrap();
        for name in ["formed-1", "formed-2"] {
            let fork = folder.for_fork("formed").unwrap();
            assert_eq!(fork.path(), folder.path().join(name));
        }
    }

    #[test]
    fn an_unwritable_root_is_named() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let error = RunFolder::create(file.path(), "cluster").unwrap_err();
        assert!(error.to_string().starts_with("could not write"), "{error}");
    }
}
