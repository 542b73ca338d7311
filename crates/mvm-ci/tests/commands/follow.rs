//! Output while it comes, from a stream that is a script.

use std::{
    io::{BufRead as _, BufReader, Read as _},
    process::Stdio,
};

use expect_test::expect;
use mvm_queue_core::Report;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::node::Node;

const END: &str = "event: end\ndata: {\"state\": \"completed\"}\n\n";

fn event(attempt: u32, number: u32, stream: &str, text: &str) -> String {
    let data = serde_json::json!({"number": number, "stream": stream, "at_ms": 1, "text": text});
    let next = number + 1;
    format!("id: {attempt}:{next}\nevent: chunk\ndata: {data}\n\n")
}

#[test]
fn output_is_followed_to_its_own_place() {
    let text = event(1, 0, "stdout", "one\n")
        + &event(1, 1, "stderr", "two\n")
        + &event(1, 2, "stdout", "three");
    let node = Node::streaming(text + END);
    let id = node.submit(&["--kind", "k"]);
    node.claim(&id);
    node.finish(&id, Report::Succeeded { result: 7.into() });
    let ids = [&*id];
    node.check(
        &["job", "logs", "-f", &id],
        &ids,
        expect![[r#"
            one
            three! two
            ! mvm-ci: job JOB0...................... is completed
            exit 0
        "#]],
    );
    let lines = node.said(&["job", "logs", "--follow", "--attempt", "1", &id, "--json"]);
    let (chunks, end) = lines.split_once("{\"event\":\"end\",\"job\":").unwrap();
    expect![[r#"
        {"at_ms":1,"attempt":1,"event":"chunk","number":0,"stream":"stdout","text":"one\n"}
        {"at_ms":1,"attempt":1,"event":"chunk","number":1,"stream":"stderr","text":"two\n"}
        {"at_ms":1,"attempt":1,"event":"chunk","number":2,"stream":"stdout","text":"three"}
    "#]]
    .assert_eq(chunks);
    let job: Value = serde_json::from_str(end.strip_suffix("}\nexit 0\n").unwrap()).unwrap();
    assert_eq!(
        (&job["id"], &job["result"]),
        (&Value::from(&*id), &7.into())
    );
}

#[test]
fn an_attempt_that_begins_anew_is_told() {
    let text = event(1, 0, "stdout", "one\n")
        + &event(2, 0, "stdout", "one\n")
        + &event(2, 1, "stdout", "two\n");
    let node = Node::streaming(text + END);
    let id = node.submit(&["--kind", "k"]);
    node.claim(&id);
    node.finish(&id, Report::Succeeded { result: 7.into() });
    node.check(
        &["job", "logs", "--follow", &id],
        &[&id],
        expect![[r#"
            one
            one
            two
            ! mvm-ci: attempt 2
            ! mvm-ci: job JOB0...................... is completed
            exit 0
        "#]],
    );
}

#[test]
fn an_interrupt_leaves_the_job_running() {
    let event = r#"{"number": 0, "stream": "stdout", "at_ms": 1, "text": "begun\n"}"#;
    // This stream ends and is asked for again, for ever.
    let node = Node::streaming(format!("id: 1:1\nevent: chunk\ndata: {event}\n\n"));
    let mut command = node.command(&["job", "submit", "--follow", "--", "sleep", "60"]);
    let mut child = command
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut line = String::new();
    BufReader::new(child.stdout.take().unwrap())
        .read_line(&mut line)
        .unwrap();
    assert_eq!(line, "begun\n");
    kill_process(Pid::from_child(&child), Signal::INT).unwrap();
    assert_eq!(child.wait().unwrap().code(), Some(130));
    let mut told = String::new();
    child
        .stderr
        .take()
        .unwrap()
        .read_to_string(&mut told)
        .unwrap();
    let jobs = node.json(&["job", "list", "--json"]);
    assert_eq!(jobs["state"], "pending");
    let id = jobs["id"].as_str().unwrap();
    expect![[r#"
        mvm-ci: job JOB
        mvm-ci: job JOB continues; `mvm-ci job logs --follow JOB` shows its output, `mvm-ci job cancel JOB` stops it
    "#]].assert_eq(&told.replace(id, "JOB"));
}

#[test]
fn an_interrupt_is_caught_as_soon_as_the_id_is_printed() {
    let node = Node::streaming(String::new());
    for flag in ["--wait", "--follow"].repeat(10) {
        let mut command = node.command(&["job", "submit", "--json", flag, "--", "true"]);
        let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
        child.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
        kill_process(Pid::from_child(&child), Signal::INT).unwrap();
        let status = child.wait().unwrap();
        assert_eq!(status.code(), Some(130), "{flag}: {status}");
    }
}
