//! Reads tests for the loader of `mvm-suite`, and runs the built-in clients.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    process::ExitCode,
    sync::Arc,
};

use mvm_lab_core::{
    container::images,
    host_build::build_early,
    inputs::{Inputs, RecordedInputs, TestFiles},
    runner::{self, Report, RunOptions},
    scenario::Scenario,
};
use mvm_selftest::bring_program;
use mvm_suite::{LoadError, Wanted};
use mvm_text::listed;
use mvm_topology::{Definition, Selection, WorkloadKind};
use mvm_workload_core::{
    clients,
    spec::{Request, Spec, SpecError},
};
use parking_lot::Mutex;
use tokio::sync::OnceCell;

use super::{deterministic::RunRecipe, output};
use crate::{
    cli::{ClientArgs, ComposeArgs, WorkloadArgs},
    command_error::{CommandError, CommandResult, ErrorContext as _, exit_code},
    exit_codes::{INTERRUPTED, USAGE},
};

/// The client of a workload does not follow the protocol.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct BadClient(String);

exit_code!(UNKNOWN for BadClient);

/// Flags ask for a workload, but the test has none.
#[derive(Debug, thiserror::Error)]
#[error("{}", SpecError::NoWorkload)]
pub(super) struct NoWorkload;

impl From<NoWorkload> for CommandError {
    fn from(error: NoWorkload) -> Self {
        Self::new(USAGE, error).with_hint(
            "--workload KIND --client NAME adds one, such as --workload register --client etcd",
        )
    }
}

impl From<LoadError<CommandError>> for CommandError {
    fn from(error: LoadError<CommandError>) -> Self {
        match error {
            LoadError::Read(error) => error,
            LoadError::Workload(SpecError::NoWorkload) => NoWorkload.into(),
            LoadError::Workload(error) => error.into(),
            LoadError::Script(error) => error.into(),
        }
    }
}

/// A test that can be run.
pub(super) struct Test {
    pub(super) scenario: Arc<Scenario>,
    /// The settings needed to reload the test, or `None` for a built-in scenario.
    pub(super) recipe: Option<RunRecipe>,
    /// Its topology or compose files, and its script.
    pub(super) files: Vec<PathBuf>,
    /// See [`Definition::compose_inputs`].
    pub(super) compose_inputs: Vec<PathBuf>,
    /// The inputs that its runs keep, or are given.
    pub(super) inputs: Inputs,
    workload: Option<Spec>,
    tried: OnceCell<Result<(), String>>,
}

impl From<Scenario> for Test {
    fn from(scenario: Scenario) -> Test {
        let tried = OnceCell::new();
        Test {
            scenario: Arc::new(scenario),
            recipe: None,
            files: Vec::new(),
            compose_inputs: Vec::new(),
            inputs: Inputs::None,
            workload: None,
            tried,
        }
    }
}

impl Test {
    /// Reads the test at a path; see [`mvm_suite::Test::load`]. `digests` pins container images.
    pub(super) fn load(
        path: &Path,
        mut request: Request,
        needs_workload: bool,
        digests: &BTreeMap<String, String>,
    ) -> CommandResult<Test> {
        let definitions = RefCell::new(Vec::new());
        let read_pinned = |selection: &Selection| -> CommandResult<Definition> {
            let mut test = read(path, selection)?;
            test.topology.pin_images(digests);
            definitions.borrow_mut().push(test.clone());
            Ok(test)
        };
        let test = read_pinned(&request.selection)?;
        let images = BTreeSet::from_iter(
            test.topology
                .machines
                .iter()
                .filter_map(|machine| Some(machine.container.as_ref()?.image.clone())),
        );
        for image in images
            .iter()
            .filter(|image| !digests.is_empty() && !images::is_among(image, digests))
        {
            tracing::warn!(
                "the original run did not use the image {image}, but {}; this is not the same test",
                listed(digests.keys())
            );
        }
        let absolute = |path: &Path| std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        let Selection {
            files, env_files, ..
        } = &mut request.selection;
        for file in files.iter_mut().chain(env_files.iter_mut()) {
            *file = absolute(file);
        }
        let own = [mvm_script::topology_file(path), test.script.clone()];
        let files = Vec::from_iter(
            own.iter()
                .chain(&*files)
                .chain(&*env_files)
                .filter(|file| file.is_file())
                .cloned(),
        );
        let mut test = Test::of(test, &absolute(path), request, needs_workload, &read_pinned)?;
        test.files.clone_from(&files);
        let definitions = definitions.into_inner();
        test.inputs = Inputs::Live {
            test: Arc::new(TestFiles { definitions, files }),
            original: None,
        };
        Ok(test)
    }

    /// Loads the test that a run has kept. It was at `path`, which is not read.
    pub(super) fn recorded(
        inputs: &Arc<RecordedInputs>,
        path: &Path,
        request: Request,
        needs_workload: bool,
    ) -> CommandResult<Test> {
        let TestFiles { definitions, files } = inputs.test();
        // Only the loader's choice of test commands reads a test again.
        let read = |selection: &Selection| -> CommandResult<Definition> {
            let definition = match selection.kind {
                Some(WorkloadKind::Commands) => definitions.last(),
                _ => definitions.first(),
            };
            Ok(definition.ok_or(NoWorkload)?.clone())
        };
        Ok(Test {
            files: files.clone(),
            inputs: Inputs::Recorded(Arc::clone(inputs)),
            // Its client has worked, and a trial would run it on the host.
            workload: None,
            ..Test::of(
                read(&request.selection)?,
                path,
                request,
                needs_workload,
                &read,
            )?
        })
    }

    fn of(
        test: Definition,
        path: &Path,
        mut request: Request,
        needs_workload: bool,
        reread: &dyn Fn(&Selection) -> CommandResult<Definition>,
    ) -> CommandResult<Test> {
        let program = std::env::current_exe().context("could not find this program's own file")?;
        let compose_inputs = test.compose_inputs.clone();
        (request.test, request.program) = (path.to_string_lossy().into_owned(), program);
        let wanted = if needs_workload {
            Wanted::Workload
        } else {
            Wanted::Any
        };
        let test = mvm_suite::Test::load(test, request, wanted, reread)?;
        Ok(Test {
            recipe: Some(RunRecipe::of(path, &test.request)),
            compose_inputs,
            workload: test.workload,
            ..test.scenario.into()
        })
    }

    /// Makes its runs say which files differ from those of the run in `folder`.
    pub(super) fn replaying(mut self, folder: &Path) -> Test {
        if let Inputs::Live { original, .. } = &mut self.inputs {
            *original = Some(folder.to_owned());
        }
        self
    }

    /// Runs it on the host's clock.
    pub(super) async fn run(&self, mut options: RunOptions) -> CommandResult<Report> {
        options.inputs = self.inputs.clone();
        Ok(runner::run(&self.scenario, options).await?)
    }

    /// Tries the workload's client, once, so that its mistakes show before images are built and
    /// machines boot.
    pub(super) async fn try_client(&self) -> CommandResult<()> {
        let Some(spec) = &self.workload else {
            return Ok(());
        };
        // The client may need a path that is built. The run reports a build that failed.
        let built = build_early(&self.scenario.topology.builds).await;
        if !built.map_err(|signal| CommandError::new(INTERRUPTED, runner::interrupted(signal)))? {
            return Ok(());
        }
        let tried = self.tried.get_or_init(async || {
            if let Some(why) = mvm_workload_core::try_client(spec).await? {
                tracing::warn!(
                    "the client cannot start, unless the script provides what is missing: {why}"
                );
            }
            Ok(())
        });
        Ok(tried.await.clone().map_err(BadClient)?)
    }
}

/// Reads the files of a test, prints their variant and warnings, and gives its machines this
/// program if they ask for it.
pub(super) fn read(path: &Path, selection: &Selection) -> CommandResult<Definition> {
    static PRINTED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    let mut test = Definition::read(path, selection)?;
    if let Some(variant) = selection.named_variant() {
        let notice = format!("using the variant {variant} of {}", test.name);
        if PRINTED.lock().insert(notice.clone()) {
            // Standard error may be closed.
            let _ = output::print_notice(&notice);
        }
    }
    test.name = selection.label(&test.name);
    for warning in &test.warnings {
        // A shrink reads the files for each of its runs.
        if PRINTED.lock().insert(warning.clone()) {
            tracing::warn!("{warning}");
        }
    }
    bring_program(
        &mut test.topology,
        &std::env::current_exe().context("could not find this program's own file")?,
    );
    Ok(test)
}

/// Builds a workload request from the flags of `mvm-ci test`.
pub(super) fn request(flags: &WorkloadArgs, compose: &ComposeArgs) -> CommandResult<Request> {
    Ok(Request {
        selection: Selection {
            kind: flags.workload,
            consistency: flags.consistency,
            client: flags.client.clone(),
            port: flags.port,
            servers: flags.servers.clone(),
            user: flags.user.clone(),
            password: flags.password.clone(),
            database: flags.database.clone(),
            no_setup_complete: flags.no_setup_complete,
            ..compose.selection()
        },
        kind: flags.workload,
        faults: flags.choice()?,
        time: flags.time,
        keep_going: flags.keep_going,
        ..Request::default()
    })
}

/// Runs a built-in client.
pub(super) async fn client(arguments: ClientArgs) -> CommandResult<ExitCode> {
    clients::serve(&arguments.name).await?;
    Ok(ExitCode::SUCCESS)
}
