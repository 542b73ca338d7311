//! The shared state of a run's clients. It chooses their operations, records the history, and
//! tracks which clients succeed.

mod finals;
mod progress;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    fs::File,
    io::{self, Write as _},
    time::Duration,
};

use mvm_check_core::{
    checkers::Level,
    operations::{Event, Function, Kind, Value, event_line},
};
use mvm_clock::Instant;
use mvm_topology::Reads;
use mvm_verdict::{Code, Evidence};

use super::{
    ambiguity::{self, Ambiguities},
    attempts::Attempts,
    backlog::Backlog,
    holders::{HoldGuard, Holders},
    launcher::{ClientFailure, is_unsupported},
    meter::Meter,
    pacer::Pacer,
    solo::Solo,
    throttle::Throttle,
    turns::Turns,
};
use crate::{
    checker::HistoryChecker,
    coverage::Coverage,
    dataset::Dataset,
    faults::millis,
    generator::{Generator, Invocation},
    load::Load,
    models::{Verb, queue, stream},
    protocol::{Answer, Completion, value_of},
    spec::ClientSpec,
};

/// So many draws find an operation that one client supports, but for a chance of one in a billion.
const DRAWS_MAX: usize = 200;
/// A queue that refuses elements for this long without a fault may have a limit on its length.
const FULL_QUEUE_WAIT: Duration = Duration::from_secs(3);

pub(super) enum ClientPhase {
    /// Clients open, and wait.
    Ready,
    Work,
    /// Clients that have succeeded since `healed` take the final operations that are `left`.
    Final {
        left: VecDeque<FinalRead>,
        healed: Instant,
    },
}

/// A final operation, and the machine that must serve it, if that matters.
type FinalRead = (Invocation, Option<String>);

/// One client.
pub(super) struct ClientSlot {
    pub(super) machine: String,
    pub(super) reads_only: bool,
    /// As in Jepsen, a client continues as another process after an unknown outcome. Where
    /// sessions count, it does so after any error, since it may then reconnect or be started again.
    process: u64,
    /// Whether the system processed its last operation.
    is_in_session: bool,
    /// The start of its last operation that the system processed.
    pub(super) served: Option<Instant>,
    /// The operations that it does not support. Clients of other machines may.
    unsupported: Vec<Verb>,
    /// Whether it was seen to use another machine than its own.
    pub(super) uses_others: bool,
    /// Whether there is no operation for it that it supports.
    is_idle: bool,
    /// The message of its last failure.
    last_error: String,
    pub(super) attempts: Attempts,
    /// Whether its last operation was an enqueue that was not acknowledged.
    was_rejected: bool,
    /// Since when its enqueues fail, or time out without a fault.
    pub(super) rejected_since: Option<Instant>,
    /// Whether it did not respond to its last `open`.
    pub(super) is_silent: bool,
    /// Whether it waits, because its machine is not a full member.
    pub(super) is_suspended: bool,
}

impl ClientSlot {
    pub(super) fn supports(&self, verb: impl Into<Verb>) -> bool {
        !self.unsupported.contains(&verb.into())
    }

    /// Returns whether it lacks the usual change of its workload, as the client of a replica may.
    pub(super) fn lacks_changes(&self) -> bool {
        self.unsupported
            .iter()
            .any(|verb| verb.function != Function::Cas)
    }

    fn can_run(&self, (invocation, machine): &FinalRead) -> bool {
        !self.is_suspended
            && self.supports(invocation.verb())
            && machine.as_ref().is_none_or(|name| *name == self.machine)
    }
}

/// An operation that was invoked.
pub(super) struct PendingOperation {
    pub(super) invocation: Invocation,
    began: Instant,
    meter_mark: u64,
    /// The number of all transfers before it.
    transfers: u64,
    is_final: bool,
    machine: Option<String>,
}

pub(crate) struct PoolState {
    pub(super) phase: ClientPhase,
    /// Set while one client runs alone.
    pub(super) solo: Option<Solo>,
    pub(super) slots: Vec<ClientSlot>,
    pub(super) generator: Generator,
    pub(super) load: Load,
    pub(super) turns: Turns,
    pub(crate) throttle: Throttle,
    /// Whether the operations and the load of the mix apply. They do only during a schedule, so
    /// that each run has all operations, and no mix can be taken for a system that is down.
    pub(crate) is_mixed: bool,
    /// Reads that come before drawn operations.
    pub(crate) probes: Vec<Invocation>,
    /// The reason why the faults end before their time.
    pub(crate) early_end: Option<&'static str>,
    pub(crate) pacer: Pacer,
    /// The start of the last change that each machine has acknowledged.
    changes: BTreeMap<String, Instant>,
    pub(crate) meter: Meter,
    pub(crate) acknowledged_changes: u64,
    /// The same, except those that uncertain transfers may have served.
    pub(crate) metered_changes: u64,
    /// The number of reads that have succeeded while no port had a transfer.
    pub(crate) cached_reads: u64,
    has_one_server: bool,
    ambiguities: Ambiguities,
    /// The number of open operations, ordinary and final.
    open: [usize; 2],
    /// The first event of the latest round of final reads, and its offset in the file.
    pub(super) finals_from: Option<(u64, u64)>,
    /// The number of final operations that have succeeded.
    pub(super) finals_done: u64,
    /// The first of the latest final polls, if all have succeeded without an event, and its time.
    stalled: Option<(FinalRead, Instant)>,
    history: File,
    /// The origin of the history's times.
    pub(super) origin: Instant,
    pub(crate) checker: HistoryChecker,
    pub(crate) coverage: Coverage,
    /// The last error of each operation.
    pub(crate) errors: BTreeMap<String, String>,
    /// An error that invalidates the whole history.
    pub(crate) broken: Option<Evidence>,
    /// The first unexpected exit of a client.
    pub(crate) died: Option<Evidence>,
    /// When the checker first saw an anomaly, on the run's clock.
    pub(crate) violation_at_ms: Option<u64>,
    pub(crate) backlog: Backlog,
    pub(crate) holders: Holders,
    /// Whether reads may be stale, so that the final ones are repeated at each member.
    pub(crate) reads_each_member: bool,
    /// Whether the last final reads lacked writes, and differed between members or from the round
    /// before.
    pub(crate) may_converge: bool,
    /// Whether missing writes still arrived in the second half of the wait for them.
    pub(crate) is_catching_up: bool,
    /// The number of running named operations that may remove events of a stream.
    pub(super) open_removals: usize,
    /// The time of the history up to which those that have ended may have removed events.
    pub(super) removals_end: Duration,
    /// Whether an incident, such as the crash of a service, fails the run.
    pub(super) has_failed_process: bool,
    /// Whether a violation ends even a run that keeps going.
    pub(crate) has_final_violation: bool,
    /// The last machine that the observer named.
    pub(crate) leader: Option<String>,
    pub(crate) leader_changes: u64,
    /// When the observer's last completed operation began.
    pub(super) leader_asked: Option<Instant>,
    pub(super) is_leader_unsupported: bool,
    /// The machines that faults cut off or hold at present.
    pub(crate) disturbed: Vec<String>,
    /// The servers that are removed from the cluster, or still catch up.
    pub(crate) absent: BTreeSet<String>,
    /// The machines whose data was damaged, once the faults are over.
    pub(crate) damaged: Vec<String>,
    pub(crate) dataset: Option<Dataset>,
}

impl PoolState {
    pub(super) fn new(spec: &ClientSpec, seed: u64, history: File, origin: Instant) -> PoolState {
        let (clients, machines) = (usize::from(spec.clients), spec.machines.len());
        // Each machine first gets a client that writes, and then one that only reads.
        let has_reads = spec.model.draw_read.is_some();
        let readers = if has_reads {
            clients.saturating_sub(machines).min(machines)
        } else {
            0
        };
        let slot = |client: usize| ClientSlot {
            machine: spec.machines[client % machines].clone(),
            reads_only: client >= clients - readers,
            process: client as u64,
            is_in_session: false,
            served: None,
            unsupported: Vec::new(),
            uses_others: false,
            is_idle: false,
            last_error: "no operation has completed".to_owned(),
            is_silent: false,
            attempts: Attempts::default(),
            was_rejected: false,
            rejected_since: None,
            is_suspended: false,
        };
        let generator = Generator::of(spec.model.clone(), seed);
        let checker = HistoryChecker::of(spec.model.clone(), spec.settings());
        let may_be_stale = spec.level != Level::Linearizable || spec.client.reads == Reads::Local;
        let reads_each_member = may_be_stale && spec.model.read.is_some() && !generator.is_stream();
        let mut coverage = Coverage::default();
        coverage.expect_operations(spec.model.operations.iter().map(|verb| verb.name));
        PoolState {
            phase: ClientPhase::Ready,
            solo: None,
            slots: (0..clients).map(slot).collect(),
            generator,
            load: Load::default(),
            turns: Turns::default(),
            throttle: Throttle::new(clients, machines),
            is_mixed: false,
            probes: Vec::new(),
            early_end: None,
            pacer: Pacer::new(spec.section.time, Instant::now()),
            changes: BTreeMap::new(),
            meter: Meter::default(),
            acknowledged_changes: 0,
            metered_changes: 0,
            cached_reads: 0,
            has_one_server: machines == 1,
            ambiguities: Ambiguities::default(),
            open: [0, 0],
            finals_from: None,
            finals_done: 0,
            stalled: None,
            history,
            origin,
            checker,
            coverage,
            errors: BTreeMap::new(),
            broken: None,
            died: None,
            violation_at_ms: None,
            backlog: Backlog::default(),
            holders: Holders::new(spec.faults.recovery),
            reads_each_member,
            may_converge: false,
            is_catching_up: false,
            open_removals: 0,
            removals_end: Duration::ZERO,
            has_failed_process: false,
            has_final_violation: false,
            leader: None,
            leader_changes: 0,
            leader_asked: None,
            is_leader_unsupported: false,
            disturbed: Vec::new(),
            absent: BTreeSet::new(),
            damaged: Vec::new(),
            dataset: spec.client.preload.map(|size| Dataset::new(size, seed)),
        }
    }

    /// Chooses the next operation of a client and records its invocation, unless the client must
    /// wait.
    pub(super) fn invoke(&mut self, client: usize) -> Option<PendingOperation> {
        self.note_model_error();
        let ((invocation, machine), is_final) = match self.phase {
            _ if self.solo.as_ref().is_some_and(|solo| solo.client != client) => return None,
            ClientPhase::Ready => return None,
            ClientPhase::Work => ((self.next_work(client)?, None), false),
            ClientPhase::Final { healed, .. } => (self.next_final(client, healed)?, true),
        };
        self.open[usize::from(is_final)] += 1;
        self.throttle.running.insert(client);
        let event = self.event(client, Kind::Invoke, &invocation, invocation.value.clone());
        self.record(event, invocation.name);
        let began = Instant::now();
        Some(PendingOperation {
            invocation,
            began,
            meter_mark: self.meter.mark(),
            transfers: self.meter.read().total(),
            is_final,
            machine,
        })
    }

    /// Invalidates the history if a user's model has failed to draw.
    fn note_model_error(&mut self) {
        if let Some(error) = self.generator.drawer.error() {
            self.broken
                .get_or_insert(Evidence::new(Code::TestError, error));
        }
    }

    /// Returns the load that results from those of the burst and of the mix.
    pub(super) const fn load(&self) -> Load {
        match (self.load, self.generator.mix.load) {
            // Each side of a cut needs operations.
            (load, Load::Idle) if !self.disturbed.is_empty() => load,
            (Load::Normal, mixed) | (_, mixed @ Load::Idle) if self.is_mixed => mixed,
            (load, _) => load,
        }
    }

    /// Keeps the next operations from hiding what a fault has done.
    pub(super) fn seal(&mut self) {
        self.generator.seal();
        self.hold_mutexes();
    }

    /// Has the holders of mutexes wait with their releases, at least while the guard lives.
    pub(crate) fn hold_mutexes(&mut self) -> HoldGuard {
        if self.generator.model.has_lasting_locks {
            let before = self.holders.len();
            self.holders.begin(&mut self.generator, self.slots.len());
            self.coverage.mutexes.begin(before, self.holders.len());
            // Those that wait no longer ask for their turn.
            self.turns = Turns::default();
        }
        self.holders.guard()
    }

    fn has_turn(&mut self, client: usize) -> bool {
        if self.load() == Load::Idle {
            return self.turns.take(client, Instant::now());
        }
        self.turns = Turns::default();
        // Operations that hang must not delay the reads of an isolated server, the proof of a
        // recovery, or the release of a lock.
        self.disturbed.contains(&self.slots[client].machine)
            || !self.is_mixed && !self.throttle.settled.contains(&client)
            || self.generator.held.contains_key(&client)
            || self.throttle.admits(client, Instant::now())
    }

    fn next_work(&mut self, client: usize) -> Option<Invocation> {
        let slot = &self.slots[client];
        let waits = self.holders.waits(client, Instant::now());
        if waits || slot.is_idle || slot.is_suspended || !self.has_turn(client) {
            return None;
        }
        let slot = &self.slots[client];
        if slot.supports(Function::Acquire)
            && let Some(acquire) = self.holders.draw(&mut self.generator, client)
        {
            return Some(acquire);
        }
        // The mix may leave out the only change that this client supports.
        self.generator.is_mixed = self.is_mixed && slot.unsupported.is_empty();
        let can_probe = |read: &mut Invocation| self.is_mixed && slot.supports(read.verb());
        if let Some(read) = self.probes.pop_if(can_probe) {
            return Some(read);
        }
        if slot.supports(stream::POLL)
            && let Some(poll) = self.generator.reread(client)
        {
            return Some(poll);
        }
        let can_dequeue = slot.supports(Function::Dequeue);
        if self.generator.is_queue() && (self.backlog.only_grows() || !can_dequeue) {
            let may_be_full = slot.was_rejected
                && self.backlog.missing() > 0
                && self.disturbed.is_empty()
                && slot
                    .rejected_since
                    .is_some_and(|at| at.elapsed() >= FULL_QUEUE_WAIT);
            if may_be_full && can_dequeue {
                return Some(Invocation::new(Function::Dequeue, None, Value::Nil));
            }
            let can_enqueue = slot.supports(Function::Enqueue);
            self.slots[client].is_idle = !can_enqueue;
            return can_enqueue.then(|| queue::enqueue(&mut self.generator));
        }
        // If another client reads, one that waits for a read could have had a write in flight
        // instead.
        let has_reader = self
            .slots
            .iter()
            .any(|other| other.reads_only && other.machine == slot.machine);
        let redraws = match (
            has_reader && !slot.lacks_changes(),
            self.disturbed.contains(&slot.machine),
        ) {
            (false, _) => 0,
            (true, false) => 1,
            (true, true) => 8,
        };
        if let Some(seed) = mvm_clock::draw(&format!("operations of client {client}")) {
            self.generator.reseed(seed);
        }
        let mut draws = (0..DRAWS_MAX).map_while(|_| {
            if slot.reads_only {
                self.generator.next_read(client)
            } else {
                self.generator.next_supported(client, redraws)
            }
        });
        let invocation = draws.find(|invocation| slot.supports(invocation.verb()));
        // A user's model may draw no read in one state, and some in the next.
        self.slots[client].is_idle = invocation.is_none() && !self.generator.model.infers_reads;
        invocation
    }

    /// Records the outcome of an operation.
    pub(super) fn complete(&mut self, client: usize, open: &PendingOperation, answer: &Answer) {
        let PendingOperation {
            invocation,
            began,
            is_final,
            ..
        } = open;
        let name = invocation.name;
        let invoked = self.event(client, Kind::Invoke, invocation, invocation.value.clone());
        let is_change = self.checker.is_change(&invoked);
        let is_certain_read = invocation.is_read() && !self.generator.model.infers_reads;
        let (kind, value) = match answer.end {
            Completion::Ok if is_change && self.generator.is_stream() => {
                let offset = value_of(&answer.value);
                (Kind::Ok, Value::list([offset, invocation.value.clone()]))
            }
            Completion::Ok => (Kind::Ok, value_of(&answer.value)),
            // A read that got no result changed nothing.
            Completion::Info if is_change || !is_certain_read => (Kind::Info, Value::Nil),
            Completion::Fail | Completion::Info => (Kind::Fail, Value::Nil),
        };
        self.generator
            .record_completion(client, invocation, kind, &value);
        self.backlog
            .record(invocation, kind, &value, began.elapsed());
        if self.backlog.only_grows() {
            self.coverage.losses.begin_additions(true);
        }
        if *is_final {
            self.complete_final(open, kind, &value);
        }
        let own = self.slots[client].machine.clone();
        // An invocation names the client's machine, and a completion only the server.
        let server = answer
            .node
            .as_deref()
            .or(self.has_one_server.then_some(own.as_str()));
        let event = Event {
            node: server.map(Into::into),
            error: ambiguity::error_of(answer).map(Value::text),
            ..self.event(client, kind, invocation, value)
        };
        self.record(event, name);
        self.ambiguities.observe(invocation, answer);
        if let Some(solo) = self.solo.as_mut().filter(|_| !is_final) {
            let writers = self.slots.iter().filter(|slot| !slot.reads_only);
            solo.observe(invocation, answer, writers.count());
        }
        if self.checker.has_violation() {
            self.doubt_violation();
        }
        let has_changed = is_change && kind == Kind::Ok;
        self.turns.complete(client, has_changed, Instant::now());
        let may_block = matches!(invocation.function, Function::Acquire | Function::Dequeue)
            || self.generator.is_stream() && !is_change;
        let latency = (!may_block).then(|| began.elapsed());
        self.throttle.complete(client, latency, answer.is_served());
        if has_changed {
            let server = answer.node.clone().unwrap_or(own);
            let last = self.changes.entry(server).or_insert(*began);
            *last = (*last).max(*began);
            self.acknowledged_changes += 1;
            match invocation.function {
                // One lock may stand for all keys.
                Function::Acquire | Function::Release => {}
                _ if self.generator.model.reads_change => {
                    self.meter.add_change(|| answer.value.to_string())
                }
                _ => self.meter.add_change(|| invocation.line()),
            }
            self.metered_changes += u64::from(self.meter.is_quiet_since(open.meter_mark));
        }
        if kind == Kind::Ok && is_certain_read && !is_change && !self.generator.is_stream() {
            self.cached_reads += u64::from(self.meter.read().total() == open.transfers);
        }
        self.coverage
            .count_operation(name, kind, is_unsupported(answer));
        self.open[usize::from(*is_final)] -= 1;
        let clients = self.slots.len() as u64;
        let slot = &mut self.slots[client];
        slot.was_rejected = invocation.function == Function::Enqueue && kind != Kind::Ok;
        if has_changed {
            slot.rejected_since = None;
        } else if slot.was_rejected && (kind == Kind::Fail || self.disturbed.is_empty()) {
            slot.rejected_since.get_or_insert_with(Instant::now);
        }
        let served = answer.is_served().then_some(*began).or(slot.served);
        let waiting = self.holders.len();
        self.holders.observe(invocation, answer, served);
        if self.holders.len() < waiting {
            self.coverage.mutexes.check();
        }
        let ends_session = slot.is_in_session && !answer.is_served();
        slot.is_in_session = answer.is_served();
        if kind == Kind::Info || ends_session && self.checker.has_sessions() {
            slot.process += clients;
        }
        if is_unsupported(answer) {
            return self.forbid(client, invocation.verb());
        }
        if answer.is_served() {
            slot.served = Some(*began);
            // A table that a replica got late must not explain a later outage.
            if slot.last_error.starts_with(crate::protocol::MISSING)
                && (has_changed || slot.reads_only)
            {
                "no operation has completed".clone_into(&mut slot.last_error);
            }
        } else {
            slot.last_error = answer.why();
            self.errors.insert(name.to_owned(), answer.why());
        }
    }

    /// Never sends an operation to this client again.
    fn forbid(&mut self, client: usize, verb: Verb) {
        self.slots[client].unsupported.push(verb);
        let is_read = matches!(
            verb.function,
            Function::Read | Function::Get | Function::Txn
        );
        let mut slots = self.slots.iter().filter(|slot| is_read || !slot.reads_only);
        if !slots.any(|slot| slot.supports(verb)) {
            self.generator.forbid(verb);
        }
        self.reassign_final_reads();
    }

    /// Notes the time of a violation, and invalidates the history if an ambiguous response may be
    /// the cause.
    pub(crate) fn doubt_violation(&mut self) {
        self.violation_at_ms
            .get_or_insert(millis(self.origin.elapsed()));
        if let Some(why) = self.ambiguities.protocol_error() {
            self.broken
                .get_or_insert(Evidence::new(Code::ClientError, why));
        }
    }

    /// Returns the reason why the clients' operations could not have shown a violation.
    pub(crate) fn missing_traffic(&self) -> Option<&'static str> {
        if self.has_changed() {
            (!self.can_read()).then_some("the client supports no operation that reads")
        } else if self.slots.iter().all(|slot| slot.supports(Function::Write)) {
            Some("no change was acknowledged")
        } else {
            Some("no change was acknowledged, and a client does not support write")
        }
    }

    /// Returns the time of the history before which a send's event may have been removed by a named
    /// operation: 5 s after its end, plus its `timeout` if it failed.
    pub(crate) const fn removable_before(&self) -> Duration {
        match self.open_removals {
            0 => self.removals_end,
            _ => Duration::MAX,
        }
    }

    pub(crate) fn fail_to_write(&mut self, error: &io::Error) {
        let why = format!("could not write the history: {error}");
        self.broken = Some(Evidence::new(Code::LabError, why));
    }

    /// Records the failure of a client.
    pub(super) fn record_failure(&mut self, client: usize, failure: ClientFailure) {
        let seen = |code, why| Evidence {
            machine: self.slots.get(client).map(|slot| slot.machine.clone()),
            ..Evidence::new(code, why).at(millis(self.origin.elapsed()))
        };
        match failure {
            ClientFailure::Died(why) => _ = self.died.get_or_insert(seen(Code::TestError, why)),
            ClientFailure::Broken(why) => {
                _ = self.broken.get_or_insert(seen(Code::ClientError, why))
            }
            ClientFailure::Refused(why) | ClientFailure::Silent(why) => {
                if let Some(slot) = self.slots.get_mut(client) {
                    slot.last_error = why;
                }
            }
        }
    }

    fn event(&self, client: usize, kind: Kind, invocation: &Invocation, value: Value) -> Event {
        let slot = &self.slots[client];
        Event {
            index: self.checker.count(),
            time: u64::try_from(self.origin.elapsed().as_nanos()).unwrap_or(u64::MAX),
            process: slot.process,
            kind,
            function: invocation.function,
            key: invocation.key.clone(),
            value,
            node: Some(slot.machine.as_str().into()),
            error: None,
        }
    }

    fn record(&mut self, event: Event, name: &'static str) {
        // In one piece, so that a run that is killed leaves no half line.
        if let Err(error) = self.history.write_all(event_line(&event, name).as_bytes()) {
            self.fail_to_write(&error);
        }
        if let Err(why) = self.checker.push_named(event, name) {
            self.broken
                .get_or_insert(Evidence::new(Code::ClientError, why));
        }
    }

    /// Returns whether the system is known to have failed, by an anomaly or an incident.
    pub(crate) fn has_violation(&self) -> bool {
        self.has_failed_process || self.checker.has_violation()
    }

    /// Returns whether the run cannot pass any more, so that long waits are of no use.
    pub(crate) fn is_decided(&self) -> bool {
        self.has_violation() || self.died.is_some()
    }

    /// Returns whether all final operations have succeeded.
    pub(crate) fn has_read_all(&self) -> bool {
        matches!(&self.phase, ClientPhase::Final { left, .. } if left.is_empty())
            && self.open == [0, 0]
    }

    /// Returns whether the history must end, because a longer one could not be checked.
    pub(crate) fn is_full(&self) -> bool {
        self.checker.is_full()
    }

    /// Returns whether the client supports an operation that shows what the system holds.
    pub(crate) fn can_read(&self) -> bool {
        self.generator.can_read()
    }
}
