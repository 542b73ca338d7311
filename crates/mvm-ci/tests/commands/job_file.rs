//! `mvm-ci job check`, and the mistakes that `mvm-ci job run` finds before it boots a VM.

use std::{fs, process::Command};

use expect_test::expect;
use tempfile::TempDir;

const JOBS: &str = "job = [
  { name = 'test', image = '/a.tar', command = 'a', shards = 2, artifacts = ['out'] },
  { name = 'merge', image = '/a.tar', command = 'a', needs = ['test'], always = true },
  { name = 'release', image = '/a.tar', command = 'a', tags = ['*'], secrets = ['KEY'] },
]";
/// The jobs `a` to `c` and `h` deserve warnings, and the others resemble them.
const DOUBTFUL: &str = r##"job = [
  { name = 'a', image = '/a.tar', command = "#!/usr/bin/env bash\nset -u; echo -e", tags = ['v[0-9]+'] },
  { name = 'b', image = '/a.tar', command = ['make a', 'make b'], branches = ['*'] },
  { name = 'c', image = 'registry.invalid/a', command = 'a', size = 'large' },
  { name = 'd', image = '/a.tar', command = "#!/bin/sh -e\na", tags = ['v1.*'] },
  { name = 'e', image = '/a.tar', command = "#!/bin/bash\nset -ue", branches = ['*'], forks = false },
  { name = 'f', image = '/a.tar', command = '#!/bin/python3', branches = ['*'], deployment = true },
  { name = 'g', image = '/a.tar', command = ['echo', 'a b'] },
  { name = 'h', image = '/a.tar', command = 'a ${{ b }}', environment.DB = 'localhost:1', services.db = { image = '/a.tar', health = ['CMD', 'a'] } },
]"##;
const TRIGGERS: &str = "job = [
  { name = 'test', image = '/a.tar', command = 'a', branches = ['main'], pull_requests = ['main'], paths = ['src'] },
  { name = 'hunt', image = '/a.tar', command = 'a', branches = ['main'], schedule = '0 2 * * *' },
  { name = 'ship', image = '/a.tar', command = 'a', branches = ['main'], needs = ['test'], manual = true },
  { name = 'tell', image = '/a.tar', command = 'a', needs = ['ship'], always = true },
]";
/// None of its files exists.
const NODE: &str = "[[repository]]
url = 'https://forge.invalid/a/b'
forge = 'gitea'
webhook_secret_file = 'a'
token_file = 'a'
jobs_file = '.mvm-ci.toml'
allow = [{ tags = ['v*'], secrets.KEY = 'a' }]
[machines]
image_folders = ['/']";

/// Returns a working tree on the branch `topic`, whose job file is from Windows.
fn project() -> TempDir {
    let project = tempfile::tempdir().unwrap();
    let script = "git init -qb topic && mkdir a b && echo 1 >a/out && echo 2 >b/out";
    let status = Command::new("sh")
        .args(["-c", script])
        .current_dir(&project)
        .status();
    assert!(status.unwrap().success());
    let text = format!("\u{feff}{JOBS}").replace('\n', "\r\n");
    let bytes = Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes));
    fs::write(project.path().join(".mvm-ci.toml"), bytes).unwrap();
    fs::write(project.path().join("node.toml"), NODE).unwrap();
    fs::write(project.path().join("doubtful.toml"), DOUBTFUL).unwrap();
    fs::write(project.path().join("foreign.toml"), "[[job]]\nenv.A = 'b'").unwrap();
    fs::write(project.path().join("triggers.toml"), TRIGGERS).unwrap();
    project
}

/// Returns the exit code and the output of each command.
fn transcript(commands: &[&str]) -> String {
    let project = project();
    let run = |line: &&str| {
        let output = Command::new(env!("CARGO_BIN_EXE_mvm-ci"))
            .arg("job")
            .args(line.split(' '))
            .current_dir(&project)
            .output()
            .unwrap();
        let text = String::from_utf8([output.stderr, output.stdout].concat()).unwrap();
        format!("$ {line} => {}\n{text}", output.status.code().unwrap())
    };
    commands.iter().map(run).collect()
}

#[test]
fn check_lists_the_jobs_of_a_ref() {
    expect![[r#"
        $ check => 0
        mvm-ci: .mvm-ci.toml is valid; the branch "topic" gets 3 jobs (--config also checks a node's permissions)
        test (1/2)  runs
        test (2/2)  runs
        merge       runs     after any result of test (1/2), test (2/2)
        release     skipped  not in its `branches`
        $ check --tag v1 --config node.toml --json => 0
        mvm-ci: .mvm-ci.toml is valid; the tag "v1" gets 1 job
        {"always":false,"deployment":false,"name":"release","needs":[],"refusal":null}
        $ check --tag other --config node.toml => 1
        mvm-ci: .mvm-ci.toml is valid; the tag "other" gets 1 job
        release  refused  the tag "other" may not use the secret "KEY"; see `secrets` in the node's [[repository.allow]]
        test     skipped  not in its `tags`
        merge    skipped  not in its `tags`
        $ check --fork --config node.toml --repo https://forge.invalid/a/c => 2
        mvm-ci: node.toml: --repo must name one of the repositories with a jobs_file: https://forge.invalid/a/b
        $ check node.toml => 2
        mvm-ci: node.toml:8: unknown key `machines`, expected `job`
        $ check foreign.toml => 2
        mvm-ci: foreign.toml:2: unknown key `env`; did you mean `environment`?
        $ check missing.toml => 2
        mvm-ci: could not read the jobs from missing.toml: No such file or directory (os error 2)
        $ check /dev/zero => 2
        mvm-ci: /dev/zero is larger than 64 KiB; move long commands into scripts
    "#]].assert_eq(&transcript(&[
        "check",
        "check --tag v1 --config node.toml --json",
        "check --tag other --config node.toml",
        "check --fork --config node.toml --repo https://forge.invalid/a/c",
        "check node.toml",
        "check foreign.toml",
        "check missing.toml",
        "check /dev/zero",
    ]));
}

#[test]
fn check_explains_triggers() {
    expect![[r#"
        $ check triggers.toml --branch main => 0
        mvm-ci: triggers.toml is valid; the branch "main" gets 3 jobs (--config also checks a node's permissions)
        mvm-ci: warning: job "test": it runs whenever "ship" does, which needs it and has no `paths`
        mvm-ci: warning: job "tell": it waits for the start of "ship", even after a failure
        mvm-ci: warning: job "tell": it is an error on branches for which "ship" does not run; give it the same `branches`
        mvm-ci: warning: job "test": the path "src" matches no file
        test  runs       if its paths changed
        ship  runs       on a manual start, after the success of test
        tell  runs       after any result of ship
        hunt  scheduled  at `0 2 * * *` in UTC
        $ check triggers.toml --branch main --config node.toml => 1
        mvm-ci: triggers.toml is valid; the branch "main" gets 4 jobs
        mvm-ci: warning: job "test": it runs whenever "ship" does, which needs it and has no `paths`
        mvm-ci: warning: job "tell": it waits for the start of "ship", even after a failure
        mvm-ci: warning: job "tell": it is an error on branches for which "ship" does not run; give it the same `branches`
        mvm-ci: warning: job "test": the path "src" matches no file
        test  runs     if its paths changed
        hunt  refused  the branch "main" may not use a schedule; see `schedules` in the node's [[repository.allow]]
        ship  runs     on a manual start, after the success of test
        tell  runs     after any result of ship
        $ check triggers.toml --base main => 0
        mvm-ci: triggers.toml is valid; a pull request from the branch "topic" into "main" gets 1 job (--config also checks a node's permissions)
        mvm-ci: warning: job "test": it runs whenever "ship" does, which needs it and has no `paths`
        mvm-ci: warning: job "tell": it waits for the start of "ship", even after a failure
        mvm-ci: warning: job "tell": it is an error on branches for which "ship" does not run; give it the same `branches`
        mvm-ci: warning: job "test": the path "src" matches no file
        test  runs     if its paths changed
        hunt  skipped  not in its `pull_requests`
        ship  skipped  not in its `pull_requests`
        tell  skipped  not in its `pull_requests`
    "#]].assert_eq(&transcript(&[
        "check triggers.toml --branch main",
        "check triggers.toml --branch main --config node.toml",
        "check triggers.toml --base main",
    ]));
}

#[test]
fn check_warns_of_likely_mistakes() {
    expect![[r#"
        $ check doubtful.toml --tag v1 --config node.toml --json => 0
        mvm-ci: doubtful.toml is valid; the tag "v1" gets 0 jobs
        mvm-ci: warning: job "a": with a #! line, the shell continues after a failed command; add `set -e`
        mvm-ci: warning: job "a": the pattern "v[0-9]+" looks like a regular expression or a list; only *, ? and [...] are special
        mvm-ci: warning: job "b": "make a" is taken as a program's name; write commands as lines of one string
        mvm-ci: warning: job "b": branches = ["*"] leaves out forks; set `forks` to true or false
        mvm-ci: warning: job "c": this host does not allow the image registry.invalid/a; add its registry to machines.registries
        mvm-ci: warning: job "c": this host has no size large in machines.sizes
        mvm-ci: warning: job "h": ${{ }} is not expanded; use variables such as $MVM_CI_COMMIT
        mvm-ci: warning: job "h": "CMD" is taken as a program's name; write the `health` of db as one string
        mvm-ci: warning: job "h": the variable DB names this machine; a service has its own host name, such as db
    "#]].assert_eq(&transcript(&["check doubtful.toml --tag v1 --config node.toml --json"]));
}

#[test]
fn run_names_what_a_job_lacks() {
    expect![[r#"
        $ run tests => 2
        mvm-ci: .mvm-ci.toml has no job "tests"; its jobs are "test", "merge", "release"
        $ run test => 2
        mvm-ci: "test" has 2 shards; choose one with --shard 1 to 2
        $ run test --shard 0 => 2
        mvm-ci: "test" has 2 shards; choose one with --shard 1 to 2
        $ run release => 2
        mvm-ci: "release" does not run for the branch "topic"; name another ref with --branch, --tag or --base
        $ run release --tag v1 => 2
        mvm-ci: the job needs a secret; pass --secret KEY=FILE
        $ run release --tag v1 --secret KEY=the-value => 2
        mvm-ci: could not read the file of --secret KEY: No such file or directory (os error 2)
        $ run release --tag v1 --secret KYE=a/out => 2
        mvm-ci: the job has no secret "KYE"; it has KEY
        $ run merge => 2
        mvm-ci: the job needs the artifacts of "test (1/2)"; run that job first, or pass --input DIR
        $ run merge --input a --input a --input b => 2
        mvm-ci: "b/out" differs from another input at the same path; give each its own path
        $ run merge --input . => 2
        mvm-ci: could not use --input .: it contains the job's own files
    "#]].assert_eq(&transcript(&[
        "run tests",
        "run test",
        "run test --shard 0",
        "run release",
        "run release --tag v1",
        "run release --tag v1 --secret KEY=the-value",
        "run release --tag v1 --secret KYE=a/out",
        "run merge",
        "run merge --input a --input a --input b",
        "run merge --input .",
    ]));
}
