//! Checkpoints of formed clusters, with and without a script's preparation.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
    time::SystemTime,
};

use mvm_lab_core::{
    ensure,
    event::{Event, StartMethod},
    lab::StartBy,
    report::{self, Colours},
    runner::{self, RunOptions},
    scenario::{Outcome, Run, Scenario, ScenarioFuture},
    wait::ProbeResult,
};
use mvm_script::{ScriptTest, Workload, WorkloadFuture};
use mvm_topology::IntoTopology;
use mvm_verdict::Verdict;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::ALLOWED;

const TOPOLOGY: &str = r#"
    [machines.one]
    memory_mib = 128
    data_disk = true
    files."/etc/given" = { host = "given" }
    services.echo.command = ["sh", "-c", "mkfifo /tmp/echo; while :; do cat /tmp/echo; done"]
"#;

/// A test folder that no earlier run has seen.
struct Test {
    name: &'static str,
    folder: TempDir,
}

/// The events and the folder of a run that has passed.
struct Ran {
    events: Vec<Event>,
    folder: PathBuf,
}

/// A workload with these inputs. It returns whether it was restored.
struct Probe(&'static str);

impl Workload for Probe {
    fn run<'a>(&'a self, run: &'a Run, _arguments: Value) -> WorkloadFuture<'a> {
        Box::pin(async move { Ok(json!({ "restored": form(run, self.0).await? })) })
    }
}

async fn form(run: &Run, inputs: &str) -> Outcome<bool> {
    if run.restore_formed(inputs).await? {
        return Ok(true);
    }
    let machine = run.machine("one");
    if !machine.is_on().await {
        machine.start().await?;
    }
    let form = "test -p /tmp/echo && echo formed >> /data/log && sync";
    machine.wait_until_succeeds(form, ALLOWED).await?;
    run.keep_formed(inputs).await?;
    Ok(false)
}

fn only_form(run: &Run) -> ScenarioFuture<'_> {
    Box::pin(async move { form(run, "").await.map(drop) })
}

impl Test {
    fn new(name: &'static str, script: &str) -> Test {
        let folder = tempfile::tempdir().unwrap();
        let test = Test { name, folder };
        test.write("topology.toml", TOPOLOGY);
        test.write("test.py", script);
        test.give("first");
        test
    }

    fn write(&self, file: &str, content: &str) {
        fs::write(self.folder.path().join(file), content).unwrap();
    }

    /// Writes the host's file that the topology brings into the machine.
    fn give(&self, word: &str) {
        self.write("given", &format!("{word} {}", self.folder.path().display()));
    }

    fn run(&self, steps: for<'a> fn(&'a Run) -> ScenarioFuture<'a>) -> Ran {
        self.run_with(steps, |_| {})
    }

    fn run_with(
        &self,
        steps: for<'a> fn(&'a Run) -> ScenarioFuture<'a>,
        change: fn(&mut RunOptions),
    ) -> Ran {
        let scenario = Scenario {
            name: self.name.into(),
            about: "a test".into(),
            topology: self.folder.path().into_topology().unwrap(),
            prepare: None,
            run: Box::new(steps),
        };
        pass(&scenario, change)
    }

    fn run_script(&self, inputs: &'static str) -> Ran {
        let mut test = ScriptTest::load(self.folder.path()).unwrap();
        test.name = self.name.to_owned();
        pass(&test.scenario_with(Some(Arc::new(Probe(inputs)))), |_| {})
    }
}

fn pass(scenario: &Scenario, change: fn(&mut RunOptions)) -> Ran {
    let events = Arc::new(Mutex::new(Vec::new()));
    let heard = Arc::clone(&events);
    let runs = Path::new(env!("CARGO_TARGET_TMPDIR")).join("runs");
    let mut options = RunOptions {
        listeners: vec![
            report::terminal(std::io::stdout(), Colours::Off, None),
            Box::new(move |stamped| heard.lock().unwrap().push(stamped.event.clone())),
        ],
        ..RunOptions::new(runs, ["cargo", "test", &scenario.name])
    };
    change(&mut options);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let report = runtime.block_on(runner::run(scenario, options)).unwrap();
    assert_eq!(report.verdict(), Verdict::Passed, "{}", report.conclusion);
    let events = std::mem::take(&mut *events.lock().unwrap());
    Ran {
        events,
        folder: report.folder,
    }
}

impl Ran {
    /// What the run did with checkpoints, in words.
    fn summary(&self) -> String {
        let words = self.events.iter().filter_map(|event| match event {
            Event::Checkpointed { .. } => Some("kept"),
            Event::Restored { .. } => Some("restored"),
            Event::Warning { text } if text.contains("checkpoint") => Some("warned"),
            Event::Note { text } if text.contains("runs again") => Some("differs"),
            Event::Note { text } => text.strip_prefix("the formed cluster is not cached: "),
            _ => None,
        });
        words.collect::<Vec<_>>().join(", ")
    }

    /// The script's lines, commands and steps.
    fn log(&self) -> Vec<String> {
        let lines = self.events.iter().filter_map(|event| match event {
            Event::Log { text, .. } => Some(text.clone()),
            Event::Command { command, .. } => Some(format!("$ {command}")),
            Event::StepStarted { step } => Some(format!("begin {step}")),
            Event::StepEnded { step, .. } => Some(format!("end {step}")),
            Event::CameUp { way, .. } if *way != StartMethod::Restored => {
                Some("started".to_owned())
            }
            _ => None,
        });
        lines.collect()
    }
}

#[test]
fn a_restored_cluster_works_like_a_formed_one() {
    fn steps(run: &Run) -> ScenarioFuture<'_> {
        Box::pin(async move {
            let before = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs();
            form(run, "").await?;
            let machine = run.machine("one");
            let now: u64 = machine.succeed("date +%s").await?.trim().parse().unwrap();
            ensure!(now + 1 >= before, "the clock shows {now}, not {before}");
            machine.succeed("echo hello > /tmp/echo").await?;
            machine.execute("ping -c 1 -W 1 192.168.1.77").await?;
            machine.power_loss().await?;
            machine.start().await?;
            let found = machine
                .succeed("cat /data/log; cut -c-5 /etc/given")
                .await?;
            ensure!(found == "formed\nfirst\n", "found {found}");
            machine
                .wait_until_succeeds("test -p /tmp/echo", ALLOWED)
                .await?;
            // Only a run's first workload finds its machines as they were formed.
            ensure!(!form(run, "").await?, "restored twice");
            Ok(())
        })
    }
    let test = Test::new("formed-works", "");
    assert_eq!(test.run(steps).summary(), "kept");
    let sections = "[workload]\nkind = 'register'\nclient = 'redis'\nport = 1\ntime = '5s'\n[script]\ntimeout = '5m'";
    test.write("topology.toml", &format!("{TOPOLOGY}{sections}"));
    let ran = test.run_with(steps, |options| options.capture = true);
    assert_eq!(ran.summary(), "restored");
    let log = fs::read_to_string(ran.folder.join("one-echo.log")).unwrap();
    assert_eq!(log, "hello\n");
    let capture = fs::read(ran.folder.join("network.pcapng")).unwrap();
    assert!(capture.windows(4).any(|bytes| bytes == [192, 168, 1, 77]));
}

#[test]
#[ignore = "boots three Debian machines"]
fn debian_machines_continue_their_journals_and_survive_a_crash() {
    fn steps(run: &Run) -> ScenarioFuture<'_> {
        Box::pin(async move {
            let machine = run.machine("one");
            if !run.restore_formed("").await? {
                run.start_all().await?;
                for machine in run.machines() {
                    machine
                        .execute("systemctl is-system-running --wait")
                        .await?;
                }
                machine.succeed("echo formed > /var/formed; sync").await?;
                run.keep_formed("").await?;
            }
            run.note(format!(
                "ready after {} ms",
                run.began().elapsed().as_millis()
            ));
            machine.succeed("echo hello | systemd-cat").await?;
            let probe = || async {
                match fs::read_to_string(machine.service_log("journal")).unwrap() {
                    journal if journal.contains("hello") => ProbeResult::Done(()),
                    journal => ProbeResult::NotYet(journal),
                }
            };
            machine
                .wait_for("the journal continues", ALLOWED, probe)
                .await?;
            machine.crash().await;
            machine.start().await?;
            machine
                .succeed("grep formed /var/formed && grep first /etc/given")
                .await?;
            Ok(())
        })
    }
    let test = Test::new("formed-debian", "");
    let machines = ["one", "two", "three"].map(|name| {
        format!("[machines.{name}]\nmemory_mib = 512\nfiles.'/etc/given'.host = 'given'\n")
    });
    let topology = format!("[image]\nkind = 'debian'\n{}", machines.concat());
    test.write("topology.toml", &topology);
    for expected in ["kept", "restored", "restored"] {
        assert_eq!(test.run(steps).summary(), expected);
    }
}

#[test]
fn a_test_keeps_the_checkpoints_of_its_last_versions() {
    let test = Test::new("formed-versions", "");
    for (version, expected) in [
        ("a", "kept"),
        ("b", "kept"),
        ("a", "restored"),
        ("c", "kept"),
        ("a", "restored"),
        ("b", "kept"),
    ] {
        test.give(version);
        assert_eq!(test.run(only_form).summary(), expected, "{version}");
    }
}

#[test]
fn runs_that_start_together_form_the_cluster_once() {
    let test = Test::new("formed-together", "workload.run()");
    let runs: [&(dyn Fn() -> Ran + Sync); 2] = [&|| test.run(only_form), &|| test.run_script("")];
    for run in runs {
        let mut summaries = std::thread::scope(|scope| {
            let threads = [scope.spawn(run), scope.spawn(run)];
            threads.map(|thread| thread.join().unwrap().summary())
        });
        summaries.sort();
        assert_eq!(summaries, ["kept", "restored"]);
    }
}

#[test]
fn a_checkpoint_can_be_avoided_forgotten_and_unusable() {
    let test = Test::new("formed-unusable", "");
    assert_eq!(test.run(only_form).summary(), "kept");
    let cold = test.run_with(only_form, |options| options.start = StartBy::ColdBoot);
    assert_eq!(cold.summary(), "");
    let started_before = test.run(|run| {
        Box::pin(async move {
            run.start_all().await?;
            only_form(run).await
        })
    });
    assert_eq!(started_before.summary(), "");
    let unusable = test.run(|run| {
        Box::pin(async move {
            // The restore fails late, when the machine has the checkpoint's disk.
            let machine = run.machine("one");
            fs::create_dir(machine.service_log("echo")).unwrap();
            ensure!(!run.restore_formed("").await?, "restored");
            fs::remove_dir(machine.service_log("echo")).unwrap();
            machine.start().await?;
            machine.fail("test -e /data/log").await?;
            run.keep_formed("").await?;
            run.forget_formed("");
            Ok(())
        })
    });
    assert_eq!(unusable.summary(), "warned, kept");
    assert_eq!(test.run(only_form).summary(), "kept");
}

#[test]
fn a_script_continues_with_the_variables_of_its_restored_machines() {
    let script = r#"
import sys, time
from pathlib import Path

slept = []
sys.modules["mvm_ci_driver.preparation"]._sleep = slept.append
with subtest("prepare"):
    one.copy_from_host(Path(__file__).with_name("copied"), "/tmp/copied")
    token = one.succeed("cat /proc/sys/kernel/random/uuid | tee /tmp/token /dev/console")
    one.succeed("echo later > /dev/console")
    one.wait_for_console_text(token.strip())
    one.restart_service("echo")
    time.sleep(600)
    print("prepared")
with subtest("work"):
    restored = workload.run()["restored"]
    assert slept == ([] if restored else [600])
    assert one.succeed("cat /tmp/token") == token
one.wait_for_console_text("later", timeout=30)
print(one.succeed("cat /tmp/copied"))
"#;
    let test = Test::new("formed-script", script);
    test.write("copied", "old");
    assert_eq!(test.run_script("bank").summary(), "kept");
    assert_eq!(test.run_script("register").summary(), "kept");
    for inputs in ["register", "bank"] {
        let ran = test.run_script(inputs);
        assert_eq!(ran.summary(), "restored");
        let expected = [
            "begin work",
            "$ cat /tmp/token",
            "end work",
            "$ cat /tmp/copied",
            "old",
        ];
        let log = ran.log();
        assert_eq!(log, expected);
    }
    test.write("copied", "new");
    let ran = test.run_script("bank");
    assert_eq!(ran.summary(), "differs, kept");
    let log = ran.log();
    assert_eq!(log.iter().filter(|line| *line == "prepared").count(), 1);
    assert_eq!(log.last().unwrap(), "new");
}

#[test]
fn a_script_that_always_differs_stops_paying_for_checkpoints() {
    let script = "one.succeed(f'true {driver.out_dir}')\nworkload.run()";
    let test = Test::new("formed-differs", script);
    let why = "the script's preparation differs from run to run, for example by random values, times or paths of the run directory";
    for expected in ["kept", "differs, kept", &format!("differs, {why}"), why] {
        assert_eq!(test.run_script("").summary(), expected);
    }
}

#[test]
fn a_preparation_that_no_checkpoint_holds_is_not_cached() {
    // A module is not part of the key, so the first of these is found during a replay.
    let script = "import step\nexec(step.CODE)\nworkload.run()\nworkload.run()";
    let test = Test::new("formed-uncached", script);
    for (code, expected) in [
        ("pass", "kept"),
        (
            "(driver.out_dir / 'once').mkdir()",
            "differs, the script changes files on the host",
        ),
        ("os.system('true')", "the script runs a program on the host"),
        (
            "import threading; threading.Thread().start()",
            "the script uses threads",
        ),
        (
            "one.exec_async('true')",
            "the script runs a command in the background",
        ),
        ("one.connect(); one.crash()", "the script injects a fault"),
        (
            "one.succeed('touch /tmp/shared/file')",
            "the shared directory is in use",
        ),
    ] {
        test.write("step.py", &format!("CODE = \"{code}\""));
        assert_eq!(test.run_script("").summary(), expected, "{code}");
    }
}
