//! The files that a workload leaves in the run folder. `workload.json` records the run for the
//! report, `mvm-ci replay` and `mvm-ci shrink`.
//!
//! Version 2 only adds keys, fault names and workloads to version 1, so one type reads both.

use std::{collections::BTreeMap, io, path::Path, time::Duration};

use mvm_check_core::checkers::{Level, Settings, Validity};
use mvm_lab_core::{
    client_setup::ClientSetup,
    container::images,
    fault::NemesisKind,
    observe::{Incident, IncidentKind},
};
use mvm_property::{PROPERTIES_FILE, Properties, Status};
use mvm_text::counted;
use mvm_topology::{ClientPlan, Selection, WorkloadKind};
use mvm_verdict::{Code, Conclusion, Effect, Evidence};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{
    coverage::Coverage,
    faults::{Action, FaultLayer, PlannedFault, Target},
    generator::Mix,
    load::Dequeues,
    models::Model,
    spec::{Request, Source, Spec},
    totals::RunTotals,
};

/// The name of the file with a run's schedule and results.
pub const RECORD_FILE: &str = "workload.json";
/// The name of the file with the clients' history.
pub const HISTORY_FILE: &str = "history.jsonl";
const VERDICT: &str = "verdict.json";
/// The version of new records.
pub const VERSION: u32 = 2;
/// The terminal shows at most this many findings of one kind.
const FINDINGS_SHOWN: usize = 3;

/// The content of `workload.json`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Record {
    /// The version of the format.
    pub version: u32,
    /// The path of the test.
    pub test: String,
    /// The command line's additions to the test's topology.
    #[serde(default, skip_serializing_if = "is_default")]
    pub selection: Selection,
    /// The digests of its container images, which the run folder has in a file of their own.
    #[serde(skip)]
    pub digests: BTreeMap<String, String>,
    /// The run's seed.
    pub seed: u64,
    /// The number that chose the template and the test commands, unless the seed did.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub turn: Option<u64>,
    /// The seed of the SDKs' random numbers during the set-up of test commands.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub setup_seed: Option<u64>,
    /// The workload.
    pub kind: WorkloadKind,
    /// The name of the level that the history is checked for. Older records lack it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consistency: Option<String>,
    /// Whether an element may be delivered more than once.
    #[serde(default)]
    pub at_least_once: bool,
    /// The dequeues of a queue workload before its final reads.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dequeues: Option<Dequeues>,
    /// The variation of the clients' work.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mix: Option<Mix>,
    /// The number of clients.
    pub clients: u16,
    /// How a client program is started on the host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_setup: Option<ClientSetup>,
    /// The duration of the fault phase, on the schedule's clock.
    pub time_ms: u64,
    /// Whether the run continues after a violation.
    #[serde(default)]
    pub keep_going: bool,
    /// The fault that replaced the leader before the schedule began.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader_change: Option<NemesisKind>,
    /// The leader when the schedule began.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_leader: Option<String>,
    /// The faults that happened.
    pub faults: Vec<PlannedFault>,
    /// The totals, once the run has ended.
    pub exercised: Option<RunTotals>,
    /// The counts by kind, once the run has ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub coverage: Option<Coverage>,
    /// The kind of violation, if there was one.
    pub broken: Option<ViolationKind>,
    /// The code of that violation, if it is one only because the topology denies it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub denied: Option<Code>,
    /// The violated property that `replay` and `shrink` look for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub property: Option<String>,
    /// All violated properties, with known failures, from the run directory's file of properties.
    #[serde(skip)]
    pub violated: Vec<String>,
    /// The number of acknowledged writes that the final reads miss.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost: Option<u64>,
    /// The services and machines that ended by themselves, and forbidden log lines.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub exits: Vec<Incident>,
    /// The start and end of each of `faults` on the run's clock, once the run has ended.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub spans_ms: Vec<[u64; 2]>,
}

/// The kind of a violation. A smaller schedule must fail in the same way.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ViolationKind {
    /// No correct system produces the history, or what `setup` created is gone.
    Safety,
    /// The system or one of its members did not recover after the faults.
    Liveness,
    /// A service ended by a crash signal or a panic.
    Crash,
    /// A service exited with an error, or something else happened that the topology denies.
    Exit,
    /// A machine logged a line that the topology forbids.
    ForbiddenLog,
    /// A property was violated.
    Property,
}

impl ViolationKind {
    /// Returns the kind of a workload's violation, given that this evidence has failed the run.
    pub fn of(evidence: &Evidence) -> Option<ViolationKind> {
        match evidence.code {
            Code::LostData | Code::Anomaly | Code::StreamGap => Some(ViolationKind::Safety),
            Code::NoRecovery | Code::MemberDown => Some(ViolationKind::Liveness),
            Code::Property => Some(ViolationKind::Property),
            Code::Crash | Code::ExpectedCrash => Some(ViolationKind::Crash),
            Code::ForbiddenLog => Some(ViolationKind::ForbiddenLog),
            other => other.is_configurable().then_some(ViolationKind::Exit),
        }
    }

    const fn incident(self) -> Option<IncidentKind> {
        match self {
            ViolationKind::Crash => Some(IncidentKind::Crash),
            ViolationKind::Exit => Some(IncidentKind::Exit),
            ViolationKind::ForbiddenLog => Some(IncidentKind::ForbiddenLog),
            ViolationKind::Safety | ViolationKind::Liveness | ViolationKind::Property => None,
        }
    }
}

/// The reason why the record of a run cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum RecordError {
    /// There is no such file, or it cannot be read.
    #[error(
        "could not read {path}: {source}; only runs of a workload that got as far as its faults have this file", path = mvm_text::quoted(path.display()))]
    Read {
        /// The path of the file.
        path: std::path::PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// The file is malformed, or of an unsupported version.
    #[error("could not read {path}: {why}", path = mvm_text::quoted(path.display()))]
    Form {
        /// The path of the file.
        path: std::path::PathBuf,
        /// The description of the problem.
        why: String,
    },
}

fn is_default(selection: &Selection) -> bool {
    *selection == Selection::default()
}

/// The part that all versions share.
#[derive(Deserialize)]
struct Versioned {
    version: u32,
}

impl Record {
    /// Returns the record of a run before its first fault.
    pub(crate) fn new(spec: &Spec, seed: u64) -> Record {
        let section = &spec.section;
        Record {
            version: VERSION,
            test: spec.request.test.clone(),
            selection: spec.request.selection.clone(),
            digests: BTreeMap::new(),
            seed,
            turn: spec.request.turn,
            setup_seed: spec.request.setup_seed,
            kind: section.kind(),
            consistency: spec.settings().map(|settings| settings.level.to_string()),
            at_least_once: section.client().is_some_and(|client| client.at_least_once),
            clients: spec.clients,
            client_setup: section.client().and_then(|client| {
                let ClientPlan::Program(words) = &client.client else {
                    return None;
                };
                let mut setup = ClientSetup::current(words, &client.folder);
                setup.adopt(spec.request.client_setup.as_ref());
                Some(setup)
            }),
            time_ms: u64::try_from(section.time.as_millis()).unwrap_or(u64::MAX),
            keep_going: spec.request.keep_going,
            leader_change: None,
            first_leader: None,
            faults: Vec::new(),
            exercised: None,
            coverage: None,
            broken: None,
            denied: None,
            dequeues: None,
            mix: None,
            property: None,
            violated: Vec::new(),
            lost: None,
            exits: Vec::new(),
            spans_ms: Vec::new(),
        }
    }

    /// Notes the violation that `replay` and `shrink` look for.
    pub(crate) fn conclude(&mut self, conclusion: &Conclusion) {
        let failures = conclusion
            .findings()
            .iter()
            .filter(|it| it.effect == Effect::Failed);
        let mut failures = failures.map(|finding| &finding.evidence);
        // An exit is more often the cause of a failed recovery than its consequence.
        let cause = failures
            .clone()
            .min_by_key(|it| matches!(ViolationKind::of(it), None | Some(ViolationKind::Liveness)));
        self.broken = cause.and_then(ViolationKind::of);
        self.denied = cause.map(|it| it.code).filter(|code| !code.is_harm());
        let property = failures.find(|it| it.code == Code::Property);
        self.property = property.and_then(|it| it.subject.clone());
        self.lost = self.lost.filter(|_| self.broken.is_some());
    }

    /// Reads the file of a run folder.
    ///
    /// # Errors
    ///
    /// If there is none, or one of a later version.
    pub fn read(folder: &Path) -> Result<Record, RecordError> {
        let path = folder.join(RECORD_FILE);
        let record = match std::fs::read(&path) {
            Ok(text) => Record::parse(&text).map_err(|why| RecordError::Form { path, why })?,
            Err(source) => return Err(RecordError::Read { path, source }),
        };
        let digests = images::read_digests(folder).map_err(|error| RecordError::Form {
            path: folder.join(images::DIGESTS),
            why: error.to_string(),
        })?;
        Ok(Record { digests, ..record }.with_properties(&read_properties(folder)?))
    }

    /// A violation may arrive after the workload's end. A known failure is looked for only if
    /// nothing else failed.
    fn with_properties(mut self, properties: &Properties) -> Record {
        let known = properties
            .with_status(Status::KnownFailure)
            .min_by_key(|property| property.violation().map(|example| example.at_ms))
            .filter(|_| self.broken.is_none());
        let first = properties.first_violated().or(known);
        self.property = self
            .property
            .or(first.map(|property| property.name.clone()));
        let violated = properties
            .iter()
            .filter(|property| property.violation().is_some());
        self.violated = violated.map(|property| property.name.clone()).collect();
        self
    }

    /// Returns whether the run has a failure to reproduce, which may be a known one.
    pub const fn has_failure(&self) -> bool {
        self.broken.is_some() || self.property.is_some()
    }

    /// Makes the run in `folder` look for this run's property, if it has violated that too.
    ///
    /// # Errors
    ///
    /// If its record cannot be written.
    pub fn pass_property_to(&self, folder: &Path) -> io::Result<()> {
        match Record::read(folder) {
            Ok(mut later) if self.property.is_some() && later.fails_like(self) => {
                later.property.clone_from(&self.property);
                later.write(folder)
            }
            _ => Ok(()),
        }
    }

    /// Returns how the run checked its history, if the record has that.
    pub fn settings(&self) -> Option<Settings> {
        let level = Level::named(self.consistency.as_deref()?).ok()?;
        Some(Model::of(self.kind.model()?).settings(level, self.at_least_once))
    }

    /// Returns whether this run has the violation of `original`. An incident must be of the same
    /// service or pattern, on any machine, and counts even if this run has an anomaly too.
    pub fn fails_like(&self, original: &Record) -> bool {
        if let Some(property) = &original.property {
            return self.violated.contains(property);
        }
        let kind = original.broken.and_then(ViolationKind::incident);
        let is_cause = |exit: &&Incident| exit.fails && Some(exit.kind) == kind;
        let Some(cause) = original.exits.iter().find(is_cause) else {
            return (self.broken, self.denied) == (original.broken, original.denied);
        };
        self.exits.iter().filter(is_cause).any(|exit| {
            exit.service == cause.service
                && (exit.kind != IncidentKind::ForbiddenLog || exit.status == cause.status)
        })
    }

    /// Returns the request for a run with the same faults and clients.
    pub fn request(&self) -> Request {
        Request {
            selection: Selection {
                kind: Some(self.kind),
                ..self.selection.clone()
            },
            kind: Some(self.kind),
            time: Some(Duration::from_millis(self.time_ms)),
            clients: Some(self.clients),
            turn: self.turn,
            setup_seed: self.setup_seed,
            dequeues: self.dequeues,
            mix: self.mix.clone(),
            // Another failure must not end the faults before the property is violated.
            keep_going: self.keep_going || self.property.is_some(),
            until_property: self.property.clone(),
            source: Source::Replay {
                faults: self.faults.clone(),
                leader_change: self.leader_change,
            },
            ..Request::default()
        }
    }

    /// Returns the change of the leader as a fault of a schedule.
    pub fn leader_fault(&self) -> Option<PlannedFault> {
        let (action, leader) = (
            Action::taking_out(self.leader_change?),
            self.first_leader.clone()?,
        );
        Some(PlannedFault {
            lasts_ms: 100,
            leader: Some(leader.clone()),
            until_failover: true,
            ..PlannedFault::new(action, Target::Leader, vec![leader])
        })
    }

    /// Returns a fault of `planned` that this run lacks. Most faults of each kind must have
    /// happened, and most of those for the leader must have hit it.
    pub fn missed_fault(&self, planned: &Record) -> Option<PlannedFault> {
        // Damage stays on its machine, and during an outage any machine may lead.
        let can_aim = |fault: &PlannedFault| {
            let earlier = planned.faults.iter().take_while(|it| *it != fault);
            let mut in_force = earlier.filter(|it| it.end_ms() > fault.at_ms);
            fault.target == Target::Leader
                && !fault.action.damages()
                && in_force.all(|it| it.action.layer() == FaultLayer::Degradation)
        };
        let missed = planned.faults.iter().find(|fault| {
            let (kind, aims) = (fault.action.kind(), can_aim(fault));
            let is_alike = |it: &&PlannedFault| {
                it.action.kind() == kind && (!aims || it.target == Target::Leader)
            };
            let wanted = planned.faults.iter().filter(is_alike);
            let wanted = wanted.filter(|it| !aims || can_aim(it)).count();
            let mut left_out = self.coverage.iter().flat_map(|it| &it.left_out);
            2 * self.faults.iter().filter(is_alike).count() <= wanted
                || left_out.any(|it| it.kind == kind)
        });
        let change = planned
            .leader_fault()
            .filter(|_| self.leader_change.is_none());
        // A fix may move a window, so any point of the same activity will do.
        let hit = |it: &PlannedFault| it.aimed_hit().and(it.aims_during());
        let is_untried = |during| {
            !self.faults.iter().any(|it| hit(it) == Some(during))
                && !self
                    .coverage
                    .iter()
                    .any(|it| it.points.has_no_calls(during))
        };
        let unaimed = planned
            .faults
            .iter()
            .find(|it| hit(it).is_some_and(is_untried));
        change.or(missed.or(unaimed).cloned())
    }

    /// Parses the content of [`RECORD_FILE`].
    ///
    /// # Errors
    ///
    /// If it is malformed, or of a later version.
    pub fn parse(text: &[u8]) -> Result<Record, String> {
        let Versioned { version } =
            serde_json::from_slice(text).map_err(|error| error.to_string())?;
        if !(1..=VERSION).contains(&version) {
            return Err(format!(
                "it has version {version}, and this program reads 1 to {VERSION}"
            ));
        }
        let mut record: Record = serde_json::from_slice(text).map_err(|error| error.to_string())?;
        for fault in &mut record.faults {
            let first = fault.machines.first().ok_or("a fault has no machines")?;
            // Version 1 knows the leader only from the target.
            if fault.target == Target::Leader {
                fault.leader = Some(first.clone());
            }
        }
        // Version 1 has them in the order in which their injection ended.
        record.faults.sort_by_key(|fault| fault.at_ms);
        Ok(record)
    }

    pub(crate) fn write(&self, folder: &Path) -> io::Result<()> {
        let text = serde_json::to_vec_pretty(self).map_err(io::Error::other)?;
        // A reader never finds half of it.
        let part = folder.join(format!("{RECORD_FILE}.part"));
        std::fs::write(&part, text)?;
        std::fs::rename(part, folder.join(RECORD_FILE))
    }
}

/// Reads the properties of a run that has ended. A run without any has no such file.
///
/// # Errors
///
/// If the file is unreadable or malformed.
pub fn read_properties(folder: &Path) -> Result<Properties, RecordError> {
    let path = folder.join(PROPERTIES_FILE);
    let read = match std::fs::read(&path) {
        Ok(text) => serde_json::from_slice(&text).map_err(|error| error.to_string()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Properties::default()),
        Err(error) => Err(error.to_string()),
    };
    read.map_err(|why| RecordError::Form { path, why })
}

/// Returns whether the history of a run was valid, regardless of its script's verdict.
pub fn was_valid(folder: &Path) -> bool {
    let document = std::fs::read(folder.join(VERDICT)).unwrap_or_default();
    let document: Value = serde_json::from_slice(&document).unwrap_or_default();
    document["validity"] == Validity::Valid.to_string()
}

/// Shortens the `explanation` of a verdict for the terminal: to the first few `findings` of each
/// kind, and to `lines_max` lines. A further line says what was left out.
pub fn excerpt(explanation: &[String], findings: &Value, lines_max: usize) -> Vec<String> {
    let mut lines = explanation.to_vec();
    let mut counts: BTreeMap<Option<&str>, usize> = BTreeMap::new();
    let (mut next, mut more) = (0, 0_usize);
    for finding in findings.as_array().into_iter().flatten() {
        let heading = format!("{}:", finding["heading"].as_str().unwrap_or_default());
        let Some(start) = (next..lines.len()).find(|at| lines[*at] == heading) else {
            break;
        };
        let sentences = finding["sentences"].as_array().map_or(0, Vec::len);
        next = lines.len().min(start + 1 + sentences);
        let count = counts.entry(finding["name"].as_str()).or_default();
        *count += 1;
        if *count > FINDINGS_SHOWN || start >= lines_max {
            lines.drain(start..next);
            next = start;
            more += 1;
        }
    }
    lines.truncate(lines_max);
    if more > 0 {
        let more = counted(more, "more finding", "more findings");
        lines.insert(next.min(lines_max), format!("... report.html has {more}"));
    } else if explanation.len() > lines_max {
        lines.push("... report.html has the rest".to_owned());
    }
    lines
}

#[cfg(test)]
mod tests {
    use mvm_property::{Assertion, Kind, Rules};
    use mvm_verdict::{Policy, Rule, Scope, decide};
    use serde_json::json;

    use super::*;

    const VERSION_1: &str = r#"{
        "version": 1, "test": "t", "seed": 18446744073709551615, "kind": "set", "clients": 3, "time_ms": 9000,
        "faults": [
            {"at_ms": 900, "lasts_ms": 10, "fault": "power", "target": "leader", "machines": ["n2"]},
            {"at_ms": 500, "lasts_ms": 10, "fault": "strobe", "seconds": -4.5, "every_ms": 257, "target": "one", "machines": ["n1"]}
        ],
        "exercised": null, "broken": "liveness"
    }"#;

    #[test]
    fn both_versions_are_read() {
        let folder = tempfile::tempdir().unwrap();
        let error = Record::read(folder.path()).unwrap_err().to_string();
        assert!(error.contains("only runs of a workload"), "{error}");
        std::fs::write(folder.path().join(RECORD_FILE), VERSION_1).unwrap();
        let mut record = Record::read(folder.path()).unwrap();
        assert_eq!(record.faults[1].to_string(), "n2 (leader): power for 0.0 s");

        assert_eq!(
            (record.faults.len(), record.keep_going, record.seed),
            (2, false, u64::MAX)
        );

        (record.version, record.faults[0].action) = (VERSION, Action::Kill);
        record.write(folder.path()).unwrap();
        assert_eq!(Record::read(folder.path()).unwrap(), record);

        let later = VERSION_1
            .replace("\"version\": 1", "\"version\": 9")
            .replace("power", "flood");
        assert_eq!(
            Record::parse(later.as_bytes()).unwrap_err(),
            "it has version 9, and this program reads 1 to 2"
        );
    }

    #[test]
    fn an_aimed_fault_names_its_call_and_a_replay_without_a_trace_lacks_it() {
        let timed = Record::parse(VERSION_1.as_bytes()).unwrap();
        let aim = r#""power", "aim": {"during": {"operation": "update"}, "hit": "/1.sum",
            "target": {"point": {"call": "rename", "file": "/*.sum"}, "is_glob": false,
            "occurrence": 1, "hold_ms": 0}}"#;
        let aimed = Record::parse(VERSION_1.replace("\"power\"", aim).as_bytes()).unwrap();
        assert_eq!(
            timed.missed_fault(&aimed).unwrap().to_string(),
            "n2 (leader): power for 0.0 s (lost power before rename /1.sum, during update)"
        );
        assert_eq!(aimed.missed_fault(&aimed), None);
    }

    #[test]
    fn a_crash_is_repeated_only_by_a_crash_of_the_same_service() {
        let run = |broken, service: &str| {
            let crash = json!({ "machine": "a", "service": service, "at_ms": 1, "kind": "crash",
                "status": "", "fails": true, "count": 1, "lines": [] });
            Record {
                broken: Some(broken),
                exits: vec![serde_json::from_value(crash).unwrap()],
                ..Record::parse(VERSION_1.as_bytes()).unwrap()
            }
        };
        let (crash, anomaly) = (
            run(ViolationKind::Crash, "db"),
            run(ViolationKind::Safety, "db"),
        );
        assert!(anomaly.fails_like(&crash));
        assert!(!crash.fails_like(&anomaly));
        assert!(!run(ViolationKind::Crash, "proxy").fails_like(&crash));
    }

    #[test]
    fn only_the_same_property_repeats_a_violation() {
        let run = |broken, names: &[&str]| {
            let mut properties = Properties::default();
            properties.add_rules(&Rules {
                known_failures: vec!["known".to_owned()],
                ..Rules::default()
            });
            for (name, at_ms) in names.iter().zip(0..) {
                let assertion = Assertion {
                    name: (*name).to_owned(),
                    kind: Kind::Always,
                    location: None,
                    condition: Some(false),
                    details: Value::Null,
                };
                properties.record("n1", at_ms, assertion);
            }
            let record = Record::parse(VERSION_1.as_bytes()).unwrap();
            Record { broken, ..record }.with_properties(&properties)
        };
        let [property, anomaly] = [ViolationKind::Property, ViolationKind::Safety].map(Some);
        let original = run(property, &["known", "b", "a"]);
        assert!(run(anomaly, &["a", "b"]).fails_like(&original));
        assert!(!run(property, &["known", "a"]).fails_like(&original));
        assert!(original.fails_like(&run(None, &["known"])));
        assert!(!original.fails_like(&run(anomaly, &["known"])));
    }

    #[test]
    fn an_excerpt_has_three_findings_of_each_kind() {
        let (mut lines, mut findings) = (vec!["lost".to_owned()], Vec::new());
        for (key, name) in "aaaaab".chars().enumerate() {
            let heading = format!("{name}{key}");
            lines.extend([format!("{heading}:"), "x".to_owned()]);
            findings.push(json!({ "name": name, "heading": heading, "sentences": ["x"] }));
        }
        lines.push("levels".to_owned());
        let findings = Value::Array(findings);
        assert_eq!(
            excerpt(&lines, &findings, usize::MAX).join(" "),
            "lost a0: x a1: x a2: x b5: x ... report.html has 2 more findings levels"
        );
        assert_eq!(
            excerpt(&lines, &findings, 3).join(" "),
            "lost a0: x ... report.html has 5 more findings"
        );
        assert_eq!(
            excerpt(&lines, &Value::Null, 1),
            ["lost", "... report.html has the rest"]
        );
    }

    #[test]
    fn the_validity_of_a_finished_run_is_read() {
        let folder = tempfile::tempdir().unwrap();
        assert!(!was_valid(folder.path()));
        std::fs::write(folder.path().join(VERDICT), r#"{"validity": "valid"}"#).unwrap();
        assert!(was_valid(folder.path()));
    }

    #[test]
    fn a_denied_code_is_repeated_only_by_itself_and_excused_harm_is_no_violation() {
        let rules = [Code::Panic, Code::OutOfMemory].map(|code| Rule {
            code,
            name: None,
            level: mvm_verdict::Level::Deny,
            is_of_workload: false,
        });
        let policy = Policy {
            rules: rules.into(),
            ..Policy::default()
        };
        let run = |codes: &[Code]| {
            let evidence = Vec::from_iter(codes.iter().map(|code| Evidence::new(*code, "")));
            let mut record = Record::parse(VERSION_1.as_bytes()).unwrap();
            record.conclude(&decide(&evidence, &policy, Scope::Whole));
            record
        };
        let leak = run(&[Code::OutOfMemory]);
        assert!(
            leak.has_failure() && run(&[Code::OutOfMemory, Code::NoRecovery]).fails_like(&leak)
        );
        assert!(!run(&[Code::Panic]).fails_like(&leak));
        assert!(run(&[Code::Anomaly]).fails_like(&run(&[Code::LostData])));
        assert!(!run(&[Code::Anomaly, Code::VolumeLimit]).has_failure());
    }
}
