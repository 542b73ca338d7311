//! Records the inputs and steps of a deterministic run, and checks that a replay matches them.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{BufReader, BufWriter},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use mvm_inputs::{Entry, FileTree};
use mvm_machine_core::{
    cache::{Cache, ContentKey},
    files::FileError,
    image::Image,
    stepping::{Conductor, Trace},
};
use mvm_topology::{GuestContent, Topology};
use mvm_verdict::{Code, Conclusion, Verdict};
use parking_lot::Mutex;

use super::{
    Plan,
    record::{RunEnd, SimulationRecord, VERSION},
    trace::{STEPS, StepLog, format_virtual_time},
};
use crate::{
    client_setup::{ClientSetup, VARIABLES},
    container::content_key,
    environment::{Environment, named_versions},
    event::{Event, Recorder},
    failure::{Failure, Outcome},
    machine::Common,
    run_folder::{RunFolder, RunFolderError},
    seed::Seed,
};

/// The maximum number of differing inputs to report.
const INPUTS_SHOWN: usize = 5;

/// A shared handle that records a deterministic run and compares it with the original.
#[derive(Clone)]
pub(crate) struct ReplayTracker {
    state: Arc<Mutex<TrackerState>>,
    conductor: Conductor,
}

struct TrackerState {
    record: SimulationRecord,
    steps: StepLog<BufWriter<File>, BufReader<File>>,
    original: Option<SimulationRecord>,
    /// The inputs that differ from the original's.
    changed: Vec<String>,
    files: Vec<PathBuf>,
    client_files: FileTree,
    folder: PathBuf,
    recorder: Recorder,
}

/// Receives each step from the conductor.
struct StepTracer(Arc<Mutex<TrackerState>>);

impl Trace for StepTracer {
    fn step(&mut self, machine: &str, at: Duration, hash: &[u8; 32]) {
        let state = &mut *self.0.lock();
        if let Some(divergence) = state.steps.add(machine, at, hash) {
            let text = format!("this replay is not exact: {divergence}");
            state.recorder.record(Event::Warning { text });
        }
    }
}

impl ReplayTracker {
    /// Starts recording into `folder`.
    ///
    /// # Panics
    ///
    /// Panics if the thread is not on virtual time.
    pub(crate) fn begin(
        plan: Plan,
        seed: Seed,
        folder: &RunFolder,
        recorder: &Recorder,
    ) -> Result<ReplayTracker, RunFolderError> {
        let conductor = Conductor::current().expect("a plan is run on virtual time");
        let failed = |path: &Path| {
            let path = path.to_owned();
            |source| RunFolderError { path, source }
        };
        let path = folder.path().join(STEPS);
        let file = File::create(&path).map_err(failed(&path))?;
        let earlier = plan
            .original
            .as_ref()
            .map(|original| File::open(&original.steps).map_err(failed(&original.steps)));
        let is_older = plan
            .original
            .as_ref()
            .is_some_and(|original| original.record.version < VERSION);
        let state = Arc::new(Mutex::new(TrackerState {
            record: SimulationRecord {
                version: VERSION,
                seed: seed.0,
                test: plan.test,
                path: plan.path,
                applied_ns: Vec::new(),
                resumed: false,
                client_setup: None,
                inputs: BTreeMap::new(),
                machines: BTreeMap::new(),
                end: None,
                exact: None,
            },
            steps: StepLog::new(
                BufWriter::new(file),
                earlier.transpose()?.map(BufReader::new),
            ),
            original: plan.original.map(|original| original.record),
            changed: Vec::new(),
            files: plan.files,
            client_files: FileTree::new(),
            folder: folder.path().to_owned(),
            recorder: recorder.clone(),
        }));
        conductor.trace(StepTracer(Arc::clone(&state)));
        let text = "deterministic run: all times are virtual".to_owned();
        recorder.record(Event::Note { text });
        if is_older {
            state
                .lock()
                .note_change("the way in which the original's older mvm-ci drew random numbers");
        }
        Ok(ReplayTracker { state, conductor })
    }

    /// Records the hash of an input. A replay warns if it differs from the original's.
    pub(crate) fn note(&self, name: String, hash: &ContentKey) {
        self.conductor.note_input(&name, hash.as_str());
        let state = &mut *self.state.lock();
        let hash = hash.as_str().to_owned();
        if state.record.inputs.contains_key(&name) {
            return;
        }
        // After a divergence, programs may open files that the original did not.
        let is_new = state.steps.divergence.is_none() && state.changed.is_empty();
        if let Some(original) = &state.original
            && original
                .inputs
                .get(&name)
                .map_or(is_new && original.end.is_some(), |before| *before != hash)
        {
            state.note_change(&name);
        }
        state.record.inputs.insert(name, hash);
    }

    /// Records how the client program starts.
    pub(crate) fn note_client_setup(&self, setup: &ClientSetup) {
        for name in VARIABLES {
            let value = setup.variables.get(name).into_iter();
            let hash = value.fold(ContentKey::of("variable"), |key, value| key.text(value));
            self.note(format!("the variable {name}"), &hash.finish());
        }
        let words = setup.command.iter().map(String::as_bytes);
        let paths = words.chain([setup.directory.as_os_str().as_encoded_bytes()]);
        let hash = paths.fold(ContentKey::of("paths"), |key, word| key.bytes(word));
        let name = "the path of the client or of its directory".to_owned();
        self.note(name, &hash.finish());
        self.state.lock().record.client_setup = Some(setup.clone());
    }

    /// Records what clients found at `path`.
    pub(crate) fn note_client_file(&self, path: PathBuf, entry: Entry) {
        let shown = path.display();
        if let Some(blob) = entry.blob() {
            self.note(format!("the file {shown}"), blob.key());
        } else if let Entry::Listing(names) = &entry {
            let names = names.keys().map(String::as_bytes);
            let hash = names.fold(ContentKey::of("names"), |key, name| key.bytes(name));
            self.note(format!("the list of files in {shown}"), &hash.finish());
        }
        let state = &mut *self.state.lock();
        match (&entry, &mut state.record.client_setup) {
            (Entry::Directory, Some(setup)) => _ = setup.visited.insert(path.clone()),
            (Entry::File { mode, .. }, Some(setup)) => _ = setup.modes.insert(path.clone(), *mode),
            _ => {}
        }
        state.client_files.insert(path, entry);
    }

    /// Returns all that clients have seen. A run that resumes a saved state has served the earlier
    /// requests again, from the tape.
    pub(crate) fn client_files(&self) -> FileTree {
        self.state.lock().client_files.clone()
    }

    /// Records QEMU, the kernel, the images, this program and the test's files.
    pub(crate) async fn note_environment(
        &self,
        environment: &Environment,
        topology: &Topology,
    ) -> Outcome {
        let mut inputs = vec![
            ("QEMU".to_owned(), vec![environment.qemu.clone()]),
            (
                "the kernel".to_owned(),
                vec![environment.kernel.elf().to_owned()],
            ),
            ("mvm-ci".to_owned(), Vec::from_iter(std::env::current_exe())),
        ];
        self.note("mke2fs".to_owned(), &environment.mke2fs_key());
        for file in std::mem::take(&mut self.state.lock().files) {
            let name = file.file_name().unwrap_or_default().to_string_lossy();
            let name = format!("the file {name}");
            // Compose files in several folders may have one name.
            match inputs.iter_mut().find(|(known, _)| *known == name) {
                Some((_, files)) => files.push(file),
                None => inputs.push((name, vec![file])),
            }
        }
        let members = topology
            .members()
            .map_err(|error| Failure::trouble(&error))?;
        for (name, member) in named_versions(&members) {
            inputs.push((
                format!("the image of {name}"),
                files_of(environment.image(&member.image)),
            ));
            for (path, file) in &member.config.provision.files {
                if let GuestContent::Host(host) = &file.content {
                    inputs.push((format!("the file {path} of {name}"), vec![host.clone()]));
                }
            }
        }
        self.note_files(&environment.cache, inputs).await?;
        let state = self.state.lock();
        state
            .record
            .write(&state.folder)
            .map_err(|error| Failure::trouble(&error))
    }

    /// Records the environment variables and bind mounts of containers.
    pub(crate) async fn note_containers(&self, common: &Common) -> Outcome {
        for (name, member) in named_versions(&common.members) {
            let Some(container) = member.config.container.clone() else {
                continue;
            };
            let variables = (&member.config.provision.environment, &container.environment);
            let variables = serde_json::to_string(&variables).expect("strings serialize");
            let hash = ContentKey::of("variables").text(&variables).finish();
            self.note(format!("the environment of {name}"), &hash);
            let (cache, rules) = (
                common.environment.cache.clone(),
                common.copy_rules(&container),
            );
            let bytes_max = member.data_disk_bytes().unwrap_or_default();
            let hash =
                mvm_clock::blocking(move || content_key(&cache, &container, &rules, bytes_max));
            let hash = hash.await.map_err(|error| Failure::trouble(&error))?;
            let hash = hash.map_err(|error| Failure::trouble(&error))?;
            self.note(format!("a bind mount of {name}"), &hash);
        }
        Ok(())
    }

    /// Records inputs that consist of files.
    pub(crate) async fn note_files(
        &self,
        cache: &Cache,
        inputs: Vec<(String, Vec<PathBuf>)>,
    ) -> Outcome {
        let cache = cache.clone();
        let hash = move |(name, files): (String, Vec<PathBuf>)| {
            let key = match &files[..] {
                [file] => cache.file_key(file)?,
                _ => files
                    .iter()
                    .try_fold(ContentKey::of("files"), |key, file| {
                        Ok::<_, FileError>(key.key(&cache.file_key(file)?))
                    })?
                    .finish(),
            };
            Ok((name, key))
        };
        let hashed = mvm_clock::blocking(move || inputs.into_iter().map(hash).collect()).await;
        let hashed: Result<Vec<_>, FileError> = hashed.map_err(|error| Failure::trouble(&error))?;
        for (name, key) in hashed.map_err(|error| Failure::trouble(&error))? {
            self.note(name, &key);
        }
        Ok(())
    }

    /// Waits until the run reaches its stop time, and reports whether the replay is exact so far.
    pub(crate) async fn stopped(&self) {
        self.conductor.released().await;
        let state = self.state.lock();
        let so_far = state
            .difference()
            .map_or("exact so far".to_owned(), |why| format!("not exact: {why}"));
        let at = format_virtual_time(self.conductor.elapsed());
        state.note(format!("the replay has stopped at {at}, {so_far}"));
        state.note("script, clients and faults stay as they are; the machines run only while a shell is open".to_owned());
    }

    /// Describes the differences from the original so far.
    pub(crate) fn difference(&self) -> Option<String> {
        let state = self.state.lock();
        let ends_differently = state.record.exact == Some(false);
        let end = ends_differently.then(|| "the original ended differently".to_owned());
        state.difference().or(end)
    }

    /// Completes the record. Fails for a passing replay that diverged, since it proves nothing
    /// about the original.
    pub(crate) fn conclude(&self, conclusion: &Conclusion) -> Outcome {
        let verdict = conclusion.verdict();
        let (hashes, elapsed) = (self.conductor.hashes(), self.conductor.elapsed());
        let state = &mut *self.state.lock();
        let nanoseconds = |time: Duration| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        state.record.applied_ns = self
            .conductor
            .change_times()
            .into_iter()
            .map(nanoseconds)
            .collect();
        state.record.resumed = self.conductor.was_resumed();
        let hex = |hash: &[u8]| String::from_iter(hash.iter().map(|byte| format!("{byte:02x}")));
        state.record.machines = hashes
            .iter()
            .map(|(name, hash)| (name.clone(), hex(hash)))
            .collect();
        state.record.end = Some(RunEnd {
            at_ns: nanoseconds(elapsed),
            verdict: verdict.word().to_owned(),
            failure: conclusion.message().map(failure_summary),
        });
        let hashes = hashes
            .iter()
            .map(|(name, hash)| format!("{name} {}", hex(&hash[..6])));
        if !state.record.machines.is_empty() {
            state.note(format!(
                "running hashes: {}",
                Vec::from_iter(hashes).join(", ")
            ));
        }
        let mut outcome = Ok(());
        if state.original.is_some() && verdict != Verdict::Interrupted {
            outcome = state.compare(verdict);
        }
        let flushed = state.steps.flush().map_err(|source| RunFolderError {
            path: state.folder.join(STEPS),
            source,
        });
        if let Err(error) = flushed.and_then(|()| state.record.write(&state.folder)) {
            let text = format!("this run cannot be replayed: {error}");
            state.recorder.record(Event::Warning { text });
        }
        outcome
    }
}

impl TrackerState {
    fn note(&self, text: String) {
        self.recorder.record(Event::Note { text });
    }

    fn note_change(&mut self, input: &str) {
        if self.changed.len() < INPUTS_SHOWN {
            let text = format!("this is not the same run as the original: {input} differs");
            self.recorder.record(Event::Warning { text });
        }
        self.changed.push(input.to_owned());
    }

    fn compare(&mut self, verdict: Verdict) -> Outcome {
        self.steps.end();
        let end = self
            .original
            .as_ref()
            .and_then(|original| original.end.as_ref());
        let has_same_course = self.steps.divergence.is_none() && end == self.record.end.as_ref();
        let difference = self.difference().or_else(|| {
            let how = end.map_or("was killed".to_owned(), |end| {
                let failure = end.failure.as_ref().map(|line| format!(" ({line})"));
                format!(
                    "ended at {} as {}{}",
                    format_virtual_time(Duration::from_nanos(end.at_ns)),
                    end.verdict,
                    failure.unwrap_or_default()
                )
            });
            (!has_same_course).then(|| format!("the original {how}"))
        });
        self.record.exact = Some(difference.is_none());
        let Some(why) = difference else {
            self.note(
                "the replay is exact: every machine took the same steps as in the original"
                    .to_owned(),
            );
            return Ok(());
        };
        self.note(if has_same_course {
format!("this is not the same run as the original: {why}; its machines took the same steps nevertheless")
} else {
format!("the replay is not exact: {why}")
});
        if verdict == Verdict::Passed && !has_same_course {
            let message = format!("the test passed, but in another run than the original: {why}");
            return Err(Failure::new(Code::ReplayDiverged, message));
        }
        Ok(())
    }

    /// Describes the differences between the replay and the original so far.
    fn difference(&self) -> Option<String> {
        let inputs = self
            .changed
            .iter()
            .take(INPUTS_SHOWN)
            .map(|name| format!("{name} differs"));
        let steps = self.steps.divergence.as_ref().map(ToString::to_string);
        let all = Vec::from_iter(inputs.chain(steps));
        (!all.is_empty()).then(|| all.join("; "))
    }
}

/// Waits until a run has left the tape that leads to its saved state.
pub(crate) async fn mismatch() -> Failure {
    let Some(conductor) = Conductor::current() else {
        return std::future::pending().await;
    };
    Failure::new(Code::ReplayDiverged, conductor.mismatch().await)
}

fn failure_summary(message: String) -> String {
    let words = message
        .trim_end()
        .lines()
        .last()
        .unwrap_or_default()
        .split_whitespace();
    Vec::from_iter(words.filter(|word| !word.contains('/'))).join(" ")
}

pub(crate) fn files_of(image: &Image) -> Vec<PathBuf> {
    let disks = image.shared.iter().chain(&image.root);
    Vec::from_iter(disks.chain([&image.initramfs]).cloned())
}
