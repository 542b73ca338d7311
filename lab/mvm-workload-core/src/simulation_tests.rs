//! The generator and the checker against simulated systems, right ones and some with planted bugs.

use std::{collections::VecDeque, time::Duration};

use fastrand::Rng;
use mvm_check_core::{
    checkers::{DataModel, Validity},
    operations::{Event, Function, Kind, Value},
};
use proptest::prelude::*;

use crate::{
    checker::{HistoryChecker, HistoryVerdict, tests::settings},
    generator::{Generator, Invocation},
};

const CLIENTS: usize = 5;
const STEPS: usize = 3000;
/// The number of steps between two rounds of the checker.
const ROUND: usize = 300;
const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bug {
    None,
    /// Some reads are answered by a copy that is behind.
    StaleReads,
    /// Some acknowledged changes are forgotten.
    LostWrites,
    /// Some changes that failed were done.
    DirtyWrites,
}

/// A system in one piece. What it does with an operation happens at one moment between its call and
/// its answer.
#[derive(Clone, Default)]
struct System {
    values: Vec<(Value, Value)>,
    old: Vec<(Value, Value)>,
    queue: VecDeque<Value>,
    last_id: i64,
}

fn read(values: &[(Value, Value)], key: &Value) -> Value {
    let found = values.iter().find(|(known, _)| known == key);
    found.map_or(Value::Nil, |(_, value)| value.clone())
}

impl System {
    fn set(&mut self, key: &Value, value: Value) {
        self.values.retain(|(known, _)| known != key);
        self.values.push((key.clone(), value));
    }

    /// Executes an operation; returns its end and its answer.
    fn execute(&mut self, invocation: &Invocation, bug: Bug, random: &mut Rng) -> (Kind, Value) {
        let key = invocation.key.clone().unwrap_or_default();
        let now_and_then = random.u32(0..20) == 0;
        if random.u32(0..50) == 0 {
            self.old.clone_from(&self.values);
        }
        let changes = !matches!(
            invocation.function,
            Function::Read | Function::Get | Function::Drain
        );
        if changes && now_and_then {
            match bug {
                Bug::LostWrites => {
                    let before = self.clone();
                    let answer = self.change(invocation, &key);
                    *self = before;
                    return answer;
                }
                // A failure with a reason: nothing was compared.
                Bug::DirtyWrites | Bug::None | Bug::StaleReads => {
                    if bug == Bug::DirtyWrites || random.bool() {
                        let is_done = bug == Bug::DirtyWrites;
                        if is_done && invocation.function != Function::Dequeue {
                            self.change(invocation, &key);
                        }
                        return (Kind::Fail, Value::text("refused"));
                    }
                }
            }
        }
        match invocation.function {
            Function::Read if invocation.key.is_none() => {
                self.last_id += i64::from(bug != Bug::LostWrites || !now_and_then);
                (Kind::Ok, Value::Int(self.last_id))
            }
            Function::Read | Function::Get if bug == Bug::StaleReads && now_and_then => {
                (Kind::Ok, read(&self.old, &key))
            }
            Function::Read | Function::Get => (Kind::Ok, read(&self.values, &key)),
            Function::Drain => (Kind::Ok, Value::list(std::mem::take(&mut self.queue))),
            Function::Dequeue => (Kind::Ok, self.queue.pop_front().unwrap_or_default()),
            _ => self.change(invocation, &key),
        }
    }

    fn change(&mut self, invocation: &Invocation, key: &Value) -> (Kind, Value) {
        match (invocation.function, invocation.value.as_list()) {
            (Function::Cas, Some([old, new])) => {
                if read(&self.values, key) != *old {
                    return (Kind::Fail, Value::Nil);
                }
                self.set(key, new.clone());
            }
            (Function::Txn, Some(parts)) => return (Kind::Ok, self.transaction(parts)),
            (Function::Append, _) => {
                let parts = [&read(&self.values, key), &invocation.value];
                let text = String::from_iter(parts.into_iter().filter_map(Value::as_text));
                self.set(key, Value::text(text));
            }
            (Function::Acquire, _) if read(&self.values, key) != Value::Nil => {
                return (Kind::Fail, Value::Nil);
            }
            (Function::Acquire, _) => self.set(key, Value::Bool(true)),
            (Function::Enqueue, _) => self.queue.push_back(invocation.value.clone()),
            _ => self.set(key, invocation.value.clone()),
        }
        (Kind::Ok, Value::Nil)
    }

    /// Appends to lists and reads them.
    fn transaction(&mut self, parts: &[Value]) -> Value {
        Value::list(parts.iter().map(|part| {
            let Some([function, key, element]) = part.as_list() else {
                panic!("{part}");
            };
            let list = read(&self.values, key);
            let mut list = list.as_list().unwrap_or_default().to_vec();
            if function.as_text() == Some("r") {
                return Value::list([function.clone(), key.clone(), Value::list(list)]);
            }
            list.push(element.clone());
            self.set(key, Value::list(list));
            part.clone()
        }))
    }
}

/// The open operation of a client.
struct PendingOperation {
    invocation: Invocation,
    process: u64,
    answer: Option<(Kind, Value)>,
    /// Whether it is one of the final operations.
    is_last: bool,
}

/// A run that ends at the first violation. Returns its verdict, and how many events there were.
fn simulate(model: DataModel, bug: Bug, seed: u64) -> (HistoryVerdict, u64) {
    let mut random = Rng::with_seed(seed);
    let mut generator = Generator::new(model, seed);
    let mut checker = HistoryChecker::new(settings(model));
    let mut system = System::default();
    let mut open: Vec<Option<PendingOperation>> = (0..CLIENTS).map(|_| None).collect();
    let mut processes: Vec<u64> = (0..CLIENTS as u64).collect();
    let mut last: Option<Vec<Invocation>> = None;
    for step in 0.. {
        if step % ROUND == 0
            && let Some(snapshot) = checker.round_snapshot()
        {
            checker.record_verdict(snapshot.verdict(TIMEOUT));
        }
        if checker.has_violation() {
            break;
        }
        let client = random.usize(0..CLIENTS);
        if step == STEPS {
            last = Some(generator.final_operations());
        }
        let mut note = |kind, one: &PendingOperation, value: Value, error| {
            let event = Event {
                index: checker.count(),
                time: step as u64,
                process: one.process,
                kind,
                function: one.invocation.function,
                key: one.invocation.key.clone(),
                value,
                node: None,
                error,
            };
            checker.push(event).unwrap();
        };
        match open[client].take() {
            None => {
                let invocation = match &mut last {
                    // A second holder shows only if the first takes its time.
                    None if generator.hold(client).is_some() && random.u32(0..8) > 0 => continue,
                    None => generator.draw(client).unwrap(),
                    Some(_) if open.iter().flatten().any(|one| !one.is_last) => continue,
                    Some(left) => match left.pop() {
                        Some(invocation) => invocation,
                        None if open.iter().all(Option::is_none) => break,
                        None => continue,
                    },
                };
                let one = PendingOperation {
                    process: processes[client],
                    is_last: last.is_some(),
                    answer: None,
                    invocation,
                };
                note(Kind::Invoke, &one, one.invocation.value.clone(), None);
                open[client] = Some(one);
            }
            Some(mut one) => match one.answer.take() {
                None => {
                    one.answer = Some(system.execute(&one.invocation, bug, &mut random));
                    open[client] = Some(one);
                }
                // The answer is lost on its way.
                Some((Kind::Ok, _))
                    if !one.invocation.is_read() && last.is_none() && random.u32(0..40) == 0 =>
                {
                    note(Kind::Info, &one, Value::Nil, Some(Value::text("lost")));
                    generator.record_completion(client, &one.invocation, Kind::Info, &Value::Nil);
                    processes[client] += CLIENTS as u64;
                }
                Some((end, value)) => {
                    let error = (end == Kind::Fail && value != Value::Nil).then(|| value.clone());
                    note(end, &one, value.clone(), error);
                    generator.record_completion(client, &one.invocation, end, &value);
                }
            },
        }
    }
    (checker.final_snapshot().verdict(TIMEOUT), checker.count())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn a_right_system_is_never_convicted(seed: u64) {
        for model in [
            DataModel::Register,
            DataModel::Queue,
            DataModel::Append,
        ] {
            let (verdict, _) = simulate(model, Bug::None, seed);
            prop_assert_ne!(verdict.validity, Validity::Invalid, "{:?}", verdict);
        }
    }
}

#[test]
fn the_histories_of_right_systems_can_be_decided() {
    for model in [
        DataModel::Kv,
        DataModel::FifoQueue,
        DataModel::Mutex,
        DataModel::UniqueIds,
    ] {
        for seed in 0..8 {
            let (verdict, _) = simulate(model, Bug::None, seed);
            assert_eq!(verdict.validity, Validity::Valid, "{model}: {verdict:?}");
        }
    }
}

#[test]
fn a_run_ends_soon_after_a_broken_promise() {
    for seed in 0..5 {
        let run = |bug| simulate(DataModel::Append, bug, seed);
        let (_, whole) = run(Bug::None);
        for bug in [Bug::LostWrites, Bug::DirtyWrites] {
            let (verdict, events) = run(bug);
            assert_eq!(verdict.validity, Validity::Invalid, "{bug:?}: {verdict:?}");
            assert!(events < whole / 2, "{bug:?}: {events} of {whole} events");
        }
    }
}

#[test]
fn planted_bugs_are_found() {
    for (model, bug) in [
        (DataModel::Register, Bug::StaleReads),
        (DataModel::Register, Bug::LostWrites),
        (DataModel::Register, Bug::DirtyWrites),
        (DataModel::Queue, Bug::LostWrites),
        (DataModel::FifoQueue, Bug::LostWrites),
        (DataModel::Kv, Bug::StaleReads),
        (DataModel::Kv, Bug::LostWrites),
        (DataModel::Mutex, Bug::LostWrites),
        (DataModel::UniqueIds, Bug::LostWrites),
    ] {
        let found = (0..5).filter(|seed| {
            let (verdict, _) = simulate(model, bug, *seed);
            verdict.validity == Validity::Invalid && !verdict.operations.is_empty()
        });
        assert!(found.count() >= 3, "{model:?} {bug:?}");
    }
}
