//! Chooses the test of a topology, for the command line and for Rust alike.

use std::{fmt::Display, future::ready, sync::Arc};

use mvm_lab_core::{
    container_test,
    scenario::{Outcome, Run, Scenario, Steps},
};
use mvm_script::{ScriptError, ScriptTest};
use mvm_topology::{Definition, Selection, Topology, WorkloadKind};
use mvm_verdict::{Code, Evidence};
use mvm_workload_core::{
    ScriptWorkload,
    hunt::EPISODE,
    spec::{Request, Source, Spec, SpecError},
};

use crate::guards::{Guards, TestBody};

/// A test that is ready to run, any number of times.
pub struct Test {
    /// The machines and steps.
    pub scenario: Scenario,
    /// The request, with the loader's choices.
    pub request: Request,
    /// The workload, if it is known to have one before its machines start.
    pub workload: Option<Spec>,
}

/// The tests that a caller accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wanted {
    /// Whichever the topology has.
    Any,
    /// Only a workload, as for a hunt. That of bare containers is their test commands.
    Workload,
}

/// The reason why a topology yields no test. `E` is the caller's error in reading it.
#[derive(Debug, thiserror::Error)]
pub enum LoadError<E> {
    /// The topology could not be read with test commands as its workload.
    #[error("{0}")]
    Read(E),
    /// The workload is missing or invalid.
    #[error(transparent)]
    Workload(#[from] SpecError),
    /// The script is missing or invalid.
    #[error(transparent)]
    Script(#[from] ScriptError),
}

impl Test {
    /// Chooses the topology's script, which must run its workload; or else the workload alone; or
    /// else the default test of containers, which runs their test commands if they have any.
    ///
    /// `reread` returns the same topology for a selection whose workload is test commands.
    pub fn load<E: Display>(
        definition: Definition,
        mut request: Request,
        wanted: Wanted,
        reread: &dyn Fn(&Selection) -> Result<Definition, E>,
    ) -> Result<Test, LoadError<E>> {
        let topology = &definition.topology;
        request.has_script = definition.script.is_file() || topology.script.path.is_some();
        if let (Some(section), Source::Hunt(_)) = (&topology.workload, &request.source) {
            request.time.get_or_insert(section.time.min(EPISODE));
        }
        let workload = workload_of(topology, &request)?;
        let mut machines = topology.machines.iter();
        let is_bare = !request.has_script
            && machines.all(|machine| machine.container.is_some() || machine.is_nat_router());
        let scenario = match &workload {
            None if wanted == Wanted::Workload => {
                return if is_bare && request.kind.is_none() {
                    Test::of_commands(request, reread)
                } else {
                    Err(SpecError::NoWorkload.into())
                };
            }
            None if is_bare => {
                let commands = steps_of(Test::of_commands(request.clone(), reread));
                container_test::scenario(definition.name, definition.topology, commands)
            }
            Some(spec) if !request.has_script => {
                mvm_workload_core::scenario(spec.clone(), definition.name, definition.topology)
            }
            _ => script_scenario(ScriptTest::of(definition)?, request.clone(), wanted),
        };
        Ok(Test {
            scenario,
            request,
            workload,
        })
    }

    fn of_commands<E: Display>(
        mut request: Request,
        reread: &dyn Fn(&Selection) -> Result<Definition, E>,
    ) -> Result<Test, LoadError<E>> {
        request.kind = Some(WorkloadKind::Commands);
        request.selection.kind = request.kind;
        let definition = reread(&request.selection).map_err(LoadError::Read)?;
        Test::load(definition, request, Wanted::Workload, reread)
    }
}

/// Returns the workload of a topology, if it has one.
pub fn workload_of(topology: &Topology, request: &Request) -> Result<Option<Spec>, SpecError> {
    let section = topology.workload.as_ref();
    section
        .map(|_| Spec::new(topology, request.clone()))
        .transpose()
}

/// Returns the steps of a test that may not be needed, so an error shows only when they run.
fn steps_of<E: Display>(test: Result<Test, LoadError<E>>) -> Option<Steps> {
    match test {
        Ok(test) => Some(test.scenario.run),
        // The caller leaves out every workload.
        Err(LoadError::Workload(SpecError::NoWorkload)) => None,
        Err(error) => {
            let error = Evidence::new(Code::TestError, error.to_string());
            Some(Box::new(move |_| Box::pin(ready(Err(error.clone())))))
        }
    }
}

fn script_scenario(script: ScriptTest, request: Request, wanted: Wanted) -> Scenario {
    let mut scenario = script.clone().scenario();
    let script = Arc::new(script);
    scenario.run = Box::new(move |run| {
        Box::pin(run_script(
            run,
            Arc::clone(&script),
            request.clone(),
            wanted,
        ))
    });
    scenario
}

async fn run_script(
    run: &Run,
    script: Arc<ScriptTest>,
    request: Request,
    wanted: Wanted,
) -> Outcome {
    let is_asked_for = wanted == Wanted::Workload
        || request.faults.is_some()
        || request.time.is_some()
        || request.kind.is_some()
        || request.selection.consistency.is_some()
        || request.clients.is_some();
    let section = script.topology.workload.as_ref();
    // Each episode of a hunt must run the workload itself.
    let workload = section.map(|_| ScriptWorkload::new(script.topology.clone(), request));
    script.run(run, workload.as_ref().map(|it| it as _)).await?;
    let mut guards = Guards::new(TestBody::Script, &script.topology);
    match workload {
        Some(workload) if workload.has_verdict() => guards.note_workload_end(),
        // Flags override the topology, so it cannot allow this.
        Some(_) if is_asked_for => {
            return Err(Evidence::new(
                Code::WorkloadNotRun,
                "the flags ask for a workload, but the script did not call `workload.run()`",
            ));
        }
        Some(_) | None => {}
    }
    guards.report_gaps(run);
    Ok(())
}
