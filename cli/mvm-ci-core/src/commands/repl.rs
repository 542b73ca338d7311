//! `mvm-ci repl`: an interactive Python prompt for a lab.

use std::process::ExitCode;

use mvm_lab_core::{
    report::{self, LineSender},
    runner,
};
use mvm_script::Prompt;

use super::{output, run, workload};
use crate::{cli::ReplArgs, command_error::CommandResult};

pub(super) async fn repl(arguments: ReplArgs) -> CommandResult<ExitCode> {
    let compose = &arguments.compose;
    let prompt = Prompt::of(workload::read(&arguments.topology, &compose.selection())?)?;
    let (lines, shown) = LineSender::new();
    let listener = report::terminal(lines, run::colours(), None);
    let command = vec![
        "repl".to_owned(),
        arguments.topology.to_string_lossy().into_owned(),
    ];
    let options = run::options(
        &arguments.run,
        [command, compose.words()].concat(),
        listener,
    );
    let report = runner::run(&prompt.scenario(shown), options).await?;
    run::print_folder(false, &report)?;
    if let Some(message) = &report.conclusion.message() {
        // The terminal may be gone.
        let _ = output::print_notice(message);
    }
    Ok(ExitCode::from(report.verdict().exit_code()))
}
