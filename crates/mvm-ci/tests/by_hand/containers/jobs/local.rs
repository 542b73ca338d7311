//! `mvm-ci job run`, which needs no node.

use std::{
    fs,
    io::{BufRead as _, BufReader},
    os::unix::process::CommandExt as _,
    process::Stdio,
};

use serde_json::json;

use super::{Daemon, Project, assert_has, shell};

/// Returns a project whose `repo` has a job file with these jobs, a tag and a submodule.
fn project(jobs: &[&str]) -> Project {
    let project = Project::new(&json!({ "Env": ["PATH=/bin:/.mvm/tools"] }));
    let image = project.path().join("image.tar");
    let job = |keys| format!("[[job]]\nimage = '{}'\n{keys}\n", image.display());
    project.write("repo/ci.toml", &String::from_iter(jobs.iter().map(job)));
    project.write(
        "host.toml",
        "machines.sizes.default = { memory_mib = 256, disk_mib = 64 }",
    );
    shell(
        &project.path().join("repo"),
        "set -e
         commit() { git init -qb main; git add .; git -c user.name=t -c user.email=t@t commit -qm a; }
         mkdir module; (cd module; echo inner >file; commit)
         echo old >changed; touch deleted; echo ignored >.gitignore; commit; git tag v1",
    );
    project
}

fn arguments(rest: &str) -> Vec<&str> {
    "job run --file repo/ci.toml --config host.toml"
        .split(' ')
        .chain(rest.split(' '))
        .collect()
}

#[test]
fn a_job_gets_the_working_tree_and_passes_its_artifacts_on() {
    let project = project(&[
        "name = 'build'\nshards = 1\nartifacts = ['out']\nsecrets.TOKEN = 'KEY'
         checkout = { tags = true, submodules = true }
         command = '''
           test ! -e deleted; test ! -e ignored; test ! -e mvm-ci-jobs; test -e .git/refs/tags/v1
           echo token $TOKEN
           echo $(cat changed added module/file) $MVM_CI_BRANCH $MVM_CI_SHARD_INDEX >out'''",
        "name = 'use'\nneeds = ['build']\ncommand = 'cat out; exit 7'",
    ]);
    project.write("key", "hush-hush\n");
    let repo = project.path().join("repo");
    shell(
        &repo,
        "echo new >changed; echo added >added; rm deleted; touch ignored",
    );
    let state = || shell(&repo, "git status --short; git show-ref; git count-objects");
    let before = state();
    assert_has(
        &project.check(&arguments("build --secret KEY=key"), 0),
        &[
            "uncommitted changes",
            "token ***",
            "repo/mvm-ci-jobs/results/build/1-of-1",
        ],
    );
    assert_has(
        &project.check(&arguments("use"), 1),
        &["new added inner main 1\n", "\"use\" failed"],
    );
    assert_eq!(state(), before);
}

#[test]
fn a_job_gets_the_latest_files_of_its_indirect_needs() {
    let project = project(&[
        "name = 'build'\nartifacts = ['*']\ncommand = 'true'",
        "name = 'sign'\nneeds = ['build']\nartifacts = ['*']\ncommand = 'true'",
        "name = 'pack'\nneeds = ['build']\nartifacts = ['*']\ncommand = 'true'",
        "name = 'use'\nneeds = ['sign']\ncommand = 'cat a b'",
        "name = 'both'\nneeds = ['sign', 'pack']\ncommand = 'true'",
    ]);
    for file in ["build/a", "build/b", "sign/a", "pack/a"] {
        project.write(&format!("repo/mvm-ci-jobs/results/{file}"), file);
    }
    assert_has(&project.check(&arguments("use"), 0), &["sign/abuild/b"]);
    assert_has(&project.check(&arguments("both"), 2), &["differs from"]);
}

#[test]
fn a_signal_cancels_the_job_and_keeps_its_artifacts() {
    let project = project(&["name = 'wait'\nartifacts = ['out']\ntime_limit = '4m'
        command = '''trap 'echo trapped >out; exit 0' TERM; echo ready; sleep 999 & wait'''"]);
    let mut command = project.command(&arguments("wait"));
    let mut job = Daemon(
        command
            .process_group(0)
            .stdout(Stdio::piped())
            .spawn()
            .unwrap(),
    );
    let mut lines = BufReader::new(job.0.stdout.take().unwrap()).lines();
    assert!(lines.any(|line| line.unwrap() == "ready"));
    assert_has(&project.check(&arguments("wait"), 2), &["another job runs"]);
    // As a terminal sends it.
    shell(project.path(), &format!("kill -INT -{}", job.0.id()));
    assert_eq!(job.0.wait().unwrap().code(), Some(130));
    let kept = project.path().join("repo/mvm-ci-jobs/results/wait/out");
    assert_eq!(fs::read_to_string(kept).unwrap(), "trapped\n");
}
