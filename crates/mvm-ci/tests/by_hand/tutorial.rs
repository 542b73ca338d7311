//! The tutorial: its commands end with the exit codes that it states, and its excerpts are those of the template.

use std::{
    env, fs,
    os::unix::{fs::chown, process::CommandExt as _},
    path::Path,
    process::{Command, Stdio},
};

const PAGE: &str = include_str!("../../../../docs/tutorial.md");
const TOPOLOGY: &str = include_str!("../../../../cli/mvm-ci-core/templates/workload/topology.toml");
const CLIENT: &str = include_str!("../../../../cli/mvm-ci-core/templates/workload/client.py");

/// The page's blocks of code in this language, of which there is at least one.
pub(crate) fn blocks(page: &'static str, language: &str) -> Vec<&'static str> {
    let blocks: Vec<&'static str> = page
        .split("```")
        .skip(1)
        .step_by(2)
        .map(|block| block.split_once('\n').unwrap())
        .filter(|(first_line, _)| *first_line == language)
        .map(|(_, code)| code)
        .collect();
    assert!(!blocks.is_empty(), "the page has no {language} block");
    blocks
}

/// Returns the blocks of a numbered list, without their indentation.
pub(crate) fn indented_blocks(page: &'static str, language: &str) -> Vec<String> {
    let plain = |block: &str| block.replace("\n   ", "\n").trim_start().to_owned();
    blocks(page, language).into_iter().map(plain).collect()
}

#[test]
fn the_excerpts_of_the_tutorial_are_in_the_template() {
    for (language, file) in [("toml", TOPOLOGY), ("python", CLIENT)] {
        for excerpt in blocks(PAGE, language) {
            assert!(file.contains(excerpt), "not in the template:\n{excerpt}");
        }
    }
}

/// Moves `command` to another directory, with only the pack, the program and an empty cache. Root
/// also becomes another user.
fn hand_over(command: &mut Command, from: &Path, home: &Path) {
    const OTHER_USER: u32 = 65534;
    fs::copy(from.join("bug.mvmpack"), home.join("bug.mvmpack")).unwrap();
    fs::copy(env!("CARGO_BIN_EXE_mvm-ci"), home.join("mvm-ci")).unwrap();
    if chown(home, Some(OTHER_USER), Some(OTHER_USER)).is_ok() {
        command.uid(OTHER_USER).gid(OTHER_USER);
    }
    let path = format!("{}:{}", home.display(), env::var("PATH").unwrap());
    command.current_dir(home).env_clear();
    command.env("HOME", home).env("PATH", path);
}

/// Each line of an `sh` block is one command. It must succeed, unless it ends with `# exit code N`.
#[test]
#[ignore = "runs workloads for about half an hour"]
fn the_commands_of_the_tutorial_find_and_fix_a_bug() {
    let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let colleague = tempfile::tempdir_in("/var/tmp").unwrap();
    let programs = Path::new(env!("CARGO_BIN_EXE_mvm-ci")).parent().unwrap();
    let path = format!("{}:{}", programs.display(), env::var("PATH").unwrap());
    for line in blocks(PAGE, "sh").into_iter().flat_map(str::lines) {
        let code: i32 = line
            .split_once("# exit code ")
            .map_or(0, |(_, code)| code.parse().unwrap());
        let mut command = Command::new("bash");
        command
            .args(["-ec", line])
            .current_dir(folder.path())
            .env("PATH", &path)
            .env_remove("MVM_CI_RUNS")
            .env_remove("MVM_CI_PRIVATE")
            .env("XDG_STATE_HOME", folder.path().join(".state"))
            .stdin(Stdio::null());
        if line.starts_with("mvm-ci replay bug.mvmpack") {
            // The reader tries it too, which must not disturb the next steps.
            assert_eq!(command.output().unwrap().status.code(), Some(code));
            hand_over(&mut command, folder.path(), colleague.path());
        }
        let output = command.output().unwrap();
        let printed = [output.stdout, output.stderr].concat();
        let printed = String::from_utf8_lossy(&printed);
        assert_eq!(output.status.code(), Some(code), "{line}\n{printed}");
        if line.starts_with("mvm-ci replay") {
            assert!(printed.contains("the replay is exact"), "{printed}");
        } else if line.ends_with("mvm-ci debug") {
            let has_gdb = Command::new("gdb").arg("--version").output().is_ok();
            assert!(printed.contains("open its core: gdb"), "{printed}");
            assert_eq!(printed.contains("#1 "), has_gdb, "{printed}");
        }
        println!("$ {line}\n{printed}");
    }
    assert!(!colleague.path().join(".cache/mvm-ci/kernels").exists());
    let junit = fs::read_to_string(folder.path().join("junit.xml")).unwrap();
    assert!(junit.contains("times before, 0 of"), "{junit}");
}
