//! The planted bugs of `scenarios/test-commands` and of the guide.

use crate::Project;

const GUIDE: &str = include_str!("../../../../docs/guides/assert-in-your-program.md");

#[test]
#[ignore = "hunts and shrinks for about ten minutes"]
fn a_hunt_finds_the_planted_bug_and_replay_and_shrink_aim_at_it() {
    let project = Project::with_harness();
    project.run("BUG=1 mvm-ci test . --faults none --time 10s", 0);
    project
        .run("BUG=1 mvm-ci test . --for 10m", 1)
        .has(r#"property violated: always "the backup has no gap": false on backup"#);
    // A replay repeats the faults, but not their timing.
    project
        .run("for _ in $(seq 15); do BUG=1 mvm-ci replay; done", 1)
        .has(r#"the property "the backup has no gap" was violated again"#);
    project
        .run("BUG=1 mvm-ci shrink --for 4m", 0)
        .has("the backup has no gap");
}

/// A hunt passes only if each command has completed, and each property was reached.
#[test]
#[ignore = "hunts for five minutes"]
fn without_the_bug_a_hunt_runs_all_seven_prefixes_and_passes() {
    let ran = Project::with_harness().run("BUG= mvm-ci test . --for 5m", 0);
    for prefix in
        "first parallel_driver serial_driver singleton_driver anytime eventually finally".split(' ')
    {
        ran.has(&format!("log/{prefix}_"));
    }
}

/// Each line of an `sh` block must succeed, unless it ends with `# exit code N`.
#[test]
#[ignore = "runs workloads for about five minutes"]
fn the_commands_of_the_guide_find_a_bug() {
    let project = Project::new();
    for line in blocks("sh").into_iter().flat_map(str::lines) {
        let code = line
            .split_once("# exit code ")
            .map_or(0, |(_, code)| code.parse().unwrap());
        let ran = project.run(line, code);
        if code == 1 {
            ran.has(r#"property violated: always "an order is charged once""#);
        }
    }
}

#[test]
fn the_excerpts_of_the_guide_are_in_the_template() {
    let files = Project::new().run("mvm-ci init assertions && cat bank.py topology.toml", 0);
    for excerpt in [blocks("python"), blocks("toml")].concat() {
        files.has(excerpt);
    }
}

fn blocks(language: &str) -> Vec<&'static str> {
    let start = format!("{language}\n");
    let blocks = Vec::from_iter(
        GUIDE
            .split("```")
            .filter_map(|block| block.strip_prefix(&start)),
    );
    assert!(!blocks.is_empty(), "the guide has no {language} block");
    blocks
}
