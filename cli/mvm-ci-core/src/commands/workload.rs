//! Loads tests that may have a workload, and runs the built-in clients.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    process::ExitCode,
    sync::Arc,
};

use mvm_lab_core::{
    container::images,
    container_test,
    scenario::{Failure, Scenario, Steps},
};
use mvm_script::{ScriptTest, Workload};
use mvm_selftest::bring_program;
use mvm_text::listed;
use mvm_topology::{Definition, Selection, WorkloadKind};
use mvm_verdict::Verdict;
use mvm_workload_core::{
    ScriptWorkload, clients,
    hunt::EPISODE,
    record::{HISTORY_FILE, RECORD_FILE},
    spec::{Request, Source, Spec, SpecError},
};
use parking_lot::Mutex;
use tokio::sync::OnceCell;

use super::{deterministic::RunRecipe, output};
use crate::{
    cli::{ClientArgs, ComposeArgs, WorkloadArgs},
    command_error::{CommandError, CommandResult, ErrorContext as _, exit_code},
    exit_codes::USAGE,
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

/// Keeps a script from passing without the workload that flags ask for.
fn requiring_workload(mut scenario: Scenario) -> Scenario {
    let script = scenario.run;
    scenario.run = Box::new(move |run| {
        let steps = script(run);
        Box::pin(async move {
            steps.await?;
            [HISTORY_FILE, RECORD_FILE]
                .iter()
                .any(|file| run.folder.path().join(file).exists())
                .then_some(())
                .ok_or_else(|| {
                    Failure::of_released(Verdict::Unknown, 
                        "the flags ask for a workload, but the script did not call `workload.run()`"
                            .to_owned())
                })
        })
    });
    scenario
}

/// Returns the steps of a test that may not be needed, so an error shows only when they run.
fn steps_of(test: CommandResult<Test>) -> Steps {
    let scenario = test
        .map(|test| test.scenario)
        .map_err(|error| error.to_string());
    Box::new(move |run| match &scenario {
        Ok(scenario) => (scenario.run)(run),
        Err(message) => Box::pin(std::future::ready(Err(Failure::of_released(
            Verdict::Unknown,
            message.clone(),
        )))),
    })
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
            workload: None,
            tried,
        }
    }
}

impl Test {
    /// Reads the test at a path: a script, which may run the topology's workload; the workload
    /// alone; or containers with neither. With `needs_workload`, containers with neither run
    /// their test commands, and any other test without a workload is an error.
    /// `digests` pins container images.
    pub(super) fn load(
        path: &Path,
        mut request: Request,
        needs_workload: bool,
        digests: &BTreeMap<String, String>,
    ) -> CommandResult<Test> {
        let program = std::env::current_exe().context("could not find this program's own file")?;
        let mut test = read(path, &request.selection)?;
        test.topology.pin_images(digests);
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
        let (name, topology) = (test.name.clone(), test.topology.clone());
        let compose_inputs = test.compose_inputs.clone();
        let has_script = test.script.is_file();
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
        let Some(section) = &topology.workload else {
            let mut machines = topology.machines.iter();
            let are_containers =
                machines.all(|machine| machine.container.is_some() || machine.is_nat_router());
            let is_bare = are_containers && !has_script && topology.script.path.is_none();
            let mut assumed = request.clone();
            assumed.kind = Some(WorkloadKind::Commands);
            assumed.selection.kind = assumed.kind;
            if needs_workload {
                return if is_bare && request.kind.is_none() {
                    Test::load(path, assumed, true, digests)
                } else {
                    Err(NoWorkload.into())
                };
            }
            let scenario = if is_bare {
                let commands = steps_of(Test::load(path, assumed, true, digests));
                container_test::scenario(name, topology, Some(commands))
            } else {
                ScriptTest::of(test)?.scenario()
            };
            return Ok(Test {
                recipe: Some(RunRecipe::of(path, &request)),
                files,
                compose_inputs,
                ..scenario.into()
            });
        };
        (request.test, request.program) = (absolute(path).to_string_lossy().into_owned(), program);
        request.has_script = has_script;
        if let Source::Hunt(_) = request.source {
            request.time.get_or_insert(section.time.min(EPISODE));
        }
        let recipe = Some(RunRecipe::of(path, &request));
        let spec = Spec::new(&topology, request.clone())?;
        let scenario = if request.has_script {
            let is_asked_for = needs_workload
                || request.faults.is_some()
                || request.time.is_some()
                || request.kind.is_some()
                || request.selection.consistency.is_some()
                || request.clients.is_some();
            let workload: Arc<dyn Workload> =
                Arc::new(ScriptWorkload::new(topology.clone(), request));
            let scenario = ScriptTest::of(test)?.scenario_with(Some(workload));
            if is_asked_for {
                requiring_workload(scenario)
            } else {
                scenario
            }
        } else {
            mvm_workload_core::scenario(spec.clone(), name, topology)
        };
        Ok(Test {
            recipe,
            files,
            compose_inputs,
            workload: Some(spec),
            ..scenario.into()
        })
    }

    /// Tries the workload's client, once, so that its mistakes show before images are built and
    /// machines boot.
    pub(super) async fn try_client(&self) -> Result<(), BadClient> {
        let Some(spec) = &self.workload else {
            return Ok(());
        };
        // The client may need a path that the run has yet to build.
        let builds = &self.scenario.topology.builds;
        if builds.iter().any(|build| !build.is_built()) {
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
        tried.await.clone().map_err(BadClient)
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
