//! Opens a run or a pack, and loads its test from today's files or from its recorded inputs.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::Arc,
};

use mvm_lab_core::{
    container::images,
    inputs::{InputsError, RecordedInputs},
    runner::{Report, RunOptions},
    seed::Seed,
    simulation::{OriginalRun, Plan},
};
use mvm_text::{listed, quoted};
use mvm_topology::HostAccess;
use mvm_workload_core::{
    record::{Record, RecordError},
    spec::Request,
};

use super::{
    deterministic::{self, RunRecipe},
    latest, pack, run,
    workload::Test,
};
use crate::{
    cli::RunArgs,
    command_error::{CommandError, CommandResult},
    exit_codes::{UNFIT, USAGE},
};

/// The reason why the test of a run is not loaded.
#[derive(Debug, thiserror::Error)]
enum Refusal {
    #[error("could not find the test of the run at {}", quoted(.0.display()))]
    NoTest(PathBuf),
    #[error("could not find the test of the run: it came from a pack")]
    Packed,
    #[error("could not use the recorded inputs: the run has kept none")]
    NoInputs,
    #[error("could not use --kernel: the recorded images need the recorded kernel")]
    Kernel,
    #[error(transparent)]
    Inputs(InputsError),
    #[error("could not run the pack, which is not trusted: it needs {0}")]
    Untrusted(String),
}

impl From<Refusal> for CommandError {
    fn from(error: Refusal) -> Self {
        let is_unfit = matches!(error, Refusal::Inputs(InputsError::Unfit(_)));
        let hint = match error {
            Refusal::NoTest(_) | Refusal::Packed => {
                "--test DIR sets the path of the test on this host"
            }
            Refusal::NoInputs | Refusal::Kernel | Refusal::Inputs(_) => {
                "--test DIR uses today's files instead"
            }
            Refusal::Untrusted(_) => "add --trust if you would run a program from its sender",
        };
        Self::new(if is_unfit { UNFIT } else { USAGE }, error).with_hint(hint)
    }
}

/// The files that a command wants to test.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Files {
    /// Today's. A pack has none without `--test`.
    Current,
    /// The recorded ones if the run still has them, unless `--test` names others.
    Kept,
    /// The recorded ones.
    Recorded,
}

/// How a command opens a run.
pub(super) struct Opening<'a> {
    /// Overrides the recorded path of the test.
    pub(super) test: Option<&'a Path>,
    pub(super) files: Files,
    pub(super) trust: bool,
    pub(super) json: bool,
    /// Selects among the runs of a directory.
    pub(super) fits: fn(&Path) -> bool,
}

/// A run that has ended.
pub(super) struct PastRun {
    pub(super) folder: PathBuf,
    test: Option<PathBuf>,
    recorded: Option<Arc<RecordedInputs>>,
    is_packed: bool,
    is_trusted: bool,
}

impl PastRun {
    /// Opens a run directory, a pack, or the latest failed run of a directory.
    pub(super) fn open(named: &Path, lab: &RunArgs, how: Opening<'_>) -> CommandResult<PastRun> {
        let runs = &lab.runs.runs;
        let fits = |folder: &Path| latest::can_be_replayed(folder) && (how.fits)(folder);
        let folder = latest::run_folder(&pack::unpacked(named, runs)?, runs, how.json, fits)?;
        let is_packed = folder.is_dir() && mvm_inputs::is_untrusted(&folder)?;
        let is_trusted = how.trust || !is_packed;
        let open = || RecordedInputs::open(&folder, is_trusted);
        let recorded = if how.files == Files::Recorded || is_packed && how.test.is_none() {
            Some(open().map_err(Refusal::Inputs)?.ok_or(Refusal::NoInputs)?)
        } else if how.files == Files::Kept && how.test.is_none() && lab.kernel.is_none() {
            open().unwrap_or_else(|error| {
                tracing::warn!("{error}; using today's files");
                None
            })
        } else {
            None
        };
        if recorded.is_some() {
            if lab.kernel.is_some() {
                return Err(Refusal::Kernel.into());
            }
            run::print_text(how.json, "using the run's recorded inputs\n")?;
        }
        Ok(PastRun {
            test: how.test.map(Path::to_owned),
            recorded: recorded.map(Arc::new),
            folder,
            is_packed,
            is_trusted,
        })
    }

    /// Returns the flags with which `replay` tests the same files.
    pub(super) fn words(&self) -> Vec<String> {
        let mut words = match (&self.recorded, &self.test) {
            (Some(_), _) => vec!["--recorded".to_owned()],
            (None, Some(test)) => vec!["--test".to_owned(), test.to_string_lossy().into_owned()],
            (None, None) => Vec::new(),
        };
        words.extend((self.is_packed && self.is_trusted).then(|| "--trust".to_owned()));
        words
    }

    /// Reads its workload.
    pub(super) fn record(&self) -> Result<Record, RecordError> {
        Record::read(&self.folder)
    }

    /// Returns the path of its workload's test on this host.
    pub(super) fn test_path(&self) -> CommandResult<PathBuf> {
        let record = self.record()?;
        self.find_test(record.test.as_ref(), &record.request())
    }

    fn find_test(&self, recorded: &Path, request: &Request) -> CommandResult<PathBuf> {
        let (path, selection) = (self.test.as_deref().unwrap_or(recorded), &request.selection);
        if self.is_packed && self.test.is_none() {
            return Err(Refusal::Packed.into());
        }
        self.permit_files(selection.files.iter().chain(&selection.env_files))?;
        if !mvm_script::topology_file(path).exists() && selection.files.is_empty() {
            return Err(Refusal::NoTest(path.to_owned()).into());
        }
        Ok(path.to_owned())
    }

    /// Loads its test for a normal run, with the faults and clients of `record`.
    pub(super) fn load(&self, record: &Record) -> CommandResult<Test> {
        self.load_with(record, false)
    }

    /// Like [`Self::load`], with a value for [`Request::reaims`].
    pub(super) fn load_with(&self, record: &Record, reaims: bool) -> CommandResult<Test> {
        let request = Request {
            reaims,
            client_setup: record.client_setup.clone().filter(|_| self.is_trusted),
            ..record.request()
        };
        self.load_test(record.test.as_ref(), request, &record.digests, false)
    }

    /// Loads its test for deterministic runs like `original`. `clients` overrides their number.
    pub(super) fn root(
        &self,
        original: &OriginalRun,
        clients: Option<u16>,
    ) -> CommandResult<RunRoot> {
        let mut recipe = RunRecipe::read(original, &self.folder)?;
        recipe.clients = clients.or(recipe.clients);
        if self.recorded.is_none() {
            self.permit_files(&recipe.kernel)?;
        }
        let digests = images::read_digests(&self.folder)?;
        // With recorded inputs, its paths do not lead to this host.
        let is_harmless = self.is_trusted || self.recorded.is_some();
        let request = Request {
            client_setup: original.client_setup().filter(|_| is_harmless).cloned(),
            ..recipe.request()
        };
        Ok(RunRoot {
            test: self.load_test(&recipe.path, request, &digests, true)?,
            recipe,
            seed: original.seed(),
        })
    }

    fn load_test(
        &self,
        path: &Path,
        request: Request,
        digests: &BTreeMap<String, String>,
        is_deterministic: bool,
    ) -> CommandResult<Test> {
        let Some(recorded) = &self.recorded else {
            let path = self.find_test(path, &request)?;
            if !self.is_trusted {
                return Test::load(&path, request, !is_deterministic, &BTreeMap::new());
            }
            let test = Test::load(&path, request, !is_deterministic, digests)?;
            return Ok(test.replaying(&self.folder));
        };
        for definition in &recorded.test().definitions {
            let topology = &definition.topology;
            let mut needs = topology.host_access();
            // Images are recorded, only `up` publishes ports, and deterministic clients are guests.
            needs.retain(|need| match need {
                HostAccess::ImageBuild | HostAccess::PublishedPort => false,
                HostAccess::ClientProgram => !is_deterministic,
                _ => true,
            });
            let has_script = definition.script.is_file() || topology.script.path.is_some();
            let script = has_script.then(|| "a script on the host".to_owned());
            self.permit(needs.iter().map(ToString::to_string).chain(script))?;
        }
        let path = self.test.as_deref().unwrap_or(path);
        Test::recorded(recorded, path, request, !is_deterministic)
    }

    fn permit_files<'a>(
        &self,
        files: impl IntoIterator<Item = &'a PathBuf>,
    ) -> Result<(), Refusal> {
        let named = |file: &PathBuf| format!("the file {}", quoted(file.display()));
        self.permit(files.into_iter().map(named))
    }

    /// Refuses all `needs` of an untrusted run.
    fn permit(&self, needs: impl Iterator<Item = String>) -> Result<(), Refusal> {
        let needs = Vec::from_iter(needs);
        if self.is_trusted || needs.is_empty() {
            return Ok(());
        }
        Err(Refusal::Untrusted(listed(needs)))
    }

    /// Runs the workload in `record` on the host's clock.
    pub(super) async fn run(
        &self,
        record: &Record,
        mut options: RunOptions,
    ) -> CommandResult<Report> {
        options.seed = Some(Seed(record.seed));
        self.load(record)?.run(options).await
    }
}

/// The test and the seed of a deterministic run, from which its replays and branches start.
pub(super) struct RunRoot {
    test: Test,
    recipe: RunRecipe,
    seed: Seed,
}

impl RunRoot {
    pub(super) async fn run(&self, mut options: RunOptions, plan: Plan) -> CommandResult<Report> {
        // A replay comes before any branch.
        if plan.original.is_some() {
            self.test.try_client().await?;
        }
        self.recipe.apply(&mut options)?;
        options.seed = Some(self.seed);
        deterministic::run(&self.test, options, plan).await
    }
}
