//! `mvm-ci up`: starts the machines of a topology and keeps them running.

use std::{
    net::{Ipv4Addr, SocketAddr},
    process::ExitCode,
};

use mvm_lab_core::{
    report,
    runner::{self, KeepRunning},
    scenario::{Outcome, Run, Scenario},
};

use super::{run, workload};
use crate::{cli::UpArgs, command_error::CommandResult};

pub(super) async fn up(arguments: UpArgs) -> CommandResult<ExitCode> {
    let compose = &arguments.compose;
    let topology = workload::read(&arguments.topology, &compose.selection())?.topology;
    let scenario = Scenario {
        name: "up".into(),
        about: "starts machines and keeps them running".into(),
        topology,
        prepare: None,
        run: Box::new(|run| Box::pin(start(run))),
    };
    let listener = if arguments.json {
        report::json_lines(std::io::stdout())
    } else {
        // No spinners, because the command runs indefinitely.
        report::terminal(std::io::stdout(), run::colours(), None)
    };
    let command = vec![
        "up".to_owned(),
        arguments.topology.to_string_lossy().into_owned(),
    ];
    let mut options = run::options(
        &arguments.run,
        [command, compose.words()].concat(),
        listener,
    );
    options.stay = KeepRunning::Passed;
    if !arguments.json {
        options.lines = Some(report::lines(std::io::stdout(), run::colours()));
    }
    let report = runner::run(&scenario, options).await?;
    run::print_folder(arguments.json, &report)?;
    Ok(ExitCode::from(report.verdict().exit_code()))
}

/// Starts the machines, and forwards the TCP ports that a compose file publishes.
async fn start(run: &Run) -> Outcome {
    run.properties().print_only();
    run.lab.start_all().await?;
    for machine in run.machines() {
        for (host, guest) in machine
            .member()
            .config
            .container
            .clone()
            .unwrap_or_default()
            .published_ports()
        {
            let at = |port| machine.forward(SocketAddr::from((Ipv4Addr::LOCALHOST, port)), guest);
            // The port may be taken, or reserved for root.
            let (forward, remark) = match at(host).await {
                Ok(forward) => (forward, String::new()),
                Err(_) => (
                    at(0).await?,
                    format!(", since port {host} is not available"),
                ),
            };
            run.note(format!(
                "port {guest} of {} is at {}{remark}",
                machine.name(),
                forward.local_addr()
            ));
            run.spawn_background(async move {
                let _forward = forward;
                std::future::pending().await
            });
        }
    }
    Ok(())
}
