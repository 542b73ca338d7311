//! `mvm-ci run`: one command in a fresh machine. It is a lab of one container machine, to which
//! this program attaches.

use std::{
    process::ExitCode,
    sync::{Arc, OnceLock},
};

use mvm_gateway::Policy;
use mvm_lab_core::{
    container,
    control::client::Client,
    runner::{self, RunOptions},
    scenario::{Failure, Outcome, Run, Scenario},
    scratch,
};
use mvm_topology::{Container, MachineConfig, ServiceStart, Topology};
use mvm_verdict::Verdict;

use super::{attach, image::from_here, live, run::accelerator};
use crate::{
    cli::{NetworkArg, OneShotArgs},
    command_error::{CommandResult, exit_code},
    exit_codes::INTERRUPTED,
};

const MACHINE: &str = "run";
const WORKSPACE: &str = "/workspace";

/// The command did not run to its end.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct OneShotError(String);

exit_code!(NOT_RUN for OneShotError);

pub(super) async fn run(arguments: OneShotArgs) -> CommandResult<ExitCode> {
    let topology = Topology::new(vec![machine(&arguments).map_err(|error| {
        OneShotError(format!("could not use the current directory: {error}"))
    })?]);
    topology.members()?;
    let code = Arc::new(OnceLock::new());
    let ended = Arc::clone(&code);
    let scenario = Scenario {
        name: MACHINE.into(),
        about: "runs one command".into(),
        topology,
        prepare: None,
        run: Box::new(move |run| Box::pin(run_attached(run, Arc::clone(&ended)))),
    };
    let runs = scratch::folder().map_err(|error| {
        OneShotError(format!("could not create a temporary directory: {error}"))
    })?;
    let mut options = RunOptions::new(
        runs.path().to_owned(),
        std::env::args_os().map(|word| word.to_string_lossy().into_owned()),
    );
    options.environment.accelerator = accelerator(arguments.accelerator).0;
    let report = runner::run(&scenario, options)
        .await
        .map_err(|error| OneShotError(error.to_string()))?;
    match (code.get(), report.verdict()) {
        (Some(code), _) => Ok(*code),
        (None, Verdict::Interrupted) => Ok(ExitCode::from(INTERRUPTED)),
        (None, _) => Err(OneShotError(report.conclusion.message().unwrap_or_default()).into()),
    }
}

fn machine(arguments: &OneShotArgs) -> std::io::Result<MachineConfig> {
    let image = Container::new(from_here(&arguments.image)?.to_string());
    let mut container = image
        .with_copy(std::env::current_dir()?, WORKSPACE)
        .with_init();
    container.entrypoint = arguments.entrypoint.clone().map(|program| vec![program]);
    container.command = Some(arguments.command.clone()).filter(|command| !command.is_empty());
    // The command replaces the server that the image would check.
    container.health.command = Some(Vec::new());
    container.lacks_sdk = true;
    container.user.clone_from(&arguments.user);
    container.working_dir = Some(WORKSPACE.to_owned());
    let mut machine = MachineConfig::new(MACHINE)
        .with_container(container)
        .with_data_disk_mib(arguments.data_disk_mib);
    (machine.memory_mib, machine.cpus, machine.gateway) =
        (arguments.memory_mib, arguments.cpus, arguments.gateway);
    if arguments.network == Some(NetworkArg::Public) {
        machine =
            machine.with_public_network(Policy::new(arguments.network_allow.clone(), Vec::new()));
    }
    machine.segments.clear();
    // Run the command by attaching, since a service has no stdin and no separate stderr.
    machine.services[0].start = ServiceStart::WhenAsked;
    let variables =
        arguments
            .variables
            .iter()
            .filter_map(|variable| match variable.split_once('=') {
                Some((name, value)) => Some((name.to_owned(), value.to_owned())),
                None => Some((variable.clone(), std::env::var(variable).ok()?)),
            });
    machine.provision.environment.extend(variables);
    Ok(machine)
}

async fn run_attached(run: &Run, code: Arc<OnceLock<ExitCode>>) -> Outcome {
    run.observer().turn_off();
    run.start_all().await?;
    live::close();
    let client = Client::of_run(run.folder.path())
        .await
        .map_err(|error| Failure::trouble(&error))?;
    let line = container::entrypoint_line(attach::has_terminal());
    let ended = attach::shell(client, MACHINE.to_owned(), Some(line))
        .await
        .map_err(|error| Failure::trouble(&error))?;
    code.get_or_init(|| ended);
    Ok(())
}
