//! Checkpoints of formed clusters in the cache: finding, restoring, taking and pruning them.
//!
//! They share a shelf with all other checkpoints. The cache folder `formed` holds their metadata: a
//! pointer for each key, a list of checkpoints for each test, and a history for each script.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant, SystemTime},
};

use mvm_machine_core::{
    cache::{Cache, ContentKey, Workspace},
    files::{self, FileError},
};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;

use super::key::cluster_key;
use crate::{
    checkpoint::{self, CHECKPOINTS, Checkpoint, CheckpointError, CheckpointLabel, blocking},
    event::Event,
    lab::StartBy,
    scenario::{Failure, Outcome, Run},
};

const METADATA_FOLDER: &str = "formed";
/// Checkpoints of one test with the same workload inputs: enough to switch between a version with a
/// bug and one without.
const VERSIONS_MAX: usize = 2;
/// An agent refuses a checkpoint until it has seen the end of the connections that the workload has
/// just closed.
const AGENT_IDLE_TIMEOUT: Duration = Duration::from_secs(3);
const AGENT_IDLE_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The checkpoints of one cluster, by the inputs of the workload.
pub struct ClusterStore {
    cache: Cache,
    script: Option<PathBuf>,
    pub(super) key: ContentKey,
}

impl ClusterStore {
    /// Computes the cluster's key. Returns `None` with `--cold`, and after a warning if an input
    /// cannot be read.
    pub async fn open(run: &Run, script: Option<&Path>) -> Option<ClusterStore> {
        // A deterministic run forms its own cluster, from its own seed.
        if run.lab.common.start == StartBy::ColdBoot || mvm_clock::is_simulated() {
            return None;
        }
        let script = script.map(Path::to_owned);
        let key = current_key(run, script.clone()).await;
        let key = key.inspect_err(|error| warn(run, "look up", error)).ok()?;
        Some(ClusterStore::with_key(run, script, key))
    }

    pub(super) fn with_key(run: &Run, script: Option<PathBuf>, key: ContentKey) -> ClusterStore {
        let cache = run.lab.cache().clone();
        ClusterStore { cache, script, key }
    }

    /// Waits until no other run forms this cluster, and makes others wait while the returned guard
    /// lives.
    pub async fn turn(&self, inputs: &str) -> Option<Workspace> {
        let (cache, key) = (self.cache.clone(), self.key_of("turn", inputs));
        let (sender, receiver) = tokio::sync::oneshot::channel();
        // Use a plain thread: the runtime of an interrupted run would wait for a blocking task.
        let waiter = move || drop(sender.send(cache.workspace(CHECKPOINTS, &key)));
        // Without the lock, two runs may form the cluster at once, which is only slower.
        std::thread::Builder::new().spawn(waiter).ok()?;
        receiver.await.ok()?.ok()
    }

    /// Opens the checkpoint for `inputs`, and warns if it is damaged.
    pub async fn find(&self, run: &Run, inputs: &str) -> Option<Arc<Checkpoint>> {
        let (environment, label) = (Arc::clone(&run.lab.common.environment), self.label(inputs));
        match blocking(move || checkpoint::find(&environment, &label)).await {
            Ok(found) => found.map(Arc::new),
            Err(error) => {
                warn(run, "use", &error);
                self.forget(inputs);
                None
            }
        }
    }

    /// Restores a checkpoint into machines that have never run. If that fails, it warns and leaves
    /// them as they were.
    pub async fn restore(&self, run: &Run, inputs: &str, checkpoint: Arc<Checkpoint>) -> bool {
        if let Err(error) = run.lab.restore_unused(&checkpoint).await {
            warn(run, "restore", &error);
            self.forget(inputs);
            return false;
        }
        self.mark_used(run, inputs);
        true
    }

    /// Takes the checkpoint for `inputs`. Returns false, after a note or a warning, if it cannot.
    ///
    /// # Errors
    ///
    /// If a machine did not continue.
    pub async fn keep(&self, run: &Run, inputs: &str, attachment: Value) -> Outcome<bool> {
        let key = current_key(run, self.script.clone()).await;
        let has_changed = !key.is_ok_and(|key| key == self.key);
        let why = has_changed.then_some("a file of the test has changed during the run");
        if let Some(why) = why.or_else(|| uncacheable_reason(run)) {
            run.note(format!("the formed cluster is not cached: {why}"));
            return Ok(false);
        }
        let label = CheckpointLabel {
            attachment,
            ..self.label(inputs)
        };
        match take_when_idle(run, &label).await {
            Ok(key) => {
                self.mark_used(run, inputs);
                let (cache, list) = (self.cache.clone(), self.list(run, inputs));
                blocking(move || prune(&cache, &list, key)).await;
                return Ok(true);
            }
            Err(CheckpointError::Busy { machine, .. }) => run.note(format!(
                "the formed cluster is not cached: a command or connection is still open on {machine}"
            )),
            Err(error @ (CheckpointError::Resume { .. } | CheckpointError::Reconnect { .. })) => {
                return Err(Failure::from(error));
            }
            Err(error) => warn(run, "take", &error),
        }
        Ok(false)
    }

    /// Keeps later runs from finding the checkpoint for `inputs`. Pruning removes it.
    pub fn forget(&self, inputs: &str) {
        // The pointer may not exist.
        let _ = fs::remove_file(self.label(inputs).pointer);
    }

    /// Reads the script's history from earlier runs.
    pub fn read_history<T: DeserializeOwned + Default>(&self) -> T {
        read(&self.file(&self.key, "history"))
    }

    /// Stores the value that [`ClusterStore::read_history`] returns.
    pub fn write_history(&self, history: &impl Serialize) {
        write(&self.file(&self.key, "history"), history);
    }

    fn mark_used(&self, run: &Run, inputs: &str) {
        let pointer = self.label(inputs).pointer;
        // If this fails, the pointer is only removed too early.
        let _ = File::open(&pointer).and_then(|file| file.set_modified(SystemTime::now()));
        *run.formed.used.lock() = Some((inputs.to_owned(), pointer));
    }

    fn label(&self, inputs: &str) -> CheckpointLabel {
        CheckpointLabel {
            name: "formed".to_owned(),
            pointer: self.file(&self.key_of("pointer", inputs), "pointer"),
            attachment: Value::Null,
        }
    }

    /// The file that lists the checkpoints of all versions of the run's test.
    fn list(&self, run: &Run, inputs: &str) -> PathBuf {
        let key = ContentKey::of("test").text(&run.formed.test).text(inputs);
        let key = key.number(self.script.is_some().into());
        self.file(&key.finish(), "list")
    }

    fn key_of(&self, sort: &str, inputs: &str) -> ContentKey {
        ContentKey::of(sort).key(&self.key).text(inputs).finish()
    }

    fn file(&self, key: &ContentKey, extension: &str) -> PathBuf {
        let folder = self.cache.root().join(METADATA_FOLDER);
        folder.join(format!("{key}.{extension}"))
    }
}

/// Returns why the cluster, as it is now, depends on something that no checkpoint or key covers.
pub fn uncacheable_reason(run: &Run) -> Option<&'static str> {
    let shared = fs::read_dir(run.folder.shared());
    let mut machines = run.lab.machines_and_routers();
    if machines.any(|machine| machine.member().config.has_uplink()) {
        Some("a machine has a gateway to the host's network or the internet")
    } else if !run.lab.faults().is_empty() {
        Some("a fault is in force")
    } else if run.properties().violation().is_some() {
        Some("a property is violated")
    } else if shared.is_ok_and(|mut entries| entries.next().is_some()) {
        Some("the shared directory is in use")
    } else if run.control.as_ref().is_some_and(|it| it.was_attached()) {
        Some("a terminal was attached to a machine")
    } else {
        None
    }
}

async fn current_key(run: &Run, script: Option<PathBuf>) -> Result<ContentKey, FileError> {
    let (common, topology) = (Arc::clone(&run.lab.common), run.lab.topology.clone());
    blocking(move || cluster_key(&common, &topology, script.as_deref())).await
}

async fn take_when_idle(run: &Run, label: &CheckpointLabel) -> Result<ContentKey, CheckpointError> {
    let began = Instant::now();
    loop {
        match run.lab.checkpoint_as(label).await {
            Err(CheckpointError::Busy { .. }) if began.elapsed() < AGENT_IDLE_TIMEOUT => {
                tokio::time::sleep(AGENT_IDLE_POLL_INTERVAL).await;
            }
            taken => return taken,
        }
    }
}

/// Adds a checkpoint to a test's list, and removes the least recently used ones of the list.
/// Blocks.
fn prune(cache: &Cache, list: &Path, new: ContentKey) {
    let listed: Vec<ContentKey> = read(list);
    let entries = cache.entries(&[CHECKPOINTS]).into_iter().rev();
    let older = entries.filter(|entry| listed.contains(&entry.key));
    let mut kept = vec![new];
    for entry in older {
        // A checkpoint in use stays listed, so that a later prune removes it.
        if kept.len() < VERSIONS_MAX || !cache.remove(CHECKPOINTS, &entry.key) {
            kept.push(entry.key);
        }
    }
    write(list, &kept);
    remove_unused_files(&cache.root().join(METADATA_FOLDER));
}

/// Removes metadata files older than the expiry of unused checkpoints. Failures only waste space.
fn remove_unused_files(folder: &Path) {
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        let modified = entry.metadata().and_then(|metadata| metadata.modified());
        let age = modified.ok().and_then(|modified| modified.elapsed().ok());
        if age
            .zip(CHECKPOINTS.unused_max)
            .is_some_and(|(age, max)| age > max)
        {
            let _ = fs::remove_file(entry.path());
        }
    }
}

fn read<T: DeserializeOwned + Default>(file: &Path) -> T {
    serde_json::from_slice(&fs::read(file).unwrap_or_default()).unwrap_or_default()
}

fn write(file: &Path, value: &impl Serialize) {
    let json = serde_json::to_vec(value).expect("lists and histories serialize");
    if let Err(error) = files::replace(file, &json) {
        tracing::warn!(%error, "could not write to the cache");
    }
}

fn warn(run: &Run, verb: &str, error: &dyn std::error::Error) {
    run.recorder.record(Event::Warning {
        text: format!("could not {verb} the checkpoint of the formed cluster: {error}"),
    });
}
