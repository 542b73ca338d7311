//! What CI systems get from this project: their files are valid, and the script of the GitHub Action does its work, here with a
//! stand-in for mvm-ci.
//!
//! New Python files are linted here too, because the linters come from the same place.

// Helpers of tests may unwrap as tests do.
#![allow(clippy::unwrap_used)]

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use expect_test::{Expect, expect};
use tempfile::TempDir;

/// From PyPI. A newer version may complain of more.
const LINTERS: [&str; 6] = [
    "check-jsonschema==0.40.0",
    "mypy==2.5.0",
    "pytest==9.2.0",
    "ruff==0.17.8",
    "ty==1.5.0",
    "zizmor==1.33.1",
];

/// Lines for a shell at the project's root.
const CHECKS: [&str; 12] = [
    "check-jsonschema --builtin-schema vendor.github-workflows .github/workflows/*.yml packaging/hunt/github.yml",
    "check-jsonschema --builtin-schema vendor.github-actions action.yml",
    // Jobs whose names begin with a dot may have any content.
    "sed 's/^[.]mvm-ci:/job:/' packaging/gitlab.yml | check-jsonschema --builtin-schema vendor.gitlab-ci --default-filetype yaml -",
    "sed 's/^[.]hunt:/job:/' packaging/hunt/gitlab.yml | check-jsonschema --builtin-schema vendor.gitlab-ci --default-filetype yaml -",
    "zizmor --offline --no-progress --quiet .github action.yml packaging/hunt/github.yml",
    // The full tier gives this template and that of Kubernetes to the real engines.
    "sh -n packaging/hunt/slurm.sh",
    // `ruff.toml` names the files that it leaves out.
    "ruff check --no-cache",
    "sh xtask/tests/nix/check-scripts.sh scenarios/simple-network/test.py scenarios/vm-cluster/test.py",
    "mypy --strict --cache-dir=/dev/null packaging lab/mvm-script/tests/public.py cli/mvm-ci-core/templates/workload",
    "mypy --strict --cache-dir=/dev/null --ignore-missing-imports cli/mvm-ci-core/templates/assertions lab/mvm-workload-core/src/commands/catalog.py",
    "for client in scenarios/*/client.py xtask/bugs/client.py cli/mvm-ci-core/templates/model lab/mvm-workload-core/src/models/custom/host.py; do mypy --strict --cache-dir=/dev/null $client || exit; done",
    "cd lab/mvm-script/python && mypy --strict --cache-dir=/dev/null --follow-imports=silent mvm_ci mvm_ci_pytest mvm_ci_driver/bisection.py mvm_ci_driver/lab.py mvm_ci_driver/timeline.py mvm_ci_driver/travel.py mvm_ci_driver/faults.py mvm_ci_driver/preparation.py mvm_ci_driver/simulation.py mvm_ci_driver/workload.py",
];

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .unwrap()
        .to_path_buf()
}

fn told(output: &Output) -> String {
    let [out, err] = [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text));
    format!("{out}{err}")
}

/// The folder of the linters, which are installed once; or why they cannot be.
fn linters() -> Result<PathBuf, String> {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join("linters");
    let installed = folder.join("installed.txt");
    let wanted = LINTERS.join("\n");
    if fs::read_to_string(&installed).is_ok_and(|text| text == wanted) {
        return Ok(folder.join("bin"));
    }
    let run = |program: &str, arguments: &[&str]| {
        let output = Command::new(program).args(arguments).output();
        let output = output.map_err(|error| format!("{program}: {error}"))?;
        match output.status.success() {
            true => Ok(()),
            false => Err(told(&output).trim().replace('\n', "; ")),
        }
    };
    // Debian's Python has no pip for new environments; the host's own pip can install into them.
    let environment = ["-m", "venv", "--without-pip", "--clear"];
    let place = folder.to_str().unwrap();
    run("python3", &[&environment[..], &[place]].concat())?;
    let python = folder.join("bin/python3");
    let install = ["--python", python.to_str().unwrap(), "install"];
    let options = ["--quiet", "--no-compile", "--retries=1", "--timeout=20"];
    run("pip3", &[&install[..], &options, &LINTERS].concat())?;
    fs::write(installed, wanted).unwrap();
    Ok(folder.join("bin"))
}

#[test]
fn workflows_and_new_python_files_are_clean() {
    let linters = match linters() {
        Ok(folder) => folder,
        Err(reason) => {
            println!("skipped: the linters cannot be installed: {reason}");
            return;
        }
    };
    let path = format!("{}:{}", linters.display(), std::env::var("PATH").unwrap());
    let mut complaints = String::new();
    for check in CHECKS {
        let mut shell = Command::new("sh");
        shell
            .args(["-c", check])
            .current_dir(root())
            .env("PATH", &path);
        let output = shell.output().unwrap();
        if !output.status.success() {
            complaints += &format!("{check}\n{}\n", told(&output));
        }
    }
    assert!(complaints.is_empty(), "{complaints}");
}

/// Runs a script in an empty directory, and returns its output. `$0` is the project's root.
#[track_caller]
fn shell(script: &str) -> String {
    let directory = tempfile::tempdir().unwrap();
    let mut command = Command::new("sh");
    command.args(["-ec", script]).arg(root());
    // Without the user's configuration of git, and the repository of a hook.
    command
        .env_clear()
        .env("PATH", std::env::var("PATH").unwrap());
    let output = command.current_dir(&directory).output().unwrap();
    assert!(output.status.success(), "{}", told(&output));
    told(&output)
}

#[test]
fn a_patch_of_an_older_version_is_not_the_latest_and_moves_no_tag_back() {
    let script = r#"
        gh() {
            case $3 in
            PATCH) git show-ref -q "${4#*/git/}" && git update-ref "${4#*/git/}" "${6#sha=}" ;;
            POST) git update-ref "${6#ref=}" "${8#sha=}" ;;
            *) printf '%s %s %s: ' "$3" "$4" "$5" ;;
            esac
        }
        tag() { git commit -q --allow-empty -m "$1"; git tag -a -m "$1" "$1"; }
        git init -q
        git config user.name a
        git config user.email a@example.org
        # Its release failed.
        tag v0.99.0
        GH_REPO=a/b
        for GITHUB_REF_NAME in v0.9.0 v0.10.0 v0.9.1 v1.0.0 v0.10.1; do
            tag $GITHUB_REF_NAME
            (. "$0/.github/publish.sh")
            git tag --list 'v?' --format '%(refname:short)=%(subject)' | xargs
        done"#;
    expect![[r#"
        v0.9.0 --draft=false --latest=true: v0=v0.9.0
        v0.10.0 --draft=false --latest=true: v0=v0.10.0
        v0.9.1 --draft=false --latest=false: v0=v0.10.0
        v1.0.0 --draft=false --latest=true: v0=v0.10.0 v1=v1.0.0
        v0.10.1 --draft=false --latest=false: v0=v0.10.1 v1=v1.0.0
    "#]]
    .assert_eq(&shell(script));
}

#[test]
fn a_rule_opens_kvm_where_udev_runs() {
    let script = r#"
        udevadm() { echo "udevadm $*"; }
        open_kvm() (. "$0/packaging/action/open-kvm.sh")
        open_kvm .
        install -D -m 600 /dev/null dev/kvm
        open_kvm .
        stat -c %a dev/kvm
        install -D /dev/null run/udev/control
        open_kvm .
        cat run/udev/rules.d/*.rules"#;
    expect![[r#"
        666
        udevadm control --reload-rules
        udevadm trigger --name-match=kvm --settle
        KERNEL=="kvm", MODE="0666"
    "#]]
    .assert_eq(&shell(script));
}

#[test]
fn the_parts_get_the_programs_of_the_build_and_no_libraries() {
    let script = r#"
        mkdir -p target/debug/deps target/tests target/tmp/old
        (cd target/debug && touch mvm-ci xtask deps/test-1 deps/library.rlib)
        printf '{"executable":%s}\n' null "\"$PWD/target/debug/deps/test-1\"" >target/tests/programs.json
        sh "$0/.github/pack-programs.sh"
        tar --list --file programs.tar"#;
    expect![[r#"
        target/debug/deps/test-1
        target/debug/mvm-ci
        target/debug/xtask
        target/tests/programs.json
        target/tmp/
    "#]]
    .assert_eq(&shell(script));
}

/// What a runner of GitHub has: a folder with a checkout, and files by which steps tell it something.
struct Runner(TempDir);

const FILES: [&str; 4] = [
    "GITHUB_ENV",
    "GITHUB_OUTPUT",
    "GITHUB_PATH",
    "GITHUB_STEP_SUMMARY",
];

impl Runner {
    fn new() -> Runner {
        let runner = Runner(tempfile::tempdir().unwrap());
        for test in ["passes", "fails", "unknown", "remarks", "excused"] {
            let folder = runner.path("checkout/scenarios").join(test);
            fs::create_dir_all(&folder).unwrap();
            fs::write(folder.join("test.py"), "").unwrap();
        }
        runner
    }

    fn path(&self, inside: &str) -> PathBuf {
        self.0.path().join(inside)
    }

    /// Runs a step of the action, and returns its log and what it wrote to the runner's files, without what is random.
    fn step(&self, step: &str, inputs: &[(&str, &str)]) -> String {
        let path = std::env::var("PATH").unwrap();
        let mut command = Command::new("python3");
        command
            .arg(root().join("packaging/action/run.py"))
            .arg(step)
            .current_dir(self.path("checkout"))
            .env("PATH", format!("{}:{path}", stand_ins().display()))
            .env("GITHUB_WORKSPACE", self.path("checkout"))
            .env("RUNNER_TEMP", self.0.path())
            .env("MVM_CI_CACHE", self.path("cache"))
            .env_remove("MVM_CI_CACHE_GIB")
            .envs(inputs.iter().copied());
        for file in FILES {
            fs::write(self.path(file), "").unwrap();
            command.env(file, self.path(file));
        }
        let output = command.output().unwrap();
        let mut text = format!("{}{}\n", told(&output), output.status);
        for file in FILES {
            let written = fs::read_to_string(self.path(file)).unwrap();
            if !written.is_empty() {
                text += &format!("--- {file}\n{written}");
            }
        }
        if let Some((_, after)) = text.split_once("::stop-commands::") {
            let resume = after.lines().next().unwrap().to_owned();
            text = text.replace(&resume, "RESUME");
        }
        for entry in fs::read_dir(self.0.path()).unwrap() {
            let name = entry.unwrap().file_name().into_string().unwrap();
            if name.starts_with("mvm-ci-runs-") {
                text = text.replace(&name, "RUNS");
            }
        }
        text.replace(self.0.path().to_str().unwrap(), "TEMP")
    }
}

/// Programs that are found before the host's.
fn stand_ins() -> PathBuf {
    root().join("xtask/tests/action")
}

/// Runs tests with the stand-in for mvm-ci.
fn run_tests(tests: &str) -> String {
    let runner = Runner::new();
    fs::create_dir_all(runner.path("mvm-ci/bin")).unwrap();
    symlink(stand_ins().join("mvm-ci"), runner.path("mvm-ci/bin/mvm-ci")).unwrap();
    runner.step("test", &[("INPUT_TESTS", tests)])
}

#[track_caller]
fn check_tests(tests: &str, expected: Expect) {
    expected.assert_eq(&run_tests(tests));
}

#[test]
fn the_summary_and_the_annotations_have_the_whole_conclusion() {
    let passed = run_tests("scenarios/remarks");
    assert!(!passed.contains("failures="), "{passed}");
    let text = passed + &run_tests("scenarios/excused");
    for expected in [
        "::notice title=remarks%3A a look::passed; <db> exited [exit]\n",
        "| remarks | passed, with remarks |",
        "<pre>passed; &lt;db&gt; exited [exit]</pre>",
        "(unknown)::unknown: db crashed%0Abut it had no memory\n",
        "| excused | unknown: a look (crash) |",
    ] {
        assert!(text.contains(expected), "no {expected:?} in\n{text}");
    }
}

#[test]
fn a_test_that_passes_is_in_the_summary() {
    check_tests(
        "scenarios/p*",
        expect![[r#"
        ::stop-commands::RESUME
        ::error::from a machine

        ::RESUME::
        exit status: 0
        --- GITHUB_OUTPUT
        exit-code=0
        junit=TEMP/RUNS/junit.xml
        --- GITHUB_STEP_SUMMARY
        ### mvm-ci: 1 of 1 passed

        | test | result | time |
        |---|---|---|
        | passes | passed | 2.0 s |

        The machines ran with KVM: a probe guest booted in 0.4 s.
    "#]],
    );
}

#[test]
fn a_failure_is_shown_at_its_line_and_its_run_folder_kept() {
    check_tests(
        "scenarios/fails",
        expect![[r#"
        ::stop-commands::RESUME
        ::error::from a machine

        ::RESUME::
        ::error file=scenarios/fails/test.py,line=3,title=fails%3A a look (failed)::Failed: 1 < 2
        exit status: 1
        --- GITHUB_OUTPUT
        exit-code=1
        junit=TEMP/RUNS/junit.xml
        failures=TEMP/RUNS/RUNS.tar.gz
        --- GITHUB_STEP_SUMMARY
        ### mvm-ci: 0 of 1 passed

        | test | result | time |
        |---|---|---|
        | fails | failed: a look | 2.0 s |

        <details><summary>fails: a look</summary>

        <pre>Traceback:
          File "TEMP/checkout/scenarios/fails/test.py", line 3, in look
        Failed: 1 &lt; 2</pre>
        </details>

        To repeat a run with the same random choices:

        <pre>mvm-ci test scenarios/fails</pre>

        The run directories are in the artifact `RUNS.tar.gz`.

        The machines ran with KVM: a probe guest booted in 0.4 s.
    "#]],
    );
}

#[test]
fn an_unknown_end_is_not_a_failure_of_the_test() {
    check_tests(
        "scenarios/unknown",
        expect![[r#"
        ::stop-commands::RESUME
        ::error::from a machine

        ::RESUME::
        ::error title=unknown%3A a look (unknown)::MachineError: one did not boot
        exit status: 3
        --- GITHUB_OUTPUT
        exit-code=3
        junit=TEMP/RUNS/junit.xml
        failures=TEMP/RUNS/RUNS.tar.gz
        --- GITHUB_STEP_SUMMARY
        ### mvm-ci: 0 of 1 passed

        Unknown: the test could not decide whether the system under test is correct.

        | test | result | time |
        |---|---|---|
        | unknown | unknown: a look | 2.0 s |

        <details><summary>unknown: a look</summary>

        <pre>MachineError: one did not boot</pre>
        </details>

        To repeat a run with the same random choices:

        <pre>mvm-ci test scenarios/unknown</pre>

        The run directories are in the artifact `RUNS.tar.gz`.

        The machines ran with KVM: a probe guest booted in 0.4 s.
    "#]],
    );
}

#[test]
fn a_test_that_is_not_there_is_an_error() {
    check_tests(
        "scenarios/none",
        expect![[r#"
        ::stop-commands::RESUME
        mvm-ci: could not find scenarios/none

        ::RESUME::
        ::error title=mvm-ci::could not find scenarios/none
        exit status: 2
        --- GITHUB_OUTPUT
        exit-code=2
        junit=TEMP/RUNS/junit.xml
        --- GITHUB_STEP_SUMMARY
        ### mvm-ci: no test ran

        could not find scenarios/none
    "#]],
    );
}

/// Returns an output of a step.
fn output(runner: &Runner, name: &str) -> String {
    let text = fs::read_to_string(runner.path("GITHUB_OUTPUT")).unwrap();
    let mut outputs = text.lines().filter_map(|line| line.split_once('='));
    outputs.find(|(key, _)| *key == name).unwrap().1.to_owned()
}

#[test]
fn the_merge_gets_the_shards_that_passed_and_those_that_failed() {
    let runner = Runner::new();
    let program = stand_ins().join("mvm-ci");
    let merge = [
        ("GITHUB_RUN_ID", "7"),
        ("INPUT_MERGE", "true"),
        ("INPUT_PROGRAM", program.to_str().unwrap()),
    ];
    let text = runner.step("install", &merge);
    assert!(!text.contains("apt-get"), "{text}");
    assert_eq!(output(&runner, "shard-pattern"), "mvm-ci-hunt.shard-*");
    let downloads = PathBuf::from(output(&runner, "downloads"));
    let text = runner.step("test", &merge);
    assert!(text.contains("exit status: 3\n"), "{text}");

    for (test, shard, artifact) in [
        ("scenarios/passes", "auto", "mvm-ci-hunt.shard-1-of-2"),
        (
            "scenarios/fails",
            "2/2",
            "mvm-ci-hunt.shard-2-of-2-failed-1",
        ),
    ] {
        let inputs = [
            ("GITHUB_RUN_ID", "7"),
            ("GITHUB_RUN_ATTEMPT", "1"),
            ("INPUT_SHARD", shard),
            ("INPUT_TESTS", test),
            ("MATRIX_INDEX", "0"),
            ("MATRIX_TOTAL", "2"),
        ];
        let text = runner.step("test", &inputs);
        assert!(text.contains("The machines ran with KVM"), "{text}");
        assert_eq!(output(&runner, "hunt-artifact"), artifact);
        let archive = PathBuf::from(output(&runner, "hunt-archive"));
        let directory = downloads.join(artifact);
        fs::create_dir_all(&directory).unwrap();
        fs::copy(&archive, directory.join(archive.file_name().unwrap())).unwrap();
    }
    let text = runner.step("test", &merge);
    for expected in [
        "merge --hunt-id 7-hunt\n--shard 1/2 --hunt-id 7-hunt\n--shard 2/2 --hunt-id 7-hunt\n",
        "exit status: 1\n",
        "hunt-artifact=mvm-ci-hunt.merge\n",
    ] {
        assert!(text.contains(expected), "no {expected:?} in\n{text}");
    }
}

#[test]
fn a_failure_is_packed_only_if_that_was_asked_for() {
    let runner = Runner::new();
    fs::create_dir_all(runner.path("mvm-ci/bin")).unwrap();
    symlink(stand_ins().join("mvm-ci"), runner.path("mvm-ci/bin/mvm-ci")).unwrap();
    for pack in ["", "true"] {
        let inputs = [
            ("INPUT_TESTS", "scenarios/fails"),
            ("INPUT_PACK", pack),
            ("CACHE_PREFIX", "mvm-ci-"),
        ];
        runner.step("test", &inputs);
        let files = shell(&format!("tar -tf '{}'", output(&runner, "failures")));
        assert_eq!(files.contains("fails-1/run.mvmpack"), pack == "true");
    }
}

#[test]
fn bad_inputs_of_a_hunt_are_refused_before_the_installation() {
    for (inputs, complaint) in [
        ("INPUT_MERGE=yes", "must be true or false"),
        ("INPUT_MERGE=true INPUT_TESTS=a", "a step of its own"),
        ("INPUT_MERGE=true INPUT_HUNT=a.b", "only letters"),
        ("INPUT_ARGUMENTS=--shard=1/2", "use the inputs"),
        ("INPUT_HUNT=a", "needs `shard` or `merge`"),
        ("INPUT_SHARD=auto", "needs `tests`"),
        ("INPUT_SHARD=2 INPUT_TESTS=a", "must be auto or I/N"),
    ] {
        let inputs = inputs.split(' ').filter_map(|input| input.split_once('='));
        let inputs: Vec<_> = inputs.chain([("INPUT_PROGRAM", "absent")]).collect();
        let text = Runner::new().step("install", &inputs);
        assert!(text.contains(complaint), "{text}");
        assert!(text.ends_with("exit status: 1\n"), "{text}");
    }
}

#[test]
fn a_release_is_installed_if_its_checksum_is_right() {
    let runner = Runner::new();
    let version = env!("CARGO_PKG_VERSION");
    let release = runner.path(&format!("server/OWNER/mvm-ci/releases/download/v{version}"));
    fs::create_dir_all(&release).unwrap();
    // As `cargo xtask package` packs it.
    let tree = format!("mvm-ci-{version}-{}-linux", std::env::consts::ARCH);
    let archive = format!("{tree}.tar.gz");
    let pack = r#"
        mkdir -p "$1/bin"
        cp "$2/mvm-ci" "$1/bin/"
        tar --create --gzip --file "$0" "$1"
        sha256sum "$0" >SHA256SUMS"#;
    let mut command = Command::new("sh");
    command
        .args(["-ec", pack, &archive, &tree])
        .arg(stand_ins());
    assert!(command.current_dir(release).status().unwrap().success());

    let server = format!("file://{}", runner.path("server").display());
    let mut inputs = vec![
        ("GITHUB_SERVER_URL", server.as_str()),
        ("INPUT_REPOSITORY", "OWNER/mvm-ci"),
    ];
    let text = runner.step("install", &inputs);
    for expected in [
        "apt-get is asked to install --yes --no-install-recommends",
        " debian-archive-keyring mmdebstrap qemu-system-x86 uidmap\n",
        "QEMU  ok\n",
        "exit status: 0\n",
        "--- GITHUB_ENV\nMVM_CI_CACHE=TEMP/cache\nMVM_CI_CACHE_GIB=3\n",
        "--- GITHUB_OUTPUT\ncache=TEMP/cache\ncache-prefix=mvm-ci-",
        "--- GITHUB_PATH\nTEMP/mvm-ci/bin\n",
    ] {
        assert!(text.contains(expected), "no {expected:?} in\n{text}");
    }

    let home = runner.path("home").display().to_string();
    for (named, cache) in [("a", "TEMP/checkout/a"), ("~/a", "TEMP/home/a")] {
        let more = [("MVM_CI_CACHE", named), ("HOME", home.as_str())];
        let text = runner.step("install", &[&inputs[..], &more].concat());
        let expected = format!("--- GITHUB_OUTPUT\ncache={cache}\n");
        assert!(text.contains(&expected), "no {expected:?} in\n{text}");
    }

    for (input, path, context) in [
        ("OWNER/mvm-ci", "/w/_actions/fork/mvm-ci/v0", "fork/mvm-ci"),
        ("", "/w/_actions/OWNER/mvm-ci/fix/a", "outer/action"),
        ("", "/w/mvm-ci/mvm-ci", "OWNER/mvm-ci"),
    ] {
        let more = [
            ("INPUT_REPOSITORY", input),
            ("GITHUB_ACTION_PATH", path),
            ("CONTEXT_REPOSITORY", context),
        ];
        let text = runner.step("install", &[&inputs[..], &more].concat());
        assert!(text.contains("exit status: 0\n"), "{path}: {text}");
    }

    inputs.push(("INPUT_SHA256", "1234"));
    let text = runner.step("install", &inputs);
    let refused = format!("::error title=mvm-ci::{archive} has the SHA-256 checksum ");
    assert!(text.contains(&refused), "{text}");
    assert!(text.contains("exit status: 1\n"), "{text}");
}
