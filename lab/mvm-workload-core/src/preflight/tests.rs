//! Clients with each mistake, and correct ones that resemble them.

use std::process::Command;

use futures_util::future::join_all;
use mvm_check_core::checkers::DataModel;

use super::*;

/// Long enough for a saturated host. Only silent clients would use it up.
const PATIENT: Duration = Duration::from_secs(60);
const RESPOND: &str = r#"while read -r line; do echo '{"type":"ok"}'; done"#;

async fn message(command: &[&str], folder: &Path, allowed: Duration) -> Option<String> {
    let command: Vec<OsString> = command.iter().map(OsString::from).collect();
    let preflight = Preflight {
        command: &command,
        folder,
        log: &folder.join("client.log"),
        open: r#"{"f":"open"}"#.to_owned(),
        allowed,
    };
    preflight.run().await.err().map(|error| error.to_string())
}

async fn message_of_script(script: &str, allowed: Duration) -> Option<String> {
    let folder = tempfile::tempdir().unwrap();
    message(&["sh", "-c", script], folder.path(), allowed).await
}

#[tokio::test]
async fn mistakes_in_the_file_are_named() {
    for (program, content, mode, expected) in [
        ("./other", "", "755", "\"./other\" was not found at"),
        ("no-such-client", "", "755", "not found in PATH; install"),
        ("my-client", "", "755", "put ./ before"),
        ("./", "", "755", "is a directory"),
        ("./my-client", "#!/bin/sh\n", "644", "chmod +x"),
        ("./my-client", "#!/bin/sh\r\n", "755", "CRLF"),
        ("./my-client", "#!/usr/bin/env sh\r\n", "755", "CRLF"),
        ("./my-client", "#!/no/sh\n", "755", "interpreter \"/no/sh\""),
        (
            "./my-client",
            "#!/usr/bin/env no-sh\n",
            "755",
            "interpreter \"no-sh\"",
        ),
        ("./my-client", "print(1)\n", "755", "does not begin with #!"),
        ("./my-client", "\u{feff}#!/bin/sh\n", "755", "BOM"),
        (
            "./my-client",
            "#!/bin/sh\necho no module >&2; exit 1",
            "755",
            "\n    no module",
        ),
    ] {
        let folder = tempfile::tempdir().unwrap();
        // A file that this process writes may be "busy" while another test forks.
        let write = r#"printf %s "$0" > my-client; chmod "$1" my-client"#;
        let mut shell = Command::new("sh");
        shell
            .args(["-c", write, content, mode])
            .current_dir(&folder);
        assert!(shell.status().unwrap().success());
        let message = message(&[program], folder.path(), PATIENT).await.unwrap();
        assert!(message.contains(expected), "{expected}: {message}");
    }
}

#[tokio::test]
async fn mistakes_in_the_output_are_named() {
    let each = |command: &str| format!("while read -r line; do {command}; done");
    let cases = [
        (format!("echo starting; {RESPOND}"), "wrote \"starting\""),
        (format!("printf '> '; {RESPOND}"), "wrote \">"),
        (each(r#"printf '{"type":"ok"}\ndone\n'"#), "wrote \"done\""),
        (each(r#"printf '\357\273\277{"type":"ok"}\n'"#), "BOM"),
        (
            each(r#"echo '{"type":"fine"}'"#),
            "is not valid: unknown variant",
        ),
        (each(r#"printf '{\n"type":"ok"}\n'"#), "is not valid"),
        (each(r#"printf '{"type":"ok"}'"#), "newline"),
        (format!("all=$({RESPOND}); echo \"$all\""), "flush"),
    ];
    join_all(cases.iter().map(async |(script, expected)| {
        let message = message_of_script(script, PATIENT).await;
        assert!(
            message
                .as_ref()
                .is_some_and(|message| message.contains(expected)),
            "{script}: {message:?}"
        );
    }))
    .await;
}

#[tokio::test]
async fn correct_clients_are_accepted() {
    let scripts = [
        RESPOND.to_owned(),
        r#"read -r line; printf '\r\n{"type":"fail","error":111}\r\n\n'; read -r line; echo bye"#
            .to_owned(),
        r#"read -r line; echo '{"type":"info"}'"#.to_owned(),
        "read -r line; echo connection refused >&2; exit 1".to_owned(),
        // Slow to start, slow to respond, and slow to end the line.
        format!("sleep 1; {RESPOND}"),
        r#"while read -r line; do sleep 1; echo '{"type":"ok"}'; done"#.to_owned(),
        r#"while read -r line; do printf '{"type":"ok"}'; sleep 1; echo; done"#.to_owned(),
        // Slow behind a wrapper that reads ahead, as ssh and docker do.
        format!("cat | {{ sleep 1; {RESPOND}; }}"),
        // Reads ahead while it tries to connect, and gives up at the end of its input.
        r#"cat > /dev/null; echo '{"type":"fail","error":"cancelled"}'"#.to_owned(),
    ];
    join_all(scripts.iter().map(async |script| {
        assert_eq!(message_of_script(script, PATIENT).await, None, "{script}");
    }))
    .await;
}

#[tokio::test]
async fn silent_clients_are_accepted() {
    let scripts = [
        "sleep 600",
        "read -r line; sleep 600",
        "cat > /dev/null; sleep 600",
    ];
    join_all(scripts.map(async |script| {
        assert_eq!(
            message_of_script(script, SUSPICIOUS * 2).await,
            None,
            "{script}"
        );
    }))
    .await;
}

#[tokio::test]
async fn the_request_is_open_with_the_place() {
    let folder = tempfile::tempdir().unwrap();
    let script = r#"read -r line; echo "$line" >&2; echo '{"type":"ok"}'"#;
    let command = ["sh", "-c", script].map(OsString::from);
    let log = folder.path().join("client.log");
    let config = ClientConfig::at(DataModel::Counter, &["127.0.0.1:1"]);
    check(&command, folder.path(), &log, &config).await.unwrap();
    let request: protocol::Call = serde_json::from_slice(&std::fs::read(log).unwrap()).unwrap();
    assert_eq!((request.f.as_str(), request.value), ("open", json!(config)));
}
