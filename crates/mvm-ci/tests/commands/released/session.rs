//! A shell session for the first release, against a real node.

use std::{env, path::Path, process::Command};

use crate::served::Served;

#[test]
fn a_shell_session_passes_unchanged() {
    let node = Served::start();
    let folder = tempfile::tempdir().unwrap();
    let programs = Path::new(env!("CARGO_BIN_EXE_mvm-ci")).parent().unwrap();
    let path = format!("{}:{}", programs.display(), env::var("PATH").unwrap());
    let output = Command::new("sh")
        .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/released/session.sh"))
        .env("PATH", path)
        .env("MVM_CI_SERVER", format!("http://127.0.0.1:{}", node.port))
        .current_dir(folder.path())
        .output()
        .unwrap();
    let trace = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{trace}");
}
