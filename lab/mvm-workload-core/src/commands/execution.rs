//! Runs one test command in its machine, logs its output, and finds out whether a fault ended it.

use std::{
    collections::{BTreeMap, VecDeque},
    fs::File,
    io::Write,
    sync::Arc,
    time::Duration,
};

use mvm_agent::{
    client::{Event, ExitStatus, Running},
    container::PID_FILE,
};
use mvm_clock::{Instant, Watched, sleep, timeout_at};
use mvm_lab_core::{
    AgentError,
    activity::{Activity, Observer},
    event::Line,
    machine::Machine,
    run_folder::shell_line,
    scenario::Run,
};
use mvm_machine_core::console::LineSplitter;
use parking_lot::Mutex;
use tokio::task::JoinSet;

const LOG: &str = "commands.log";
const LOG_BYTES_MAX: usize = 64 << 20;
const LINES_KEPT: usize = 12;
const LINE_CHARACTERS_MAX: usize = 300;
/// The wait for the end of the output, which a child in the background may keep open.
const OUTPUT_TIMEOUT: Duration = Duration::from_millis(500);
/// The number of commands whose children may continue with their output open.
const LEFT_BEHIND_MAX: usize = 64;
/// The time in which the cause of a failure shows: the end of a container, or a lack of memory.
const SETTLING: Duration = Duration::from_secs(1);
/// The time from the announcement of a fault to the last signal that it sends.
const AFTERMATH: Duration = Duration::from_secs(5);
/// This variable has the label of an execution, and marks all processes that it starts.
const MARK: &str = "MVM_CI_COMMAND";
/// The agent's words if a container cannot run a program.
const CANNOT_RUN: &str = "mvm-ci: could not ";

/// The result of an execution.
pub(super) enum Executed {
    /// With the last lines of its output.
    Exited(ExitStatus, Vec<String>),
    Interrupted,
    /// Its machine or container was down.
    NotStarted,
    /// The program cannot be run, which is a mistake in the test.
    Invalid(String),
}

pub(super) struct Executor<'a> {
    run: &'a Run,
    /// The file, and the bytes written to it.
    log: Mutex<(Option<File>, usize)>,
    disturbed: Arc<Mutex<BTreeMap<String, Disturbance>>>,
    _observer: Arc<Observer>,
    left_behind: Mutex<JoinSet<()>>,
    /// While it is set, executions are killed.
    pub(super) is_killing: Watched<bool>,
}

/// The faults that may break the commands in one machine.
#[derive(Default)]
struct Disturbance {
    is_damaged: bool,
    is_full: bool,
    /// The last kill, which ends commands only in a container, and the last other fault.
    killed: Option<Instant>,
    other: Option<Instant>,
}

impl Disturbance {
    fn observe(&mut self, activity: Activity<'_>) {
        match activity {
            Activity::Damaging => self.is_damaged = true,
            Activity::FillingDisk => self.is_full = true,
            Activity::DisksFreed => (self.is_full, self.other) = (false, Some(Instant::now())),
            Activity::LosingPower | Activity::ShuttingDown => self.other = Some(Instant::now()),
            Activity::Killing(_) | Activity::Stopping(_) => self.killed = Some(Instant::now()),
            _ => {}
        }
    }

    fn excuses(&self, began: Instant, is_container: bool, executed: &Executed) -> bool {
        use ExitStatus::{Code, Signal};
        let aftermath = match executed {
            Executed::Exited(Signal(9 | 15) | Code(137 | 143), _) | Executed::Invalid(_) => {
                AFTERMATH
            }
            _ => Duration::ZERO,
        };
        let last = self.killed.filter(|_| is_container).max(self.other);
        self.is_damaged || self.is_full || last.is_some_and(|last| last + aftermath >= began)
    }
}

impl<'a> Executor<'a> {
    pub(super) fn new(run: &'a Run) -> Executor<'a> {
        let machines = run.machines();
        let calm = machines.map(|machine| (machine.name().to_owned(), Disturbance::default()));
        let disturbed = Arc::new(Mutex::new(BTreeMap::from_iter(calm)));
        let observed = Arc::clone(&disturbed);
        let observer = run.recorder.activity().subscribe(move |machine, activity| {
            if let Some(disturbance) = observed.lock().get_mut(machine) {
                disturbance.observe(activity);
            }
        });
        Executor {
            run,
            log: Mutex::new((File::create(run.folder.path().join(LOG)).ok(), 0)),
            disturbed,
            _observer: observer,
            left_behind: Mutex::default(),
            is_killing: Watched::default(),
        }
    }

    /// Runs `program`, and calls `started` once it runs. `label` marks its lines in the log.
    pub(super) async fn execute(
        &self,
        machine: &Machine,
        label: &str,
        program: &[String],
        started: impl FnOnce(),
    ) -> Executed {
        let (began, is_container) = (Instant::now(), machine.container().is_some());
        let entrypoint = || async {
            machine.container()?;
            // Unlike other requests, this one waits while the machine is paused.
            let (pid, _) = machine.agent().ok()?.download(PID_FILE, 32).await.ok()?;
            Some(pid).filter(|pid| !pid.is_empty())
        };
        let before = entrypoint().await;
        let command = match machine.program(program, [(MARK.to_owned(), label.to_owned())].into()) {
            Ok(command) if before.is_some() == is_container && !self.is_killing.get() => command,
            _ => return Executed::NotStarted,
        };
        let executed = match command.spawn().await {
            Ok(running) => {
                started();
                self.log(machine, label, "started");
                self.follow(machine, label, running).await
            }
            Err(error @ AgentError::Guest { .. }) => Executed::Invalid(error.to_string()),
            Err(_) => return Executed::NotStarted,
        };
        if let Executed::Exited(ExitStatus::Code(0), _) | Executed::Interrupted = executed {
            return executed;
        }
        let is_excused =
            self.disturbed.lock()[machine.name()].excuses(began, is_container, &executed);
        sleep(SETTLING).await;
        if is_excused || entrypoint().await != before {
            self.log(
                machine,
                label,
                "does not count: a fault or its container's end hit it",
            );
            return Executed::Interrupted;
        }
        executed
    }

    async fn follow(&self, machine: &Machine, label: &str, mut running: Running) -> Executed {
        let (mut stdout, mut stderr) = (LineSplitter::default(), LineSplitter::default());
        let mut tail = VecDeque::<String>::new();
        let mut keep = |lines: Vec<String>| {
            for line in lines {
                self.log(machine, label, &format!("| {line}"));
                let observer = self.run.observer();
                observer.note_command_line(machine.name(), label, &line);
                tail.push_back(line.chars().take(LINE_CHARACTERS_MAX).collect());
                tail.drain(..tail.len().saturating_sub(LINES_KEPT));
            }
        };
        let mut read = |event| match event {
            Event::Stdout(bytes) => keep(stdout.push(&bytes)),
            Event::Stderr(bytes) => keep(stderr.push(&bytes)),
            Event::StdoutClosed | Event::Exit(_) => {}
        };
        let (mut has_kill_begun, mut was_killed) = (false, false);
        let mut killing = std::pin::pin!(kill_descendants(machine, label));
        let status = loop {
            tokio::select! {
                biased;
                _ = self.is_killing.wait_for(|is| *is), if !has_kill_begun => {
                    has_kill_begun = true;
                    self.run.properties().note_kill(machine.name());
                }
                () = &mut killing, if has_kill_begun && !was_killed => {
                    was_killed = true;
                    // A closed channel shows in the next event.
                    let _ = running.kill();
                }
                event = running.next_event() => match event {
                    Ok(Some(Event::Exit(status))) => break (!has_kill_begun).then_some(status),
                    Ok(Some(event)) => read(event),
                    Ok(None) | Err(_) => break None,
                },
            }
        };
        if has_kill_begun && !was_killed {
            killing.await;
            let _ = running.kill();
        }
        let deadline = Instant::now() + OUTPUT_TIMEOUT;
        while Instant::now() < deadline
            && let Ok(Ok(Some(event))) = timeout_at(deadline, running.next_event()).await
        {
            read(event);
        }
        keep(Vec::from_iter(
            stdout.finish().into_iter().chain(stderr.finish()),
        ));
        self.leave_behind(running);
        let Some(status) = status else {
            self.log(machine, label, "was interrupted");
            return Executed::Interrupted;
        };
        self.log(machine, label, &format!("ended: {status}"));
        match (status, tail.back()) {
            (ExitStatus::Code(125..=127), Some(line)) if line.starts_with(CANNOT_RUN) => {
                Executed::Invalid(line.trim_start_matches("mvm-ci: ").to_owned())
            }
            _ => Executed::Exited(status, tail.into()),
        }
    }

    /// Lets the children of a command continue. Dropping `running` would kill them.
    fn leave_behind(&self, mut running: Running) {
        let mut tasks = self.left_behind.lock();
        while tasks.try_join_next().is_some() {}
        if tasks.len() < LEFT_BEHIND_MAX {
            tasks.spawn(async move { while let Ok(Some(_)) = running.next_event().await {} });
        }
    }

    fn log(&self, machine: &Machine, label: &str, text: &str) {
        let (machine, service) = (machine.name(), Some(label));
        self.run.recorder.line(&Line {
            machine,
            service,
            text,
        });
        let seconds = self.run.recorder.elapsed().as_secs_f64();
        let mut line = format!("[{seconds:10.3}] {machine} {label} {text}\n");
        if let (Some(file), written @ ..LOG_BYTES_MAX) = &mut *self.log.lock() {
            *written += line.len();
            if *written >= LOG_BYTES_MAX {
                line += "the log is full\n";
            }
            // A log that cannot be written must not stop the command.
            let _ = file.write_all(line.as_bytes());
        }
    }
}

/// Kills the processes of an execution, also those that have left its group, as GNU `timeout` does.
/// All are stopped first, so that none can crash or fail an assertion because another is gone.
async fn kill_descendants(machine: &Machine, label: &str) {
    let mark = shell_line(&[format!("{MARK}={label}")]);
    // One `grep` for all, since the machine may be busy. One that lacks `-z` ends lines at NUL.
    let script = format!(
        r#"cd /proc; found=1 all=
        while [ -n "$found" ]; do
            found=
            for file in $(for z in z ''; do grep -lsFx$z {mark} [0-9]*/environ; done); do
                pid=${{file%/*}}
                case $all in *" $pid "*) continue; esac
                kill -STOP $pid -$pid; found=1 all=" $pid -$pid $all"
            done
        done
        kill -9 $all"#
    );
    // A machine that is gone has none.
    let _ = machine.execute(&script).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kill_excuses_only_the_commands_that_were_in_the_container() {
        let (mut disturbance, before) = (Disturbance::default(), Instant::now());
        let [failed, killed] =
            [1, 137].map(|code| Executed::Exited(ExitStatus::Code(code), vec![]));
        assert!(!disturbance.excuses(before, true, &killed));
        disturbance.observe(Activity::Killing("main"));
        let after = Instant::now() + AFTERMATH / 10;
        for (began, is_container, executed, is_excused) in [
            (before, true, &failed, true),
            (before, false, &failed, false),
            (after, true, &killed, true),
            (after, true, &failed, false),
            (after + AFTERMATH, true, &killed, false),
        ] {
            assert_eq!(
                disturbance.excuses(began, is_container, executed),
                is_excused
            );
        }
    }
}
