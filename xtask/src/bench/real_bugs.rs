//! `cargo xtask bench hunt --real`: the CPU time in which hunts find known bugs of released
//! programs, with and without aimed faults. `xtask/bugs` has the downloads and most of the tests.

use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::{env, fs};

use anyhow::ensure;
use serde_json::Value;

use super::watch::{self, Progress};
use super::{episodes, run};
use crate::cli::{BenchOptions, Method};
use crate::runner::Runner;
use crate::{cargo, talk};

const OWN: &str = "xtask/bugs";
const ETCD: &str = "scenarios/etcd-single";
const IDS_FELL: &[&str] = &["duplicate-id", "decreasing-id"];

struct Bug {
    /// The system, and the number of the report.
    name: &'static str,
    /// The version and its source, for `fetch.sh`.
    release: [&'static str; 2],
    test: &'static str,
    flags: &'static str,
    /// Kinds of findings, or words in the evidence of a failure.
    symptoms: &'static [&'static str],
}

const BUGS: [Bug; 7] = [
    Bug {
        name: "nats-7676",
        release: ["2.10.27", "trixie"],
        test: OWN,
        flags: "--variant nats-stream",
        symptoms: IDS_FELL,
    },
    Bug {
        name: "nats-6778",
        release: ["2.10.27", "trixie"],
        test: OWN,
        flags: "--variant nats-queue",
        symptoms: IDS_FELL,
    },
    Bug {
        name: "zookeeper-2332",
        release: ["3.8.0", "bookworm"],
        test: OWN,
        flags: "--variant zookeeper",
        symptoms: &["EOFException"],
    },
    Bug {
        name: "etcd-14370",
        release: ["3.5.1", "pypi"],
        test: ETCD,
        flags: "--variant small-batches --workload set --faults kill,power",
        symptoms: &["lost-element"],
    },
    Bug {
        name: "etcd-14685",
        release: ["3.5.1", "pypi"],
        test: ETCD,
        flags: "--variant small-batches --faults kill,defragment",
        symptoms: &["duplicate-event"],
    },
    Bug {
        name: "etcd-17780",
        release: ["3.4.23", "bookworm"],
        test: OWN,
        flags: "--variant etcd",
        symptoms: IDS_FELL,
    },
    Bug {
        name: "etcd-19179",
        release: ["3.5.16", "trixie"],
        test: ETCD,
        flags: "--variant small-batches --faults kill,compact",
        symptoms: &["lost-event"],
    },
];

pub(super) fn names() -> String {
    BUGS.map(|bug| bug.name).join("\n")
}

/// Prints a row for each hunt as it ends. Fails if a control does not pass.
pub(super) async fn hunt(
    runner: &mut Runner,
    options: &BenchOptions,
    names: &[&str],
) -> anyhow::Result<()> {
    let ours = run::program(runner, options.program.as_deref()).await?;
    let (hunt, mut is_sound) = (&options.hunt, true);
    talk::data("| bug | method | seed | result | CPU s | faults | aimed | findings |\n")?;
    talk::data("|---|---|---|---|---|---|---|---|\n")?;
    for bug in BUGS.iter().filter(|bug| names.contains(&bug.name)) {
        for &method in &hunt.methods {
            let (label, program, count) = match (method, &options.baseline) {
                (Method::Aimed, _) => ("aimed", &ours, hunt.hunts),
                (Method::Timed, _) => ("timed", &ours, hunt.hunts),
                (Method::Control, _) => ("control", &ours, 1),
                (Method::Baseline, Some(baseline)) => ("baseline", baseline, hunt.hunts),
                (Method::Baseline, None) => continue,
            };
            let bench = format!("hunt/{}-{label}", bug.name);
            let test = bug.prepare(runner, method, &bench).await?;
            let path = format!("{}/release/usr/bin:{}", test.display(), env::var("PATH")?);
            let command = |seed| {
                let mut command = watch::hunt(program, &test, seed, 1);
                command.args(bug.flags.split(' ')).env("PATH", &path);
                command
            };
            watch::warm_up(runner, command(0), &bench).await?;
            for first in (u32::from(hunt.seed)..).take(count) {
                let (mut tally, mut seed) = (Tally::default(), first);
                // Old releases have other bugs too. After one, a new seed gets the remaining time.
                let result = loop {
                    let left = f64::from(hunt.cpu_seconds) - tally.cpu;
                    let is_over = |progress: &Progress| progress.spent.cpu.total >= left;
                    let folder = run::empty_folder(&bench, &seed.to_string())?;
                    let (run, progress) =
                        watch::until(runner, &bench, command(seed), folder, is_over).await?;
                    tally.add(&progress)?;
                    let files = run.files("verdict.json");
                    let verdicts = files
                        .iter()
                        .map(|file| Ok(serde_json::from_str(&run::read(file)?)?));
                    let verdicts = verdicts.collect::<anyhow::Result<Vec<Value>>>()?;
                    if let Some(result) = bug.judge(method, &verdicts, is_over(&progress)) {
                        break result;
                    }
                    seed += 1 << u16::BITS;
                };
                is_sound &= method != Method::Control || result == "passed";
                let (
                    name,
                    Tally {
                        cpu, faults, hits, ..
                    },
                ) = (bug.name, &tally);
                let findings = tally.findings.join("; ");
                talk::data(&format!(
                    "| {name} | {label} | {first} | {result} | {cpu:.0} | {faults} | {hits} \
                     | {findings} |\n"
                ))?;
            }
        }
    }
    ensure!(is_sound, "a fixed release did not pass");
    Ok(())
}

impl Bug {
    /// Returns a copy of the test, with the method's release and settings.
    async fn prepare(
        &self,
        runner: &mut Runner,
        method: Method,
        bench: &str,
    ) -> anyhow::Result<PathBuf> {
        let system = self.name.split('-').next().unwrap_or_default();
        let [version, source] = match (method, system) {
            (Method::Control, "zookeeper") => ["fixed", "trixie"],
            (Method::Control, _) => ["fixed", "sid"],
            _ => self.release,
        };
        let own = cargo::root().join(OWN);
        let release = cargo::target().join(format!("tmp/bench/releases/{system}-{version}"));
        if !release.exists() {
            let mut fetch = cargo::in_root("sh");
            fetch.arg(own.join("fetch.sh")).arg(&release);
            fetch.args([system, version, source]);
            runner.run("download", fetch).await?;
        }
        let test = run::empty_folder(bench, self.name)?;
        symlink(release, test.join("release"))?;
        fs::copy(own.join("client.py"), test.join("client.py"))?;
        fs::write(test.join("topology.toml"), self.topology(method)?)?;
        Ok(test)
    }

    fn topology(&self, method: Method) -> anyhow::Result<String> {
        let text = run::read(&cargo::root().join(self.test).join("topology.toml"))?;
        Ok(match method == Method::Timed {
            true => text.replace("[faults]\n", "[faults]\naim = false\n"),
            false => text,
        })
    }

    /// Returns the result of a hunt from its episodes' verdicts, or `None` if it must go on.
    fn judge(&self, method: Method, verdicts: &[Value], is_over: bool) -> Option<&'static str> {
        let with_code = |code: u8| verdicts.iter().find(|it| it["exit_code"] == code);
        match (with_code(1), method == Method::Control) {
            (Some(_), true) => Some("**alarm**"),
            (Some(failure), false) if self.explains(failure) => Some("found"),
            (Some(_), false) => is_over.then_some("not found"),
            (None, _) if !is_over => Some("unknown"),
            (None, true) if with_code(3).is_some() => Some("unknown"),
            (None, true) => Some(with_code(0).map_or("unknown", |_| "passed")),
            (None, false) => Some("not found"),
        }
    }

    fn explains(&self, failure: &Value) -> bool {
        let all = |key: &str| failure[key].as_array().into_iter().flatten();
        self.symptoms.iter().any(|symptom| {
            let mut harm = all("evidence").filter(|it| it["effect"] == "failed");
            all("findings").any(|finding| finding["kind"] == *symptom && !moved_down(finding))
                || harm.any(|it| it.to_string().contains(symptom))
        })
    }
}

/// Returns whether a duplicate event is below its acknowledged offset. Then an entry was skipped,
/// as in etcd 13766, and none was applied twice.
fn moved_down(finding: &Value) -> bool {
    let mut operations = finding["operations"].as_array().into_iter().flatten();
    finding["kind"] == "duplicate-event"
        && operations.any(|it| it["result"][0] == finding["offset"])
}

#[derive(Default)]
struct Tally {
    cpu: f64,
    faults: f64,
    hits: usize,
    findings: Vec<String>,
}

impl Tally {
    fn add(&mut self, progress: &Progress) -> anyhow::Result<()> {
        self.cpu += progress.spent.cpu.total;
        self.faults += episodes::faults(progress, 0.0)?;
        let texts = progress
            .events
            .iter()
            .filter_map(|(_, event)| event["text"].as_str());
        self.hits += texts
            .filter(|text| text.starts_with("aimed fault: "))
            .count();
        let ends = progress
            .ends
            .iter()
            .filter(|(_, end)| end["verdict"] != "passed");
        let messages = ends.filter_map(|(_, end)| end["message"].as_str());
        self.findings.extend(messages.map(run::shorten));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_its_own_symptom_finds_a_bug() {
        let failed = |kind| [json!({"exit_code": 1, "findings": [{"kind": kind}]})];
        let judge = |kind| BUGS[0].judge(Method::Aimed, &failed(kind), false);
        assert_eq!(judge("duplicate-id"), Some("found"));
        assert_eq!(judge("lost-event"), None);
        let acknowledged = |at: u8| {
            json!({"findings": [
                {"kind": "duplicate-event", "offset": 9, "operations": [{"result": [at, 1]}]}
            ]})
        };
        assert!(BUGS[4].explains(&acknowledged(8)) && !BUGS[4].explains(&acknowledged(9)));
        let exit = |effect| json!({"evidence": [{"effect": effect, "details": "EOFException"}]});
        assert!(BUGS[2].explains(&exit("failed")) && !BUGS[2].explains(&exit("remark")));
    }

    #[test]
    fn a_control_passes_with_a_passed_episode_and_no_failure_in_all_of_its_time() {
        let judge = |codes: [u8; 2], is_over| {
            let verdicts = codes.map(|code| json!({"exit_code": code}));
            BUGS[0].judge(Method::Control, &verdicts, is_over).unwrap()
        };
        assert_eq!(judge([0, 130], true), "passed");
        assert_eq!(judge([0, 1], true), "**alarm**");
        assert_eq!(judge([0, 3], true), "unknown");
        assert_eq!(judge([0, 3], false), "unknown");
    }

    #[test]
    fn each_test_has_its_variant_and_can_turn_aiming_off() {
        for bug in BUGS {
            let file: Value = toml::from_str(&bug.topology(Method::Timed).unwrap()).unwrap();
            assert_eq!(file["faults"]["aim"], false);
            assert!(file["variants"][bug.flags.split(' ').nth(1).unwrap()].is_object());
        }
    }
}
