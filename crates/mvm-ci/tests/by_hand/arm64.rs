//! arm64 on an x86-64 host: emulated guests, and the package inside one. The files are in
//! `tests/arm64`, and the lab's own tests cover the faults.

use std::process::Command;

/// Runs a shell script in the repository with arm64 guests, and returns its output. `$0` is mvm-ci.
#[track_caller]
fn with_guests(script: &str) -> String {
    let output = Command::new("sh")
        .args(["tests/arm64/with-guests.sh", "sh", "-ec", script])
        .arg(env!("CARGO_BIN_EXE_mvm-ci"))
        .current_dir("../..")
        .env(
            "MVM_CI_RUNS",
            concat!(env!("CARGO_TARGET_TMPDIR"), "/arm64-runs"),
        )
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&[output.stderr, output.stdout].concat()).into_owned();
    assert!(output.status.success(), "{text}");
    text
}

#[test]
#[ignore = "downloads cross tools, and builds the agent for arm64"]
fn snapshots_replays_and_a_workload_on_a_container_work() {
    let text = with_guests(r#""$0" test simple-network"#);
    for expected in ["cloud-arm64", "resumed from a snapshot"] {
        assert!(text.contains(expected), "{text}");
    }
    let text = with_guests(
        r#""$0" test tests/arm64/pair --deterministic
        "$0" replay "$(ls -dt "$MVM_CI_RUNS"/pair-* | head -n 1)""#,
    );
    assert!(text.contains("the replay is exact"), "{text}");
    with_guests(r#""$0" test tests/arm64/redis --faults power,pause,hang,clock --time 30s"#);
}

#[test]
#[ignore = "downloads cross tools, and builds the agent for arm64"]
fn tracing_interrupts_no_wait() {
    with_guests(r#""$0" test tests/arm64/waits"#);
}

/// QEMU's counter ticks at 1 GHz at most, so a machine that assumes 4 GHz has a clock that is four
/// times slower. With a true clock, the machines inside it time out.
#[test]
#[ignore = "a release build for arm64, and emulated machines inside an emulated one"]
fn the_package_works_in_debian() {
    with_guests(
        r#"env -u MVM_CI_GUESTS cargo xtask package --arch arm64 --out "$ARM64_FILES/package"
        QEMU_OPTS="-cpu neoverse-n1,cntfrq=4000000000" "$0" test tests/arm64/package"#,
    );
}
