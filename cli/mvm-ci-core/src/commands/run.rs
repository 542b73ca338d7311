//! Options and output shared by the commands that run a lab.

use std::{
    io::{IsTerminal, Write},
    path::Path,
};

use mvm_lab_core::{
    environment::{AcceleratorRequest, EnvironmentOptions},
    event::Listener,
    lab::StartBy,
    report::Colours,
    run_folder::shell_line,
    runner::{Report, RunOptions},
    runs_directory,
};
use mvm_machine_core::accelerator::Accelerator;
use mvm_report::LikelyCause;
pub(super) use mvm_suite::directories::read_verdict;
use mvm_verdict::Verdict;
use rustix::io::Errno;

pub(super) use super::live::live;
use super::{live::AboveSpinners, no_colour, qemu_opts::QEMU_OPTS};
use crate::{
    cli::{AcceleratorArg, RunArgs},
    command_error::CommandResult,
};

/// Builds the options of a run. The flags in `arguments` are appended to `command` to form the
/// command line that repeats the run.
pub(super) fn options(arguments: &RunArgs, command: Vec<String>, listener: Listener) -> RunOptions {
    let (accelerator, flag) = accelerator(QEMU_OPTS.accelerator(arguments.accelerator));
    let mut command_line: Vec<String> = std::env::args().take(1).collect();
    command_line.extend(command);
    if arguments.cold {
        command_line.push("--cold".to_owned());
    }
    if arguments.capture {
        command_line.push("--capture".to_owned());
    }
    command_line.extend(flag.map(str::to_owned));
    if let Some(display) = &arguments.display {
        command_line.push(format!("--display={display}"));
    }
    if let Some(kernel) = &arguments.kernel {
        command_line.extend(["--kernel".to_owned(), kernel.to_string_lossy().into_owned()]);
    }
    RunOptions {
        capture: arguments.capture,
        environment: EnvironmentOptions {
            accelerator,
            kernel: arguments.kernel.clone(),
            warm: None,
            qemu_options: qemu_options(arguments),
        },
        start: if arguments.cold {
            StartBy::ColdBoot
        } else {
            StartBy::Snapshot
        },
        listeners: vec![listener],
        ..RunOptions::new(arguments.runs.runs.clone(), command_line)
    }
}

/// Returns the request for an accelerator, and the flag that repeats it.
pub(super) fn accelerator(wanted: AcceleratorArg) -> (AcceleratorRequest, Option<&'static str>) {
    match wanted {
        AcceleratorArg::Auto => (AcceleratorRequest::Auto, None),
        AcceleratorArg::Kvm => (
            AcceleratorRequest::Only(Accelerator::Kvm),
            Some("--accelerator=kvm"),
        ),
        AcceleratorArg::Tcg => (
            AcceleratorRequest::Only(Accelerator::Tcg),
            Some("--accelerator=tcg"),
        ),
    }
}

/// Returns extra QEMU arguments from `QEMU_OPTS` (as in NixOS tests) and `--display`.
fn qemu_options(arguments: &RunArgs) -> Vec<String> {
    let mut options = QEMU_OPTS.arguments.clone();
    if let Some(display) = &arguments.display {
        options.extend(
            mvm_machine_core::arch::GUEST
                .graphics
                .iter()
                .map(|&word| word.to_owned()),
        );
        options.extend(["-display", display].map(str::to_owned));
    }
    options
}

pub(super) fn colours() -> Colours {
    if std::io::stdout().is_terminal() && !no_colour() {
        Colours::On
    } else {
        Colours::Off
    }
}

/// Links a run that has ended, and prints the advice on it and the path of its folder.
pub(super) fn print_folder(json: bool, report: &Report) -> CommandResult<()> {
    let folder = shell_line(&[report.folder.to_string_lossy().into_owned()]);
    link(report);
    let advice = advice(&report.folder);
    print_text(json, &format!("{advice}run folder: {folder}\n"))
}

/// Makes a run the latest one, and names a failure by its code.
pub(super) fn link(report: &Report) {
    let decisive = report.conclusion.decisive();
    let failure = decisive.filter(|_| report.verdict() == Verdict::Failed);
    // Nothing depends on links, and some file systems have none.
    let _ = runs_directory::link(&report.folder, failure.map(|it| it.evidence.code.name()));
}

/// Returns the lines with the likely cause and the next commands, if the run has failed.
pub(super) fn advice(folder: &Path) -> String {
    let file = read_verdict(folder);
    if file["verdict"] != Verdict::Failed.word() {
        return String::new();
    }
    let cause = serde_json::from_value::<LikelyCause>(file["likely_cause"].clone());
    let mut text = cause.map(|cause| cause.to_string()).unwrap_or_default();
    let path = shell_line(&[folder.to_string_lossy().into_owned()]);
    for (command, purpose) in mvm_report::next_commands(folder) {
        text += &format!("{}: mvm-ci {command} {path}\n", purpose.to_lowercase());
    }
    text
}

/// Prints human-readable text to standard output, or to standard error with `--json`.
pub(super) fn print_text(json: bool, text: &str) -> CommandResult<()> {
    let written = if json {
        AboveSpinners(std::io::stderr()).write_all(text.as_bytes())
    } else {
        AboveSpinners(std::io::stdout()).write_all(text.as_bytes())
    };
    // Ignore a closed pipe or terminal. The exit code and the run folder still have the verdict.
    match written {
        Err(error) if !matches!(Errno::from_io_error(&error), Some(Errno::PIPE | Errno::IO)) => {
            Err(error.into())
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct Line {
        #[command(flatten)]
        run: RunArgs,
    }

    #[test]
    fn a_run_is_repeated_with_its_flags() {
        let flags = [
            "--cold",
            "--capture",
            "--accelerator=tcg",
            "--display=gtk",
            "--kernel",
            "a kernel",
        ];
        let line = Line::parse_from(["x"].into_iter().chain(flags));
        let options = options(&line.run, vec!["demo".to_owned()], Box::new(|_| {}));
        assert_eq!(options.command[2..], flags);
    }
}
