//! The clients of a run. Each invokes one operation after the other; one more, the observer, polls
//! for the leader.

mod addresses;
mod ambiguity;
mod attempts;
mod backlog;
mod backoff;
mod control;
pub(crate) mod holders;
mod launcher;
mod meter;
mod observer;
mod operations;
mod pacer;
mod records;
mod setup;
mod solo;
mod state;
#[cfg(test)]
mod tests;
mod throttle;
mod turns;

use std::{collections::BTreeMap, convert::Infallible, fs::File, io, time::Duration};

use async_recursion::async_recursion as boxed;
use futures_util::future::{join_all, join4};
use mvm_check_core::operations::Function;
use mvm_clock::{Instant, sleep, timeout};
use mvm_topology::ClientPlan;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use self::{
    addresses::any_open,
    backoff::Backoff,
    launcher::is_unsupported,
    meter::Meter,
    state::{ClientPhase, PendingOperation},
    turns::Turns,
};
use crate::{
    connections::{ClientPids, ConnectionWatch},
    generator::Mix,
    hunt::Episode,
    load::{Dequeues, Load},
    lost_writes::durability::Durability,
    process::ClientProcess,
    protocol::{Answer, Completion},
    record::HISTORY_FILE,
    spec::Source,
};

pub(crate) use self::{
    addresses::{Addresses, ServerPort},
    launcher::{ClientFailure, ClientLauncher, try_client},
    meter::Transfers,
    pacer::ScheduleProgress,
    records::{Comparison, ServerRecords},
    state::PoolState,
};

/// After this time, the outcome of an operation is unknown.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(5);
/// Emptying a queue takes many operations of the system, and leases that run out.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(90);
/// The pause between two operations of a client; more of them would only take longer to check.
const PACE: Duration = Duration::from_millis(5);
/// In a deterministic run, most operations begin at multiples of this. A virtual second of busy
/// machines costs the host many seconds, and operations that begin together still overlap.
const SIMULATED_PACE: Duration = Duration::from_millis(200);
/// The longest time that a fault waits for clients that rested.
const SPRINT_TIMEOUT: Duration = Duration::from_millis(50);
/// A program that only reads is started again after so many errors in a row while no fault is in
/// force. It may not reconnect by itself, and never has the unknown outcome after which the others
/// are started again.
const READER_ERRORS_MAX: u32 = 10;
/// The shortest interval between rounds, which check models that have no online checker.
const ROUND: Duration = Duration::from_secs(1);
const ROUND_TIMEOUT: Duration = Duration::from_secs(5);
/// The next round waits so many times as long as the last one took, as machines need the processor,
/// too.
const ROUND_PAUSE: u32 = 20;

/// Returns the pause before a client's next operation, which is at least `pause`.
fn paced(client: usize, pause: Duration) -> Duration {
    // Every third one follows at once. Otherwise no read would come soon enough after a write to
    // see a replica lag.
    if mvm_clock::draw(&format!("pace of client {client}")).is_none_or(|number| number % 3 == 0) {
        return pause;
    }
    let late = (mvm_clock::unix_time() + pause).as_nanos() % SIMULATED_PACE.as_nanos();
    pause + SIMULATED_PACE - Duration::from_nanos_u128(late)
}

/// Returns how long a check may take on the host. One that runs out of time would make a
/// deterministic run depend on the host's load.
pub(crate) fn check_timeout(usual: Duration) -> Duration {
    if mvm_clock::is_simulated() {
        20 * usual
    } else {
        usual
    }
}

/// The step that follows an operation, with the pause before it.
enum Next {
    Continue(Duration),
    /// The operation failed, and the process continues.
    Retry(Duration),
    Restart(Duration),
}

/// All clients of a run.
pub(crate) struct ClientPool<'s> {
    launcher: ClientLauncher<'s>,
    state: Mutex<PoolState>,
    pids: ClientPids,
    /// The processes that have no open operation. They outlast [`ClientPool::run`].
    idle: Mutex<BTreeMap<usize, ClientProcess>>,
    changed: Notify,
    /// Wakes the observer for an immediate poll.
    leader_wanted: Notify,
    /// Wakes the clients that rest.
    rest_ended: Notify,
}

impl<'s> ClientPool<'s> {
    /// Begins the history, whose times count from `origin`.
    pub(crate) fn new(
        launcher: ClientLauncher<'s>,
        seed: u64,
        origin: Instant,
    ) -> io::Result<ClientPool<'s>> {
        // A second workload would find what the first one wrote, and report that as a violation.
        let history = File::options()
            .read(true)
            .write(true)
            .create_new(true)
            .open(launcher.folder.join(HISTORY_FILE))
            .map_err(|error| {
                let why = match error.kind() {
                    io::ErrorKind::AlreadyExists => "a run has at most one workload".to_owned(),
                    _ => error.to_string(),
                };
                io::Error::other(format!("could not create {HISTORY_FILE}: {why}"))
            })?;
        let mut state = PoolState::new(launcher.spec, seed, history, origin);
        state.meter = Meter::new(launcher.addresses.counters.clone());
        Ok(ClientPool {
            state: Mutex::new(state),
            launcher,
            pids: ClientPids::default(),
            idle: Mutex::default(),
            changed: Notify::new(),
            leader_wanted: Notify::new(),
            rest_ended: Notify::new(),
        })
    }

    /// Runs the clients until the future is dropped. `observer` has run `setup`. The others wait
    /// for [`ClientPool::begin`].
    #[boxed]
    pub(crate) async fn run(&self, observer: ClientProcess) -> Infallible {
        let clients = (0..self.launcher.observer()).map(|client| self.client(client));
        join4(
            join_all(clients),
            self.observe(observer),
            self.check_in_rounds(),
            self.rewrite_records(),
        )
        .await
        .2
    }

    /// Starts to watch the connections of the clients, if they run on the host.
    pub(crate) fn watch_connections(&self) -> Option<io::Result<ConnectionWatch>> {
        let addresses = &self.launcher.addresses;
        let machines = addresses.machines.keys().flat_map(|it| it.parse());
        (addresses.valid_in.is_none())
            .then(|| ConnectionWatch::start(machines.collect(), self.pids.clone()))
    }

    /// Ends the processes that [`ClientPool::run`] has left.
    pub(crate) fn end_clients(&self) {
        self.idle.lock().clear();
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, PoolState> {
        self.state.lock()
    }

    pub(crate) fn change<T>(&self, change: impl FnOnce(&mut PoolState) -> T) -> T {
        let result = change(&mut self.state());
        self.changed.notify_waiters();
        result
    }

    /// Waits until `is_true` holds.
    pub(crate) async fn until(&self, is_true: impl Fn(&PoolState) -> bool) {
        loop {
            let changed = self.changed.notified();
            if is_true(&self.state()) {
                return;
            }
            changed.await;
        }
    }

    /// Waits up to `allowed` until `is_true` holds, and returns whether it does.
    pub(crate) async fn within(
        &self,
        allowed: Duration,
        is_true: impl Fn(&PoolState) -> bool,
    ) -> bool {
        timeout(allowed, self.until(is_true)).await.is_ok()
    }

    /// Notes that an incident fails the run, which ends its faults and long waits.
    pub(crate) fn note_failed_process(&self) {
        self.change(|state| state.has_failed_process = true);
    }

    /// Notes a violation that ends even a run that keeps going.
    pub(crate) fn note_final_violation(&self) {
        self.change(|state| state.has_final_violation = true);
    }

    /// Chooses when the clients of a queue dequeue, and returns that for the record.
    pub(crate) fn plan_dequeues(&self, episode: Option<&Episode>) -> Option<Dequeues> {
        let (request, mut state) = (&self.launcher.spec.request, self.state());
        let dequeues = match (episode, &request.source) {
            _ if !state.generator.is_queue() => return None,
            (Some(episode), _) => episode.dequeues,
            (None, Source::Replay { .. }) => request.dequeues.unwrap_or_default(),
            (None, Source::Seed | Source::Hunt(_)) => Dequeues::UntilUnknown,
        };
        state.backlog.dequeues = dequeues;
        if dequeues == Dequeues::Final {
            state.coverage.losses.begin_additions(false);
        }
        Some(dequeues)
    }

    /// Chooses the mix, and returns it for the record. A run without one is never throttled.
    pub(crate) fn plan_mix(&self, episode: Option<&Episode>) -> Option<Mix> {
        let (spec, mut state) = (self.launcher.spec, self.state());
        let mix = match (episode, &spec.request.source) {
            (Some(episode), _) => episode.mix(&spec.model),
            (None, Source::Replay { .. }) => spec.request.mix.clone()?,
            (None, _) => spec.section.clients.is_none().then(Mix::default)?,
        };
        state.throttle.is_enabled = mix.load != Load::Saturated;
        state.generator.set_mix(mix.clone());
        Some(mix)
    }

    /// Lets the clients begin their operations.
    pub(crate) fn begin(&self) {
        self.change(|state| state.phase = ClientPhase::Work);
    }

    /// Has the clients wait for [`ClientPool::begin`] again.
    pub(crate) fn pause(&self) {
        self.change(|state| state.phase = ClientPhase::Ready);
    }

    /// Notes which machines faults cut off or hold now.
    pub(crate) fn set_disturbed(&self, machines: Vec<String>) {
        self.change(|state| state.disturbed = machines);
    }

    /// Sets the load from the next operations on.
    pub(crate) fn set_load(&self, load: Load) {
        let mut state = self.state();
        if state.load != load {
            (state.load, state.turns) = (load, Turns::default());
        }
    }

    /// Paces the clients by the position of the schedule; `None` once its injection has returned.
    pub(crate) fn follow(&self, progress: Option<ScheduleProgress>) {
        self.state().is_mixed = progress.is_some();
        self.state().pacer.follow(progress, Instant::now());
        if progress.is_none() {
            self.rest_ended.notify_waiters();
        }
    }

    /// Lets paced clients work at full speed for a moment. Returns whether they were resting.
    pub(crate) fn sprint(&self) -> bool {
        let were_resting = {
            let state = &mut *self.state();
            let has_backlog = self.backlog_rest(state).is_some();
            state.backlog.sprint();
            state.pacer.sprint(Instant::now()) || has_backlog
        };
        if were_resting {
            self.rest_ended.notify_waiters();
        }
        were_resting
    }

    /// Begins a sprint, and waits until operations are in flight for a fault to hit.
    pub(crate) async fn sprint_into_fault(&self) {
        if self.sprint() {
            let goal = self.state().checker.count() + u64::from(self.launcher.spec.clients);
            self.within(SPRINT_TIMEOUT, |state| state.checker.count() >= goal)
                .await;
        }
    }

    /// Waits briefly until a client holds a mutex, if the workload has them.
    pub(crate) async fn await_holder(&self) {
        let is_ready = |state: &PoolState| {
            !state.generator.model.has_lasting_locks || !state.generator.held.is_empty()
        };
        self.within(holders::ACQUIRE_TIMEOUT, is_ready).await;
    }

    /// Has clients write to other keys from now on, so that reads can show what a fault did to
    /// these.
    pub(crate) fn seal(&self) {
        self.state().seal();
    }

    /// Runs the final reads, preferably by clients that have succeeded since `healed`. Gives up,
    /// and returns false, if none succeeds for `allowed`.
    pub(crate) async fn read_all(&self, healed: Instant, allowed: Duration) -> bool {
        self.change(|state| state.begin_final_reads(healed));
        loop {
            let done = self.state().finals_done;
            let has_moved = |state: &PoolState| state.finals_done > done || state.has_read_all();
            if !self.within(allowed, has_moved).await {
                return false;
            }
            if self.state().has_read_all() {
                return true;
            }
        }
    }

    /// Repeats the final reads while they miss writes that may only be late, for
    /// `convergence_timeout` at most.
    pub(crate) async fn read_until_converged(
        &self,
        healed: Instant,
        allowed: Duration,
        convergence_timeout: Duration,
    ) -> bool {
        let (begun, mut pause, mut before) = (Instant::now(), ROUND, 0);
        let mut is_catching_up = false;
        loop {
            let is_last = begun.elapsed() >= convergence_timeout;
            if !self.read_all(healed, allowed).await {
                return false;
            }
            let Some(lack) = self.unconverged().await else {
                return true;
            };
            // The last two rounds may follow each other at once.
            let is_late = begun.elapsed() >= convergence_timeout / 2;
            is_catching_up |= is_late && lack.behind < before;
            before = lack.behind;
            if is_last {
                let mut state = self.state();
                state.is_catching_up = is_catching_up;
                state.may_converge =
                    is_catching_up || lack.absent == 0 || lack.disagreement.is_some();
                return true;
            }
            sleep(pause.min(convergence_timeout.saturating_sub(begun.elapsed()))).await;
            // Each time, the history grows by all elements.
            pause *= 2;
        }
    }

    /// Returns what the last final reads lack, if it may only be late.
    async fn unconverged(&self) -> Option<Durability> {
        if !self.state().reads_each_member {
            return None;
        }
        let snapshot = self.state().checker.durability_snapshot()?;
        let (finals_from, limit) = (self.state().finals_from(), check_timeout(ROUND_TIMEOUT));
        let checked = mvm_clock::blocking(move || snapshot.unconverged(limit, finals_from));
        checked
            .await
            .unwrap_or_else(|_| Some(Durability::default()))
    }

    /// Runs one client until the run ends.
    async fn client(&self, client: usize) -> Infallible {
        let mut backoff = Backoff::new(client);
        loop {
            let program = self.open(client, &mut backoff).await;
            let listed = program.pid().map(|pid| self.pids.list(pid));
            self.idle.lock().insert(client, program);
            backoff.restarted();
            let pause = loop {
                self.rest().await;
                let mut program = self.idle.lock().remove(&client).expect("it is idle");
                let next = self.operate(client, &mut program, &mut backoff).await;
                self.idle.lock().insert(client, program);
                match next {
                    Next::Continue(pause) => sleep(paced(client, pause)).await,
                    Next::Retry(pause) => {
                        self.back_off(client, &backoff, paced(client, pause)).await
                    }
                    Next::Restart(pause) => break pause,
                }
            };
            // Its process ends before the next begins.
            drop((listed, self.idle.lock().remove(&client)));
            self.back_off(client, &backoff, pause).await;
        }
    }

    /// Waits while the history grows too fast for the run's time, or a queue for its drain.
    async fn rest(&self) {
        let ended = self.rest_ended.notified();
        let rest = {
            let state = &mut *self.state();
            let least = self.backlog_rest(state);
            let rest = || least.max(state.pacer.rest(state.checker.bytes(), Instant::now()));
            matches!(state.phase, ClientPhase::Work)
                .then(rest)
                .flatten()
        };
        if let Some(rest) = rest {
            let _ = timeout(rest, ended).await;
        }
    }

    fn backlog_rest(&self, state: &PoolState) -> Option<Duration> {
        state
            .backlog
            .rest(state.generator.queued, self.launcher.spec.clients)
    }

    /// Pauses after an error, and longer while no server that the client can use listens. Futile
    /// attempts would take the processor from machines that boot.
    async fn back_off(&self, client: usize, backoff: &Backoff, pause: Duration) {
        sleep(pause).await;
        let opened = any_open(self.usable_servers(client));
        let _ = timeout(backoff.closed_port_wait(), opened).await;
    }

    fn usable_servers(&self, client: usize) -> &[ServerPort] {
        let (servers, own) = (
            &self.launcher.addresses.servers,
            self.launcher.machine_of(client),
        );
        if self.state().slots[client].uses_others {
            servers
        } else {
            &servers[own..=own]
        }
    }

    /// Opens a client, and repeats that until it works.
    async fn open(&self, client: usize, backoff: &mut Backoff) -> ClientProcess {
        loop {
            self.until(|state| !state.slots[client].is_suspended).await;
            let began = Instant::now();
            let opened = self
                .launcher
                .open(client, self.launcher.machine_of(client))
                .await;
            self.state().slots[client].is_silent = matches!(opened, Err(ClientFailure::Silent(_)));
            if let Err(failure) = &opened {
                let own = &self.launcher.addresses.servers[self.launcher.machine_of(client)];
                let error = match failure {
                    ClientFailure::Refused(why) if !own.refuses() => Some(why.as_str()),
                    _ => None,
                };
                self.state().slots[client].attempts.fail(began, error);
            }
            match opened {
                Ok(program) => return program,
                Err(failure) => self.change(|state| state.record_failure(client, failure)),
            }
            let is_under_fault = !self.state().disturbed.is_empty();
            // Each attempt starts a process.
            let pause = backoff.after(began.elapsed(), is_under_fault) + 20 * PACE;
            self.back_off(client, backoff, pause).await;
        }
    }

    /// Runs one operation, if it is the client's turn.
    async fn operate(
        &self,
        client: usize,
        program: &mut ClientProcess,
        backoff: &mut Backoff,
    ) -> Next {
        let Some(open) = self.change(|state| state.invoke(client)) else {
            return Next::Continue(2 * PACE);
        };
        let began = Instant::now();
        let own = &self.launcher.addresses.servers[self.launcher.machine_of(client)];
        let was_closed = own.refuses();
        let (answer, is_lost) = self.ask(client, program, &open).await;
        self.change(|state| state.complete(client, &open, &answer));
        let mut state = self.state();
        state.slots[client].uses_others |= answer.is_served() && was_closed && own.refuses()
            || answer
                .node
                .as_ref()
                .is_some_and(|node| *node != own.machine);
        if answer.is_served() || is_unsupported(&answer) {
            backoff.reset();
            if state.awaits_events() {
                // Final polls have no budget, and a client need not wait in them.
                return Next::Continue(20 * PACE);
            }
            // A large result stands for many operations in the history.
            let elements = answer.value.as_array().map_or(0, Vec::len);
            let paces = usize::from(state.load() != Load::Saturated) + elements / 25;
            let pace = PACE * u32::try_from(paces).unwrap_or(1).min(20);
            return Next::Continue(state.generator.hold(client).unwrap_or(pace));
        }
        let error = answer.error.as_deref().filter(|_| !is_lost && !was_closed);
        state.slots[client].attempts.fail(began, error);
        let is_under_fault = !state.disturbed.is_empty();
        let pause = backoff.after(began.elapsed(), is_under_fault);
        // Programs may rely on a new start after an unknown outcome, to drop a connection whose
        // response is still to come.
        let is_program = matches!(self.launcher.spec.client.client, ClientPlan::Program(_));
        // One that has given up reconnecting must not count as a system that does not recover.
        let is_stuck = backoff.is_stuck()
            || state.slots[client].reads_only
                && backoff.errors().is_multiple_of(READER_ERRORS_MAX)
                && !is_under_fault;
        if is_lost || is_program && (is_stuck || answer.end == Completion::Info) {
            Next::Restart(pause)
        } else {
            Next::Retry(pause)
        }
    }

    /// Returns the outcome of an operation, and whether the client gave no response. Its `node` is
    /// the name of a machine, if the server is known.
    async fn ask(
        &self,
        client: usize,
        program: &mut ClientProcess,
        open: &PendingOperation,
    ) -> (Answer, bool) {
        let allowed = if open.invocation.function == Function::Drain {
            DRAIN_TIMEOUT
        } else {
            OPERATION_TIMEOUT
        };
        let (began, addresses) = (Instant::now(), &self.launcher.addresses);
        let (mut line, age) = (open.invocation.line(), self.state().generator.mix.age);
        if age > 0 && matches!(self.launcher.spec.client.client, ClientPlan::BuiltIn(_)) {
            line.insert_str(1, &format!(r#""age":{age},"#));
        }
        match program.ask(&line, allowed).await {
            Ok(mut answer) => {
                let named = answer.node.and_then(|node| addresses.machine_at(&node));
                answer.node = named.map(str::to_owned);
                (answer, false)
            }
            Err(lost) => {
                let (machine, name) = (self.launcher.machine_of(client), open.invocation.name);
                let failure = self.launcher.failure(client, machine, name, began, &lost);
                self.change(|state| state.record_failure(client, failure));
                let why = lost.to_string();
                (Answer::info(why.lines().next().unwrap_or_default()), true)
            }
        }
    }

    /// Periodically checks the whole history of a model that has no online checker.
    async fn check_in_rounds(&self) -> Infallible {
        let mut pause = ROUND;
        loop {
            sleep(pause).await;
            let Some(snapshot) = self.state().checker.round_snapshot() else {
                continue;
            };
            let (begun, limit) = (Instant::now(), check_timeout(ROUND_TIMEOUT));
            let verdict = mvm_clock::blocking(move || snapshot.verdict(limit)).await;
            pause = if mvm_clock::is_simulated() {
                // A check takes no virtual time, but more of the host's as the history grows.
                pause + pause / 4
            } else {
                ROUND.max(begun.elapsed() * ROUND_PAUSE)
            };
            if let Ok(verdict) = verdict {
                self.change(|state| {
                    state.checker.record_verdict(verdict);
                    if state.checker.has_violation() {
                        state.doubt_violation();
                    }
                });
            }
        }
    }
}
