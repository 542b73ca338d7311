//! `mvm-ci report`: regenerates the HTML report of a run folder.

use std::{
    io::{self, Write},
    process::ExitCode,
};

use mvm_machine_core::path_variable;

use crate::{cli::ReportArgs, command_error::CommandResult};

pub(super) fn report(arguments: &ReportArgs) -> CommandResult<ExitCode> {
    let runs = path_variable::read(path_variable::RUNS).unwrap_or_else(|| "mvm-ci-runs".into());
    let path = mvm_report::write(&super::pack::unpacked(&arguments.run_folder, &runs)?)?;
    writeln!(io::stdout(), "{}", path.display())?;
    Ok(ExitCode::SUCCESS)
}
