//! Runs the commands of one template as their schedule says, and records their default properties.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    pin::pin,
    time::Duration,
};

use fastrand::Rng;
use futures_util::{StreamExt, stream::FuturesUnordered};
use mvm_clock::{Watched, sleep, timeout};
use mvm_lab_core::{
    ExitStatus,
    event::Event,
    scenario::{Failure, Outcome, Run},
};
use mvm_machine_core::status::Status;
use mvm_property::{Assertion, Kind};
use mvm_text::{counted, duration::show, listed};
use mvm_topology::CommandPrefix::{Anytime, Eventually, Finally, First, SingletonDriver};
use mvm_topology::Container;
use mvm_verdict::{Code, Evidence};
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::{
    execution::{Executed, Executor},
    gate::CommandGate,
    schedule::{Ending, Schedule, Start},
    templates::{Command, Templates},
};

/// The default properties of each command: the words after its name, and the kind. Each is listed
/// once the one before it was reached.
const STARTS: (&str, Kind) = ("starts", Kind::Reachable);
const COMPLETES: (&str, Kind) = ("completes", Kind::Reachable);
const SUCCEEDS: (&str, Kind) = ("exits with 0", Kind::AlwaysOrUnreachable);

/// The pause after a command found its machine down, and between two looks at the schedule.
const POLL: Duration = Duration::from_millis(500);
/// The wait for drivers that have not completed in this run, unless they must.
const GRACE: Duration = Duration::from_secs(60);
/// After this time, a warning says which command the run waits for.
const SLOW: Duration = Duration::from_secs(120);
const KILL_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) struct CommandRunner<'a> {
    run: &'a Run,
    commands: &'a [Command],
    executor: Executor<'a>,
    state: Mutex<RunnerState>,
    /// Wakes its waiters whenever an execution has ended.
    ended: Watched<()>,
}

struct RunnerState {
    schedule: Schedule,
    rng: Rng,
    completions: BTreeMap<usize, u64>,
    interruptions: u64,
    failures: u64,
    /// The reason why a command cannot be run.
    invalid: Option<String>,
    gaps: Vec<Evidence>,
}

impl<'a> CommandRunner<'a> {
    /// Consecutive turns go through all templates and their commands.
    pub(crate) fn new(
        run: &'a Run,
        templates: &'a Templates,
        turn: u64,
        seed: u64,
        parallel: u16,
    ) -> CommandRunner<'a> {
        let count = templates.0.len().max(1) as u64;
        let commands = templates.0.values().nth((turn % count) as usize);
        let commands = commands.map(Vec::as_slice).unwrap_or_default();
        let prefixes = commands.iter().map(|command| command.prefix).collect();
        let mut rng = Rng::with_seed(seed);
        let runner = CommandRunner {
            run,
            commands,
            executor: Executor::new(run),
            state: Mutex::new(RunnerState {
                schedule: Schedule::new(prefixes, turn / count, rng.u64(..), parallel.max(1)),
                rng,
                completions: BTreeMap::new(),
                interruptions: 0,
                failures: 0,
                invalid: None,
                gaps: Vec::new(),
            }),
            ended: Watched::default(),
        };
        for command in templates.commands() {
            runner.record(command, &command.programs[0].0, STARTS, None, Value::Null);
        }
        runner
    }

    /// Runs a `first_` command, if there is one.
    pub(crate) async fn first(&self, allowed: Duration) -> Outcome {
        self.run_alone(allowed, "setup in [workload]").await?;
        match self.state.lock().failures {
            0 => Ok(()),
            _ => Err(Failure::new(
                Code::TestError,
                "the first_ command failed, so no driver ran",
            )),
        }
    }

    /// Runs drivers and `anytime_` commands. It must be polled until [`Self::finish`] returns.
    pub(crate) async fn drive(&self, gate: &CommandGate) -> Infallible {
        if self.state.lock().schedule.has_singleton() {
            gate.has_faults.wait_for(|has| *has).await;
        }
        let mut running = FuturesUnordered::new();
        loop {
            while !gate.is_closed.get()
                && let Some(start) = self.next(false)
            {
                running.push(self.execute(start));
            }
            gate.has_running.set(!running.is_empty());
            tokio::select! {
                biased;
                Some(()) = running.next() => {}
                () = sleep(POLL) => {}
            }
        }
    }

    /// Waits until no further driver will start.
    pub(crate) async fn over(&self) {
        self.until(|state| state.schedule.is_closing()).await;
    }

    /// Returns whether there are commands, but no driver has ended by itself.
    pub(crate) fn lacks_completion(&self) -> bool {
        self.has_commands() && !self.state.lock().schedule.has_completed()
    }

    /// Returns the names of the default properties of the commands.
    pub(crate) fn default_properties(&self) -> impl Iterator<Item = String> {
        let of =
            |command| [STARTS, COMPLETES, SUCCEEDS].map(|(words, _)| property_name(command, words));
        self.commands.iter().flat_map(of)
    }

    pub(crate) fn runs_singleton(&self) -> bool {
        let is_singleton = |one: usize| self.commands[one].prefix == SingletonDriver;
        self.state.lock().schedule.running().any(is_singleton)
    }

    /// See [`Schedule::avoids_interruptions`].
    pub(crate) fn avoids_interruptions(&self) -> bool {
        self.state.lock().schedule.avoids_interruptions()
    }

    pub(crate) fn has_commands(&self) -> bool {
        !self.commands.is_empty()
    }

    /// Returns whether the run ends with an `eventually_` or `finally_` command.
    pub(crate) fn has_last(&self) -> bool {
        self.state.lock().schedule.last().is_some()
    }

    /// Returns the number of executions that have ended by themselves.
    pub(crate) fn completed(&self) -> u64 {
        self.state.lock().completions.values().sum()
    }

    /// Awaits or kills the running commands, and then runs an `eventually_` or `finally_` one.
    /// The former gets the time `eventually`, if that is longer.
    pub(crate) async fn finish(&self, allowed: Duration, eventually: Duration) -> Outcome {
        self.await_running(allowed).await;
        self.executor.is_killing.set(true);
        let is_idle = |state: &RunnerState| state.schedule.running().next().is_none();
        let killed = timeout(KILL_TIMEOUT, self.until(is_idle)).await;
        killed.map_err(|_| Failure::new(Code::LabError, "a test command could not be killed"))?;
        self.executor.is_killing.set(false);
        self.check_valid()?;
        self.check_containers().await?;
        {
            let RunnerState { schedule, gaps, .. } = &mut *self.state.lock();
            if !schedule.has_driven() {
                let text = "no driver started, because its machine was down";
                return Err(Failure::new(Code::TestNotRun, text));
            }
            schedule.conclude();
            let has_finally = self.commands.iter().any(|other| other.prefix == Finally);
            if has_finally && schedule.alone().is_none() {
                let text = "no finally_ command ran, because another command was interrupted";
                gaps.push(Evidence::new(Code::MissingOperation, text).about("finally_"));
            }
        }
        let last = self.state.lock().schedule.alone();
        let allowed = match last.map(|last| self.commands[last].prefix) {
            Some(Eventually) => allowed.max(eventually),
            _ => allowed,
        };
        self.run_alone(allowed, "recovery in [faults]").await
    }

    /// Returns what [`Self::finish`] had to leave out.
    pub(crate) fn gaps(&self) -> Vec<Evidence> {
        self.state.lock().gaps.clone()
    }

    pub(crate) fn summary(&self) -> String {
        if self.commands.is_empty() {
            return "no commands".to_owned();
        }
        let (completed, state) = (self.completed(), self.state.lock());
        format!(
            "{} completed ({} of the template's {}), {} failed, {} interrupted",
            counted(completed, "command", "commands"),
            state.completions.len(),
            self.commands.len(),
            state.failures,
            state.interruptions
        )
    }

    /// An `eventually_` command may interrupt all others. But a driver often checks its results at
    /// its end, so each gets the chance to complete once.
    async fn await_running(&self, allowed: Duration) {
        let prefix = |command: usize| self.commands[command].prefix;
        let (last, has_singleton) = {
            let schedule = &mut self.state.lock().schedule;
            schedule.close();
            let has_singleton = schedule.running().any(|one| prefix(one) == SingletonDriver);
            (schedule.last().map(prefix), has_singleton)
        };
        let allowed = match has_singleton || last == Some(Finally) {
            true => allowed,
            false => allowed.min(GRACE),
        };
        let awaited = |state: &RunnerState| {
            let running = state.schedule.running().filter(|command| {
                let may_interrupt =
                    last == Some(Eventually) && state.completions.contains_key(command);
                !may_interrupt && state.invalid.is_none()
            });
            BTreeSet::from_iter(running.map(|one| &self.commands[one].name))
        };
        let limit = show(Duration::from_secs(allowed.as_secs())).to_string();
        let _status = Status::new(format!("waiting up to {limit} for the running commands"));
        let ended = self.until(|state| awaited(state).is_empty());
        if timeout(allowed, ended).await.is_err() {
            let names = listed(awaited(&self.state.lock()));
            let text = format!("killed {limit} after the faults: {names}");
            let gap = Evidence::new(Code::PartialCoverage, text).about(names);
            self.state.lock().gaps.push(gap);
        }
    }

    /// `key` is the setting that `allowed` comes from.
    async fn run_alone(&self, allowed: Duration, key: &str) -> Outcome {
        let Some(command) = self.state.lock().schedule.alone() else {
            return Ok(());
        };
        let name = &self.commands[command].name;
        let limit = show(Duration::from_secs(allowed.as_secs())).to_string();
        let _status = Status::new(format!("waiting up to {limit} for {name}"));
        self.run.note(format!("running {name}"));
        let attempts = async {
            while let Some(start) = self.next(true) {
                self.execute(start).await;
            }
        };
        let mut attempts = pin!(timeout(allowed, attempts));
        let ended = match timeout(SLOW, &mut attempts).await {
            Ok(ended) => ended,
            Err(_) => {
                let text = format!("still waiting for {name}, up to {limit}; see {key}");
                self.run.recorder.record(Event::Warning { text });
                attempts.await
            }
        };
        if ended.is_err() {
            return Err(Failure::new(
                Code::TestError,
                format!(
                    "{name} did not end within {limit}; commands.log has its output. If it is only slow, raise {key}"
                ),
            ));
        }
        self.check_valid()?;
        match self.state.lock().completions.contains_key(&command) {
            true => Ok(()),
            false => Err(Failure::new(
                Code::TestError,
                format!("{name} was interrupted; see commands.log"),
            )),
        }
    }

    fn next(&self, is_alone: bool) -> Option<Start> {
        let schedule = &mut self.state.lock().schedule;
        if let Some(seed) = mvm_clock::draw("order of commands") {
            schedule.reseed(seed);
        }
        let is_due = schedule.alone().is_some() == is_alone;
        is_due.then(|| schedule.next(self.run.recorder.elapsed()))?
    }

    async fn execute(&self, start: Start) {
        let command = &self.commands[start.command];
        let drawn = mvm_clock::draw(&format!("command {}", start.command));
        let mut rng = drawn.map_or_else(|| self.state.lock().rng.fork(), Rng::with_seed);
        // Checks must leave the machine to the drivers.
        let pause_ms = if command.prefix == Anytime { 1000 } else { 50 };
        sleep(Duration::from_millis(rng.u64(..pause_ms))).await;
        let (name, program) = &command.programs[rng.usize(..command.programs.len())];
        let record = |property, holds, details| {
            self.record(command, name, property, Some(holds), details);
        };
        let label = format!("{}#{}", command.name, start.number);
        let started = || {
            record(STARTS, true, Value::Null);
            self.record(command, name, COMPLETES, None, Value::Null);
        };
        let executed = self
            .executor
            .execute(self.run.machine(name), &label, program, started);
        let ending = match executed.await {
            Executed::Exited(status, lines) => {
                let is_success = status == ExitStatus::Code(0);
                let details =
                    json!({"command": label, "ended": status.to_string(), "output": lines});
                record(COMPLETES, true, Value::Null);
                record(
                    SUCCEEDS,
                    is_success,
                    if is_success { Value::Null } else { details },
                );
                let mut state = self.state.lock();
                *state.completions.entry(start.command).or_default() += 1;
                state.failures += u64::from(!is_success);
                Ending::Completed
            }
            Executed::Interrupted => {
                self.state.lock().interruptions += 1;
                Ending::Interrupted
            }
            Executed::NotStarted => {
                sleep(POLL).await;
                Ending::NotStarted
            }
            Executed::Invalid(why) => {
                let mut state = self.state.lock();
                state.invalid = Some(format!("{} in {name}: {why}", command.name));
                state.schedule.close();
                Ending::NotStarted
            }
        };
        self.state.lock().schedule.end(start, ending);
        self.ended.set(());
    }

    fn record(
        &self,
        command: &Command,
        machine: &str,
        (words, kind): (&str, Kind),
        condition: Option<bool>,
        details: Value,
    ) {
        let assertion = Assertion {
            name: property_name(command, words),
            kind,
            location: None,
            condition,
            details,
        };
        self.run.properties().record(machine, assertion);
    }

    /// Fails if a command has lost all of its containers, and so may have stopped running early.
    async fn check_containers(&self) -> Outcome {
        'commands: for command in self
            .commands
            .iter()
            .filter(|command| command.prefix != First)
        {
            for (name, _) in &command.programs {
                let machine = self.run.machine(name);
                if machine.container().is_none()
                    || !machine.has_service_exited(Container::SERVICE).await
                {
                    continue 'commands;
                }
            }
            return Err(Failure::new(
                Code::TestError,
                format!(
                    "{} could not run, because {} has exited; let its entrypoint end with sleep infinity",
                    command.name, command.programs[0].0
                ),
            ));
        }
        Ok(())
    }

    fn check_valid(&self) -> Outcome {
        let invalid = self.state.lock().invalid.clone();
        invalid.map_or(Ok(()), |why| Err(Failure::new(Code::TestError, why)))
    }

    async fn until(&self, holds: impl Fn(&RunnerState) -> bool) {
        self.ended.wait_for(|()| holds(&self.state.lock())).await;
    }
}

fn property_name(command: &Command, words: &str) -> String {
    format!("command {} {words}", command.name)
}
