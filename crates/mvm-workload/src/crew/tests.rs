//! Real client processes, and no machines: a register in a file, right and with a planted bug, and clients that are none.

use futures_util::future::{join, join_all};
use mvm_lab::topology::Topology;

use super::*;
use crate::plan::Order;

const ALLOWED: Duration = Duration::from_secs(60);

/// Clients that share a file. With `FORGETS` set to true, some writes are acknowledged and not done.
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
                answer = {"type": "fail"}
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

/// Three clients that are `client.py` in a folder. A promise may follow the kind.
fn plan(kind: &str, folder: &Path) -> Plan {
    let (kind, promise) = kind.split_once(", ").unwrap_or((kind, "linearizable"));
    let text = format!(
        "[machines.n1]\n[workload]\nkind = \"{kind}\"\nconsistency = \"{promise}\"\nport = 1\nclients = 3\n\
         program = [\"python3\", \"client.py\"]\n"
    );
    let topology = Topology::parse(&text, &folder.join("topology.toml")).unwrap();
    Plan::new(&topology, &Order::default()).unwrap()
}

/// Has three clients work until something is true, and then ask what is to be asked last unless the run is over. Returns why it
/// broke, if it did, and what the judge says.
async fn work(kind: &str, client: &str, until: fn(&State) -> bool) -> (Option<String>, Validity) {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("client.py"), client).unwrap();
    let plan = plan(kind, folder.path());
    let port = Port {
        machine: "n1".to_owned(),
        address: "127.0.0.1:1".to_owned(),
    };
    let (began, ports) = (Instant::now(), vec![port]);
    let crew = Crew::new(&plan, 1, folder.path(), began, ports, BTreeMap::new()).unwrap();
    let clients = join_all((0..3).map(|client| crew.client(client)));
    let phases = async {
        crew.until(until).await;
        let has_ended = |state: &State| state.broken.is_some() || state.judge.has_convicted();
        if !has_ended(&crew.state()) {
            crew.read_all(ALLOWED, ALLOWED).await.unwrap();
        }
    };
    tokio::select! {
        ended = timeout(ALLOWED, phases) => ended.unwrap(),
        _ = join(clients, join(crew.observe(), crew.judge_in_rounds())) => {}
    }
    let again = Crew::new(&plan, 1, folder.path(), began, Vec::new(), BTreeMap::new());
    let refused = again.err().unwrap().to_string();
    assert!(refused.ends_with("one workload at most"), "{refused}");
    let mut state = crew.state();
    let judged = state.last_case().judge(ALLOWED);
    let history = std::fs::read_to_string(folder.path().join(HISTORY)).unwrap();
    assert_eq!(history.lines().count() as u64, state.judge.count());
    (state.broken.clone(), judged.validity)
}

#[tokio::test]
async fn a_right_register_passes() {
    let worked = work("register", REGISTER, |state| state.judge.count() > 300).await;
    assert_eq!(worked, (None, Validity::Valid));
}

#[tokio::test]
async fn a_register_that_forgets_is_convicted() {
    let client = REGISTER.replace("FORGETS = False", "FORGETS = True");
    let worked = work("register", &client, |state| state.judge.has_convicted()).await;
    assert_eq!(worked, (None, Validity::Invalid));
}

#[tokio::test]
async fn sets_that_forget_are_convicted_while_clients_work() {
    let client = forgetful_sets();
    let worked = work("set", &client, |state| state.judge.has_convicted()).await;
    assert_eq!(worked, (None, Validity::Invalid));
}

#[tokio::test]
async fn elements_that_are_late_are_not_lost() {
    let kind = "set, serializable";
    let worked = work(kind, LATE_SETS, |state| state.judge.count() > 300).await;
    assert_eq!(worked, (None, Validity::Valid));
}

#[tokio::test]
async fn a_leader_can_be_known_while_nobody_leads() {
    let client = REGISTER.replace(
        r#"{"type": "fail", "error": "unsupported"}"#,
        r#"{"type": "ok"}"#,
    );
    let worked = work("register", &client, State::knows_leader).await;
    assert_eq!(worked, (None, Validity::Valid));
}

#[tokio::test]
async fn clients_that_are_none_are_named() {
    for (client, why) in [
        (
            "import sys\nsys.exit('no server')",
            "it ended with exit code 1, and last wrote \"no server\"",
        ),
        (
            "input()\nprint('hello', flush=True)\ninput()",
            "it wrote \"hello\", which is not an answer",
        ),
    ] {
        let (broken, validity) = work("register", client, |state| state.broken.is_some()).await;
        let broken = broken.unwrap();
        assert!(
            broken.starts_with("client ") && broken.contains(why),
            "{broken}"
        );
        assert_eq!(validity, Validity::Valid, "of nothing");
    }
}

/// Clients at work, whose operations the test itself invokes and completes.
fn working<'p>(plan: &'p Plan, folder: &'p Path) -> Crew<'p> {
    let port = Port {
        machine: "n1".to_owned(),
        address: "127.0.0.1:1".to_owned(),
    };
    let (began, ports) = (Instant::now(), vec![port]);
    let crew = Crew::new(plan, 1, folder, began, ports, BTreeMap::new()).unwrap();
    crew.change(|state| state.phase = Phase::Work);
    crew
}

#[test]
fn elements_that_may_be_late_are_not_lost_in_a_run_that_is_cut_short() {
    let folder = tempfile::tempdir().unwrap();
    let plan = plan("set, serializable", folder.path());
    let crew = working(&plan, folder.path());
    for _ in 0..100 {
        let (asked, is_last) = crew.ask(0, 0).unwrap();
        crew.told(0, 0, (&asked, is_last), Ok(Answer::ok(json!([]))));
    }
    // The final read of the first key is empty, and the run ends before that of the second.
    crew.ask_last();
    let (asked, is_last) = crew.ask(0, 0).unwrap();
    crew.told(0, 0, (&asked, is_last), Ok(Answer::ok(json!([]))));
    let mut state = crew.state();
    let with_last_reads = state.judge.late_case().unwrap();
    assert_eq!(with_last_reads.judge(ALLOWED).validity, Validity::Invalid);
    assert_ne!(state.last_case().judge(ALLOWED).validity, Validity::Invalid);
}

#[test]
fn final_reads_wait_for_the_operations_before_them() {
    let folder = tempfile::tempdir().unwrap();
    let plan = plan("set", folder.path());
    let crew = working(&plan, folder.path());
    let (asked, is_last) = crew.ask(0, 0).unwrap();
    crew.ask_last();
    assert_eq!(crew.ask(1, 1), None);
    crew.told(0, 0, (&asked, is_last), Ok(Answer::ok(json!([]))));
    assert!(crew.ask(1, 1).is_some_and(|(_, is_last)| is_last));
}

#[test]
fn a_system_is_blamed_only_by_clients_that_can_speak() {
    let folder = tempfile::tempdir().unwrap();
    let plan = plan("register", folder.path());
    let began = Instant::now();
    let crew = Crew::new(&plan, 1, folder.path(), began, Vec::new(), BTreeMap::new()).unwrap();
    let mut state = crew.state();
    state.served = vec![true, false, false];
    for (lost, expected) in [([false, true, true], true), ([true, true, false], false)] {
        state.lost = lost.into();
        assert_eq!(state.lost_clients_alone(), expected, "{lost:?}");
    }
}

#[test]
fn a_system_that_serves_only_reads_has_not_recovered() {
    let folder = tempfile::tempdir().unwrap();
    let plan = plan("register", folder.path());
    let crew = working(&plan, folder.path());
    let are_served = |takes_changes: bool| {
        for client in (0..3).cycle().take(60) {
            let process = client as u64;
            let (asked, is_last) = crew.ask(client, process).unwrap();
            let answer = match takes_changes || asked.is_read() {
                true => Answer::ok(Json::Null),
                false => Answer::fail("it is read-only"),
            };
            crew.told(client, process, (&asked, is_last), Ok(answer));
        }
        let state = crew.state();
        (state.are_all_served(), state.lost_clients_alone())
    };
    crew.forget();
    assert!(are_served(false).0, "there never was a change");
    assert!(are_served(true).0);
    crew.forget();
    assert_eq!(are_served(false), (false, false));
    assert!(are_served(true).0);
}
