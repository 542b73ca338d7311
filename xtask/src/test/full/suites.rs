//! The suite of each part. `.github/workflows/full.yml` has the schedules.

use std::path::PathBuf;

use super::parts::Part;
use super::scenarios::{Build, FOLDERS};
use crate::cli::Suite;

/// A part whose name contains one of these runs before a release, as the analyses do.
const RELEASE: [&str; 10] = [
    "semver",
    "scenarios/docker",
    "scenarios/install-",
    "::arm64::",
    "::by_hand::hosts::",
    "::commands::upgrade::",
    "::containers::jobs::tutorial::",
    "::nix::build::",
    // Each has a smaller version in the weekly suite.
    "::faults_last_for_an_hour_",
    "::ten_gigabytes_",
];

/// Keeps the parts of these suites, and the analyses with a `changed` file.
pub(super) fn select(mut parts: Vec<Part>, suites: &[Suite], changed: &[PathBuf]) -> Vec<Part> {
    let suites = match suites {
        [] => &[Suite::Nightly, Suite::Weekly],
        named => named,
    };
    parts.retain(|Part { name, .. }| {
        suite(name).is_some_and(|suite| suites.contains(&suite))
            || (is_analysis(name) && changed.iter().any(|file| file.starts_with(name)))
    });
    parts
}

fn suite(part: &str) -> Option<Suite> {
    let is_for_release = is_analysis(part) || RELEASE.iter().any(|name| part.contains(name));
    match part {
        // CI runs it for every commit.
        "ordinary" => None,
        "slow" => Some(Suite::Nightly),
        _ if is_for_release => Some(Suite::Release),
        _ => Some(Suite::Weekly),
    }
}

fn is_analysis(part: &str) -> bool {
    let folder = part.strip_prefix("scenarios/");
    let mut folders = FOLDERS.iter();
    folders.any(|(name, _, build)| folder == Some(name) && matches!(build, Build::Analysis))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::cargo::root;

    fn selected(suites: &[Suite], changed: &[&str]) -> String {
        let parts = super::super::parts::all("mvm-ci".as_ref(), "runs".as_ref(), &[]);
        let changed = Vec::from_iter(changed.iter().map(PathBuf::from));
        let parts = select(parts, suites, &changed).into_iter();
        Vec::from_iter(parts.map(|part| part.name.replace("scenarios/", ""))).join(" ")
    }

    #[test]
    fn the_default_leaves_out_the_gate_and_the_release_suite() {
        let release = "semver nats beanstalkd valkey galera patroni tsoracle ursula hiqlite-workload docker install-bookworm install-trixie";
        assert_eq!(selected(&[Suite::Release], &[]), release);
        let default = selected(&[], &[]);
        assert!(default.starts_with("slow elections "));
        for name in release.split(' ').chain(["ordinary"]) {
            assert!(!default.contains(name), "{name}");
        }
    }

    #[test]
    fn a_changed_file_adds_only_its_analysis() {
        let changed = [
            "scenarios/nats/a",
            "scenarios/galera-2/a",
            "scenarios/docker/a",
        ];
        assert_eq!(selected(&[Suite::Nightly], &changed), "slow nats");
    }

    /// It reads the sources, so that a renamed test cannot leave its suite unnoticed.
    #[test]
    fn upgrades_and_full_sizes_run_before_a_release() {
        use Suite::{Release, Weekly};
        let (jobs, long) = (
            "by_hand/containers/jobs/host",
            "by_hand/workloads/endurance",
        );
        for (file, test, expected) in [
            ("commands/upgrade", "nodes_are_upgraded_", Release),
            ("by_hand/arm64", "the_package_works_", Release),
            ("by_hand/hosts/mod", "debian_13", Release),
            (jobs, "ten_gigabytes_", Release),
            (jobs, "a_gigabyte_", Weekly),
            (long, "faults_last_for_an_hour_", Release),
            (long, "faults_last_for_ten_minutes_", Weekly),
        ] {
            let source = fs::read_to_string(root().join(format!("crates/mvm-ci/tests/{file}.rs")));
            assert!(source.unwrap().contains(&format!("fn {test}")), "{test}");
            let part = format!("mvm-ci::{}::{test}", file.replace('/', "::"));
            assert_eq!(suite(&part), Some(expected), "{part}");
        }
    }
}
