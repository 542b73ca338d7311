//! The clients of a run: each asks one thing after the other, all of it is noted, and the judge hears it at once.

#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, VecDeque},
    fs::File,
    io::{self, Write as _},
    path::{Path, PathBuf},
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use mvm_check::{
    checkers::Validity,
    operations::{Event, Function, Kind, Value},
};
use serde_json::{Value as Json, json};
use tokio::{
    sync::Notify,
    time::{error::Elapsed, sleep, timeout},
};

use crate::{
    generator::{Asked, Generator},
    judge::{self, Case, Judge},
    plan::Plan,
    process::{Lost, Program},
    protocol::{self, Answer, End, Place, value_of},
    saved::HISTORY,
};

/// Then nobody knows what became of an operation.
const OPERATION_ALLOWED: Duration = Duration::from_secs(5);
/// Emptying a queue takes many operations of the system, and leases that run out.
const DRAIN_ALLOWED: Duration = Duration::from_secs(90);
const OPEN_ALLOWED: Duration = Duration::from_secs(10);
/// Between two operations of a client; more would only be longer to judge.
const PACE: Duration = Duration::from_millis(5);
/// After trouble.
const RETRY: Duration = Duration::from_secs(1);
/// How often it is asked who leads.
const LOOK: Duration = Duration::from_secs(1);
/// A client that never said anything is started so often.
const STARTS_MAX: u32 = 5;
/// How long clients work before each round that judges what cannot be judged key by key, and how long a round may take.
const ROUND: Duration = Duration::from_secs(1);
const ROUND_ALLOWED: Duration = Duration::from_secs(5);
/// The next round waits so many times as long as the last one took, as machines need the processor, too.
const ROUND_PAUSE: u32 = 20;
/// A longer history takes gigabytes of memory, and longer to be judged than there is time.
const EVENTS_MAX: u64 = 4_000_000;

/// A machine as clients reach it.
#[derive(Clone, Debug)]
pub(crate) struct Port {
    pub(crate) machine: String,
    /// On the host.
    pub(crate) address: String,
}

/// What clients are doing.
enum Phase {
    /// One prepares the system, the others wait.
    SetUp,
    /// They ask what the generator says.
    Work,
    /// They ask what is left, with so many questions open.
    Last { left: VecDeque<Asked>, open: usize },
}

pub(crate) struct State {
    phase: Phase,
    /// How many operations of [`Phase::Work`] are open.
    working: usize,
    history: File,
    pub(crate) judge: Judge,
    generator: Generator,
    /// Whether each client was served since the last [`Crew::forget`] or fault.
    served: Vec<bool>,
    /// Whether an operation ended well since the last [`Crew::fault_is_over`].
    serves: bool,
    /// Whether no change was served since the last [`Crew::forget`], though some were before.
    awaits_change: bool,
    /// What each client heard last that was no service.
    trouble: Vec<String>,
    /// Whether each client ended, or was silent, when it was opened last. That says little of the system.
    lost: Vec<bool>,
    /// Why the run can tell nothing.
    pub(crate) broken: Option<String>,
    /// Nothing until the system was asked.
    knows_leader: Option<bool>,
    leader: Option<String>,
    pub(crate) leader_changes: u64,
}

impl State {
    fn note(&mut self, began: Instant, event: Event) {
        let time = u64::try_from(began.elapsed().as_nanos()).unwrap_or(u64::MAX);
        let event = Event {
            index: self.judge.count(),
            time,
            ..event
        };
        // In one piece, lest a run that is killed leave half a line.
        let line = format!("{event}\n");
        if let Err(error) = self.history.write_all(line.as_bytes()) {
            self.broken = Some(format!("could not write the history: {error}"));
        }
        if let Err(why) = self.judge.push(event) {
            self.broken.get_or_insert(why);
        }
    }

    /// Whether all that is asked in the end was answered.
    pub(crate) fn has_read_all(&self) -> bool {
        matches!(&self.phase, Phase::Last { left, open: 0 } if left.is_empty())
    }

    /// What to judge when the run is over, however it ended.
    pub(crate) fn last_case(&mut self) -> Case {
        match self.has_read_all() {
            true => self.judge.last_case(),
            false => self.judge.cut_short(),
        }
    }

    pub(crate) fn are_all_served(&self) -> bool {
        !self.awaits_change && !self.served.contains(&false)
    }

    /// Whether nobody but clients that were lost as they were opened is not served.
    pub(crate) fn lost_clients_alone(&self) -> bool {
        let only_reads = self.awaits_change && !self.served.contains(&false);
        let mut clients = self.served.iter().zip(&self.lost);
        !only_reads && clients.all(|(served, lost)| *served || *lost)
    }

    /// Whether clients must come to an end.
    pub(crate) fn is_full(&self) -> bool {
        self.judge.count() >= EVENTS_MAX || self.judge.is_full()
    }

    /// Whether a client was served since the last fault ended.
    pub(crate) fn serves_again(&self) -> bool {
        self.serves
    }

    pub(crate) fn has_looked_for_leader(&self) -> bool {
        self.knows_leader.is_some()
    }

    /// Whether clients can tell who leads, though nobody may lead now.
    pub(crate) fn knows_leader(&self) -> bool {
        self.knows_leader == Some(true)
    }
}

/// All clients of a run.
pub(crate) struct Crew<'p> {
    plan: &'p Plan,
    folder: PathBuf,
    /// What the run's events are timed from.
    began: Instant,
    ports: Vec<Port>,
    addresses: BTreeMap<String, String>,
    state: Mutex<State>,
    changed: Notify,
}

/// Why a client was not opened.
enum NotOpened {
    /// It said why; the system may not be ready.
    Refused(String),
    /// It is no client.
    Lost(String),
}

impl<'p> Crew<'p> {
    pub(crate) fn new(
        plan: &'p Plan,
        seed: u64,
        folder: &Path,
        began: Instant,
        ports: Vec<Port>,
        addresses: BTreeMap<String, String>,
    ) -> io::Result<Crew<'p>> {
        let clients = usize::from(plan.workload.clients);
        // A second workload would find what the first one wrote, and convict the system of it.
        let history = File::create_new(folder.join(HISTORY)).map_err(|error| {
            let why = match error.kind() {
                io::ErrorKind::AlreadyExists => "a run has one workload at most".to_owned(),
                _ => error.to_string(),
            };
            io::Error::other(format!("could not begin {HISTORY}: {why}"))
        })?;
        let state = State {
            phase: Phase::SetUp,
            working: 0,
            history,
            judge: Judge::new(crate::judge::options(&plan.workload)),
            generator: Generator::new(plan.workload.kind, seed),
            served: vec![false; clients],
            serves: true,
            awaits_change: false,
            trouble: vec!["nothing was asked yet".to_owned(); clients],
            lost: vec![false; clients],
            broken: None,
            knows_leader: None,
            leader: None,
            leader_changes: 0,
        };
        Ok(Crew {
            plan,
            folder: folder.to_owned(),
            began,
            ports,
            addresses,
            state: Mutex::new(state),
            changed: Notify::new(),
        })
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.state();
        change(&mut state);
        drop(state);
        self.changed.notify_waiters();
    }

    /// Waits until something is true of the clients.
    pub(crate) async fn until(&self, is_true: fn(&State) -> bool) {
        loop {
            let changed = self.changed.notified();
            if is_true(&self.state()) {
                return;
            }
            changed.await;
        }
    }

    /// Waits for clients to be served anew from here on. One of them must change something, unless none ever could: such a run proves
    /// nothing, which is told in the end.
    pub(crate) fn forget(&self) {
        self.change(|state| {
            state.served.fill(false);
            state.awaits_change = judge::has_changes(state.judge.events());
        });
    }

    /// Notes that a fault has ended: answers from before do not count.
    pub(crate) fn fault_is_over(&self) {
        self.change(|state| {
            state.serves = false;
            state.served.fill(false);
        });
    }

    /// Has clients read all once more, within a time limit. If elements of a set may be late and some are missing, clients read again, for
    /// as long as `late_allowed`, and longer while the checker cannot tell late from lost.
    pub(crate) async fn read_all(
        &self,
        allowed: Duration,
        late_allowed: Duration,
    ) -> Result<(), Elapsed> {
        let (begun, mut pause) = (Instant::now(), RETRY);
        let worked = self.began.elapsed();
        loop {
            self.ask_last();
            timeout(allowed, self.until(State::has_read_all)).await?;
            let Some(case) = self.state().judge.late_case() else {
                return Ok(());
            };
            let asked = Instant::now();
            let judged = tokio::task::spawn_blocking(move || case.judge(ROUND_ALLOWED)).await;
            let patience = match judged.map(|judged| judged.validity) {
                Ok(Validity::Valid) => Duration::ZERO,
                // An element is lost only once it is missing for twice the longest lag, and a lag may have lasted for the whole run.
                Ok(Validity::Unknown) if asked.elapsed() < ROUND_ALLOWED => {
                    worked.saturating_add(late_allowed).saturating_mul(2)
                }
                Ok(Validity::Unknown | Validity::Invalid) | Err(_) => late_allowed,
            };
            if begun.elapsed() >= patience {
                return Ok(());
            }
            sleep(pause).await;
            // Each time, the history grows by all elements.
            pause *= 2;
        }
    }

    /// Has clients ask what is to be asked in the end, and nothing else.
    fn ask_last(&self) {
        self.change(|state| {
            state.phase = Phase::Last {
                left: state.generator.last().into(),
                open: 0,
            };
        });
    }

    /// The first client that was not served, in words.
    pub(crate) fn unserved(&self) -> String {
        let state = self.state();
        match state.served.iter().position(|served| !served) {
            None if state.awaits_change => "clients can read, and no change is accepted".to_owned(),
            None => "all clients are served".to_owned(),
            Some(client) => format!(
                "client {client} at {} is not served: {}",
                self.port(client).machine,
                state.trouble[client]
            ),
        }
    }

    pub(crate) fn leader(&self) -> Option<String> {
        self.state().leader.clone()
    }

    fn port(&self, client: usize) -> &Port {
        &self.ports[client % self.ports.len()]
    }

    async fn open(&self, client: usize) -> Result<Program, NotOpened> {
        let port = self.port(client);
        let kind = self.plan.workload.kind;
        let nodes = self.ports.iter();
        let place = Place {
            client,
            node: port.machine.clone(),
            address: port.address.clone(),
            nodes: nodes
                .map(|port| (port.machine.clone(), port.address.clone()))
                .collect(),
            addresses: self.addresses.clone(),
            kind,
            consistency: self.plan.workload.consistency,
            reads: self.plan.workload.reads,
            accounts: Generator::accounts(kind),
        };
        let log = self.folder.join(format!("client-{client}.log"));
        let started = Program::start(&self.plan.command, &self.plan.workload.folder, &log);
        let mut program = started.map_err(|error| NotOpened::Lost(error.to_string()))?;
        let line = json!({ "f": protocol::OPEN, "key": null, "value": place }).to_string();
        match program.ask(&line, OPEN_ALLOWED).await {
            Ok(answer) if answer.end == End::Ok => Ok(program),
            Ok(answer) => Err(NotOpened::Refused(answer.why())),
            Err(lost) => Err(NotOpened::Lost(lost.to_string())),
        }
    }

    /// Opens a client, and repeats that until it works. A program that is not a client ends the run.
    async fn open_in_the_end(&self, client: usize) -> Program {
        let mut starts = 0;
        loop {
            let opened = self.open(client).await;
            if let Some(lost) = self.state().lost.get_mut(client) {
                *lost = matches!(opened, Err(NotOpened::Lost(_)));
            }
            let why = match opened {
                Ok(program) => return program,
                Err(NotOpened::Refused(why)) => why,
                Err(NotOpened::Lost(why)) => {
                    starts += 1;
                    let is_set_up = matches!(self.state().phase, Phase::SetUp);
                    if starts >= STARTS_MAX && is_set_up {
                        self.change(|state| {
                            let why = format!("client {client} cannot be used: {why}");
                            state.broken.get_or_insert(why);
                        });
                    }
                    why
                }
            };
            if let Some(trouble) = self.state().trouble.get_mut(client) {
                *trouble = why;
            }
            sleep(RETRY).await;
        }
    }

    /// Is one client until the run ends.
    pub(crate) async fn client(&self, client: usize) {
        // One that does not know what became of an operation works on as another process, as in Jepsen.
        let mut process = client as u64;
        let mut program = self.open_in_the_end(client).await;
        loop {
            let Some((asked, is_last)) = self.ask(client, process) else {
                sleep(PACE).await;
                continue;
            };
            let allowed = match asked.function {
                Function::Drain => DRAIN_ALLOWED,
                _ => OPERATION_ALLOWED,
            };
            let answer = program.ask(&asked.line(), allowed).await;
            let is_lost = answer.is_err();
            let served = self.told(client, process, (&asked, is_last), answer);
            match served {
                Some(true) => sleep(PACE).await,
                Some(false) if !is_lost => sleep(RETRY).await,
                _ => {
                    process += u64::from(self.plan.workload.clients);
                    // Its process ends before the next begins.
                    drop(program);
                    sleep(RETRY).await;
                    program = self.open_in_the_end(client).await;
                }
            }
        }
    }

    /// Chooses what a client asks, and notes it; tells whether it is one of the last questions.
    fn ask(&self, client: usize, process: u64) -> Option<(Asked, bool)> {
        let mut state = self.state();
        let state = &mut *state;
        let (asked, is_last) = match &mut state.phase {
            Phase::SetUp => return None,
            Phase::Work => {
                state.working += 1;
                (state.generator.next(client), false)
            }
            // A read is final only if it begins after the last change has completed.
            Phase::Last { .. } if state.working > 0 => return None,
            Phase::Last { left, open } => {
                let asked = left.pop_front()?;
                *open += 1;
                (asked, true)
            }
        };
        let event = self.event(client, process, Kind::Invoke, &asked);
        state.note(self.began, event);
        Some((asked, is_last))
    }

    fn event(&self, client: usize, process: u64, kind: Kind, asked: &Asked) -> Event {
        Event {
            index: 0,
            time: 0,
            process,
            kind,
            function: asked.function,
            key: asked.key.clone(),
            value: asked.value.clone(),
            node: Some(self.port(client).machine.as_str().into()),
            error: None,
        }
    }

    /// Notes an answer. Returns whether the client was served, and nothing if it does not know.
    fn told(
        &self,
        client: usize,
        process: u64,
        (asked, is_last): (&Asked, bool),
        answer: Result<Answer, Lost>,
    ) -> Option<bool> {
        let mut broken = None;
        let answer = answer.unwrap_or_else(|lost| {
            if matches!(lost, Lost::Nonsense { .. }) {
                broken = Some(format!("client {client} cannot be used: {lost}"));
            }
            // A read that nobody hears of changed nothing.
            match asked.is_read() {
                true => Answer::fail(lost.to_string()),
                false => Answer::info(lost.to_string()),
            }
        });
        let (kind, value) = match answer.end {
            End::Ok => (Kind::Ok, value_of(&answer.value)),
            End::Fail => (Kind::Fail, Value::Nil),
            End::Info => (Kind::Info, Value::Nil),
        };
        let event = self.event(client, process, kind, asked);
        let serves_change = answer.is_served() && judge::is_change(&event);
        let event = Event {
            value: value.clone(),
            error: answer.error.as_deref().map(Value::text),
            ..event
        };
        self.change(|state| {
            state.note(self.began, event);
            state.generator.told(client, asked, kind, &value);
            state.working -= usize::from(!is_last);
            if let Phase::Last { left, open } = &mut state.phase
                && is_last
            {
                *open -= 1;
                if kind != Kind::Ok {
                    left.push_back(asked.clone());
                }
            }
            state.serves |= kind == Kind::Ok;
            state.awaits_change &= !serves_change;
            match answer.is_served() {
                true => state.served[client] = true,
                false => state.trouble[client] = answer.why(),
            }
            if let Some(why) = broken {
                state.broken.get_or_insert(why);
            }
        });
        (kind != Kind::Info).then_some(answer.is_served())
    }

    /// Prepares the system by a client of its own, lets the others begin, and looks who leads until the run ends.
    pub(crate) async fn observe(&self) {
        let client = usize::from(self.plan.workload.clients);
        let mut program = self.open_in_the_end(client).await;
        let ask = |f: &str| json!({ "f": f, "key": null, "value": null }).to_string();
        loop {
            let why = match program.ask(&ask(protocol::SETUP), OPEN_ALLOWED).await {
                Ok(answer) if answer.end == End::Ok || is_unsupported(&answer) => break,
                Ok(answer) => answer.why(),
                Err(lost) => {
                    program = self.open_in_the_end(client).await;
                    lost.to_string()
                }
            };
            self.change(|state| {
                let why = format!("the set-up is not complete: {why}");
                state.trouble.fill(why);
            });
            sleep(RETRY).await;
        }
        self.change(|state| state.phase = Phase::Work);
        loop {
            match program.ask(&ask(protocol::LEADER), OPERATION_ALLOWED).await {
                Ok(answer) if is_unsupported(&answer) => {
                    self.change(|state| state.knows_leader = Some(false));
                    return std::future::pending().await;
                }
                Ok(answer) => {
                    let found = self.machine_at(&answer.value);
                    self.change(|state| {
                        state.knows_leader = Some(true);
                        let Some(found) = found else { return };
                        let old = state.leader.replace(found);
                        state.leader_changes += u64::from(old.is_some() && old != state.leader);
                    });
                }
                Err(_) => program = self.open_in_the_end(client).await,
            }
            sleep(LOOK).await;
        }
    }

    /// The machine that a client means, by its name or by one of its addresses.
    fn machine_at(&self, told: &Json) -> Option<String> {
        let told = told.as_str()?;
        let is_meant = |port: &&Port| {
            let host = told.rsplit_once(':').map_or(told, |(host, _)| host);
            let mut known = self.addresses.iter();
            port.machine == host
                || port.address == told
                || known.any(|(guest, local)| {
                    *local == port.address
                        && guest
                            .rsplit_once(':')
                            .is_some_and(|(guest, _)| guest == host)
                })
        };
        Some(self.ports.iter().find(is_meant)?.machine.clone())
    }

    /// Judges what cannot be judged key by key, every now and then.
    pub(crate) async fn judge_in_rounds(&self) {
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

    /// Waits until clients are served, or returns who is not.
    pub(crate) async fn all_served(&self, allowed: Duration) -> Result<(), String> {
        let served = timeout(allowed, self.until(State::are_all_served)).await;
        served.map_err(|_elapsed| self.unserved())
    }
}

fn is_unsupported(answer: &Answer) -> bool {
    answer.end != End::Ok && answer.error.as_deref() == Some(protocol::UNSUPPORTED)
}
