//! The trial of a user's model, with a real client.

use mvm_verdict::Code;

use super::*;

const MODEL: &str = "class Model:
    def __init__(self): self.sum = 0
    def draw(self, random): return random.choice([('add', 2), 'total'])
    def add(self, amount): self.sum += amount
    def total(self): return self.sum";

const CLIENT: &str = r#"
import json, sys

total = 0
for line in sys.stdin:
    call, answer = json.loads(line), {"type": "ok"}
    if call["f"] == "add":
        total += call["value"]
    elif call["f"] == "total":
        answer["value"] = total
    print(json.dumps(answer), flush=True)
"#;

async fn trial(model: &str, client: &str, is_lenient: bool) -> Result<(), (Code, String)> {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("client.py"), client).unwrap();
    std::fs::write(folder.path().join("model.py"), model).unwrap();
    let text = "[machines.n1]\n[workload]\nmodel = 'model.py'\nport = 1\nclients = 3\nprogram = 'python3 client.py'";
    let spec = spec_in(folder.path(), text, Request::default()).unwrap();
    let observer = launcher(&spec, folder.path()).set_up(TIMEOUT).await;
    let pool = ClientPool::new(launcher(&spec, folder.path()), 1, Instant::now()).unwrap();
    tokio::select! {
        biased;
        () = pool.try_model(TIMEOUT, |_| is_lenient) => {}
        never = pool.run(observer.unwrap()) => match never {},
    }
    let problem = pool.state().broken.clone();
    problem.map_or(Ok(()), |evidence| Err((evidence.code, evidence.message)))
}

/// Each client has a total of its own, so this also shows that only one has run.
#[tokio::test]
async fn a_right_model_passes_its_trial() {
    assert_eq!(trial(MODEL, CLIENT, false).await, Ok(()));
    let open = MODEL.replace("return self.sum", "return ...\n    reads = 'total'");
    assert_eq!(trial(&open, CLIENT, true).await, Ok(()));
}

#[tokio::test]
async fn a_wrong_model_or_client_is_not_blamed_on_the_system() {
    let refuses = "total += call[\"value\"]; answer = {'type': 'fail'}; total = 0";
    let quota = "total, answer = (total + 2, answer) if total < 4 else (total, {'type': 'fail', 'error': 'full'})";
    let cases = [
        (
            ("total += call[\"value\"]", quota),
            Code::ClientError,
            "\"fail\" and \"full\"",
        ),
        (
            ("+= amount", "+= 3"),
            Code::ModelDisagrees,
            ": the model returns ",
        ),
        (
            ("return self.sum", "return ...\n    reads = 'total'"),
            Code::NothingTested,
            "accepts each of",
        ),
        (
            (
                "answer[\"value\"] = total",
                "answer = {'type': 'fail', 'error': 'unsupported'}",
            ),
            Code::ClientError,
            "does not support \"total\"",
        ),
        (
            ("total += call[\"value\"]", refuses),
            Code::ClientError,
            "\"fail\" and no error",
        ),
    ];
    for ((from, to), code, words) in cases {
        let result = trial(&MODEL.replace(from, to), &CLIENT.replace(from, to), false).await;
        let (actual, message) = result.unwrap_err();
        assert!(
            actual == code && message.contains(words),
            "{actual:?}: {message}"
        );
    }
}
