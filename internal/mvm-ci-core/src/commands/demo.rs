//! `mvm-ci demo`: runs the `cluster` scenario, which needs no files from the user.

use std::process::ExitCode;

use mvm_lab_core::{
    environment::UnfitError, report, run_folder::shell_line, runner, verdict::Verdict,
};
use mvm_machine_core::host::{HostView, Installer, survey};

use super::{doctor, run};
use crate::{cli::DemoArgs, command_error::CommandResult};

pub(super) async fn demo(arguments: DemoArgs) -> CommandResult<ExitCode> {
    let (_, view) = doctor::this_host()?;
    let view = HostView {
        given_kernel: arguments.run.kernel.clone(),
        ..view
    };
    let found = survey(&view);
    if found.blocking().next().is_some() {
        let missing = Installer::of_this_user(&view).sentence(found.blocking());
        return Err(UnfitError::Host { missing }.into());
    }
    let duration = if view.cached_kernel.is_some() {
        "less than a minute"
    } else {
        "a minute or two, since this first run downloads 30 to 100 MB"
    };
    run::print_text(
        arguments.json,
        &format!(
            "three machines form a cluster, lose one, split and heal; this takes {duration}\n"
        ),
    )?;
    let scenario = mvm_selftest::demo(&std::env::current_exe()?);
    let listener = if arguments.json {
        report::json_lines(std::io::stdout())
    } else {
        report::terminal(std::io::stdout(), run::colours(), run::live())
    };
    let options = run::options(&arguments.run, vec!["demo".to_owned()], listener);
    let report = runner::run(&scenario, options).await?;
    run::print_folder(arguments.json, &report)?;
    if report.verdict == Verdict::Passed {
        let program = std::env::args().next().unwrap_or_default();
        run::print_text(arguments.json, &next_step(&shell_line(&[program])))?;
    }
    Ok(ExitCode::from(report.verdict.exit_code()))
}

/// Returns the closing message, with commands that create and run a first test.
fn next_step(program: &str) -> String {
    format!(
        "
three machines formed a cluster; it lost one, was split and healed, and no job was lost
next, a test of your own, in Python:

    {program} init script my-test
    {program} test my-test
"
    )
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::next_step;
    use crate::cli::Cli;

    #[test]
    fn the_next_steps_are_valid_commands() {
        let text = next_step("mvm-ci");
        let commands = Vec::from_iter(text.lines().filter(|line| line.starts_with("    ")));
        assert_eq!(commands.len(), 2, "{text}");
        for command in commands {
            Cli::command()
                .try_get_matches_from(command.split_whitespace())
                .unwrap();
        }
    }
}
