//! `mvm-ci test --list`.

use std::{io::Write as _, path::Path, process::ExitCode};

use serde_json::json;

use super::{super::output::json_line, RunnableTest, SelectedTest};
use crate::{command_error::CommandResult, shipped};

/// Lists all scenarios. The titles of their groups go to standard error, so that each line of
/// standard output is a scenario.
pub(super) fn scenarios(json: bool) -> CommandResult<ExitCode> {
    let examples = shipped::SCENARIOS.map(|scenario| (scenario.name.into(), scenario.about.into()));
    // Nothing runs, so the program's path does not matter.
    let own = mvm_selftest::all(Path::new("mvm-ci")).into_iter();
    let own = own.map(|scenario| (scenario.name, scenario.about));
    let groups = [
        ("example", "Examples:", Vec::from(examples)),
        (
            "regression",
            "Scenarios of mvm-ci, which run if no test is named:",
            own.collect(),
        ),
    ];
    let names = groups.iter().flat_map(|(.., group)| group);
    let width = names.map(|(name, _)| name.len()).max().unwrap_or(0);
    for (kind, title, group) in &groups {
        if json {
            for (name, about) in group {
                json_line(
                    &mut std::io::stdout(),
                    &json!({ "name": name, "kind": kind, "about": about }),
                )?;
            }
            continue;
        }
        // Standard error may be closed.
        let _ = writeln!(std::io::stderr(), "{title}");
        for (name, about) in group {
            writeln!(std::io::stdout(), "{name:<width$} {about}")?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Lists the tests that the command line names.
pub(super) fn tests(chosen: &[SelectedTest], json: bool) -> CommandResult<ExitCode> {
    let mut output = std::io::stdout().lock();
    let mut exit_code = 0;
    let width = chosen.iter().map(|(name, _)| name.len()).max().unwrap_or(0);
    for (name, scenario) in chosen {
        let (key, prefix, text) = match scenario {
            Ok(RunnableTest {
                regression: Some(it),
                ..
            }) => {
                let (failed, runs) = (it.before.failed, it.before.runs);
                (
                    "about",
                    "",
                    format!("failed {failed} of {runs} times before"),
                )
            }
            Ok(runnable) => ("about", "", runnable.test.scenario.about.to_string()),
            Err(error) => {
                exit_code = error.exit_code();
                ("error", "cannot be run: ", error.to_string())
            }
        };
        if json {
            json_line(
                &mut output,
                &json!({ "name": name, "kind": "test", key: text }),
            )?;
        } else {
            writeln!(output, "{name:<width$} {prefix}{text}")?;
        }
    }
    Ok(ExitCode::from(exit_code))
}
