//! Services with `build`. A script plays the engine; the full tier has real Docker.

use std::fs;

use serde_json::json;

use super::{Project, assert_has, shell};

/// The ID of an image is the hash of its Dockerfile. The file `state` may begin with other cases.
const ENGINE: &str = r#"#!/bin/sh
cd "${0%/*}"
. ./state
case "$*" in
version) ;;
"build --help") echo --tag --secret --load ;;
build*) echo "$*" >> builds; cp "$3.dockerignore" rules; sha256sum < "$3" | cut -c-64 > id ;;
save*) cat image.tar ;;
*) printf '[{"Id": "%s", "RootFS": {"Layers": ["sha256:%s"]}}]' $(cat id layer) ;;
esac
"#;

/// Returns a project whose image has been built once.
fn project(name: &str) -> Project {
    let project = Project::new(&json!({}));
    project.write(
        "compose.yaml",
        &format!(
            "name: {name}\nservices: {{ user: {{ image: {name}_app }}, app: {{ build: . }} }}"
        ),
    );
    for (file, text) in [
        ("engine.txt", ENGINE),
        ("Dockerfile", "FROM scratch"),
        (".dockerignore", "own"),
        ("mvm-ci-runs/old", ""),
    ] {
        project.write(file, text);
    }
    shell(
        project.path(),
        "install engine.txt engine; tar -xOf image.tar layer.tar | sha256sum | cut -c-64 > layer",
    );
    build(&project, "", "", 0);
    project
}

#[track_caller]
fn build(project: &Project, state: &str, no_build: &str, code: i32) -> String {
    project.write("state", state);
    let mut command = project.command(&["image", "build", "compose.yaml"]);
    command
        .env("MVM_CI_IMAGE_ENGINES", "./absent,./engine")
        .env("MVM_CI_NO_BUILD", no_build);
    let output = command.output().unwrap();
    assert_eq!(output.status.code(), Some(code), "{output:?}");
    String::from_utf8(output.stderr).unwrap()
}

#[test]
fn each_command_builds_once_for_all_services_and_without_run_folders() {
    let project = project("fresh");
    let read = |name| fs::read_to_string(project.path().join(name)).unwrap();
    project.write("Dockerfile", "FROM changed");
    let output = build(&project, "", "", 0);
    assert_has(
        &output,
        &[
            "image fresh-app: built by ./engine",
            "image fresh_app: built by",
        ],
    );
    assert_eq!(output.matches(&read("id")[..12]).count(), 2, "{output}");
    assert_eq!(
        read("builds")
            .matches("-t fresh-app -t fresh_app --load")
            .count(),
        2
    );
    assert_eq!(read("rules"), "own\nmvm-ci-runs\n");
}

#[test]
fn an_old_image_is_used_only_on_request() {
    let project = project("stale");
    let broken = "if [ \"$2\" = -f ]; then echo syntax error; exit 1; fi";
    assert_has(
        &build(&project, broken, "", 4),
        &["compose.yaml:2", "exit code 1", "syntax error"],
    );
    assert_has(
        &build(&project, "echo no daemon; exit 1", "", 4),
        &["./absent is not installed", "no daemon"],
    );
    let output = build(&project, "case $* in *stale-app*) exit 1; esac", "1", 0);
    assert_has(&output, &["image stale_app: local image of ./engine"]);
    assert!(!output.contains("stale-app"), "{output}");
}
