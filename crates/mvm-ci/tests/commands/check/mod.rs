//! `mvm-ci check`: forms of input, and exit codes.

mod analyses;
mod files;
mod recorded;

use std::{
    io::Write as _,
    process::{Command, Stdio},
};

const SOUND: &str = r#"{"process":0,"type":"invoke","f":"write","value":1}
{"process":0,"type":"ok","f":"write","value":1}
{"process":1,"type":"invoke","f":"read","value":null}
{"process":1,"type":"ok","f":"read","value":1}
"#;

/// Runs the command in a folder; returns the exit code, and standard output followed by standard error.
fn check_in(folder: &std::path::Path, arguments: &[&str]) -> (Option<i32>, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_mvm-ci"));
    let output = command
        .arg("check")
        .args(arguments)
        .current_dir(folder)
        .output()
        .unwrap();
    (
        output.status.code(),
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap(),
    )
}

/// Gives a history on standard input; returns the exit code, standard output and standard error.
fn check(history: &[u8], arguments: &[&str]) -> (Option<i32>, String, String) {
    let mut child = Command::new(env!("CARGO_BIN_EXE_mvm-ci"))
        .args(["check", "-"])
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    // The program may refuse its arguments and read nothing.
    let _ = child.stdin.take().unwrap().write_all(history);
    let output = child.wait_with_output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (
        output.status.code(),
        text(output.stdout),
        text(output.stderr),
    )
}

#[test]
fn the_exit_code_is_the_verdict() {
    let register = ["--model", "register"];
    let stale = SOUND.replace(r#""read","value":1"#, r#""read","value":null"#);
    let wrong = SOUND.replace("process\":0", "process\":[]");
    let one: String = SOUND.split_inclusive('\n').take(2).collect();
    let unknown = SOUND.replace("\"ok\"", "\"info\"");
    let stale_and_cut = format!("{stale}{{\"process\":");
    for (history, code, words) in [
        (SOUND, 0, "valid: 2 operations"),
        (&one, 3, "unknown: 1 operation (register, linearizable)\n"),
        (&stale, 1, "is not linearizable"),
        (&stale_and_cut, 1, "is not linearizable"),
        (
            &SOUND[..SOUND.len() - 10],
            3,
            "the file is cut off in line 4",
        ),
        (&unknown, 3, "no operation succeeded"),
        (
            &wrong,
            2,
            "could not read the history from standard input: line 1",
        ),
        ("", 2, "it has no operations"),
    ] {
        let (found, stdout, stderr) = check(history.as_bytes(), &register);
        assert_eq!(found, Some(code), "{stdout}{stderr}");
        assert!(
            format!("{stdout}{stderr}").contains(words),
            "{stdout}{stderr}"
        );
    }
    let (code, _, stderr) = check(SOUND.as_bytes(), &["--model", "queue"]);
    assert_eq!(code, Some(2));
    assert!(
        stderr.contains("the queue model has no operation \"write\""),
        "{stderr}"
    );
}

#[test]
fn a_reader_who_leaves_does_not_make_a_history_valid() {
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let mut child = Command::new(env!("CARGO_BIN_EXE_mvm-ci"))
        .args(["check", "-", "--model", "register"])
        .stdin(Stdio::piped())
        .stdout(writer)
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let stale = SOUND.replace(r#""read","value":1"#, r#""read","value":null"#);
    let mut history = child.stdin.take().unwrap();
    history.write_all(stale.as_bytes()).unwrap();
    drop(history);
    let output = child.wait_with_output().unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stderr), "");
    assert_eq!(output.status.code(), Some(1));
}

#[test]
fn other_encodings_and_compressed_histories_are_read() {
    let mut packed = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    packed.write_all(SOUND.as_bytes()).unwrap();
    let utf16 = "\u{feff}".encode_utf16().chain(SOUND.encode_utf16());
    let utf16: Vec<u8> = utf16.flat_map(u16::to_le_bytes).collect();
    for history in [packed.finish().unwrap(), utf16] {
        let (code, stdout, stderr) = check(&history, &["--model", "register", "--json"]);
        assert_eq!(code, Some(0), "{stderr}");
        let document: serde_json::Value = serde_json::from_str(&stdout).unwrap();
        assert_eq!(document["validity"], "valid");
    }
}

#[test]
fn an_element_that_may_be_late_is_not_lost_where_the_history_is_cut_off() {
    let whole = SOUND.replace("write", "add");
    let whole = whole.replace(r#""read","value":1"#, r#""read","value":[]"#);
    let late = ["--model", "set", "--consistency", "serializable"];
    for (history, code) in [(format!("{whole}{{\"process\":"), 3), (whole, 1)] {
        let (found, stdout, _) = check(history.as_bytes(), &late);
        assert_eq!(found, Some(code), "{stdout}");
    }
}

/// JSON lines from operations that follow each other: a process, `f`, the value of the invocation, and that of the completion.
fn sequence(operations: &[(u8, &str, &str, &str)]) -> String {
    let events = operations.iter().flat_map(|(process, function, given, result)| {
        [("invoke", given), ("ok", result)].map(|(kind, value)| format!("{{\"process\":{process},\"type\":\"{kind}\",\"f\":\"{function}\",\"value\":{value}}}\n"))
    });
    events.collect()
}

#[test]
fn every_model_tells_a_right_result_from_a_wrong_one() {
    let transfer = r#"{"from":"a","to":"b","amount":2}"#;
    let (append, write, read) = (r#"[["append",0,1]]"#, r#"[["w",0,1]]"#, r#"[["r",0,null]]"#);
    let enqueues = [(0, "enqueue", "1", "1"), (0, "enqueue", "2", "2")];
    let accounts = [
        (0, "read", "null", r#"{"a":5,"b":5}"#),
        (0, "transfer", transfer, transfer),
    ];
    let cases: [(_, &[_], _, _, _); 11] = [
        (
            "register",
            &[(0, "write", "1", "1")],
            ("read", "null"),
            "1",
            "null",
        ),
        (
            "kv",
            &[(0, "put", "\"a\"", "null"), (0, "append", "\"b\"", "null")],
            ("get", "null"),
            "\"ab\"",
            "\"a\"",
        ),
        (
            "append",
            &[(0, "txn", append, append)],
            ("txn", read),
            r#"[["r",0,[1]]]"#,
            read,
        ),
        (
            "rw-register",
            &[(0, "txn", write, write)],
            ("txn", read),
            r#"[["r",0,1]]"#,
            read,
        ),
        (
            "set",
            &[(0, "add", "1", "1")],
            ("read", "null"),
            "[1]",
            "[]",
        ),
        ("queue", &enqueues, ("drain", "null"), "[2,1]", "[2]"),
        ("fifo-queue", &enqueues, ("drain", "null"), "[1,2]", "[2,1]"),
        (
            "bank",
            &accounts,
            ("read", "null"),
            r#"{"b":7,"a":3}"#,
            r#"{"a":5,"b":5}"#,
        ),
        (
            "counter",
            &[(0, "add", "2", "2")],
            ("read", "null"),
            "2",
            "0",
        ),
        (
            "stream",
            &[(0, "send", "7", "[1,7]"), (0, "send", "8", "[2,8]")],
            ("poll", r#"{"from":0}"#),
            r#"[{"gap":2},[2,8]]"#,
            "[[2,8]]",
        ),
        (
            "unique-ids",
            &[(0, "generate", "null", "1")],
            ("generate", "null"),
            "2",
            "1",
        ),
    ];
    let mut runs = Vec::new();
    for (model, before, (function, given), right, wrong) in cases {
        for (result, code) in [(right, 0), (wrong, 1)] {
            runs.push((
                model,
                sequence(before) + &sequence(&[(1, function, given, result)]),
                code,
            ));
        }
    }
    let held = sequence(&[(0, "acquire", "null", "1")]);
    let [release, acquire] =
        [(0, "release", "null", "null"), (1, "acquire", "null", "2")].map(|one| sequence(&[one]));
    runs.extend([
        ("lock", format!("{held}{acquire}"), 0),
        ("lock", format!("{held}{acquire}{release}"), 1),
        ("mutex", format!("{held}{release}{acquire}"), 0),
        ("mutex", format!("{held}{acquire}"), 1),
    ]);
    for (model, history, code) in runs {
        let (found, stdout, stderr) = check(history.as_bytes(), &["--model", model]);
        assert_eq!(found, Some(code), "{model}: {history}{stdout}{stderr}");
    }
}

#[test]
fn each_flag_changes_the_verdict() {
    let from_zero = sequence(&[(0, "read", "null", "0"), (0, "cas", "[0,1]", "null")]);
    let failed_cas =
        SOUND.to_owned() + &sequence(&[(0, "cas", "[1,2]", "null")]).replace("\"ok\"", "\"fail\"");
    let as_array = format!("[{}]", failed_cas.trim().replace('\n', ","));
    let null_read = SOUND.to_owned() + &sequence(&[(0, "read", "null", "null")]);
    let pairs = sequence(&[
        (0, "write", "[1,5]", "[1,5]"),
        (0, "write", "[2,6]", "[2,6]"),
        (0, "read", "null", "[1,5]"),
    ]);
    let other = SOUND.to_owned() + &sequence(&[(0, "rotate", "null", "null")]);
    let balances = sequence(&[(0, "read", "null", r#"{"a":5,"b":5}"#)]);
    let unwritten = sequence(&[
        (0, "txn", r#"[["w",0,1]]"#, r#"[["w",0,1]]"#),
        (0, "txn", r#"[["r",0,null]]"#, r#"[["r",0,3]]"#),
        (0, "txn", r#"[["r",0,null]]"#, r#"[["r",0,1]]"#),
    ]);
    let stale = sequence(&[(0, "write", "1", "1"), (1, "read", "null", "null")]);
    for (history, model, flag, without, with) in [
        (&from_zero, "register", "--initial=0", 3, 0),
        (&from_zero, "register", "--initial=null", 3, 1),
        (&failed_cas, "register", "--failed-cas=no-effect", 1, 0),
        (&as_array, "cas-register", "--failed-cas=mismatch", 0, 1),
        (&null_read, "register", "--ignore-null-reads", 1, 0),
        (&pairs, "register", "--keys=independent", 3, 0),
        (&pairs, "register", "--keys=single", 3, 1),
        (&other, "register", "--skip=:rotate", 3, 0),
        (&stale, "register", "--consistency=sequential", 1, 0),
        (&stale, "register", "--total=1", 1, 2),
        (&balances, "bank", "--total=11", 0, 1),
        (&unwritten, "rw-register", "--allow-unwritten", 1, 0),
    ] {
        for (flags, code) in [
            (&["--model", model][..], without),
            (&["--model", model, flag], with),
        ] {
            let (found, stdout, stderr) = check(history.as_bytes(), flags);
            assert_eq!(found, Some(code), "{flags:?}: {stdout}{stderr}");
        }
    }
}
