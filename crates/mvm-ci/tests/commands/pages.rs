//! The examples of the pages: each command is understood, and those on security and backups work on a real node.

use std::{
    env,
    fs::{self, File},
    path::Path,
    process::{Command, Stdio},
};

use clap::CommandFactory as _;
use mvm_ci_core::cli::Cli;
use serde_json::{Value, json};

use crate::{ports::free_ports, served::Served, shell::program};

const SECURITY: &str = include_str!("../../../../docs/security.md");
const OPERATIONS: &str = include_str!("../../../../docs/operations.md");

/// The blocks of code of a page, each with its language in the first line.
fn blocks(page: &str) -> impl Iterator<Item = &str> {
    page.split("```").skip(1).step_by(2)
}

/// The example that has this text.
fn example<'a>(page: &'a str, text: &str) -> &'a str {
    let block = blocks(page).find(|block| block.contains(text)).unwrap();
    block.split_once('\n').unwrap().1
}

/// A shell in a folder, which finds the program and ends at the first error.
fn shell(folder: &Path, script: &str) -> Command {
    let programs = Path::new(env!("CARGO_BIN_EXE_mvm-ci")).parent().unwrap();
    let path = format!("{}:{}", programs.display(), env::var("PATH").unwrap());
    let mut shell = Command::new("bash");
    shell.args(["-ec", script]).current_dir(folder);
    shell.env("PATH", path).stdin(Stdio::null());
    shell
}

/// What a command writes; an error has its messages.
fn output(command: &mut Command) -> Result<String, String> {
    let output = command.output().unwrap();
    match output.status.success() {
        true => Ok(String::from_utf8(output.stdout).unwrap()),
        false => Err(String::from_utf8(output.stderr).unwrap()),
    }
}

#[test]
fn every_command_of_the_pages_is_understood() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let docs = ["docs/", "docs/analyses", "docs/guides"];
    let docs = docs.map(|name| fs::read_dir(root.join(name)).unwrap());
    let docs = docs
        .into_iter()
        .flatten()
        .map(|entry| entry.unwrap().path());
    let pages = docs.filter(|path| path.is_file());
    let folder = tempfile::tempdir().unwrap();
    let model = root.join("lab/mvm-workload-core/benches/register.py");
    let mut count = 0;
    for path in pages.chain([root.join("README.md")]) {
        let page = fs::read_to_string(&path).unwrap();
        let lines = blocks(&page).flat_map(str::lines);
        let lines = lines.map(|line| line.trim_start_matches("$ ").trim_start_matches("sudo "));
        for line in lines.filter(|line| line.starts_with("mvm-ci ")) {
            // The shell splits the words, and runs this function in place of the program.
            let script = format!(
                "mvm-ci() {{ printf '%s\\n' mvm-ci \"$@\" >&3; }}\nexec 3>&1 >/dev/null\n{line}"
            );
            let words = output(&mut shell(folder.path(), &script)).unwrap();
            // A model is loaded with its flag, so it must exist.
            let words = words.replace("\nmodel.py\n", &format!("\n{}\n", model.display()));
            if let Err(error) = Cli::command().try_get_matches_from(words.lines()) {
                panic!("{}: {line}\n{error}", path.display());
            }
            count += 1;
        }
    }
    assert!(count > 50, "only {count} commands were found");
}

#[test]
fn the_example_on_backups_fetches_one() {
    let node = Served::start();
    let folder = tempfile::tempdir().unwrap();
    let mut commands = shell(folder.path(), example(OPERATIONS, "backup now"));
    commands.env("MVM_CI_SERVER", format!("http://127.0.0.1:{}", node.port));
    let said = output(&mut commands).unwrap();
    let fetched = fs::read(folder.path().join(said.lines().last().unwrap())).unwrap();
    assert!(fetched.starts_with(b"SQLite format 3"), "{said}");
}

#[test]
fn the_examples_on_security_set_up_a_node() {
    if Command::new("openssl").arg("version").output().is_err() {
        println!("skipped: this host has no openssl");
        return;
    }
    let folder = tempfile::tempdir().unwrap();
    let (path, port) = (folder.path().to_owned(), free_ports(1)[0]);
    let here = |text: &str| text.replace("/etc/mvm-ci", path.to_str().unwrap());
    let run = |script: &str| output(&mut shell(&path, &here(script)));

    run(example(SECURITY, "openssl req")).unwrap();
    let typed = example(SECURITY, "$ curl").lines();
    let typed: Vec<_> = typed.filter_map(|line| line.strip_prefix("$ ")).collect();
    let token = run(typed[0]).unwrap();
    let settings = here(example(SECURITY, "tls_cert ="));
    let settings = settings.replace("0.0.0.0:3020", &format!("127.0.0.1:{port}"));
    fs::write(path.join("mvm-ci.toml"), settings).unwrap();
    let mut serve = program(&["serve", "--data-dir", "data"]);
    let log = File::create(path.join("log")).unwrap();
    let node = Served {
        process: serve.current_dir(&path).stderr(log).spawn().unwrap(),
        port,
        folder: Some(folder),
    };

    let curl = |token: &str, route: &str| {
        let line = typed[1].replace("mvm_6f0c...", token.trim());
        let line = line.replace("/queue/stats", route);
        run(&format!(
            "{line} -fsS --noproxy '*' --connect-to node1:3020:127.0.0.1:{port}"
        ))
    };
    node.wait("the node serves", || curl(&token, "/queue/stats"));
    let refused = curl("mvm_wrong", "/queue/stats").unwrap_err();
    assert!(refused.contains("401"), "{refused}");

    fs::write(path.join("job"), example(SECURITY, "secret_environment")).unwrap();
    let submit = "/api/v1/jobs -H 'Content-Type: application/json' -d @job";
    curl(&token, submit).unwrap();
    let listed: Value = serde_json::from_str(&curl(&token, "/api/v1/jobs").unwrap()).unwrap();
    let secrets = &listed["jobs"][0]["payload"]["secret_environment"];
    assert_eq!(*secrets, json!({ "KEY": "***" }), "{listed}");
}
