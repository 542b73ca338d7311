//! `mvm-ci replay`: repeats a deterministic run exactly, or the run of a workload with the faults
//! that it saved.

use mvm_lab_core::{
    event::{Event, Listener},
    report,
    runner::Report,
    simulation::{OriginalRun, Plan},
};
use mvm_text::quoted;
use mvm_verdict::Verdict;
use mvm_workload_core::record::Record;

use super::{
    deterministic::DeterministicError,
    past_run::{Files, Opening, PastRun},
    result::CommandOutcome,
    run,
};
use crate::{cli::ReplayRunArgs, command_error::CommandResult};

pub(super) async fn replay(arguments: ReplayRunArgs) -> CommandResult<CommandOutcome> {
    let opening = Opening {
        test: arguments.test.as_deref(),
        files: if arguments.recorded {
            Files::Recorded
        } else {
            Files::Current
        },
        trust: arguments.pack.trust,
        json: arguments.json,
        fits: |_| true,
    };
    let past = PastRun::open(&arguments.folder, &arguments.run, opening)?;
    let folder = &past.folder;
    let listener = if arguments.json {
        report::json_lines(std::io::stdout())
    } else {
        report::terminal(std::io::stdout(), run::colours(), run::live())
    };
    let mut command = vec!["replay".to_owned(), folder.to_string_lossy().into_owned()];
    command.extend(past.words());
    let options = run::options(&arguments.run, command, listener);
    let report = if let Some(original) = OriginalRun::read(folder)? {
        let root = past.root(&original, None)?;
        let plan = Plan {
            original: Some(original),
            until: arguments.until,
            ..Plan::default()
        };
        root.run(options, plan).await?
    } else {
        if arguments.until.is_some() && folder.is_dir() {
            return Err(DeterministicError::NotDeterministic.into());
        }
        let record = past.record()?;
        past.load(&record)?.try_client().await?;
        past.run(&record, options).await?
    };
    if let Ok(original) = Record::read(folder)
        && let Some(property) = &original.property
        && report.verdict() != Verdict::Interrupted
    {
        original.pass_property_to(&report.folder)?;
        run::print_text(arguments.json, &reproduction(property, &report))?;
    }
    run::print_folder(arguments.json, &report)?;
    Ok(CommandOutcome::of_run(&report).with_path("original", folder))
}

/// Returns a line that says whether a replay violated the property `name` again.
fn reproduction(name: &str, report: &Report) -> String {
    let properties = &report.properties;
    let is_violated = properties
        .iter()
        .any(|property| property.name == name && property.violation().is_some());
    let name = quoted(name);
    if is_violated {
        return format!("reproduced: the property {name} was violated again\n");
    }
    let instead = match properties.first_violated() {
        Some(other) => format!(", but {} was", quoted(&other.name)),
        None if report.verdict() == Verdict::Failed => ", and this is another failure".to_owned(),
        None => String::new(),
    };
    format!("not reproduced: the property {name} was not violated{instead}\n")
}

/// Returns a listener that prints only warnings, which say why a replay is not exact.
pub(super) fn print_warnings(json: bool) -> Listener {
    Box::new(move |timed| {
        if let Event::Warning { text } = &timed.event {
            // The command's next line reports an error of the output.
            let _ = run::print_text(json, &format!("warning: {text}\n"));
        }
    })
}
