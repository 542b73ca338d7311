//! `mvm-ci report`: the page of a run folder, written again.

use std::{
    io::{self, Write},
    process::ExitCode,
};

use crate::cli::ReportArgs;

pub(super) fn report(arguments: &ReportArgs) -> anyhow::Result<ExitCode> {
    let path = mvm_report::write(&arguments.run_folder)?;
    writeln!(io::stdout(), "{}", path.display())?;
    Ok(ExitCode::SUCCESS)
}
