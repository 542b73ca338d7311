//! What the clients of a run have done so far: it chooses their operations, records the history, and knows which clients succeed.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    fs::File,
    io::{self, Read as _, Seek as _, SeekFrom, Write as _},
};

use mvm_check_core::operations::{Event, Function, Kind, Value};
use mvm_clock::Instant;

use super::launcher::{Setback, is_unsupported};
use crate::{
    coverage::Coverage,
    generator::{Asked, Generator},
    judge::{self, Judge},
    protocol::{Answer, End, value_of},
    spec::Spec,
};

/// A longer history takes gigabytes of memory, and longer to check than there is time.
const EVENTS_MAX: u64 = 4_000_000;

pub(super) enum Phase {
    /// Clients open, and wait.
    Ready,
    Work,
    /// Clients that were served since `healed` take the final operations that are `left`.
    Final {
        left: VecDeque<FinalRead>,
        healed: Instant,
    },
}

/// A final operation, and the machine that must serve it, if that matters.
type FinalRead = (Asked, Option<String>);

/// One client.
pub(super) struct Seat {
    pub(super) machine: String,
    pub(super) reads_only: bool,
    /// As in Jepsen, a client continues as another process after an unknown outcome.
    process: u64,
    /// When its last operation that was served began.
    served: Option<Instant>,
    /// When its last acknowledged change began.
    changed: Option<Instant>,
    /// Whether there is no operation for it that it supports.
    is_idle: bool,
    /// The last reason why it was not served.
    trouble: String,
    /// Whether it did not respond to its last `open`.
    pub(super) is_silent: bool,
}

/// An operation that was invoked.
pub(super) struct Open {
    pub(super) asked: Asked,
    began: Instant,
    is_final: bool,
    machine: Option<String>,
}

pub(crate) struct State {
    pub(super) phase: Phase,
    pub(super) seats: Vec<Seat>,
    pub(super) generator: Generator,
    /// The number of open operations, ordinary and final.
    open: [usize; 2],
    /// The first event of the latest round of final reads, and its offset in the file.
    finals_from: Option<(u64, u64)>,
    /// How many final operations have succeeded.
    pub(super) finals_done: u64,
    history: File,
    /// The origin of the history's times.
    origin: Instant,
    pub(crate) judge: Judge,
    pub(crate) coverage: Coverage,
    /// The last error of each operation.
    pub(crate) errors: BTreeMap<String, String>,
    /// Why nothing that the clients reported counts.
    pub(crate) broken: Option<String>,
    /// How the first client ended by itself.
    pub(crate) died: Option<String>,
    /// The last machine that the observer named.
    pub(crate) leader: Option<String>,
    pub(crate) leader_changes: u64,
    /// When the observer's last completed operation began.
    pub(super) leader_asked: Option<Instant>,
    pub(super) is_leader_unsupported: bool,
    /// The machines that faults cut off or hold at present.
    pub(super) disturbed: Vec<String>,
}

impl State {
    pub(super) fn new(spec: &Spec, seed: u64, history: File, origin: Instant) -> State {
        let (clients, machines) = (usize::from(spec.clients), spec.machines.len());
        // Each machine first gets a client that writes, and then one that only reads.
        let has_reads = Asked::read(spec.section.kind, Value::Nil).is_some();
        let readers = if has_reads {
            clients.saturating_sub(machines).min(machines)
        } else {
            0
        };
        let seat = |client: usize| Seat {
            machine: spec.machines[client % machines].clone(),
            reads_only: client >= clients - readers,
            process: client as u64,
            served: None,
            changed: None,
            is_idle: false,
            trouble: "no operation has completed".to_owned(),
            is_silent: false,
        };
        let generator = Generator::new(spec.section.kind, seed);
        let mut coverage = Coverage::default();
        coverage.expect_operations(generator.functions());
        State {
            phase: Phase::Ready,
            seats: (0..clients).map(seat).collect(),
            generator,
            open: [0, 0],
            finals_from: None,
            finals_done: 0,
            history,
            origin,
            judge: Judge::new(spec.settings()),
            coverage,
            errors: BTreeMap::new(),
            broken: None,
            died: None,
            leader: None,
            leader_changes: 0,
            leader_asked: None,
            is_leader_unsupported: false,
            disturbed: Vec::new(),
        }
    }

    /// Chooses the next operation of a client and records its invocation, unless the client must wait.
    pub(super) fn invoke(&mut self, client: usize) -> Option<Open> {
        let ((asked, machine), is_final) = match self.phase {
            Phase::Ready => return None,
            Phase::Work => ((self.next_work(client)?, None), false),
            Phase::Final { healed, .. } => (self.next_final(client, healed)?, true),
        };
        self.open[usize::from(is_final)] += 1;
        self.record(client, Kind::Invoke, &asked, asked.value.clone(), None);
        let began = Instant::now();
        Some(Open {
            asked,
            began,
            is_final,
            machine,
        })
    }

    fn next_work(&mut self, client: usize) -> Option<Asked> {
        let seat = &self.seats[client];
        // Where another client reads, one that waits for a read could have had a write in flight instead.
        let has_reader = self
            .seats
            .iter()
            .any(|other| other.reads_only && other.machine == seat.machine);
        let redraws = match (has_reader, self.disturbed.contains(&seat.machine)) {
            (false, _) => 0,
            (true, false) => 1,
            (true, true) => 8,
        };
        let asked = match (seat.is_idle, seat.reads_only) {
            (true, _) => None,
            (false, true) => self.generator.next_read(),
            (false, false) => self.generator.next_supported(client, redraws),
        };
        self.seats[client].is_idle = asked.is_none();
        asked
    }

    /// Begins a round of final reads. Where reads may be stale, each machine that serves must have converged, and so gets all of them.
    pub(super) fn begin_final_reads(&mut self, healed: Instant) {
        let served = self.seats.iter().filter(|seat| seat.served >= Some(healed));
        let mut machines = BTreeSet::from_iter(served.map(|seat| Some(seat.machine.clone())));
        if machines.is_empty() || !self.judge.allows_late_reads() {
            machines = BTreeSet::from([None]);
        }
        let reads = self.generator.last();
        let left = machines
            .iter()
            .flat_map(|machine| reads.iter().map(|read| (read.clone(), machine.clone())));
        self.phase = Phase::Final {
            left: left.collect(),
            healed,
        };
        self.finals_from = None;
    }

    fn next_final(&mut self, client: usize, healed: Instant) -> Option<FinalRead> {
        let Phase::Final { left, .. } = &mut self.phase else {
            return None;
        };
        // A read is final only if it begins after the last change has completed.
        if self.open[0] > 0 {
            return None;
        }
        let seat = &self.seats[client];
        let is_at = |seat: &Seat, machine: &Option<String>| {
            machine.as_ref().is_none_or(|name| *name == seat.machine)
        };
        let place = left.iter().position(|(_, machine)| is_at(seat, machine))?;
        // A client that only reads may not have noticed that its server is no longer the primary.
        let rank = |seat: &Seat| (seat.served >= Some(healed), !seat.reads_only);
        if self
            .seats
            .iter()
            .any(|other| is_at(other, &left[place].1) && rank(other) > rank(seat))
        {
            return None;
        }
        let offset = self.history.stream_position().unwrap_or(u64::MAX);
        self.finals_from.get_or_insert((self.judge.count(), offset));
        left.remove(place)
    }

    /// Returns the first event of the latest round of final reads; there is none with this number before they begin.
    pub(crate) fn finals_from(&self) -> u64 {
        self.finals_from.map_or(u64::MAX, |(event, _)| event)
    }

    /// Marks the latest round of final reads in the file, so that `mvm-ci check` takes the same reads as final. Only now is it
    /// known that no other round follows.
    pub(crate) fn mark_final_reads(&mut self) -> io::Result<()> {
        let Some((_, offset)) = self.finals_from else {
            return Ok(());
        };
        let mut lines = String::new();
        self.history.seek(SeekFrom::Start(offset))?;
        self.history.read_to_string(&mut lines)?;
        self.history.seek(SeekFrom::Start(offset))?;
        self.history
            .write_all(lines.replace("}\n", ",\"final?\":true}\n").as_bytes())
    }

    /// Records the outcome of an operation.
    pub(super) fn complete(&mut self, client: usize, open: &Open, answer: &Answer) {
        let Open {
            asked,
            began,
            is_final,
            machine,
        } = open;
        let (kind, value) = match answer.end {
            End::Ok => (Kind::Ok, value_of(&answer.value)),
            // A read that got no result changed nothing.
            End::Info if !asked.is_read() => (Kind::Info, Value::Nil),
            End::Fail | End::Info => (Kind::Fail, Value::Nil),
        };
        let is_change = judge::is_change(&self.event(client, kind, asked, asked.value.clone()));
        self.generator.told(client, asked, kind, &value);
        self.record(client, kind, asked, value, answer.error.as_deref());
        self.coverage
            .count_operation(asked.function, kind, is_unsupported(answer));
        self.open[usize::from(*is_final)] -= 1;
        let clients = self.seats.len() as u64;
        let seat = &mut self.seats[client];
        seat.process += if kind == Kind::Info { clients } else { 0 };
        if is_unsupported(answer) {
            return self.generator.forbid(asked.function);
        }
        if answer.is_served() {
            seat.served = Some(*began);
        } else {
            seat.trouble = answer.why();
            self.errors.insert(asked.function.to_string(), answer.why());
        }
        if is_change && kind == Kind::Ok {
            seat.changed = Some(*began);
        }
        match (&mut self.phase, is_final, kind) {
            (_, true, Kind::Ok) => self.finals_done += 1,
            (Phase::Final { left, .. }, true, _) => {
                left.push_back((asked.clone(), machine.clone()))
            }
            _ => {}
        }
    }

    /// Notes why a client got no further.
    pub(super) fn set_back(&mut self, client: usize, setback: Setback) {
        match setback {
            Setback::Died(why) => _ = self.died.get_or_insert(why),
            Setback::Broken(why) => _ = self.broken.get_or_insert(why),
            Setback::Refused(why) | Setback::Silent(why) => {
                if let Some(seat) = self.seats.get_mut(client) {
                    seat.trouble = why;
                }
            }
        }
    }

    fn event(&self, client: usize, kind: Kind, asked: &Asked, value: Value) -> Event {
        let seat = &self.seats[client];
        Event {
            index: self.judge.count(),
            time: u64::try_from(self.origin.elapsed().as_nanos()).unwrap_or(u64::MAX),
            process: seat.process,
            kind,
            function: asked.function,
            key: asked.key.clone(),
            value,
            node: Some(seat.machine.as_str().into()),
            error: None,
        }
    }

    fn record(
        &mut self,
        client: usize,
        kind: Kind,
        asked: &Asked,
        value: Value,
        error: Option<&str>,
    ) {
        let event = Event {
            error: error.map(Value::text),
            ..self.event(client, kind, asked, value)
        };
        // In one piece, so that a run that is killed leaves no half line.
        if let Err(error) = self.history.write_all(format!("{event}\n").as_bytes()) {
            self.broken = Some(format!("could not write the history: {error}"));
        }
        if let Err(why) = self.judge.push(event) {
            self.broken.get_or_insert(why);
        }
    }

    /// Returns whether all final operations have succeeded.
    pub(crate) fn has_read_all(&self) -> bool {
        matches!(&self.phase, Phase::Final { left, .. } if left.is_empty()) && self.open == [0, 0]
    }

    /// Returns whether the history must end, because a longer one could not be checked.
    pub(crate) fn is_full(&self) -> bool {
        self.judge.count() >= EVENTS_MAX || self.judge.is_full()
    }

    /// Returns whether the client supports an operation that shows what the system holds.
    pub(crate) fn can_read(&self) -> bool {
        self.generator.supports(Function::Read) && self.generator.supports(Function::Drain)
    }

    /// Returns whether a client that writes is at a machine that is not among these.
    pub(crate) fn writes_outside(&self, machines: &[String]) -> bool {
        self.seats
            .iter()
            .any(|seat| !seat.reads_only && !machines.contains(&seat.machine))
    }

    pub(crate) fn has_changed(&self) -> bool {
        self.seats.iter().any(|seat| seat.changed.is_some())
    }

    /// Returns whether a change that began at `since` or later was acknowledged, at a machine that is not among `except`. If no change
    /// ever was, any operation counts: such a run proves nothing, which the verdict says.
    pub(crate) fn makes_progress(&self, since: Instant, except: &[String]) -> bool {
        let has_changed = self.has_changed();
        let mut seats = self
            .seats
            .iter()
            .filter(|seat| !except.contains(&seat.machine));
        seats.any(|seat| {
            seat.is_idle && !has_changed
                || if has_changed {
                    seat.changed
                } else {
                    seat.served
                } >= Some(since)
        })
    }

    fn unserved_seats<'a>(
        &'a self,
        since: Instant,
        except: &'a [String],
    ) -> impl Iterator<Item = &'a Seat> {
        let seats = self
            .seats
            .iter()
            .filter(|seat| !except.contains(&seat.machine));
        seats.filter(move |seat| !seat.is_idle && seat.served < Some(since))
    }

    /// Returns whether each client has succeeded since then, except those of the machines in `except`.
    pub(crate) fn serves_all(&self, since: Instant, except: &[String]) -> bool {
        self.unserved_seats(since, except).next().is_none()
    }

    /// Returns the machines with a client that was not served since then, each with its last error.
    pub(crate) fn unserved(&self, since: Instant, except: &[String]) -> BTreeMap<String, String> {
        let seats = self.unserved_seats(since, except);
        seats
            .map(|seat| (seat.machine.clone(), seat.trouble.clone()))
            .collect()
    }

    /// Returns whether some clients have no success, and all of them hang in `open`. The fault may be theirs.
    pub(crate) fn lacks_only_silent_clients(&self, since: Instant, except: &[String]) -> bool {
        !self.serves_all(since, except)
            && self
                .unserved_seats(since, except)
                .all(|seat| seat.is_silent)
    }
}
