//! `mvm-ci report`: regenerates the HTML report of a run folder.

use std::{
    io::{self, Write},
    process::ExitCode,
};

use crate::{cli::ReportArgs, command_error::CommandResult};

pub(super) fn report(arguments: &ReportArgs) -> CommandResult<ExitCode> {
    let path = mvm_report::write(&super::pack::unpacked_by_default(&arguments.run_folder)?)?;
    writeln!(io::stdout(), "{}", path.display())?;
    Ok(ExitCode::SUCCESS)
}
