//! The source of a run's inputs, and their handling from its beginning to its verdict.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::{Path, PathBuf},
    sync::Arc,
    time::SystemTime,
};

use mvm_inputs::{Entry, FileTree, Index};
use mvm_text::{listed, quoted};
use mvm_topology::Member;
use parking_lot::Mutex;

use super::{
    capture::{Capture, resolve, resolve_parent},
    keep::keep,
    manifest::{Kept, Manifest, TestFiles, has_content, is_of_git},
    recorded::{Reader, RecordedInputs},
};
use crate::environment::{Environment, RecordedHost, named_versions};

/// The number of inputs that a warning names.
const NAMES_MAX: usize = 5;

/// The source of a run's files, kernel and images.
#[derive(Clone, Default)]
pub enum Inputs {
    /// The host's, which the run does not keep.
    #[default]
    None,
    /// The host's, which the run keeps if it fails or is unknown.
    Live {
        /// The test.
        test: Arc<TestFiles>,
        /// The directory of the run that this one repeats, whose inputs it compares with its own.
        original: Option<PathBuf>,
    },
    /// Those that an earlier run has kept.
    Recorded(Arc<RecordedInputs>),
}

impl Inputs {
    pub(crate) fn recorded_host(&self) -> Option<Arc<RecordedHost>> {
        match self {
            Inputs::Recorded(recorded) => Some(Arc::clone(&recorded.host)),
            Inputs::None | Inputs::Live { .. } => None,
        }
    }
}

/// The inputs of one run. All methods block.
pub(crate) struct RunInputs {
    inputs: Inputs,
    folder: PathBuf,
    began: SystemTime,
    capture: Mutex<Option<Capture>>,
}

impl RunInputs {
    /// Writes the index of recorded inputs at once, so that even a killed run stays untrusted.
    pub(crate) fn new(inputs: Inputs, folder: &Path) -> io::Result<RunInputs> {
        if let Inputs::Recorded(recorded) = &inputs {
            recorded.index.write(folder)?;
        }
        Ok(RunInputs {
            inputs,
            folder: folder.to_owned(),
            began: SystemTime::now(),
            capture: Mutex::default(),
        })
    }

    /// Reads the test's files. Returns a warning if they differ from those of the original run.
    pub(crate) fn begin(
        &self,
        environment: &Environment,
        members: &BTreeMap<String, Member>,
    ) -> Option<String> {
        let Inputs::Live { test, original } = &self.inputs else {
            return None;
        };
        let versions = named_versions(members);
        let containers = versions
            .iter()
            .filter_map(|(_, it)| it.config.container.as_ref());
        let rules = environment.copy_rules(&self.folder, containers);
        let mut capture = self.capture.lock();
        let now = capture.insert(Capture::of((**test).clone(), rules));
        let (cache, index) = (&environment.cache, Index::read(original.as_ref()?).ok()??);
        let then: Manifest = Reader::new(cache, &index, false).manifest().ok()?;
        let mut changed = BTreeSet::new();
        for (path, (_, kept)) in then.sources.iter().chain(&then.copies) {
            let name = path.strip_prefix(then.test.directory()).unwrap_or(path);
            let path = now.test.directory().join(name);
            // A script may have made a file elsewhere for itself.
            if let Kept::File(Some(blob)) = kept
                && (name.is_relative() || path.exists())
                && !is_of_git(name)
                && !has_content(cache, &path, blob)
            {
                changed.insert(format!("the file {}", name.display()));
            }
        }
        if now.copies.len() != then.copies.len() {
            changed.insert("the number of copied files".to_owned());
        }
        if !has_content(cache, environment.kernel.elf(), &then.machines.kernel.1) {
            changed.insert("the kernel".to_owned());
        }
        for (name, member) in versions {
            let (image, container) = (
                environment.image(&member.image),
                environment.container(&member.image),
            );
            let kept = then.machines.images.get(&name);
            let kept = kept.map(|it| (it.key.key(), it.container.as_ref().map(|it| &it.config)));
            if kept != Some((&image.key, container.map(|it| &it.config))) {
                changed.insert(format!("the programs or the image of {name}"));
            }
        }
        let changed = some_of(Vec::from_iter(changed))?;
        Some(format!(
            "today's inputs differ from the recorded ones: {changed}; `mvm-ci replay --recorded` uses those"
        ))
    }

    /// Returns what the clients of the recorded run saw.
    pub(crate) fn recorded_client_files(&self) -> Option<&FileTree> {
        match &self.inputs {
            Inputs::Recorded(recorded) => Some(&recorded.host.clients),
            Inputs::None | Inputs::Live { .. } => None,
        }
    }

    /// See [`Run::host_file`](crate::scenario::Run::host_file).
    pub(crate) fn host_file(&self, path: &Path) -> PathBuf {
        if let Some(capture) = &mut *self.capture.lock() {
            capture.add_source(&resolve_parent(path));
        }
        match &self.inputs {
            Inputs::Recorded(recorded) if !self.is_new(path) => {
                let kept = recorded.find(&resolve_parent(path));
                self.note_opened(kept.as_deref().unwrap_or(path));
                kept
            }
            Inputs::None | Inputs::Live { .. } | Inputs::Recorded(_) => None,
        }
        .unwrap_or_else(|| path.to_owned())
    }

    /// See [`Run::note_opened`](crate::scenario::Run::note_opened).
    pub(crate) fn note_opened(&self, path: &Path) {
        let path = resolve_parent(path);
        if !path.exists() || self.is_new(&path) {
            return;
        }
        if let Some(capture) = &mut *self.capture.lock() {
            capture.add_opened(&path);
        } else if let Inputs::Recorded(recorded) = &self.inputs
            && !resolve(&path).starts_with(resolve(recorded.tree.path()))
        {
            let key = |path: &Path| recorded.host.cache.file_key(path).ok();
            if recorded
                .find(&path)
                .is_none_or(|kept| key(&kept) != key(&path))
            {
                warn_of_todays(quoted(resolve(&path).display()).to_string());
            }
        }
    }

    /// Warns if the clients of a deterministic run have opened a file that its record lacks.
    pub(crate) fn note_client_file(&self, path: &Path, entry: &Entry) {
        if let Some(recorded) = self.recorded_client_files()
            && entry.blob().is_some()
            && entry.blob() != recorded.get(path).and_then(Entry::blob)
            && !path.starts_with("/usr/lib")
        {
            warn_of_todays(quoted(path.display()).to_string());
        }
    }

    /// Warns that a record cannot confine a client on the host.
    pub(crate) fn note_host_client(&self) {
        if let Inputs::Recorded(_) = self.inputs {
            warn_of_todays(
                "files where its client opens an absolute path, or one that inputs.json lacks"
                    .into(),
            );
        }
    }

    /// Returns whether a file is the script's own work.
    fn is_new(&self, path: &Path) -> bool {
        let modified = path.metadata().and_then(|metadata| metadata.modified());
        modified.is_ok_and(|time| time > self.began)
    }

    /// Keeps the host's inputs. Returns a warning if any were not kept.
    pub(crate) fn keep(
        &self,
        environment: &Environment,
        members: &BTreeMap<String, Member>,
        clients: Option<FileTree>,
    ) -> Option<String> {
        let capture = self.capture.lock().take()?;
        let index = keep(&capture, environment, members, clients);
        let why = match index.and_then(|index| index.write(&self.folder).map(|()| index)) {
            Ok(index) => some_of(index.left_out)?,
            Err(error) => error.to_string(),
        };
        Some(format!("could not keep all inputs of this run: {why}"))
    }
}

/// Warns once for each command, since those that make many runs do not show their events.
fn warn_of_todays(files: String) {
    static WARNED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    let mut warned = WARNED.lock();
    if warned.len() < NAMES_MAX && !warned.contains(&files) {
        tracing::warn!("despite its recorded inputs, this run reads today's {files}");
        warned.insert(files);
    }
}

fn some_of(mut names: Vec<String>) -> Option<String> {
    let more = names.split_off(names.len().min(NAMES_MAX)).len();
    names.extend((more > 0).then(|| format!("{more} more")));
    (!names.is_empty()).then(|| listed(names))
}
