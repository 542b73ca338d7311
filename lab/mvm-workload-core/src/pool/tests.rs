//! Real client processes, and no machines: a register in a file, right and with a planted bug, and
//! clients that are none.

mod durability;
mod protocol;
mod records;
mod solo;
mod streams;

use std::path::Path;

use serde_json::{Value as Json, json};

use mvm_check_core::checkers::Validity;

use super::*;
use crate::spec::{ClientSpec, Request, tests::spec_in};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Clients that share a file. With `FORGETS` set to true, some writes are acknowledged and not
/// done.
const REGISTER: &str = r#"
import fcntl, json, sys

FORGETS = False
count = 0
for line in sys.stdin:
    call = json.loads(line)
    key, value, answer = call["key"], call["value"], {"type": "ok"}
    if call["f"] == "leader":
        answer = {"type": "fail", "error": "unsupported"}
    elif call["f"] in ("read", "write", "cas"):
        count += 1
        with open("values", "a+") as file:
            fcntl.flock(file, fcntl.LOCK_EX)
            file.seek(0)
            values = json.loads(file.read() or "{}")
            old = values.get(key)
            if call["f"] == "read":
                answer["value"] = old
            elif call["f"] == "cas" and old != value[0]:
                answer["type"] = "fail"
            elif not FORGETS or count % 10:
                values[key] = value[1] if call["f"] == "cas" else value
                file.truncate(0)
                file.write(json.dumps(values))
    print(json.dumps(answer), flush=True)
"#;

/// The same clients with sets, of which some adds are acknowledged and not done.
fn forgetful_sets() -> String {
    let registers = REGISTER.replace("FORGETS = False", "FORGETS = True");
    let known = registers.replace(r#"("read", "write", "cas")"#, r#"("read", "add")"#);
    let empty = known.replace("values.get(key)", "values.get(key, [])");
    empty.replace(
        r#"value[1] if call["f"] == "cas" else value"#,
        "old + [value]",
    )
}

/// Clients that share sets. Each read shows what was there a second ago.
const LATE_SETS: &str = r#"
import fcntl, json, sys, time

for line in sys.stdin:
    call = json.loads(line)
    answer = {"type": "ok"}
    if call["f"] == "leader":
        answer = {"type": "fail", "error": "unsupported"}
    elif call["f"] in ("read", "add"):
        with open("elements", "a+") as file:
            fcntl.flock(file, fcntl.LOCK_EX)
            if call["f"] == "add":
                print(json.dumps([call["key"], call["value"], time.time()]), file=file)
            else:
                file.seek(0)
                elements, shown = map(json.loads, file), time.time() - 1
                answer["value"] = [value for key, value, at in elements if key == call["key"] and at < shown]
    print(json.dumps(answer), flush=True)
"#;

/// Three clients of one machine that are `client.py` in a folder. A consistency level may follow
/// the kind.
fn spec(kind: &str, folder: &Path) -> ClientSpec {
    let (kind, level) = kind.split_once(", ").unwrap_or((kind, "linearizable"));
    let text = format!(
        "[machines.n1]\n[workload]\nkind = '{kind}'\nconsistency = '{level}'\nport = 1\nclients = 3\nprogram = ['python3', 'client.py']\n"
    );
    spec_in(folder, &text, Request::default()).unwrap()
}

fn launcher<'s>(spec: &'s ClientSpec, folder: &Path) -> ClientLauncher<'s> {
    let addresses = (1..).map(|port| format!("127.0.0.1:{port}"));
    let addresses = Addresses::of(spec.machines.iter().cloned().zip(addresses), 1);
    ClientLauncher::new(spec, addresses, folder)
}

/// Has three clients work until something is true, and then run the final reads. Returns their
/// state and the verdict.
async fn work(
    kind: &str,
    client: &str,
    until: impl Fn(&PoolState) -> bool,
) -> (PoolState, Validity) {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("client.py"), client).unwrap();
    let (spec, began) = (spec(kind, folder.path()), Instant::now());
    let observer = launcher(&spec, folder.path())
        .set_up(TIMEOUT)
        .await
        .unwrap();
    let pool = ClientPool::new(launcher(&spec, folder.path()), 1, began).unwrap();
    let phases = async {
        pool.begin();
        pool.until(until).await;
        if pool.state().broken.is_none() {
            assert!(pool.read_until_converged(began, TIMEOUT, TIMEOUT).await);
        }
    };
    tokio::select! {
        biased;
        ended = timeout(TIMEOUT, phases) => ended.unwrap(),
        never = pool.run(observer) => match never {},
    }
    let refused = ClientPool::new(launcher(&spec, folder.path()), 1, began)
        .err()
        .unwrap()
        .to_string();
    assert!(refused.ends_with("at most one workload"), "{refused}");
    let mut state = pool.state.into_inner();
    let verdict = state
        .checker
        .final_snapshot()
        .check(TIMEOUT, state.finals_from())
        .verdict;
    state.mark_final_reads().unwrap();
    let history = std::fs::read_to_string(folder.path().join(HISTORY_FILE)).unwrap();
    // The file also has a response that the checker refused.
    if state.broken.is_none() {
        assert_eq!(history.lines().count() as u64, state.checker.count());
    }
    let marked = history
        .lines()
        .filter(|line| serde_json::from_str::<Json>(line).unwrap()["final?"] == true);
    assert_eq!(
        marked.count() as u64,
        state.checker.count().saturating_sub(state.finals_from())
    );
    (state, verdict.validity)
}

fn has_worked(state: &PoolState) -> bool {
    state.checker.count() > 300
}

#[tokio::test]
async fn a_correct_register_passes() {
    let (state, validity) = work("register", REGISTER, has_worked).await;
    assert_eq!(
        (state.broken, state.died, validity),
        (None, None, Validity::Valid)
    );
}

#[tokio::test]
async fn a_client_that_never_reconnects_is_started_again() {
    let first_process_fails = r#"
    if call["f"] == "open":
        marker = pathlib.Path(f"started-{value['client']}")
        is_stuck = not marker.exists()
        marker.touch()
    elif is_stuck and key not in (None, "k0"):
        answer = {"type": "fail", "error": "not connected"}
    elif call["f"] == "leader":"#;
    let client = REGISTER
        .replace("json, sys", "json, pathlib, sys")
        .replace("\n    if call[\"f\"] == \"leader\":", first_process_fails);
    let began = Instant::now();
    let (state, _) = work("register", &client, |state| state.serves_all(began, &[])).await;
    assert!(state.errors.values().any(|error| error == "not connected"));
}

#[tokio::test]
async fn lost_writes_are_found_while_clients_work() {
    let register = REGISTER.replace("FORGETS = False", "FORGETS = True");
    for (kind, client) in [("register", register), ("set", forgetful_sets())] {
        let (_, validity) = work(kind, &client, |state| state.checker.has_violation()).await;
        assert_eq!(validity, Validity::Invalid, "{kind}");
    }
}

#[tokio::test]
async fn elements_that_are_late_are_not_lost() {
    assert_eq!(
        work("set, serializable", LATE_SETS, has_worked).await.1,
        Validity::Valid
    );
}

#[tokio::test]
async fn stale_reads_of_a_counter_are_not_final() {
    let client = LATE_SETS
        .replace("= [value for", "= sum(value for")
        .replace("at < shown]", "at < shown)");
    let has_retired_keys = |state: &PoolState| state.checker.count() > 2000;
    assert_eq!(
        work("counter, serializable", &client, has_retired_keys)
            .await
            .1,
        Validity::Valid
    );
}

#[test]
fn each_machine_gets_the_final_reads_if_it_may_be_stale() {
    for (level, expected) in [("serializable", 4), ("linearizable", 2)] {
        let workload = format!(
            "kind = 'set', consistency = '{level}', client = 'etcd', port = 1, clients = 2"
        );
        let text = format!("machines = {{ a = {{}}, b = {{}} }}\nworkload = {{ {workload} }}");
        let (spec, began) = (
            spec_in(Path::new(""), &text, Request::default()).unwrap(),
            Instant::now(),
        );
        let mut state = PoolState::new(&spec, 1, tempfile::tempfile().unwrap(), began);
        state.phase = ClientPhase::Work;
        for client in 0..2 {
            let open = state.invoke(client).unwrap();
            state.complete(client, &open, &Answer::ok(json!([])));
        }
        state.begin_final_reads(began);
        let first = std::iter::from_fn(|| state.invoke(0)).count();
        assert_eq!(
            (
                first,
                first + std::iter::from_fn(|| state.invoke(1)).count()
            ),
            (2, expected),
            "{level}"
        );
    }
}

#[tokio::test]
async fn the_leader_is_known_by_its_address() {
    let client = REGISTER.replace(
        r#"{"type": "fail", "error": "unsupported"}"#,
        r#"{"type": "ok", "value": "127.0.0.1:1"}"#,
    );
    let (state, _) = work("register", &client, |state| {
        has_worked(state) && state.leader.is_some()
    })
    .await;
    assert_eq!(state.leader.unwrap(), "n1");
}

#[tokio::test]
async fn an_unsupported_operation_is_not_asked_again() {
    let client = REGISTER.replace(r#"== "leader""#, r#"in ("leader", "cas")"#);
    let (state, validity) = work("register", &client, has_worked).await;
    let coverage = serde_json::to_value(&state.coverage).unwrap();
    // Each of the two clients that write gets one at most.
    assert!(
        (1..=2).contains(&coverage["operations"][2]["fail"].as_u64().unwrap()),
        "{coverage}"
    );
    assert_eq!(
        (state.coverage.missing_operations().len(), validity),
        (0, Validity::Valid)
    );
}

#[tokio::test]
async fn a_client_that_dies_or_babbles_is_named() {
    let at_cas = |line: &str| {
        REGISTER.replace(
            "        count += 1\n",
            &format!("        if call['f'] == 'cas': {line}\n"),
        )
    };
    let (state, validity) = work("register", &at_cas("value['new']"), |state| {
        state.died.is_some()
    })
    .await;
    let died = state.died.unwrap().message;
    assert!(
        died.contains("failed at cas") && died.contains("TypeError"),
        "{died}"
    );
    assert_eq!(validity, Validity::Valid);
    let (state, _) = work("register", &at_cas("print('hello')"), |state| {
        state.broken.is_some()
    })
    .await;
    assert!(state.broken.unwrap().message.contains("\"hello\""));
}

/// Clients at work, whose operations the test itself invokes and completes.
fn working(kind: &str) -> PoolState {
    let spec = spec(kind, Path::new(""));
    let mut state = PoolState::new(&spec, 1, tempfile::tempfile().unwrap(), Instant::now());
    state.phase = ClientPhase::Work;
    state
}

#[test]
fn a_change_is_not_metered_beside_a_request_of_the_lab_that_has_transfers() {
    // The lab's request is in parentheses, the change in brackets, and a dot is a transfer.
    for (events, expected) in [
        ("[.]", 1),
        ("(.)[.]", 1),
        ("([])", 1),
        ("[(.)]", 0),
        ("([.])", 0),
        ("(.[])", 0),
        ("(.[)]", 0),
        ("((.)[])", 0),
    ] {
        let (mut state, mut open) = (working("unique-ids"), None);
        let port = std::sync::Arc::<mvm_lab_core::machine::PortCounter>::default();
        state.meter = Meter::new(vec![port.clone()]);
        for event in events.chars() {
            match event {
                '(' => state.meter.begin_request(),
                ')' => state.meter.end_request(),
                '[' => open = state.invoke(0),
                ']' => state.complete(0, &open.take().unwrap(), &Answer::ok(json!(1))),
                _ => port.add(b"", true),
            }
        }
        assert_eq!(state.metered_changes, expected, "{events}");
    }
}

#[test]
fn each_machine_has_a_client_that_only_reads() {
    let machines = "machines = { a = {}, b = {}, c = {} }";
    for (kind, clients, expected) in [
        ("set", 10, "bca"),
        ("append", 4, "a"),
        ("set", 3, ""),
        ("lock", 10, ""),
    ] {
        let text = format!(
            "{machines}\nworkload = {{ kind = '{kind}', client = 'etcd', port = 1, clients = {clients} }}"
        );
        let spec = spec_in(Path::new(""), &text, Request::default()).unwrap();
        let mut state = PoolState::new(&spec, 1, tempfile::tempfile().unwrap(), Instant::now());
        state.phase = ClientPhase::Work;
        let mut only_reads = |client: usize| {
            let reads = (0..50)
                .filter(|_| state.invoke(client).unwrap().invocation.is_read())
                .count();
            (reads == 50).then(|| state.slots[client].machine.clone())
        };
        assert_eq!(
            String::from_iter((0..clients).filter_map(&mut only_reads)),
            expected,
            "{kind}"
        );
    }
}

#[test]
fn elements_that_may_be_late_are_not_lost_in_a_run_that_is_cut_short() {
    let (mut state, began) = (working("set, serializable"), Instant::now());
    for round in 0..=100 {
        // The final read of the first key is empty, and the run ends before that of the second.
        if round == 100 {
            state.begin_final_reads(began);
        }
        let open = state.invoke(0).unwrap();
        state.complete(0, &open, &Answer::ok(json!([])));
    }
    assert_eq!(
        state
            .checker
            .convergence_snapshot()
            .unwrap()
            .verdict(TIMEOUT)
            .validity,
        Validity::Invalid
    );
    assert_ne!(
        state.checker.partial_snapshot().verdict(TIMEOUT).validity,
        Validity::Invalid
    );
}

#[test]
fn final_reads_wait_for_open_operations_and_prefer_clients_that_are_served() {
    let (mut state, began) = (working("set"), Instant::now());
    let open = state.invoke(0).unwrap();
    state.begin_final_reads(began);
    assert!(state.invoke(1).is_none());
    state.complete(0, &open, &Answer::ok(json!([])));
    assert!(state.invoke(1).is_none() && state.invoke(0).is_some());
}

#[test]
fn a_system_is_blamed_only_by_clients_that_respond() {
    let (mut state, began) = (working("register"), Instant::now());
    let open = state.invoke(0).unwrap();
    state.complete(0, &open, &Answer::ok(Json::Null));
    state.slots[1].is_silent = true;
    assert!(!state.lacks_only_silent_clients(began, &[]));
    state.slots[2].is_silent = true;
    assert!(state.lacks_only_silent_clients(began, &[]));
}

#[test]
fn a_system_that_serves_only_reads_makes_no_progress() {
    let mut state = working("register");
    let mut makes_progress = |takes_changes: bool| {
        let since = Instant::now();
        for client in (0..3).cycle().take(60) {
            let open = state.invoke(client).unwrap();
            let answer = if takes_changes || open.invocation.is_read() {
                Answer::ok(Json::Null)
            } else {
                Answer::fail("it is read-only")
            };
            state.complete(client, &open, &answer);
        }
        state.serves_all(since, &[]) && state.makes_progress(since, &[])
    };
    // At first there never was a change.
    assert_eq!(
        [false, true, false, true].map(&mut makes_progress),
        [true, true, false, true]
    );
}

#[tokio::test]
async fn ids_are_generated_under_their_own_name() {
    let client = r#"
import json, sys, uuid

for line in sys.stdin:
    value = str(uuid.uuid4()) if json.loads(line)["f"] == "generate" else None
    print(json.dumps({"type": "ok", "value": value}))
"#;
    let (state, validity) = work("unique-ids", client, |state| state.checker.count() > 20).await;
    assert_eq!((validity, state.has_changed()), (Validity::Valid, true));
    assert!(state.coverage.to_string().contains("generate"));
}

#[test]
fn an_error_ends_a_session() {
    for (kind, expected) in [
        ("append", [0; 5]),
        ("append, strong-session-serializable", [0, 0, 3, 3, 3]),
    ] {
        let (spec, history) = (spec(kind, Path::new("")), tempfile::tempfile().unwrap());
        let mut state = PoolState::new(&spec, 1, history, Instant::now());
        state.phase = ClientPhase::Work;
        let (conflict, error) = (Answer::no(), Answer::fail("refused"));
        for answer in [&conflict, &error, &error, &conflict, &conflict] {
            let open = state.invoke(0).unwrap();
            state.complete(0, &open, answer);
        }
        let processes = state.checker.events().step_by(2).map(|event| event.process);
        assert_eq!(Vec::from_iter(processes), expected, "{kind}");
    }
}
