//! `mvm-ci check`: forms of input, and exit codes.

use std::{
    io::Write as _,
    process::{Command, Stdio},
};

const SOUND: &str = r#"{"process":0,"type":"invoke","f":"write","value":1}
{"process":0,"type":"ok","f":"write","value":1}
{"process":1,"type":"invoke","f":"read","value":null}
{"process":1,"type":"ok","f":"read","value":1}
"#;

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
        (&one, 0, "valid: 1 operation\n"),
        (&stale, 1, "stale read"),
        (&stale_and_cut, 1, "stale read"),
        (
            &SOUND[..SOUND.len() - 10],
            3,
            "line 4, the last one, is cut off",
        ),
        (&unknown, 3, "no operation was answered ok"),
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
        stderr.contains("the model has no operation \"write\""),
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
