//! `mvm-ci demo`: runs the `cluster` scenario, which needs no files from the user.

use std::process::ExitCode;

use mvm_lab_core::{
    environment::UnfitError,
    event::{Event, Listener},
    report,
    run_folder::shell_line,
    runner,
};
use mvm_machine_core::host::{HostView, Installer, survey};
use mvm_verdict::Verdict;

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
    let mut plan = "three machines form a cluster, lose one, split and heal".to_owned();
    if view.cached_kernel.is_none() && view.given_kernel.is_none() {
        plan += "; this first run downloads 30 to 100 MB";
    }
    run::print_text(arguments.json, &format!("{plan}\n"))?;
    let scenario = mvm_selftest::demo(&std::env::current_exe()?);
    let listener = if arguments.json {
        report::json_lines(std::io::stdout())
    } else {
        short_terminal()
    };
    let options = run::options(&arguments.run, vec!["demo".to_owned()], listener);
    let report = runner::run(&scenario, options).await?;
    run::print_folder(arguments.json, &report)?;
    let page = report.folder.join(mvm_report::REPORT);
    if page.exists() {
        let page = shell_line(&[page.to_string_lossy().into_owned()]);
        run::print_text(arguments.json, &format!("report: {page}\n"))?;
    }
    Ok(ExitCode::from(report.verdict().exit_code()))
}

/// Returns a reporter whose output fits two screens, and has the next step before the verdict.
fn short_terminal() -> Listener {
    let live = run::live();
    let has_spinners = live.is_some();
    let mut terminal = report::terminal(std::io::stdout(), run::colours(), live);
    Box::new(move |stamped| {
        let event = &stamped.event;
        if matches!(event, Event::RunEnded { verdict, .. } if *verdict == Verdict::Passed) {
            let program = std::env::args().next().unwrap_or_default();
            // A write error must not end the run.
            let _ = run::print_text(false, &next_step(&shell_line(&[program])));
        }
        // Without spinners, each of these would take a line. The report has them.
        let is_state = matches!(
            event,
            Event::Machine { .. }
                | Event::CameUp { .. }
                | Event::Service { .. }
                | Event::Role { .. }
        );
        if has_spinners || !is_state {
            terminal(stamped);
        }
    })
}

/// Returns a message with commands that create and run a first test.
fn next_step(program: &str) -> String {
    format!(
        "
no job was lost; next, a test of your own, in Python:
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
