//! Streams in files. The clients keep their own positions, as a connection to a server does.

use super::*;

const STREAMS: &str = r#"
import fcntl, json, sys

positions, count = {}, 0
for line in sys.stdin:
    call = json.loads(line)
    f, key, value, answer = call["f"], call["key"], call["value"], {"type": "ok"}
    count += 1
    if f == "open":
        node = value["node"]
    elif f in ("send", "poll"):
        with open(key, "a+") as file:
            fcntl.flock(file, fcntl.LOCK_EX)
            file.seek(0)
            log = list(enumerate(map(int, file)))
            if f == "send":
                print(value, file=file)
                answer["value"] = len(log)
            elif count % 7 == 0:
                positions.clear()
                answer = {"type": "fail", "error": "disconnected"}
            else:
                at = positions.get(value["subscription"], value["from"])
                items = log[at:at + 9]
                end = at + len(items)
                # CHANGE
                positions[value["subscription"]], answer["value"] = end, items
    else:
        answer = {"type": "fail", "error": "unsupported"}
    print(json.dumps(answer), flush=True)
"#;

#[tokio::test]
async fn correct_streams_pass_also_if_a_gap_covers_the_last_value() {
    let compacts = r#"if at == 0 and log: items, end = [{"gap": len(log)}], len(log)"#;
    for (kind, client) in [
        ("stream", STREAMS.replace("# CHANGE", compacts)),
        (
            "stream, sequential",
            STREAMS.replace("] = len(log)", "] = None"),
        ),
    ] {
        let (state, validity) = work(kind, &client, has_worked).await;
        assert_eq!(
            (state.broken, state.died, validity),
            (None, None, Validity::Valid)
        );
    }
}

#[tokio::test]
async fn a_subscription_that_resumes_too_early_is_found_while_clients_work() {
    let client = STREAMS.replace(r#"value["from"]"#, r#"max(0, value["from"] - 1)"#);
    let (_, validity) = work("stream, sequential", &client, PoolState::has_violation).await;
    assert_eq!(validity, Validity::Invalid);
}

#[tokio::test]
async fn an_event_without_an_offset_is_a_protocol_error() {
    let client = STREAMS.replace("# CHANGE", "items = [7]");
    let (state, _) = work("stream", &client, |state| state.broken.is_some()).await;
    let why = state.broken.unwrap().message;
    assert!(why.starts_with("a client returned 7 from poll"), "{why}");
}

#[tokio::test]
async fn a_server_that_never_delivers_the_last_value_is_named() {
    let folder = tempfile::tempdir().unwrap();
    let client = STREAMS
        .replace("# CHANGE", "if node == 'n2': items, end = [], at")
        .replace("count % 7 == 0", "False");
    std::fs::write(folder.path().join("client.py"), client).unwrap();
    let text = "machines.n.count = 2\n[workload]\nkind = 'stream'\nport = 1\nclients = 2\nprogram = ['python3', 'client.py']";
    let spec = spec_in(folder.path(), text, Request::default()).unwrap();
    let (launcher, began) = (launcher(&spec, folder.path()), Instant::now());
    let observer = launcher.set_up(TIMEOUT).await.unwrap();
    let pool = ClientPool::new(launcher, 1, began).unwrap();
    let phases = async {
        pool.begin();
        pool.until(|state| state.serves_all(began, &[])).await;
        assert!(!pool.read_all(began, ROUND).await);
        pool.until(|state| {
            state
                .stalled_stream(ROUND / 2)
                .is_some_and(|why| why.contains("n2"))
        })
        .await;
    };
    tokio::select! {
        biased;
        ended = timeout(TIMEOUT, phases) => ended.unwrap(),
        never = pool.run(observer) => match never {},
    }
}

#[test]
fn any_client_subscribes_again_as_soon_as_an_outage_ends() {
    for client in 0..3 {
        let mut state = working("stream");
        for answer in [Answer::fail("refused"), Answer::ok(json!([]))] {
            let open = state.invoke(client).unwrap();
            state.complete(client, &open, &answer);
        }
        let polls = [(); 2].map(|()| state.invoke(client).unwrap().invocation);
        assert!(polls[0].is_read() && polls[1].is_read() && polls[0].key != polls[1].key);
        assert_eq!(state.generator.reread(client), None);
    }
}
