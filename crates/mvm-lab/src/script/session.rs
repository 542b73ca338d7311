//! One conversation with the Python side: requests are read, carried out side by side, and answered.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::{Arc, Mutex as StdMutex, atomic::AtomicU64},
    time::Instant,
};

use futures_util::{
    StreamExt,
    future::{AbortHandle, Abortable, Aborted},
    stream::FuturesUnordered,
};
use serde::Serialize;
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::{UnixStream, unix::OwnedWriteHalf},
    sync::mpsc::UnboundedReceiver,
};

use super::{
    Workload,
    commands::Started,
    firewall::Firewalls,
    machine::Driven,
    preparation::Attempt,
    wire::{Answer, Ask, Done, End, Line, MachineTold, Refusal, TestVerb, Told, World},
};
use crate::{
    event::{Event, StepOutcome, milliseconds},
    lock::lock,
    network::Capture,
    node::{Node, NodeError},
    scenario::Run,
    verdict::Verdict,
};

/// A script is ours to run, but what it sends is bounded all the same: a line holds one command.
const LINE_BYTES_MAX: usize = 64 * 1024 * 1024;

/// What a script said last.
#[derive(Debug)]
pub(super) struct Finished {
    pub(super) end: End,
    pub(super) message: Option<String>,
}

/// A script's view of a run.
pub(super) struct Session<'r> {
    pub(super) run: &'r Run,
    workload: Option<&'r dyn Workload>,
    /// Absent if the script's preparation is never cached.
    attempt: Option<&'r Attempt<'r>>,
    pub(super) machines: BTreeMap<String, Arc<Driven>>,
    /// Commands that run beside the script, by number.
    pub(super) started: StdMutex<HashMap<u64, Arc<Started>>>,
    pub(super) numbers: AtomicU64,
    /// By file; `None` for the one that the whole run is recorded to.
    pub(super) captures: StdMutex<BTreeMap<String, Option<Capture>>>,
    pub(super) firewalls: StdMutex<Firewalls>,
    /// Machines that were warned of what is shaped in vain.
    pub(super) shaped: StdMutex<BTreeSet<String>>,
    subtests: StdMutex<Vec<(String, Instant)>>,
    finished: StdMutex<Option<Finished>>,
}

impl<'r> Session<'r> {
    pub(super) fn new(
        run: &'r Run,
        workload: Option<&'r dyn Workload>,
        attempt: Option<&'r Attempt<'r>>,
    ) -> Session<'r> {
        let machines = run.lab.nodes_and_routers().map(|node| {
            (
                node.name().to_owned(),
                Arc::new(Driven::new(Arc::clone(node))),
            )
        });
        Session {
            run,
            workload,
            attempt,
            machines: machines.collect(),
            started: StdMutex::default(),
            numbers: AtomicU64::new(1),
            captures: StdMutex::default(),
            firewalls: StdMutex::default(),
            shaped: StdMutex::default(),
            subtests: StdMutex::default(),
            finished: StdMutex::default(),
        }
    }

    /// Answers until the other side says that it is done or closes; returns what it said last, if it did. Lines that are to
    /// be shown there are sent along.
    pub(super) async fn serve(
        &self,
        stream: UnixStream,
        mut shown: Option<UnboundedReceiver<String>>,
    ) -> std::io::Result<Option<Finished>> {
        let (reader, mut writer) = stream.into_split();
        let mut reader = BufReader::new(reader);
        let mut line = Vec::new();
        let mut at_work = FuturesUnordered::new();
        let mut calls: HashMap<u64, AbortHandle> = HashMap::new();
        while lock(&self.finished).is_none() {
            tokio::select! {
                read = reader.read_until(b'\n', &mut line) => {
                    if read? == 0 {
                        break;
                    }
                    if line.len() > LINE_BYTES_MAX {
                        return Err(std::io::Error::other("a request is too long"));
                    }
                    match serde_json::from_slice(&line).map_err(std::io::Error::other)? {
                        Line::Cancel { cancel } => {
                            if let Some(call) = calls.remove(&cancel) {
                                call.abort();
                            }
                        }
                        Line::Request { id, ask } => {
                            let (call, registration) = AbortHandle::new_pair();
                            calls.insert(id, call);
                            let work = Abortable::new(self.answer(ask), registration);
                            at_work.push(async move { (id, work.await) });
                        }
                    }
                    line.clear();
                }
                Some((id, result)) = at_work.next(), if !at_work.is_empty() => {
                    calls.remove(&id);
                    let result = match result {
                        Ok(Ok(value)) => Told::Value(value),
                        Ok(Err(refusal)) => Told::Error(refusal),
                        Err(Aborted) => continue,
                    };
                    if write(&mut writer, &Answer { id, result }).await.is_err() {
                        break;
                    }
                }
                Some(line) = next(&mut shown) => {
                    let event = json!({ "event": { "line": line } });
                    if write(&mut writer, &event).await.is_err() {
                        break;
                    }
                }
            }
        }
        Ok(lock(&self.finished).take())
    }

    /// Why a machine did not start, if the script has not come to hear of it.
    pub(super) fn failed_start(&self) -> Option<NodeError> {
        let mut machines = self.machines.values();
        machines.find_map(|machine| machine.failed_start())
    }

    async fn answer(&self, asked: Value) -> Done {
        match self.attempt {
            Some(attempt) => attempt.answer(self, asked).await,
            None => self.carry_out(Ask::read(asked)?).await,
        }
    }

    pub(super) async fn carry_out(&self, ask: Ask) -> Done {
        match ask {
            Ask::Machine(name, verb) => {
                let machine = self.machine(&name)?;
                let may_last = verb.may_last();
                let done = tokio::select! {
                    biased;
                    done = self.machine_verb(machine, verb) => done,
                    refusal = self.another_missing(machine), if may_last => return Err(refusal),
                };
                match done {
                    Err(refusal) if refusal.is_machines() => {
                        Err(machine.node.lost().await.map_or(refusal, Refusal::from))
                    }
                    done => done,
                }
            }
            Ask::Network(verb) => self.network_verb(verb),
            Ask::Test(verb) => Ok(self.test_verb(verb)),
            Ask::Inject(fault) => self.inject(fault).await,
            Ask::Faults => Ok(self.faults()),
            Ask::Revert(id) => self.revert(id).await,
            Ask::Workload(arguments) => match self.workload {
                Some(workload) => {
                    let work = workload.run_for_script(self.run, arguments);
                    Ok(match self.attempt {
                        Some(attempt) => attempt.run_workload(self, work).await?,
                        None => work.await?,
                    })
                }
                None => Err(Refusal::value(
                    "there is no workload here: only `mvm-ci test` runs one, if the topology has a section [workload]",
                )),
            },
        }
    }

    pub(super) fn machine(&self, name: &str) -> Result<&Arc<Driven>, Refusal> {
        self.machines.get(name).ok_or_else(|| {
            let known: Vec<&String> = self.machines.keys().collect();
            Refusal::value(format!(
                "there is no machine {name}, there are {known}",
                name = mvm_text::quoted(name),
                known = mvm_text::listed(known)
            ))
        })
    }

    fn test_verb(&self, verb: TestVerb) -> Value {
        match verb {
            TestVerb::Hello => {
                return serde_json::to_value(self.world()).expect("the world serializes");
            }
            TestVerb::Log {
                level,
                text,
                machine,
            } => self.run.recorder.record(Event::Log {
                level,
                machine,
                text,
            }),
            TestVerb::LogConsoles { on } => self.run.recorder.log_consoles(on),
            TestVerb::SubtestBegan { name } => self.subtest_began(name),
            TestVerb::SubtestEnded { name, error } => self.subtest_ended(name, error),
            TestVerb::Sleep(_) | TestVerb::Uncacheable { .. } => {}
            TestVerb::Finished { verdict, message } => {
                *lock(&self.finished) = Some(Finished {
                    end: verdict,
                    message,
                });
            }
        }
        Value::Null
    }

    pub(super) fn subtest_began(&self, name: String) {
        lock(&self.subtests).push((name.clone(), Instant::now()));
        self.run.recorder.record(Event::StepStarted { step: name });
    }

    /// Returns the subtests that have not ended, outermost first.
    pub(super) fn open_subtests(&self) -> Vec<String> {
        let subtests = lock(&self.subtests);
        subtests.iter().map(|(name, _)| name.clone()).collect()
    }

    fn subtest_ended(&self, name: String, error: Option<String>) {
        let began = lock(&self.subtests).pop().map(|(_, began)| began);
        let outcome = match error {
            None => StepOutcome::Passed,
            Some(message) => StepOutcome::Failed {
                verdict: Verdict::Failed,
                message,
            },
        };
        self.run.recorder.record(Event::StepEnded {
            step: name,
            outcome,
            duration_ms: began.map_or(0, |began| milliseconds(began.elapsed())),
        });
    }

    fn world(&self) -> World {
        let text = |path: &std::path::Path| path.to_string_lossy().into_owned();
        let folder = text(self.run.folder.path());
        let shared = text(&self.run.folder.shared());
        let members = self.run.lab.nodes_and_routers().map(|node| node.member());
        let mut segments: Vec<u8> = members
            .flat_map(|member| member.cards.iter().map(|card| card.segment))
            .collect();
        segments.sort_unstable();
        segments.dedup();
        let describe = |node: &Arc<Node>| MachineTold {
            name: node.name().to_owned(),
            out_dir: folder.clone(),
            shared_dir: shared.clone(),
        };
        World {
            machines: self.run.lab.nodes().map(describe).collect(),
            routers: self.run.lab.routers().map(describe).collect(),
            segments,
            out_dir: folder,
            preparation: self.attempt.and_then(Attempt::mode),
        }
    }
}

/// The next line to be shown; never one where none are.
async fn next(shown: &mut Option<UnboundedReceiver<String>>) -> Option<String> {
    match shown {
        Some(lines) => lines.recv().await,
        None => std::future::pending().await,
    }
}

async fn write(writer: &mut OwnedWriteHalf, message: &impl Serialize) -> std::io::Result<()> {
    let mut text = serde_json::to_vec(message).expect("messages serialize");
    text.push(b'\n');
    writer.write_all(&text).await
}
