//! Rules for the project's CI: a release needs the tests, downloads have checksums, advisories are
//! checked, and the full tier is a matrix. `workflows.rs` checks that the files are valid.
//!
//! The files are read as lines: jobs must be indented by two spaces, and lists written as `[a, b]`.

// Helpers of tests may unwrap as tests do.
#![allow(clippy::unwrap_used)]

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

const WORKFLOWS: &str = ".github/workflows";

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
}

/// Returns the names in a folder of the project.
fn names(folder: &str) -> Vec<String> {
    let entries = fs::read_dir(root().join(folder)).unwrap();
    entries
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .collect()
}

/// Returns a YAML file without comments and empty lines.
fn yaml(path: &str) -> String {
    let text = fs::read_to_string(root().join(path)).unwrap();
    let lines = text.lines().map(|line| line.split(" #").next().unwrap());
    let lines = lines.filter(|line| !line.trim().is_empty() && !line.starts_with('#'));
    Vec::from_iter(lines).join("\n")
}

fn workflow(name: &str) -> String {
    yaml(&format!("{WORKFLOWS}/{name}"))
}

/// Returns the text of each job of a workflow, by the job's id.
fn jobs(workflow: &str) -> BTreeMap<&str, String> {
    let mut jobs: BTreeMap<&str, String> = BTreeMap::new();
    let mut id = "";
    for line in workflow.split_once("jobs:\n").unwrap().1.lines() {
        if !line.starts_with("   ") {
            id = line.trim().trim_end_matches(':');
        }
        jobs.entry(id).or_default().extend([line, "\n"]);
    }
    jobs
}

/// Returns the value of a line that has this key.
fn value<'a>(line: &'a str, key: &str) -> Option<&'a str> {
    let line = line.trim().trim_start_matches("- ");
    line.strip_prefix(key)?.strip_prefix(": ")
}

/// Returns the items of all lists and single values that have this key.
fn items<'a>(text: &'a str, key: &str) -> Vec<&'a str> {
    let values = text.lines().filter_map(|line| value(line, key));
    values
        .flat_map(|list| list.trim_matches(['[', ']']).split(", "))
        .collect()
}

/// Whether a job runs only after the job `gate` has passed.
fn is_after(jobs: &BTreeMap<&str, String>, id: &str, gate: &str) -> bool {
    let job = jobs[id].as_str();
    // A condition such as `always()` would run the job after a failure.
    let has_condition = job.contains("\n    if:");
    let mut needs = items(job, "needs").into_iter();
    !has_condition && needs.any(|other| other == gate || is_after(jobs, other, gate))
}

/// Returns the jobs that have permission to publish and do not need the job `gate`.
fn ungated_jobs<'a>(workflow: &'a str, gate: &str) -> Vec<&'a str> {
    let jobs = jobs(workflow);
    let ids = jobs.keys().copied();
    ids.filter(|id| jobs[*id].contains(": write") && !is_after(&jobs, id, gate))
        .collect()
}

#[test]
fn nothing_is_published_without_the_tests() {
    for name in names(WORKFLOWS) {
        let text = workflow(&name);
        assert!(text.contains("\npermissions: {}\n"), "{name}");
        assert_eq!(ungated_jobs(&text, "test"), [""; 0], "{name}");
    }
    let release = workflow("release.yml");
    assert!(jobs(&release)["test"].contains("uses: ./.github/workflows/test.yml\n"));
    let test = workflow("test.yml");
    assert!(test.contains("\n  workflow_call:\n"));
    assert!(test.contains("- run: .ci/run\n"));
    assert!(include_str!("../../.ci/run").ends_with("\nexec cargo xtask ci\n"));
    assert!(items(&test, "if").is_empty());
    assert!(!test.contains("continue-on-error"));
}

#[test]
fn a_job_that_can_publish_without_the_tests_is_caught() {
    let release = workflow("release.yml");
    for planted in ["needs: build", "needs: [test, build]\n    if: always()"] {
        let changed = release.replace("needs: [test, full, build]", planted);
        assert_eq!(ungated_jobs(&changed, "test"), ["draft", "publish", "pypi"]);
    }
}

#[test]
fn a_release_needs_the_release_suite() {
    let release = workflow("release.yml");
    assert_eq!(ungated_jobs(&release, "full"), [""; 0]);
    let jobs = jobs(&release);
    assert_eq!(
        items(&jobs["full"], "uses"),
        ["./.github/workflows/full.yml"]
    );
    assert_eq!(items(&jobs["full"], "suite"), ["release"]);
    assert!(!workflow("full.yml").contains("continue-on-error"));
}

/// `workflows.rs` runs both scripts.
#[test]
fn the_tested_scripts_publish_and_open_kvm() {
    let release = workflow("release.yml");
    let publish = &jobs(&release)["publish"];
    assert_eq!(items(publish, "run"), ["sh .github/publish.sh"]);
    assert_eq!(items(publish, "fetch-depth"), ["0"]);
    for text in [
        &workflow("test.yml"),
        include_str!("../../packaging/action/run.py"),
    ] {
        assert!(text.contains("packaging/action/open-kvm.sh") && !text.contains("a+rw"));
    }
}

/// Whether the text ends with the separator and that many hexadecimal digits.
fn has_hash(text: &str, separator: &str, digits: usize) -> bool {
    text.rsplit_once(separator).is_some_and(|(_, hash)| {
        hash.len() == digits && hash.chars().all(|digit| digit.is_ascii_hexdigit())
    })
}

/// Whether a line downloads nothing, or only with a checksum. That of a file is in the next line.
fn is_verified(line: &str, next: &str) -> bool {
    if let Some(action) = value(line, "uses") {
        return action.starts_with("./") || has_hash(action, "@", 40);
    }
    if let Some(image) = value(line, "image").or_else(|| value(line, "container")) {
        return has_hash(image, "@sha256:", 64);
    }
    if line.contains("cargo install") {
        return line.contains("--locked") && line.contains("--version");
    }
    if line.contains("pip install") || line.contains("pip3 install") {
        return line.contains("--require-hashes");
    }
    let downloads = ["curl ", "wget ", "gh release download"];
    // apt checks what it installs.
    line.contains("apt-get install")
        || !downloads.iter().any(|command| line.contains(*command))
        || (!line.contains('|') && next.ends_with("| sha256sum --check"))
}

#[test]
fn every_download_has_a_checksum() {
    let mut paths = vec!["action.yml".to_owned(), "packaging/gitlab.yml".to_owned()];
    for name in names(WORKFLOWS) {
        paths.push(format!("{WORKFLOWS}/{name}"));
    }
    for path in paths {
        let text = yaml(&path);
        for (line, next) in text.lines().zip(text.lines().skip(1).chain([""])) {
            // The template's image is only a default, and users should get Debian's updates.
            let is_exempt = path == "packaging/gitlab.yml" && line == "  image: debian:13";
            assert!(is_exempt || is_verified(line, next), "{path}: {line}");
        }
    }
}

#[test]
fn a_download_without_a_checksum_is_caught() {
    let check = "echo \"$SUM  tool\" | sha256sum --check";
    assert!(is_verified("curl -o tool https://example.org", check));
    for (line, next) in [
        ("curl -o tool https://example.org", "chmod +x tool"),
        ("curl -fsS https://example.org | sh", check),
        ("curl \"$URL\" -o tool", ""),
        ("wget https://example.org/tool", ""),
        ("- uses: actions/checkout@v7", ""),
        ("container: rust:1", ""),
        ("image: rust:1", ""),
        ("run: cargo install cargo-deny", ""),
        ("run: pip install ruff", ""),
    ] {
        assert!(!is_verified(line, next), "{line}");
    }
}

/// Adds the folders with a `Cargo.lock`, from `folder` down, except those of builds.
fn find_workspaces(folder: &str, found: &mut BTreeSet<String>) {
    for name in names(folder) {
        let path = format!("{folder}/{name}");
        let is_skipped = name.starts_with('.') || name.starts_with("target");
        if name == "Cargo.lock" {
            found.insert(folder.trim_start_matches("./").to_owned());
        } else if !is_skipped && root().join(&path).is_dir() {
            find_workspaces(&path, found);
        }
    }
}

#[test]
fn a_schedule_checks_the_advisories_of_every_lock_file() {
    let text = workflow("advisories.yml");
    assert!(text.contains("\n  schedule:\n    - cron: "));
    assert!(text.contains("working-directory: ${{ matrix.workspace }}\n"));
    assert!(text.contains("run: cargo deny --all-features check advisories"));
    let mut found = BTreeSet::new();
    find_workspaces(".", &mut found);
    assert_eq!(items(&text, "workspace"), Vec::from_iter(found));
}

#[test]
fn the_security_policy_says_how_to_report() {
    let policy = fs::read_to_string(root().join("SECURITY.md")).unwrap();
    assert!(policy.contains("## Report a vulnerability"));
}

#[test]
fn schedules_run_the_nightly_and_the_weekly_suite() {
    let text = workflow("full.yml");
    assert_eq!(items(&text, "cron"), [r#""17 1 * * *""#, r#""17 2 * * 0""#]);
    let suite =
        "${{ inputs.suite || (github.event.schedule == '17 2 * * 0' && 'weekly' || 'nightly') }}";
    assert_eq!(items(&text, "SUITE"), [suite]);
    assert!(text.contains("set -- --analyses-since "));
    assert!(text.contains(r#" --suite "$SUITE" "$@")"#));
}

#[test]
fn the_full_tier_builds_once_and_has_a_job_and_logs_for_each_part() {
    let text = workflow("full.yml");
    let jobs = jobs(&text);
    for (id, expected) in [
        ("build", "run: sh .github/pack-programs.sh"),
        ("build", "cargo xtask test --full --list --json"),
        ("part", "part: ${{ fromJSON(needs.build.outputs.parts) }}"),
        ("part", "fail-fast: false"),
        ("part", "PART: ${{ matrix.part }}"),
        ("part", "tar --extract --file programs.tar"),
        ("part", "xtask test --full --no-build --part \"$PART\""),
        ("part", "name: ${{ steps.logs.outputs.name }}"),
    ] {
        assert!(jobs[id].contains(expected), "{id} lacks {expected}");
    }
    assert!(!jobs["part"].contains("cargo "));
    assert_eq!(
        items(&jobs["build"], "container"),
        items(&jobs["part"], "image")
    );
}
