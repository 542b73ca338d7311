//! `mvm-ci run`.

use std::{
    io::Write as _,
    process::{Command, Stdio},
};

use serde_json::json;

use super::{Project, assert_has};
use crate::pty::Pty;

const RUN: [&str; 5] = ["run", "--image", "archive:image.tar", "--memory-mib", "256"];

#[test]
fn a_command_has_the_folder_its_streams_and_its_exit_code() {
    let project = Project::new(&json!({ "User": "app" }));
    project.write("folder/file", "a file\n");
    let line = "cat folder/file -; echo $PWD $WORD; echo complaint >&2; touch new && exit 7";
    let mut command =
        project.command(&[&RUN[..], &["-e", "WORD=set", "--", "sh", "-c", line]].concat());
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    child.stdin.take().unwrap().write_all(b"input\n").unwrap();
    let output = child.wait_with_output().unwrap();
    assert_eq!(output.status.code(), Some(7), "{output:?}");
    assert_eq!(
        String::from_utf8_lossy(&output.stdout),
        "a file\ninput\n/workspace set\n"
    );
    assert!(output.stderr.ends_with(b"complaint\n"), "{output:?}");
    let left = std::fs::read_dir(project.path()).unwrap().count();
    assert_eq!(
        left, 2,
        "the host's folder has only the image and its own file"
    );
}

#[test]
fn what_cannot_run_has_the_exit_codes_of_docker() {
    let project = Project::new(&json!({}));
    assert_has(
        &project.check(&[&RUN[..], &["--", "missing"]].concat(), 127),
        &["could not run missing"],
    );
    assert_has(
        &project.check(&RUN, 125),
        &["neither an entrypoint nor a command"],
    );
    assert_has(
        &project.check(&["run", "--image", "oci:nowhere", "--", "true"], 125),
        &["nowhere"],
    );
}

#[test]
fn an_image_without_a_shell_has_a_terminal() {
    let project = Project::new(&json!({}));
    project.image("image.tar", "sleep", &json!({}));
    let mut base = Command::new("setsid");
    base.current_dir(project.path());
    let program = [
        &[env!("CARGO_BIN_EXE_mvm-ci")],
        &RUN[..],
        &["--", "/.mvm/tools/bash"],
    ]
    .concat();
    let mut terminal = Pty::start(base, &program);
    terminal.see("# ");
    terminal.type_in("test -t 0 && echo terminal $((6 * 7)); exit 5\n");
    terminal.see("terminal 42");
    assert_eq!(terminal.end().code, Some(5));
}
