//! The clients of a run. Each invokes one operation after the other; one more, the observer, asks who leads.

mod launcher;
mod observer;
mod state;
#[cfg(test)]
mod tests;

use std::{
    convert::Infallible,
    fs::File,
    io,
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use async_recursion::async_recursion as boxed;
use futures_util::future::{join_all, join3};
use mvm_check::{checkers::Validity, operations::Function};
use mvm_lab::topology::ClientPlan;
use tokio::{
    sync::Notify,
    time::{sleep, timeout},
};

use self::{
    launcher::is_unsupported,
    state::{Open, Phase},
};
pub(crate) use self::{
    launcher::{Addresses, Launcher, Setback, try_client},
    state::State,
};
use crate::{
    process::Program,
    protocol::{Answer, End},
    saved::HISTORY,
};

/// After this time, the outcome of an operation is unknown.
const OPERATION_ALLOWED: Duration = Duration::from_secs(5);
/// Emptying a queue takes many operations of the system, and leases that run out.
const DRAIN_ALLOWED: Duration = Duration::from_secs(90);
/// Between two operations of a client; more of them would only take longer to check.
const PACE: Duration = Duration::from_millis(5);
/// The pause doubles with each error in a row, up to this. A longer one would miss the moments after a recovery.
const BACKOFF_MAX: Duration = Duration::from_millis(320);
/// After so many errors in a row while no fault is in force, a client is started again: `open` has more time than a reconnection, and
/// a program may not reconnect at all. Programs that write are exempt, since they are started again after each unknown outcome.
const ERRORS_MAX: u32 = 10;
/// How long clients work before each round that checks what cannot be checked key by key, and how long a round may take.
const ROUND: Duration = Duration::from_secs(1);
const ROUND_ALLOWED: Duration = Duration::from_secs(5);
/// The next round waits so many times as long as the last one took, as machines need the processor, too.
const ROUND_PAUSE: u32 = 20;

/// All clients of a run.
pub(crate) struct Crew<'s> {
    launcher: Launcher<'s>,
    state: Mutex<State>,
    changed: Notify,
    /// Has the observer ask at once.
    look: Notify,
}

impl<'s> Crew<'s> {
    /// Begins the history, whose times count from `origin`.
    pub(crate) fn new(launcher: Launcher<'s>, seed: u64, origin: Instant) -> io::Result<Crew<'s>> {
        // A second workload would find what the first one wrote, and report that as a violation.
        let history = File::options()
            .read(true)
            .write(true)
            .create_new(true)
            .open(launcher.folder.join(HISTORY))
            .map_err(|error| {
                let why = match error.kind() {
                    io::ErrorKind::AlreadyExists => "a run has one workload at most".to_owned(),
                    _ => error.to_string(),
                };
                io::Error::other(format!("could not begin {HISTORY}: {why}"))
            })?;
        Ok(Crew {
            state: Mutex::new(State::new(launcher.spec, seed, history, origin)),
            launcher,
            changed: Notify::new(),
            look: Notify::new(),
        })
    }

    /// Runs the clients until the future is dropped. `observer` has run `setup`. The others wait for [`Crew::begin`].
    #[boxed]
    pub(crate) async fn run(&self, observer: Program) -> Infallible {
        let clients = (0..self.launcher.observer()).map(|client| self.client(client));
        join3(
            join_all(clients),
            self.observe(observer),
            self.check_in_rounds(),
        )
        .await
        .2
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let result = change(&mut self.state());
        self.changed.notify_waiters();
        result
    }

    /// Waits until something is true of the clients.
    pub(crate) async fn until(&self, is_true: impl Fn(&State) -> bool) {
        loop {
            let changed = self.changed.notified();
            if is_true(&self.state()) {
                return;
            }
            changed.await;
        }
    }

    /// Waits for a while until something is true, and tells whether it is.
    pub(crate) async fn within(&self, allowed: Duration, is_true: impl Fn(&State) -> bool) -> bool {
        timeout(allowed, self.until(is_true)).await.is_ok()
    }

    /// Lets the clients begin their operations.
    pub(crate) fn begin(&self) {
        self.change(|state| state.phase = Phase::Work);
    }

    /// Notes which machines faults cut off or hold now.
    pub(crate) fn set_disturbed(&self, machines: Vec<String>) {
        self.change(|state| state.disturbed = machines);
    }

    /// Has clients write to other keys from now on, so that reads can show what a fault did to these.
    pub(crate) fn seal(&self) {
        self.state().generator.seal();
    }

    /// Runs the final reads, preferably by clients that were served since `healed`. Gives up, and returns false, if none succeeds
    /// for `allowed`.
    pub(crate) async fn read_all(&self, healed: Instant, allowed: Duration) -> bool {
        self.change(|state| state.begin_final_reads(healed));
        loop {
            let done = self.state().finals_done;
            let has_moved = |state: &State| state.finals_done > done || state.has_read_all();
            if !self.within(allowed, has_moved).await {
                return false;
            }
            if self.state().has_read_all() {
                return true;
            }
        }
    }

    /// Repeats the final reads while they miss writes that may only be late, for `late_allowed` at most.
    pub(crate) async fn read_until_converged(
        &self,
        healed: Instant,
        allowed: Duration,
        late_allowed: Duration,
    ) -> bool {
        let (begun, mut pause) = (Instant::now(), ROUND);
        loop {
            let is_last = begun.elapsed() >= late_allowed;
            if !self.read_all(healed, allowed).await {
                return false;
            }
            let Some(case) = self.state().judge.late_case().filter(|_| !is_last) else {
                return true;
            };
            let finals_from = self.state().finals_from();
            let checked =
                tokio::task::spawn_blocking(move || case.check(ROUND_ALLOWED, finals_from)).await;
            if checked.is_ok_and(|checked| checked.judged.validity == Validity::Valid) {
                return true;
            }
            sleep(pause.min(late_allowed.saturating_sub(begun.elapsed()))).await;
            // Each time, the history grows by all elements.
            pause *= 2;
        }
    }

    /// Is one client until the run ends.
    async fn client(&self, client: usize) -> Infallible {
        let machine = self.launcher.machine_of(client);
        // The number of operations in a row that were not served.
        let mut errors = 0;
        loop {
            let mut program = self.open(client, || machine).await;
            while let Some(pause) = self.operate(client, &mut program, &mut errors).await {
                sleep(pause).await;
            }
            // Its process ends before the next begins.
            drop(program);
            sleep(backoff(errors)).await;
        }
    }

    /// Opens a client, and repeats that until it works.
    async fn open(&self, client: usize, machine: impl Fn() -> usize) -> Program {
        let mut errors = 2;
        loop {
            let opened = self.launcher.open(client, machine()).await;
            if let Some(seat) = self.state().seats.get_mut(client) {
                seat.is_silent = matches!(opened, Err(Setback::Silent(_)));
            }
            match opened {
                Ok(program) => return program,
                Err(setback) => self.change(|state| state.set_back(client, setback)),
            }
            errors += 1;
            // Each attempt starts a process.
            sleep(2 * backoff(errors)).await;
        }
    }

    /// Runs one operation, if it is the client's turn. Returns the pause until the next, or nothing if the client must start again.
    async fn operate(
        &self,
        client: usize,
        program: &mut Program,
        errors: &mut u32,
    ) -> Option<Duration> {
        let Some(open) = self.change(|state| state.invoke(client)) else {
            return Some(2 * PACE);
        };
        let (answer, is_lost) = self.ask(client, program, &open).await;
        self.change(|state| state.complete(client, &open, &answer));
        let mut state = self.state();
        if answer.is_served() || is_unsupported(&answer) {
            *errors = 0;
            // A large result stands for many operations in the history.
            let elements = answer.value.as_array().map_or(0, Vec::len);
            let pace = PACE * u32::try_from(1 + elements / 25).unwrap_or(1).min(20);
            return Some(state.generator.hold(client).unwrap_or(pace));
        }
        *errors += 1;
        // Programs may rely on a new start after an unknown outcome, to drop a connection whose response is still to come.
        let is_program = matches!(self.launcher.spec.section.client, ClientPlan::Program(_));
        let is_stuck = errors.is_multiple_of(ERRORS_MAX)
            && state.disturbed.is_empty()
            && (state.seats[client].reads_only || !is_program);
        let starts_again = is_lost || is_stuck || is_program && answer.end == End::Info;
        (!starts_again).then(|| backoff(*errors))
    }

    /// Returns the outcome of an operation, and whether the client gave no response.
    async fn ask(&self, client: usize, program: &mut Program, open: &Open) -> (Answer, bool) {
        let function = open.asked.function;
        let allowed = if function == Function::Drain {
            DRAIN_ALLOWED
        } else {
            OPERATION_ALLOWED
        };
        match program.ask(&open.asked.line(), allowed).await {
            Ok(answer) => (answer, false),
            Err(lost) => {
                self.change(|state| {
                    state.set_back(client, Setback::of(client, &function.to_string(), &lost))
                });
                let why = lost.to_string();
                (Answer::info(why.lines().next().unwrap_or_default()), true)
            }
        }
    }

    /// Checks what cannot be checked key by key, every now and then.
    async fn check_in_rounds(&self) -> Infallible {
        let mut pause = ROUND;
        loop {
            sleep(pause).await;
            let Some(case) = self.state().judge.round() else {
                continue;
            };
            let begun = Instant::now();
            let judged = tokio::task::spawn_blocking(move || case.judge(ROUND_ALLOWED)).await;
            pause = ROUND.max(begun.elapsed() * ROUND_PAUSE);
            if let Ok(judged) = judged {
                self.change(|state| state.judge.learn(judged));
            }
        }
    }
}

fn backoff(errors: u32) -> Duration {
    (PACE * 2_u32.pow(errors.min(10))).min(BACKOFF_MAX)
}
