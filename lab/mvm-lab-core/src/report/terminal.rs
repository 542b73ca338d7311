//! The human-readable reporter: a spinner per machine and step on a terminal, otherwise plain
//! lines.

use std::{collections::BTreeMap, io::Write, time::Duration};

use indicatif::{MultiProgress, ProgressBar, ProgressStyle};
use mvm_topology::JOURNAL;
use mvm_verdict::Verdict;

use crate::{
    event::{
        Event, EventDetails, Listener, LogLevel, MachineState, ServiceState, StepOutcome,
        TimedEvent,
    },
    run_folder::shell_line,
};

/// Commands are truncated to this length.
const COMMAND_CHARACTERS_MAX: usize = 160;
/// The error of a step is cut after this many lines. The conclusion or the report has all of them.
const STEP_LINES_MAX: usize = 8;

/// Whether output is coloured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Colours {
    /// ANSI colours by meaning.
    On,
    /// Plain text.
    Off,
}

/// Returns a listener that writes readable lines to `output`, and draws spinners on `live`.
pub fn terminal(
    output: impl Write + Send + 'static,
    colours: Colours,
    live: Option<MultiProgress>,
) -> Listener {
    let mut reporter = TerminalReporter {
        output: Box::new(output),
        colours,
        live,
        machines: BTreeMap::new(),
        step: None,
        command: Vec::new(),
    };
    Box::new(move |stamped| reporter.report(stamped))
}

struct TerminalReporter {
    output: Box<dyn Write + Send>,
    colours: Colours,
    live: Option<MultiProgress>,
    machines: BTreeMap<String, ProgressBar>,
    step: Option<ProgressBar>,
    command: Vec<String>,
}

impl TerminalReporter {
    fn report(&mut self, stamped: &TimedEvent) {
        match &stamped.event {
            Event::RunStarted {
                scenario, command, ..
            } => {
                self.command.clone_from(command);
                self.line(&format!("test {scenario}"));
            }
            Event::Environment {
                qemu,
                kernel,
                accelerator,
            } => {
                self.line(&format!(
                    "QEMU {qemu}, guest kernel {kernel}, accelerator {accelerator}"
                ));
            }
            Event::Machine { machine, state } => self.state(stamped, machine, *state),
            Event::CameUp {
                machine,
                way,
                duration_ms,
            } => {
                let text = format!("{} in {:.2} s", way.word(), duration_ms / 1000.0);
                self.machine(stamped, machine, &text);
            }
            Event::Checkpointed {
                checkpoint,
                stood_still_ms,
            } => self.line(&format!(
                "    took the checkpoint \"{checkpoint}\"; the machines were paused for {stood_still_ms:.0} ms"
            )),
            Event::Restored {
                checkpoint,
                duration_ms,
                ..
            } => self.line(&format!(
                "    checkpoint {checkpoint} restored in {:.2} s",
                duration_ms / 1000.0
            )),
            Event::Service {
                machine,
                service,
                state,
            } => {
                let text = match state {
                    // This internal service starts at every boot of a Debian machine.
                    ServiceState::Started if service == JOURNAL => return,
                    ServiceState::Started => format!("{service} up"),
                    ServiceState::Ended(how) => format!("{service} ended ({how})"),
                    // The machine's state change already reports this.
                    ServiceState::Lost(_) => return,
                };
                self.machine(stamped, machine, &text);
            }
            Event::Role { machine, role } => self.machine(stamped, machine, role),
            Event::Network { change, .. } => self.line(&format!("    network: {change}")),
            Event::Fault { machine, change } => self.line(&format!("    {machine}: {change}")),
            Event::StepStarted { step } => self.step_started(step),
            Event::StepEnded {
                step,
                outcome,
                duration_ms,
            } => self.step_ended(step, outcome, *duration_ms),
            Event::Command {
                machine,
                told_as,
                command,
                status,
                duration_ms,
            } => {
                let ended = match status {
                    0 => String::new(),
                    status => format!(", exit code {status}"),
                };
                let command = one_line(command);
                let took = seconds(*duration_ms);
                self.line(&format!(
                    "    {machine}: {told_as}: {command} ({took:.2} s{ended})"
                ));
            }
            Event::Log {
                level: LogLevel::Debug,
                ..
            } => {}
            Event::Log {
                level,
                machine,
                text,
            } => self.log(*level, machine.as_deref(), text),
            Event::Warning { text } => {
                let word = self.paint(Verdict::Unknown, "warning");
                self.line(&format!("    {word}: {text}"));
            }
            Event::Note { text } => self.line(&format!("    {text}")),
            Event::RunEnded {
                verdict,
                message,
                duration_ms,
            } => {
                let properties = &stamped.details.properties;
                if !properties.is_empty() {
                    self.line(&properties.brief());
                }
                self.ended(*verdict, message.as_deref(), &stamped.details, *duration_ms);
            }
        }
    }

    /// Shows a state change. Without spinners, the intermediate states of a boot are omitted.
    fn state(&mut self, stamped: &TimedEvent, machine: &str, state: MachineState) {
        let is_starting = matches!(
            state,
            MachineState::Waiting | MachineState::Booting | MachineState::AgentUp
        );
        if self.live.is_some() || !is_starting {
            self.machine(stamped, machine, state_word(state));
        }
    }

    /// Updates a machine's spinner, or prints a line if there are no spinners.
    fn machine(&mut self, stamped: &TimedEvent, machine: &str, text: &str) {
        let Some(live) = &self.live else {
            self.line(&format!(
                "    [{:8.3} s] {machine}: {text}",
                stamped.at_ms / 1000.0
            ));
            return;
        };
        let bar = self.machines.entry(machine.to_owned()).or_insert_with(|| {
            let bar = live.add(ProgressBar::new_spinner());
            bar.set_style(style("  {prefix:<12} {spinner} {msg}"));
            bar.set_prefix(machine.to_owned());
            bar.enable_steady_tick(Duration::from_millis(120));
            bar
        });
        bar.set_message(text.to_owned());
    }

    fn step_started(&mut self, step: &str) {
        let Some(live) = &self.live else { return };
        let bar = live.add(ProgressBar::new_spinner());
        bar.set_style(style("  {spinner} {msg} {elapsed}"));
        bar.set_message(step.to_owned());
        bar.enable_steady_tick(Duration::from_millis(120));
        self.step = Some(bar);
    }

    fn step_ended(&mut self, step: &str, outcome: &StepOutcome, duration_ms: u64) {
        if let (Some(bar), Some(live)) = (self.step.take(), &self.live) {
            bar.finish_and_clear();
            live.remove(&bar);
        }
        let seconds = format!("{:7.2} s", seconds(duration_ms));
        match outcome {
            StepOutcome::Passed => {
                let word = self.paint(Verdict::Passed, "ok");
                self.line(&format!("{seconds}  {word}    {step}"));
            }
            StepOutcome::Failed { verdict, message } => {
                let word = self.paint(*verdict, "NOT OK");
                self.line(&format!("{seconds}  {word}  {step}"));
                let mut lines = message.lines();
                for line in lines.by_ref().take(STEP_LINES_MAX) {
                    self.line(&format!("    {line}"));
                }
                if lines.next().is_some() {
                    self.line("    ...");
                }
            }
        }
    }

    fn ended(
        &mut self,
        verdict: Verdict,
        message: Option<&str>,
        details: &EventDetails,
        duration_ms: u64,
    ) {
        for (_, bar) in std::mem::take(&mut self.machines) {
            bar.finish_and_clear();
        }
        // A violated property ends a run within a step.
        if let Some(bar) = self.step.take() {
            bar.finish_and_clear();
        }
        let word = self.paint(verdict, verdict.word());
        let first = format!("{word} in {:.1} s", seconds(duration_ms));
        let remarks = details.remarks.as_slice();
        // Events of the released API have no conclusion.
        if !details.conclusion.is_empty() {
            self.line(&details.conclusion.text(&first));
        } else if let Some(message) = message {
            self.line(&first);
            self.line(&indent(message));
            for remark in remarks {
                self.line(&indent(remark));
            }
        } else {
            self.line(&[&[first], remarks].concat().join("; "));
        }
        if verdict != Verdict::Passed && !self.command.is_empty() {
            let again = shell_line(&self.command);
            self.line(&format!("run it again: {again}"));
        }
    }

    fn log(&mut self, level: LogLevel, machine: Option<&str>, text: &str) {
        let word = match level {
            LogLevel::Debug | LogLevel::Info => String::new(),
            LogLevel::Warning => self.paint(Verdict::Unknown, "warning: "),
            LogLevel::Error => self.paint(Verdict::Failed, "error: "),
        };
        let machine = machine.map(|name| format!("{name}: ")).unwrap_or_default();
        for line in text.split('\n') {
            self.line(&format!("    {machine}{word}{line}"));
        }
    }

    fn paint(&self, verdict: Verdict, text: &str) -> String {
        let code = match verdict {
            Verdict::Passed => "32",
            Verdict::Failed => "31",
            Verdict::Unknown | Verdict::Unfit | Verdict::Interrupted => "33",
        };
        match self.colours {
            Colours::On => format!("\u{1b}[{code}m{text}\u{1b}[0m"),
            Colours::Off => text.to_owned(),
        }
    }

    fn line(&mut self, text: &str) {
        let output = &mut self.output;
        // A write error, such as a broken pipe, must not end the run.
        let mut write = || {
            let _ = writeln!(output, "{text}").and_then(|()| output.flush());
        };
        match &self.live {
            Some(live) => live.suspend(write),
            None => write(),
        }
    }
}

fn style(template: &str) -> ProgressStyle {
    ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_spinner())
}

fn state_word(state: MachineState) -> &'static str {
    match state {
        MachineState::Waiting => "waiting for a boot token",
        MachineState::Booting => "booting",
        MachineState::AgentUp => "agent up",
        MachineState::Paused => "paused",
        MachineState::Hanging => "hanging",
        MachineState::Crashed => "crashed",
        MachineState::Off => "off",
    }
}

/// Collapses a command to one line and truncates it.
fn one_line(command: &str) -> String {
    let mut words = command.split_whitespace().collect::<Vec<_>>().join(" ");
    if let Some((end, _)) = words.char_indices().nth(COMMAND_CHARACTERS_MAX) {
        words.truncate(end);
        words.push_str(" ...");
    }
    words
}

fn indent(text: &str) -> String {
    text.lines()
        .map(|line| format!("    {line}"))
        .collect::<Vec<_>>()
        .join("\n")
}

fn seconds(milliseconds: u64) -> f64 {
    milliseconds as f64 / 1000.0
}

#[cfg(test)]
mod tests {
    use mvm_property::Properties;
    use mvm_verdict::Evidence;

    use super::*;

    #[test]
    fn the_last_lines_are_the_whole_conclusion() {
        let message = "a line\n".repeat(STEP_LINES_MAX) + "the end";
        let conclusion = Evidence::broken(&message).conclusion();
        let ended = TimedEvent::run_ended(&conclusion, &Properties::default(), 2000);
        let step = Event::StepEnded {
            step: "check".to_owned(),
            outcome: StepOutcome::Failed {
                verdict: conclusion.verdict(),
                message,
            },
            duration_ms: 0,
        };
        let file = tempfile::NamedTempFile::new().unwrap();
        let mut listener = terminal(file.reopen().unwrap(), Colours::Off, None);
        listener(&TimedEvent {
            event: step,
            ..ended.clone()
        });
        listener(&ended);
        let text = std::fs::read_to_string(file.path()).unwrap();
        let whole = conclusion.text("failed in 2.0 s");
        assert!(text.trim_end().ends_with(&whole), "{text}");
        assert_eq!(text.matches("the end").count(), 1, "{text}");
    }
}
