//! The Python sources of the driver, embedded in this program.

use std::{io, path::Path};

/// The package beside the entry point.
const PACKAGE: &str = "mvm_ci_driver";
/// The entry point, and the module that provides the NixOS test driver's import paths.
const TOP_LEVEL_FILES: &[(&str, &str)] = &[
    ("__main__.py", include_str!("../python/__main__.py")),
    ("test_driver.py", include_str!("../python/test_driver.py")),
];
/// The package that users import, and its files.
const PUBLIC_PACKAGE: &str = "mvm_ci";
const PUBLIC_FILES: &[(&str, &str)] = &[
    ("__init__.py", include_str!("../python/mvm_ci/__init__.py")),
    ("script.py", include_str!("../python/mvm_ci/script.py")),
];
/// The files of [`PACKAGE`], by name.
const FILES: &[(&str, &str)] = &[
    (
        "__init__.py",
        include_str!("../python/mvm_ci_driver/__init__.py"),
    ),
    (
        "bisection.py",
        include_str!("../python/mvm_ci_driver/bisection.py"),
    ),
    (
        "breakpoints.py",
        include_str!("../python/mvm_ci_driver/breakpoints.py"),
    ),
    (
        "defined_tests.py",
        include_str!("../python/mvm_ci_driver/defined_tests.py"),
    ),
    (
        "duration.py",
        include_str!("../python/mvm_ci_driver/duration.py"),
    ),
    (
        "engine.py",
        include_str!("../python/mvm_ci_driver/engine.py"),
    ),
    (
        "errors.py",
        include_str!("../python/mvm_ci_driver/errors.py"),
    ),
    (
        "evidence.py",
        include_str!("../python/mvm_ci_driver/evidence.py"),
    ),
    (
        "faults.py",
        include_str!("../python/mvm_ci_driver/faults.py"),
    ),
    ("lab.py", include_str!("../python/mvm_ci_driver/lab.py")),
    ("log.py", include_str!("../python/mvm_ci_driver/log.py")),
    (
        "machine.py",
        include_str!("../python/mvm_ci_driver/machine.py"),
    ),
    (
        "network.py",
        include_str!("../python/mvm_ci_driver/network.py"),
    ),
    (
        "preparation.py",
        include_str!("../python/mvm_ci_driver/preparation.py"),
    ),
    ("repl.py", include_str!("../python/mvm_ci_driver/repl.py")),
    (
        "script.py",
        include_str!("../python/mvm_ci_driver/script.py"),
    ),
    (
        "simulation.py",
        include_str!("../python/mvm_ci_driver/simulation.py"),
    ),
    (
        "timeline.py",
        include_str!("../python/mvm_ci_driver/timeline.py"),
    ),
    (
        "travel.py",
        include_str!("../python/mvm_ci_driver/travel.py"),
    ),
    (
        "unittest_results.py",
        include_str!("../python/mvm_ci_driver/unittest_results.py"),
    ),
    (
        "waiting.py",
        include_str!("../python/mvm_ci_driver/waiting.py"),
    ),
    (
        "workload.py",
        include_str!("../python/mvm_ci_driver/workload.py"),
    ),
    ("world.py", include_str!("../python/mvm_ci_driver/world.py")),
];

const DIRECTORIES: [(&str, &[(&str, &str)]); 3] = [
    ("", TOP_LEVEL_FILES),
    (PUBLIC_PACKAGE, PUBLIC_FILES),
    (PACKAGE, FILES),
];

/// Writes the Python side into a folder.
pub(crate) fn write(folder: &Path) -> io::Result<()> {
    for (directory, files) in DIRECTORIES {
        let folder = folder.join(directory);
        std::fs::create_dir_all(&folder)?;
        for (name, text) in files {
            std::fs::write(folder.join(name), text)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_files_are_carried() {
        let beside = Path::new(env!("CARGO_MANIFEST_DIR")).join("python");
        for (directory, files) in DIRECTORIES {
            let mut there: Vec<String> = std::fs::read_dir(beside.join(directory))
                .unwrap()
                .map(|entry| entry.unwrap().file_name().into_string().unwrap())
                .filter(|name| name.ends_with(".py"))
                .collect();
            there.sort();
            let carried: Vec<&str> = files.iter().map(|(name, _)| *name).collect();
            assert_eq!(there, carried);
        }
    }

    #[test]
    fn scripts_of_the_first_release_find_their_names() {
        let folder = tempfile::tempdir().unwrap();
        write(folder.path()).unwrap();
        let output = std::process::Command::new("python3")
            .args(["-I", "-c", include_str!("../tests/public.py")])
            .arg(folder.path())
            .output()
            .unwrap();
        let problem = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{problem}");
        let output = String::from_utf8(output.stdout).unwrap();
        let then = include_str!("../../../coordinator/mvm-node-core/tests/released/scripts.txt");
        let is_lost = |then: &&str| !output.lines().any(|now| is_compatible(then, now));
        assert_eq!(then.lines().filter(is_lost).collect::<Vec<_>>(), [""; 0]);
    }

    /// Runs a script that uses the Python side without an engine.
    #[track_caller]
    fn check(script: &str) {
        let folder = tempfile::tempdir().unwrap();
        write(folder.path()).unwrap();
        let output = std::process::Command::new("python3")
            .args(["-c", script])
            .env("PYTHONPATH", folder.path())
            .output()
            .unwrap();
        let problem = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{problem}");
    }

    #[test]
    fn waits_for_the_console_miss_no_line() {
        check(include_str!("../tests/console.py"));
    }

    #[test]
    fn the_debugger_steps_by_events_and_bisects() {
        check(include_str!("../tests/travel.py"));
    }

    #[test]
    fn a_script_reports_its_evidence_and_the_tests_that_it_left_out() {
        check(include_str!("../tests/endings.py"));
    }

    #[test]
    fn steps_fail_only_by_errors() {
        check(include_str!("../tests/steps.py"));
    }

    /// Returns whether signature `now` is compatible with `then`: new parameters are last and
    /// optional.
    fn is_compatible(then: &str, now: &str) -> bool {
        let Some(new) = now.strip_prefix(then.strip_suffix(')').unwrap_or(then)) else {
            return false;
        };
        let mut new = new.strip_suffix(')').unwrap_or(new).split(", ");
        let may_be_left_out =
            |parameter: &str| parameter.contains('=') || parameter.starts_with('*');
        new.next() == Some("") && new.all(may_be_left_out)
    }

    #[test]
    fn a_name_that_scripts_cannot_use_as_before_is_noticed() {
        let then = "Machine.run(self, command, timeout=DEFAULT)";
        for (now, expected) in [
            (then, true),
            (
                "Machine.run(self, command, timeout=DEFAULT, user=None)",
                true,
            ),
            (
                "Machine.run(self, command, timeout=DEFAULT, *, user)",
                false,
            ),
            ("Machine.run(self, command, timeout=DEFAULTS)", false),
            (
                "Machine.run(self, command, user=None, timeout=DEFAULT)",
                false,
            ),
            ("Machine.run(self, command)", false),
        ] {
            assert_eq!(is_compatible(then, now), expected, "{now}");
        }
        assert!(is_compatible("Machine.name", "Machine.name"));
        assert!(!is_compatible("Machine.name", "Machine.names"));
    }
}
