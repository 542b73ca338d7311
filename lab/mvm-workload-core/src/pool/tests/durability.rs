//! The clients' state and the checks against simulated stores: ones that forget, correct weak ones,
//! and queues whose dequeues time out.

use std::collections::BTreeMap;

use fastrand::Rng;
use mvm_check_core::checkers::DataModel;
use mvm_lab_core::fault::NemesisKind::{Kill, Partition};
use mvm_topology::{Reads, WorkloadSection};
use mvm_verdict::Code;
use proptest::prelude::*;

use super::*;
use crate::{checker::CheckResult, coverage::Coverage, faults::Target, hunt::Hunt};

/// One copy of the data of any kind of workload: a list of values for each key.
#[derive(Clone, Default)]
struct Store(BTreeMap<String, Vec<Json>>);

impl Store {
    fn apply(&mut self, kind: DataModel, call: &Json) -> Answer {
        let (f, value) = (call["f"].as_str().unwrap(), &call["value"]);
        let list = self.0.entry(call["key"].to_string()).or_default();
        let balance = |account: &Json| {
            let sum = |side: &str| -> i64 {
                let moves = list.iter().filter(|it| it[side] == *account);
                moves.filter_map(|it| it["amount"].as_i64()).sum()
            };
            100 + sum("to") - sum("from")
        };
        Answer::ok(match (f, kind) {
            ("txn", _) => Json::from_iter(value.as_array().unwrap().iter().map(|part| {
                let call = json!({ "f": part[0], "key": part[1], "value": part[2] });
                json!([part[0], part[1], self.apply(kind, &call).value])
            })),
            ("read" | "r", DataModel::Set | DataModel::Append) => json!(list),
            ("read", DataModel::Counter) => {
                json!(list.iter().filter_map(Json::as_i64).sum::<i64>())
            }
            ("read", DataModel::Bank) => {
                Json::from_iter(["a1", "a2", "a3", "a4", "a5"].map(|it| (it, balance(&json!(it)))))
            }
            ("read" | "r", _) => json!(list.last()),
            ("get", _) => json!(String::from_iter(list.iter().filter_map(Json::as_str))),
            ("poll", _) => {
                let from = value["from"].as_u64().unwrap() as usize;
                json!(Vec::from_iter(list.iter().enumerate().skip(from)))
            }
            ("dequeue", _) => json!((!list.is_empty()).then(|| list.remove(0))),
            ("drain", _) => json!(std::mem::take(list)),
            ("transfer", _) if balance(&value["from"]) < 5 => return Answer::no(),
            ("cas", _) if list.last() != Some(&value[0]) => return Answer::no(),
            ("acquire" | "release", _) if list.len().is_multiple_of(2) == (f == "release") => {
                return Answer::no();
            }
            ("acquire" | "generate" | "send", _) => {
                list.push(value.clone());
                json!(list.len() - 1)
            }
            _ => {
                list.retain(|_| f != "put");
                list.push(if f == "cas" { &value[1] } else { value }.clone());
                value.clone()
            }
        })
    }
}

/// Runs 300 operations and the final ones. `serve` gets the number of the step,
/// the client and the request. A fault begins at every hundredth step.
fn drive(
    state: &mut PoolState,
    kind: DataModel,
    mut serve: impl FnMut(usize, usize, &Json) -> Answer,
) {
    let began = Instant::now();
    for step in 0..3000 {
        match step {
            100 | 200 => state.seal(),
            300 => state.begin_final_reads(began),
            _ => {}
        }
        if let Some(open) = state.invoke(step % 3) {
            let call = serde_json::from_str(&open.invocation.line()).unwrap();
            state.complete(step % 3, &open, &serve(step, step % 3, &call));
        }
    }
    assert_eq!(
        (&state.broken, state.has_read_all()),
        (&None, true),
        "{kind}"
    );
}

/// Like [`drive`], and checks the history.
fn simulate(
    state: &mut PoolState,
    kind: DataModel,
    serve: impl FnMut(usize, usize, &Json) -> Answer,
) -> CheckResult {
    drive(state, kind, serve);
    let mut checked = state
        .checker
        .final_snapshot()
        .check(TIMEOUT, state.finals_from());
    checked.require_durability(Reads::Local, None);
    checked
}

/// Returns a client for each of three members.
fn members(kind: DataModel, level: impl std::fmt::Display, seed: u64) -> PoolState {
    let text = format!(
        "machines.n.count = 3\n[workload]\nkind = '{kind}'\nconsistency = '{level}'\nport = 1\n\
         clients = 3\nprogram = ['python3']"
    );
    let spec = spec_in(Path::new(""), &text, Request::default()).unwrap();
    let mut state = PoolState::new(&spec, seed, tempfile::tempfile().unwrap(), Instant::now());
    state.phase = ClientPhase::Work;
    state
}

#[test]
fn a_store_that_forgets_at_each_restart_fails_in_every_kind_and_level() {
    let names = "register kv set counter append rw-register bank queue fifo-queue lock mutex \
                 unique-ids increasing-ids stream";
    for name in names.split(' ') {
        let kind = WorkloadSection::kind_named(name).unwrap().model().unwrap();
        for level in kind.levels() {
            for (forgets, expected) in [(false, Validity::Valid), (true, Validity::Invalid)] {
                let mut store = Store::default();
                let checked = simulate(&mut members(kind, level, 1), kind, |step, _, call| {
                    store
                        .0
                        .retain(|_, _| !(forgets && matches!(step, 100 | 200)));
                    store.apply(kind, call)
                });
                let verdict = checked.verdict;
                assert_eq!(
                    verdict.validity, expected,
                    "{kind} {level}: {}",
                    verdict.reason
                );
            }
        }
    }
}

/// Runs a mutex server with a restart, before which a client holds a mutex. All operations during
/// it are unknown, and they continue after the fault has ended. `held` responds for a held mutex.
fn restart_mutexes(seed: u64, forgets: bool, held: fn() -> Answer) -> PoolState {
    let mut state = members(DataModel::Mutex, "linearizable", seed);
    let (mut holders, mut restart, mut guard) = (BTreeMap::new(), None, None);
    for step in 0..300 {
        if restart.is_none() && step >= 50 && !state.generator.held.is_empty() {
            restart = Some(step);
            guard = Some(state.hold_mutexes());
            state.coverage.count_fault(Kill, Target::All);
            holders.retain(|_, _| !forgets);
        }
        guard.take_if(|_| restart == Some(step - 10));
        let client = step as usize % 3;
        let Some(open) = state.invoke(client) else {
            continue;
        };
        let key = open.invocation.key.clone().unwrap().to_string();
        let answer = if restart > Some(step - 30) {
            Answer::info("the connection was reset")
        } else if open.invocation.name == "release" {
            holders.remove(&key);
            Answer::ok(Json::Null)
        } else if holders.insert(key, ()).is_some() {
            held()
        } else {
            Answer::ok(Json::Null)
        };
        state.complete(client, &open, &answer);
    }
    state
}

#[test]
fn a_forgotten_mutex_shows_although_operations_during_the_restart_are_unknown() {
    let styles: [fn() -> Answer; 3] = [
        Answer::no,
        || Answer::fail("it is held"),
        || Answer::info("timed out"),
    ];
    for (seed, held) in (0..30).zip(styles.into_iter().cycle()) {
        for (forgets, expected) in [(false, Validity::Valid), (true, Validity::Invalid)] {
            let mut state = restart_mutexes(seed, forgets, held);
            let verdict = state.checker.final_snapshot().verdict(TIMEOUT);
            assert_eq!(verdict.validity, expected, "{seed}");
            assert_eq!(state.coverage.gaps(), [], "{seed}");
            assert!(
                (0..3).all(|client| state.invoke(client).is_some()),
                "{seed}"
            );
        }
    }
}

#[test]
fn a_holder_that_nobody_checks_gives_up_in_time_for_the_recovery() {
    let mut state = members(DataModel::Mutex, "linearizable", 1);
    let open = state.invoke(0).unwrap();
    state.complete(0, &open, &Answer::ok(Json::Null));
    let (_guard, now) = (state.hold_mutexes(), Instant::now());
    state.coverage.count_fault(Kill, Target::All);
    let at = |seconds| now + Duration::from_secs(seconds);
    let holders = &mut state.holders;
    assert!(holders.waits(0, at(0)) && holders.waits(0, at(200)));
    holders.recover_within(Duration::from_secs(100));
    assert!(holders.waits(0, at(200)) && holders.waits(0, at(249)));
    assert!(!holders.waits(0, at(250)));
    let gap = state.coverage.gaps().pop().unwrap();
    assert_eq!(gap.code, Code::NothingTested);
}

#[test]
fn each_mix_can_be_checked_and_only_a_loss_is_suspected() {
    use DataModel::{Append, Bank, Counter, Kv, Queue, Register, RwRegister, Set};
    for kind in [Append, Bank, Counter, Kv, Queue, Register, RwRegister, Set] {
        let mut suspected = [0, 0];
        for (seed, forgets) in (0..24).zip([false, true].into_iter().cycle()) {
            let (mut state, mut store) = (members(kind, kind.levels()[0], seed), Store::default());
            state.is_mixed = true;
            state.generator.set_mix(Mix {
                load: Load::Normal,
                ..Mix::draw(&crate::models::Model::of(kind), seed)
            });
            drive(&mut state, kind, |step, _, call| {
                store.0.retain(|_, _| !(forgets && step == 100));
                store.apply(kind, call)
            });
            suspected[usize::from(forgets)] += state.checker.snapshot(false).suspects(200).len();
            let verdict = state.checker.final_snapshot().verdict(TIMEOUT);
            assert!(
                forgets || verdict.validity == Validity::Valid,
                "{kind} {seed}"
            );
        }
        assert_eq!(suspected.map(|count| count > 0), [false, true], "{kind}");
    }
}

#[test]
fn episodes_differ_but_only_during_their_schedules() {
    let (hunt, kind) = (Hunt::new(1), DataModel::Register);
    let mixes = [(); 60].map(|()| hunt.next_episode().mix(&crate::models::Model::of(kind)));
    assert_eq!(mixes[0], Mix::default());
    assert!(mixes.iter().any(|mix| mix.load == Load::Idle));
    let is_wanted = |mix: &Mix| mix.factors.get("cas") == Some(&0) && mix.load != Load::Idle;
    let mix = mixes.into_iter().find(is_wanted).unwrap();
    for (is_mixed, missing) in [(true, vec!["cas"]), (false, vec![])] {
        let (mut state, mut store) = (members(kind, "linearizable", 1), Store::default());
        state.is_mixed = is_mixed;
        state
            .generator
            .set_mix(serde_json::from_value(json!(mix)).unwrap());
        drive(&mut state, kind, |_, _, call| store.apply(kind, call));
        assert_eq!(state.coverage.missing_operations(), missing);
    }
}

#[test]
fn a_hunt_stops_suspecting_a_system_with_stale_reads() {
    let hunt = Hunt::new(1);
    for patience in [Some(5), Some(20), None] {
        assert_eq!(hunt.next_episode().patience, patience);
        hunt.note_suspicion();
    }
}

#[test]
fn a_member_that_stays_behind_fails_unless_reads_are_local_or_it_catches_up() {
    for kind in [DataModel::Append, DataModel::RwRegister, DataModel::Bank] {
        let mut copies = [Store::default(), Store::default()];
        let mut checked = simulate(
            &mut members(kind, "serializable", 1),
            kind,
            |step, client, call| copies[usize::from(step >= 300 && client == 2)].apply(kind, call),
        );
        assert!(
            checked
                .verdict
                .reason
                .starts_with("the members never agreed"),
            "{kind}"
        );
        assert_eq!(checked.verdict.validity, Validity::Unknown);
        checked.require_durability(Reads::Primary, Some("it catches up".to_owned()));
        assert_eq!(checked.verdict.validity, Validity::Unknown);
        checked.require_durability(Reads::Primary, None);
        let has_failed = checked.verdict.validity == Validity::Invalid;
        assert_eq!((has_failed, checked.lost), (kind != DataModel::Bank, 0));
    }
}

#[test]
fn unknown_transfers_raise_a_doubt_only_about_a_bank_that_forgets() {
    for forgets in [false, true] {
        let (kind, mut store) = (DataModel::Bank, Store::default());
        let mut state = members(kind, "serializable", 1);
        let checked = simulate(&mut state, kind, |step, _, call| {
            store.0.retain(|_, _| !(forgets && step == 80));
            match step {
                80.. if call["f"] == "transfer" && step % 4 == 0 => Answer::no(),
                80.. if call["f"] == "transfer" => Answer::info("timeout"),
                _ => store.apply(kind, call),
            }
        });
        assert_eq!(
            checked.lost > 0 || checked.durability.may_hide_loss,
            forgets
        );
    }
}

#[test]
fn a_client_that_only_enqueues_makes_room_in_a_full_queue() {
    for refusal in [Answer::no(), Answer::fail("full"), Answer::info("blocked")] {
        let mut state = working("queue");
        state.backlog.dequeues = Dequeues::Final;
        for answer in [&Answer::ok(Json::Null), &refusal, &refusal] {
            let open = state.invoke(0).unwrap();
            assert_eq!(open.invocation.function, Function::Enqueue);
            state.complete(0, &open, answer);
        }
        let since = state.slots[0].rejected_since.as_mut().unwrap();
        *since = *since - Duration::from_secs(3);
        assert_eq!(
            state.invoke(0).unwrap().invocation.function,
            Function::Dequeue
        );
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(8))]

    #[test]
    fn writes_of_unknown_outcome_may_be_late_or_never_happen(seed: u64) {
        use DataModel::{Append, Bank, Counter, Kv, Register, RwRegister, Set};
        for kind in [Append, Bank, Counter, Kv, Register, RwRegister, Set] {
            let (mut store, mut random) = (Store::default(), Rng::with_seed(seed));
            let (mut state, mut late) = (members(kind, kind.levels()[1], seed), Vec::new());
            let checked = simulate(&mut state, kind, |step, _, call| {
                if step < 300 && random.u32(0..20) == 0 {
                    late.extend(random.bool().then(|| call.clone()));
                    return Answer::info("timeout");
                }
                if step == 300 || random.u32(0..30) == 0 {
                    late.drain(..).for_each(|call| drop(store.apply(kind, &call)));
                }
                store.apply(kind, call)
            });
            prop_assert!(checked.durability.is_complete(), "{kind}: {:?}", checked.durability);
        }
    }

    #[test]
    fn last_writer_wins_loses_nothing_whatever_its_clocks_say(seed: u64) {
        let (kind, mut random) = (DataModel::RwRegister, Rng::with_seed(seed));
        let mut log = Vec::new();
        let checked = simulate(&mut members(kind, "read-committed", seed), kind, |_, _, call| {
            let mut store = Store::default();
            log.iter().for_each(|call| drop(store.apply(kind, call)));
            log.insert(random.usize(..=log.len()), call.clone());
            store.apply(kind, call)
        });
        prop_assert!(checked.durability.is_complete(), "{:?}", checked.durability);
    }
}

#[test]
fn timeouts_hide_a_loss_only_while_clients_dequeue() {
    for (dequeues, is_lossy, expected) in [
        (Dequeues::Always, true, (Validity::Valid, false)),
        (Dequeues::UntilUnknown, true, (Validity::Invalid, false)),
        (Dequeues::Final, true, (Validity::Invalid, false)),
        (Dequeues::UntilUnknown, false, (Validity::Valid, true)),
        (Dequeues::Final, false, (Validity::Valid, true)),
    ] {
        let (mut state, mut store) = (working("queue"), Store::default());
        state.backlog.dequeues = dequeues;
        let checked = simulate(&mut state, DataModel::Queue, |step, client, call| {
            if is_lossy && call["value"].as_i64().is_some_and(|it| it % 10 == 0) {
                Answer::ok(Json::Null)
            } else if call["f"] == "dequeue" && client == 0 && step > 30 {
                if !is_lossy {
                    store.apply(DataModel::Queue, call);
                }
                Answer::info("timeout")
            } else {
                store.apply(DataModel::Queue, call)
            }
        });
        let found = (checked.verdict.validity, state.backlog.has_kept_additions());
        assert_eq!(found, expected, "{dequeues:?}");
    }
}

#[test]
fn a_queue_without_dequeue_grows_and_is_drained_at_each_member() {
    let (kind, mut stores) = (DataModel::Queue, vec![Store::default(); 3]);
    let mut state = members(kind, "linearizable", 1);
    let checked = simulate(&mut state, kind, |step, client, call| match step {
        300 => Answer::info("timeout"),
        _ if call["f"] == "dequeue" => Answer::fail("unsupported"),
        _ => stores[client].apply(kind, call),
    });
    assert_eq!(checked.verdict.validity, Validity::Valid);
    assert!(state.coverage.succeeded() > 290);
}

#[test]
fn a_hunt_rules_out_a_hidden_loss_under_each_kind_of_fault() {
    let hunt = Hunt::new(1);
    let mut sum = Coverage::default();
    for (kind, expected, gaps) in [
        (Kill, Dequeues::Final, vec![]),
        (Partition, Dequeues::Always, vec![Code::HiddenLoss]),
        (Partition, Dequeues::Final, vec![]),
    ] {
        if !sum.gaps().is_empty() {
            hunt.close();
        }
        assert_eq!(hunt.next_episode().dequeues, expected);
        let (mut episode, only_adds) = (Coverage::default(), expected == Dequeues::Final);
        if only_adds {
            episode.losses.begin_additions(false);
        }
        episode.count_fault(kind, Target::All);
        episode.count_missing_elements(usize::from(!only_adds), only_adds);
        sum.add(&serde_json::from_value(json!(episode)).unwrap());
        assert_eq!(Vec::from_iter(sum.gaps().iter().map(|gap| gap.code)), gaps);
    }
}

#[test]
fn only_long_cuts_and_failovers_need_a_reconciliation() {
    for (hold, changes, expected) in [(8, 0, None), (8, 1, Some(2)), (180, 0, Some(20))] {
        let mut system = Coverage::default().system;
        system.note_hold(Duration::from_secs(hold));
        system.note_failovers(None, changes);
        assert_eq!(system.reconciliation(), expected.map(Duration::from_secs));
    }
}

#[test]
fn an_idle_episode_has_load_during_a_cut() {
    let mut state = working("register");
    (state.is_mixed, state.generator.mix.load) = (true, Load::Idle);
    assert_eq!(state.load(), Load::Idle);
    state.disturbed = vec!["n1".to_owned()];
    assert_eq!(state.load(), Load::Normal);
}

#[test]
fn clients_wait_while_their_server_is_at_its_limit() {
    let mut state = working("register");
    (state.is_mixed, state.throttle) = (true, crate::pool::throttle::Throttle::new(2, 1));
    let invoked = [0, 1, 2].map(|client| state.invoke(client).is_some());
    assert_eq!(invoked, [true, true, false]);
}
