//! Replays the failure of a deterministic episode without saved states, before it is reported.
//!
//! If the two differ, the replay takes the episode's place. So a defect of saved states can make a
//! hunt unknown, but cannot fail it.

use std::{fs, io, path::Path, sync::Arc};

use mvm_lab_core::{
    event::{Event, EventDetails, Listener, StepOutcome, TimedEvent},
    interrupts::Interrupts,
    run_folder::shell_line,
    runner::{KeepRunning, OWN_FOLDER, Report, RunOptions},
    simulation::{OriginalRun, Plan, SavedStates},
};
use mvm_property::Properties;
use mvm_verdict::{Code, Evidence, Policy, Scope, Verdict, decide};
use parking_lot::Mutex;

use super::super::{
    latest,
    past_run::{Files, Opening, PastRun},
    run,
};
use crate::{
    cli::TestArgs,
    command_error::{CommandError, CommandResult},
};

/// The directory in a replay's own that keeps an episode which it did not repeat.
const UNCONFIRMED: &str = "unconfirmed";

/// Keeps an episode's verdict from its listeners until it is certain.
pub(super) struct Confirmation<'a> {
    arguments: &'a TestArgs,
    number: u64,
    interrupts: Interrupts,
    events: Arc<Mutex<EventGate>>,
}

impl<'a> Confirmation<'a> {
    /// Takes over the listeners of an episode that has not begun.
    pub(super) fn prepare(
        arguments: &'a TestArgs,
        number: u64,
        options: &mut RunOptions,
    ) -> CommandResult<Confirmation<'a>> {
        let (events, listener) = EventGate::create(std::mem::take(&mut options.listeners));
        // The user must learn of the machines that wait for inspection.
        events.lock().stays_open = options.stay != KeepRunning::Never;
        options.listeners.push(listener);
        Ok(Confirmation {
            arguments,
            number,
            interrupts: Interrupts::listen()?,
            events,
        })
    }

    /// Returns the report that counts, and passes the rest of its events on.
    pub(super) async fn conclude(
        mut self,
        mut episode: Report,
        policy: &Policy,
        states: &SavedStates,
    ) -> Report {
        if episode.verdict() == Verdict::Failed {
            let original = OriginalRun::read(&episode.folder).ok().flatten();
            let needs_replay = original.as_ref().is_none_or(OriginalRun::was_resumed);
            match self.confirm(original, &episode.folder).await {
                Ok(None) => {}
                Ok(Some(replay)) => {
                    states.distrust();
                    episode = replay;
                }
                Err(why) if needs_replay => self.doubt(&mut episode, policy, &why),
                Err(why) => self.warn(&format!(
                    "failed without a saved state, and was not replayed: {why}"
                )),
            }
        }
        self.events.lock().release();
        episode
    }

    /// Decides again, with the evidence that no run without saved states has shown the failure.
    fn doubt(&self, episode: &mut Report, policy: &Policy, why: &CommandError) {
        let folder = shell_line(&[episode.folder.to_string_lossy().into_owned()]);
        let doubt = format!(
            "failed from a saved state, and was not replayed: {why}; confirm it with: mvm-ci replay {folder}"
        );
        self.warn(&doubt);
        let findings = episode.conclusion.findings().iter();
        let mut evidence = Vec::from_iter(findings.map(|finding| finding.evidence.clone()));
        evidence.push(Evidence::new(
            Code::NotReproduced,
            format!("the episode {doubt}"),
        ));
        episode.conclusion = decide(&evidence, policy, Scope::Part);
        let revised = revise_events(&mut self.events.lock().held, episode);
        if let Err(error) = episode.save().map_err(io::Error::other).and(revised) {
            tracing::warn!("could not change the verdict in {folder}: {error}");
        }
    }

    /// Returns the replay's report if it takes the place of the episode in `folder`.
    async fn confirm(
        &mut self,
        original: Option<OriginalRun>,
        folder: &Path,
    ) -> CommandResult<Option<Report>> {
        if !self.interrupts.take().is_empty() {
            return Err(CommandError::failed("the hunt was interrupted"));
        }
        self.note("failed; replaying it from the beginning, without saved states")?;
        let original = original.ok_or_else(|| CommandError::failed("it has no record"))?;
        let mut replayed = self.replay(&original, folder, Files::Current).await;
        if !replayed
            .as_ref()
            .is_ok_and(|(replay, _)| is_comparable(replay, &original))
            && self.interrupts.take().is_empty()
        {
            if let Ok((replay, _)) = replayed {
                let _ = fs::remove_dir_all(&replay.folder);
            }
            self.note("had other files than today's; replaying it with those")?;
            replayed = self.replay(&original, folder, Files::Recorded).await;
        }
        let (replay, events) = replayed?;
        let again = OriginalRun::read(&replay.folder)?;
        match again.as_ref().and_then(OriginalRun::is_exact) {
            Some(true) => {
                let _ = fs::remove_dir_all(&replay.folder);
                self.note("failed again, and the replay is exact")?;
            }
            Some(false)
                if again
                    .as_ref()
                    .is_some_and(|run| run.has_course_of(&original)) =>
            {
                self.note("failed again with the same steps, although an input has changed")?;
                set_aside(&replay.folder, &folder.join("replay"));
            }
            Some(false) if original.was_resumed() => {
                self.warn("took another course without saved states, so only that replay counts");
                self.events.lock().held = std::mem::take(&mut events.lock().held);
                set_aside(folder, &replay.folder.join(UNCONFIRMED));
                return Ok(Some(replay));
            }
            Some(false) => {
                self.warn("failed without a saved state, but its replay is not exact");
                set_aside(&replay.folder, &folder.join("replay"));
            }
            None => {
                let _ = fs::remove_dir_all(&replay.folder);
                return Err(CommandError::failed(
                    replay.conclusion.message().unwrap_or_default(),
                ));
            }
        }
        Ok(None)
    }

    /// Loads the test as `mvm-ci replay` does, so the replay adds nothing to the hunt's coverage.
    async fn replay(
        &self,
        original: &OriginalRun,
        folder: &Path,
        files: Files,
    ) -> CommandResult<(Report, Arc<Mutex<EventGate>>)> {
        let (events, listener) = EventGate::create(Vec::new());
        let opening = Opening {
            test: None,
            files,
            trust: false,
            json: self.arguments.json,
            fits: |_| true,
        };
        let root = PastRun::open(folder, &self.arguments.run, opening)?.root(original, None)?;
        let command = vec!["replay".to_owned(), OWN_FOLDER.to_owned()];
        let options = RunOptions {
            runs: folder.parent().unwrap_or(folder).to_owned(),
            ..run::options(&self.arguments.run, command, listener)
        };
        let plan = Plan {
            original: Some(original.clone()),
            ..Plan::default()
        };
        Ok((root.run(options, plan).await?, events))
    }

    fn note(&self, what: &str) -> CommandResult<()> {
        let text = format!("episode {} {what}", self.number);
        run::print_text(self.arguments.json, &format!("{text}\n"))?;
        self.events.lock().insert(Event::Note { text });
        Ok(())
    }

    fn warn(&self, what: &str) {
        let text = format!("episode {} {what}", self.number);
        self.events.lock().insert(Event::Warning { text });
    }
}

/// Returns whether a replay says anything about its episode, unlike one after a rebuild.
fn is_comparable(replay: &Report, episode: &OriginalRun) -> bool {
    let again = OriginalRun::read(&replay.folder).ok().flatten();
    replay.verdict() != Verdict::Unfit
        && again.is_none_or(|run| run.has_course_of(episode) || run.has_inputs_of(episode))
}

/// Gives the held events the report's conclusion, also in `events.jsonl`.
fn revise_events(held: &mut [TimedEvent], report: &Report) -> io::Result<()> {
    let path = report.folder.join("events.jsonl");
    let mut file = fs::read_to_string(&path);
    for stamped in held {
        let old = serde_json::to_string(stamped)?;
        match &mut stamped.event {
            Event::StepEnded {
                outcome: StepOutcome::Failed { verdict, .. },
                ..
            } => *verdict = report.verdict(),
            Event::RunEnded { .. } => {
                // Listeners would show an unconfirmed violation as a real one.
                let properties = Properties::default();
                let last =
                    TimedEvent::run_ended(&report.conclusion, &properties, report.duration_ms);
                (stamped.event, stamped.details) = (last.event, last.details);
            }
            _ => continue,
        }
        let new = serde_json::to_string(stamped)?;
        file = file.map(|text| text.replace(&old, &new));
    }
    fs::write(path, file?)
}

/// Keeps a run as evidence, where `replay` and `shrink` do not take it for the latest failure.
fn set_aside(folder: &Path, target: &Path) {
    let marked = fs::write(folder.join(latest::CANDIDATE), "");
    if let Err(error) = marked.and_then(|()| fs::rename(folder, target)) {
        tracing::warn!("could not move {}: {error}", folder.display());
    }
}

/// Passes a run's events on, up to its first failed step or its end. It holds the rest.
struct EventGate {
    listeners: Vec<Listener>,
    held: Vec<TimedEvent>,
    stays_open: bool,
    /// The time of the last event that passed.
    at_ms: f64,
}

impl EventGate {
    /// Also returns the listener that feeds the gate.
    fn create(listeners: Vec<Listener>) -> (Arc<Mutex<EventGate>>, Listener) {
        let gate = Arc::new(Mutex::new(EventGate {
            listeners,
            held: Vec::new(),
            stays_open: false,
            at_ms: 0.0,
        }));
        let fed = Arc::clone(&gate);
        (gate, Box::new(move |stamped| fed.lock().receive(stamped)))
    }

    fn receive(&mut self, stamped: &TimedEvent) {
        // A run that could not reach its saved state starts again.
        if let Event::RunStarted { .. } = stamped.event {
            self.held.clear();
        }
        let closes = match &stamped.event {
            Event::StepEnded {
                outcome: StepOutcome::Failed { verdict, .. },
                ..
            } => *verdict == Verdict::Failed && !self.stays_open,
            event => matches!(event, Event::RunEnded { .. }),
        };
        if closes || !self.held.is_empty() {
            self.held.push(stamped.clone());
        } else {
            self.pass(stamped);
        }
    }

    /// Passes an event on before those that are held.
    fn insert(&mut self, event: Event) {
        let (at_ms, details) = (self.at_ms, EventDetails::default());
        self.pass(&TimedEvent {
            at_ms,
            event,
            details,
        });
    }

    fn release(&mut self) {
        for stamped in std::mem::take(&mut self.held) {
            self.pass(&stamped);
        }
    }

    fn pass(&mut self, stamped: &TimedEvent) {
        self.at_ms = stamped.at_ms;
        for listener in &mut self.listeners {
            listener(stamped);
        }
    }
}
