//! The record of a preparation, and the rules for which requests may be in it.

use std::{
    io,
    os::unix::{ffi::OsStrExt, fs::PermissionsExt},
    path::{Path, PathBuf},
};

use mvm_fault_core::{Fault, FaultId};
use mvm_lab_core::checkpoint::{self, Checkpoint, blocking};
use mvm_machine_core::cache::{Cache, ContentKey, KeyBuilder};
use serde::{Deserialize, Serialize};

use crate::wire::{MachineVerb, NetworkVerb, RequestResult, ScriptRequest, TestVerb};

/// A script's requests with their responses, and the state of its session at the checkpoint.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct PreparationRecord {
    pub(super) exchanges: Vec<Exchange>,
    /// The subtests around the call of the workload, outermost first.
    pub(super) subtests: Vec<String>,
    /// In the order of the machines' names.
    pub(super) consoles: Vec<ConsoleRecord>,
    /// The script may hold faults up to this one.
    pub(super) last_fault: Option<FaultId>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Exchange {
    pub(super) request: ContentKey,
    /// `None` while the request is under way, and if it was cancelled.
    pub(super) response: Option<RequestResult>,
}

/// A machine's console, in which a script may hold a position or look for earlier lines.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct ConsoleRecord {
    pub(super) lines: Vec<String>,
    /// The first line of the machine's last start.
    pub(super) start: usize,
}

impl PreparationRecord {
    pub(super) fn of(checkpoint: &Checkpoint) -> Option<PreparationRecord> {
        PreparationRecord::deserialize(checkpoint::attachment(checkpoint)).ok()
    }

    /// Returns the key of all requests.
    pub(super) fn requests(&self) -> ContentKey {
        let requests = self.exchanges.iter().map(|exchange| &exchange.request);
        let key = requests.fold(ContentKey::of("requests"), KeyBuilder::key);
        key.finish()
    }
}

/// The treatment of a request in recordings and replays.
pub(super) enum RequestRole<'a> {
    /// Needs no machine, and also runs in a replay.
    Live,
    /// Only logs, and may differ between runs. A replay drops it.
    Log,
    /// All its effects are in the checkpoint. It may read a file or folder of the host.
    Recorded(Option<PathBuf>),
    /// A checkpoint cannot replace it. The string continues "the script ...".
    Uncacheable(&'a str),
}

/// Classifies a request. There is no wildcard for verbs, so that each new one needs a decision.
pub(super) fn role(ask: &ScriptRequest) -> RequestRole<'_> {
    match ask {
        ScriptRequest::Machine(_, verb) => machine_role(verb),
        ScriptRequest::Network(NetworkVerb::Capture { .. } | NetworkVerb::StopCapture { .. }) => {
            RequestRole::Uncacheable("captures packets")
        }
        ScriptRequest::Test(
            TestVerb::Hello
            | TestVerb::AtBreakpoint(_)
            | TestVerb::LogConsoles { .. }
            | TestVerb::Imported { .. }
            | TestVerb::Finished { .. },
        )
        | ScriptRequest::Workload(_) => RequestRole::Live,
        ScriptRequest::Test(TestVerb::Log { .. }) => RequestRole::Log,
        ScriptRequest::Test(TestVerb::Uncacheable { why }) => RequestRole::Uncacheable(why),
        ScriptRequest::Test(TestVerb::SubtestEnded { error: Some(_), .. }) => {
            RequestRole::Uncacheable("continues after a failed subtest")
        }
        ScriptRequest::Test(
            TestVerb::SubtestBegan { .. } | TestVerb::SubtestEnded { .. } | TestVerb::Sleep(_),
        )
        | ScriptRequest::Network(
            NetworkVerb::Heal { .. } | NetworkVerb::Clear { .. } | NetworkVerb::Status,
        )
        | ScriptRequest::Inject(Fault::RestartService { .. } | Fault::Kill { .. })
        | ScriptRequest::Revert(_)
        | ScriptRequest::Faults => RequestRole::Recorded(None),
        // Many faults depend on the run's seed, and a run must not pass with those of an earlier
        // run.
        ScriptRequest::Inject(_) => RequestRole::Uncacheable(INJECTS),
    }
}

const INJECTS: &str = "injects a fault";

fn machine_role(verb: &MachineVerb) -> RequestRole<'static> {
    use MachineVerb as Verb;
    match verb {
        Verb::CopyFromHost { source, .. } => RequestRole::Recorded(Some(source.into())),
        Verb::CopyFromMachine { .. } | Verb::Core { .. } => {
            RequestRole::Uncacheable("copies files to the host")
        }
        Verb::HoldAt(_) | Verb::WaitForHold { .. } | Verb::ReleaseHold { .. } => {
            RequestRole::Uncacheable(INJECTS)
        }
        Verb::ForwardPort { .. } => RequestRole::Uncacheable("forwards a port"),
        Verb::Crash | Verb::Block { .. } => RequestRole::Uncacheable(INJECTS),
        Verb::Start { allow_reboot: true } | Verb::Forget => {
            RequestRole::Uncacheable("lets a machine restart by itself")
        }
        Verb::Spawn { .. }
        | Verb::Begin { .. }
        | Verb::WaitStarted { .. }
        | Verb::StartedRuns { .. }
        | Verb::StartedOutput { .. }
        | Verb::KillStarted { .. } => RequestRole::Uncacheable("runs a command in the background"),
        Verb::Pid | Verb::Monitor { .. } | Verb::MonitorEvent { .. } => {
            RequestRole::Uncacheable("uses QEMU's process or monitor")
        }
        Verb::AttachCommand { .. } => RequestRole::Uncacheable("attaches a terminal"),
        Verb::Start {
            allow_reboot: false,
        }
        | Verb::Connect
        | Verb::Shutdown
        | Verb::WaitForShutdown { .. }
        | Verb::Reboot
        | Verb::SwitchVersion { .. }
        | Verb::Resume
        | Verb::IsUp
        | Verb::IsBooted
        | Verb::Execute { .. }
        | Verb::WaitUntil { .. }
        | Verb::Systemctl { .. }
        | Verb::WaitUntilHealthy
        | Verb::WaitForUnit { .. }
        | Verb::Unit { .. }
        | Verb::WaitForPort { .. }
        | Verb::Console { .. }
        | Verb::SendConsole { .. }
        | Verb::ClearClock
        | Verb::ClockOffset
        | Verb::ClearDisk { .. } => RequestRole::Recorded(None),
    }
}

/// Returns the key of a request and of the host's files that it copies, or `None` if these cannot
/// be read twice.
pub(super) async fn request_key(
    cache: &Cache,
    request: &str,
    source: Option<PathBuf>,
) -> Option<ContentKey> {
    let key = ContentKey::of("request").text(request);
    let Some(source) = source else {
        return Some(key.finish());
    };
    let cache = cache.clone();
    let key = blocking(move || with_tree(key, &cache, &source)).await;
    key.ok().map(KeyBuilder::finish)
}

/// Adds names, modes and contents, and follows links as the copy does. Blocks.
fn with_tree(key: KeyBuilder, cache: &Cache, path: &Path) -> io::Result<KeyBuilder> {
    let metadata = std::fs::metadata(path)?;
    let key = key.bytes(path.as_os_str().as_bytes());
    let key = key.number(metadata.permissions().mode().into());
    if metadata.is_file() {
        return Ok(key.key(&cache.file_key(path).map_err(io::Error::other)?));
    }
    // This fails for pipes and devices.
    let entries = std::fs::read_dir(path)?.map(|entry| Ok(entry?.path()));
    let mut paths = entries.collect::<io::Result<Vec<_>>>()?;
    paths.sort();
    let mut paths = paths.iter();
    paths.try_fold(key, |key, path| with_tree(key, cache, path))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[tokio::test]
    async fn the_key_of_a_copy_covers_names_modes_and_contents() {
        let folder = tempfile::tempdir().unwrap();
        let cache = Cache::at(folder.path().join("cache")).unwrap();
        let (source, file) = (folder.path().join("a"), folder.path().join("a/b/file"));
        let key = async || request_key(&cache, "copy", Some(source.clone())).await;
        assert_eq!(key().await, None);
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        let changes: [&dyn Fn() -> io::Result<()>; 4] = [
            &|| fs::write(&file, "one"),
            &|| fs::write(&file, "two"),
            &|| fs::set_permissions(&file, fs::Permissions::from_mode(0o700)),
            &|| fs::rename(&file, file.with_file_name("other")),
        ];
        for change in changes {
            let before = key().await.unwrap();
            assert_eq!(key().await.unwrap(), before);
            change().unwrap();
            assert_ne!(key().await.unwrap(), before);
        }
        assert_eq!(
            request_key(&cache, "copy", Some("/dev/null".into())).await,
            None
        );
    }
}
