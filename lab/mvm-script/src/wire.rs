//! The protocol between the Python driver and this engine: one JSON object per line.
//!
//! A request is `{"id": N, "ask": {AREA: WHAT}}`. A response is `{"id": N, "value": ...}` or
//! `{"id": N, "error": {"kind", "message", "evidence"}}`. Responses may come in any order, and
//! `{"cancel": N}` cancels a request.

use std::{collections::BTreeMap, num::NonZeroU64, time::Duration};

use mvm_agent::client::AgentError;
use mvm_fabric::ChangeError;
use mvm_fault_core::{Directions, Fault, FaultId};
use mvm_lab_core::{
    event::{LogLevel, milliseconds},
    fault::FaultError,
    machine::{MachineError, is_refused_fault},
    network::NetworkError,
    scenario::Run,
    wait::WaitError,
};
use mvm_verdict::{Code, Evidence, Verdict};
use serde::{
    Deserialize, Deserializer, Serialize,
    de::{Error as _, IgnoredAny},
};
use serde_json::Value;
use serde_path_to_error::Segment;

/// A line from the Python side.
#[derive(Debug, Deserialize)]
#[serde(untagged)]
pub(crate) enum DriverMessage {
    Cancel {
        cancel: u64,
    },
    /// `ask` is parsed later by [`ScriptRequest::read`], so that an invalid request gets an error
    /// response.
    Request {
        id: u64,
        ask: Value,
    },
    /// On virtual time: the script waits for an answer, or until this many nanoseconds of the run
    /// have passed.
    Wait {
        wait_until: u64,
    },
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ScriptRequest {
    Machine(String, MachineVerb),
    Network(NetworkVerb),
    Test(TestVerb),
    Inject(Fault),
    Revert(FaultId),
    /// The faults that are in force.
    Faults,
    /// Arguments that only the workload interprets.
    Workload(Value),
}

impl ScriptRequest {
    /// Parses a request. Its arguments come from the script, and may have any type or value.
    pub(crate) fn read(asked: Value) -> Result<ScriptRequest, RequestError> {
        serde_path_to_error::deserialize(asked).map_err(|error| {
            let name = match error.path().iter().next_back() {
                Some(Segment::Map { key }) => format!("{key}: "),
                _ => String::new(),
            };
            RequestError::value(format!("{name}{}", error.inner()))
        })
    }
}

/// A request to one machine.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum MachineVerb {
    Start {
        allow_reboot: bool,
    },
    Connect,
    Shutdown,
    WaitForShutdown {
        timeout: RequestTimeout,
    },
    Crash,
    Reboot,
    SwitchVersion {
        version: String,
    },
    Resume,
    IsUp,
    IsBooted,
    Forget,
    Pid,
    Execute {
        command: String,
        timeout: RequestTimeout,
        #[serde(default)]
        told_as: Option<String>,
        /// The command may stop the machine.
        #[serde(default)]
        may_end: bool,
    },
    Spawn {
        command: String,
    },
    Begin {
        command: String,
    },
    WaitStarted {
        number: u64,
        timeout: RequestTimeout,
    },
    StartedRuns {
        number: u64,
    },
    StartedOutput {
        number: u64,
    },
    KillStarted {
        number: u64,
    },
    WaitUntil {
        command: String,
        succeeds: bool,
        timeout: RequestTimeout,
    },
    Systemctl {
        arguments: String,
        user: Option<String>,
    },
    WaitUntilHealthy,
    WaitForUnit {
        unit: String,
        user: Option<String>,
        timeout: RequestTimeout,
    },
    Unit {
        unit: String,
        user: Option<String>,
    },
    WaitForPort {
        port: u16,
        address: String,
        open: bool,
        timeout: RequestTimeout,
    },
    Console {
        start: usize,
        /// The partial last line that the script already has.
        #[serde(default)]
        begun: String,
        wait: RequestTimeout,
    },
    SendConsole {
        text: String,
    },
    MonitorEvent {
        wait: RequestTimeout,
    },
    CopyFromHost {
        source: String,
        target: String,
    },
    CopyFromMachine {
        source: String,
        target: String,
    },
    Core {
        process: String,
    },
    HoldAt(HoldRequest),
    WaitForHold {
        number: usize,
        timeout: RequestTimeout,
    },
    ReleaseHold {
        number: usize,
    },
    AttachCommand {
        kind: String,
    },
    Monitor {
        command: String,
    },
    ForwardPort {
        host_port: u16,
        guest_port: u16,
    },
    Block {
        blocked: bool,
    },
    ClearClock,
    ClockOffset,
    ClearDisk {
        disk: String,
    },
}

impl MachineVerb {
    /// Returns whether the request may block on something that needs another machine.
    pub(crate) fn may_block(&self) -> bool {
        matches!(
            self,
            MachineVerb::WaitForShutdown { .. }
                | MachineVerb::Execute { .. }
                | MachineVerb::WaitStarted { .. }
                | MachineVerb::WaitUntil { .. }
                | MachineVerb::Systemctl { .. }
                | MachineVerb::WaitUntilHealthy
                | MachineVerb::WaitForUnit { .. }
                | MachineVerb::WaitForHold { .. }
                | MachineVerb::WaitForPort { .. }
        )
    }
}

#[derive(Debug, Deserialize)]
pub(crate) struct HoldRequest {
    pub(crate) process: String,
    pub(crate) call: String,
    pub(crate) files: String,
    pub(crate) occurrence: NonZeroU64,
    pub(crate) next_start: bool,
}

/// A request to the network.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum NetworkVerb {
    /// Ends the cuts of one link, of one machine, or of all machines.
    Heal {
        machines: Vec<String>,
    },
    /// Ends impairments.
    Clear {
        directions: Directions,
    },
    Status,
    Capture {
        file: String,
    },
    StopCapture {
        file: String,
    },
}

/// A request that concerns the test as a whole.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum TestVerb {
    Hello,
    Log {
        level: LogLevel,
        text: String,
        machine: Option<String>,
    },
    LogConsoles {
        on: bool,
    },
    SubtestBegan {
        name: String,
    },
    SubtestEnded {
        name: String,
        error: Option<ScriptException>,
    },
    /// Whether pdb waits for the user. The response is whether the test runs at a terminal.
    AtBreakpoint(bool),
    /// The script sleeps during its preparation. The record compares the seconds.
    Sleep(IgnoredAny),
    /// The script is about to do something during its preparation that no checkpoint holds.
    Uncacheable {
        why: String,
    },
    /// A module from the script's folder, which is an input of a deterministic run.
    Imported {
        name: String,
        hash: String,
    },
    Finished {
        exception: Option<ScriptException>,
        /// The tests that the script defines and has not run.
        #[serde(default)]
        tests_not_run: Vec<String>,
        /// Those that ended with an exception, and never returned.
        #[serde(default)]
        tests_raised: Vec<String>,
        /// Summaries of the exceptions that ended threads.
        #[serde(default)]
        thread_errors: Vec<String>,
        /// Whether a test in pytest has skipped itself.
        #[serde(default)]
        is_skipped: bool,
    },
}

/// An exception that has ended a script or a subtest.
#[derive(Debug, Deserialize)]
pub(crate) struct ScriptException {
    evidence: Box<Evidence>,
    /// The time since it was raised, which handlers and `finally` blocks took.
    age_ms: u64,
}

impl ScriptException {
    /// Returns the evidence. A timeout is dated at the end of its wait, whose load may excuse it.
    pub(crate) fn into_evidence(mut self, run: &Run) -> Evidence {
        if self.evidence.waited_ms.is_some() {
            let at_ms = milliseconds(run.recorder.elapsed()).saturating_sub(self.age_ms);
            self.evidence.at_ms.get_or_insert(at_ms);
        }
        *self.evidence
    }
}

/// A timeout, in seconds on the wire. Null means no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RequestTimeout(Option<Duration>);

/// Longer than any test, and short enough to add to an instant without overflow.
const LONGEST_TIMEOUT: Duration = Duration::from_secs(366 * 24 * 3600);

impl RequestTimeout {
    pub(crate) fn get(self) -> Duration {
        self.0.unwrap_or(LONGEST_TIMEOUT)
    }

    pub(crate) fn bound(self) -> Option<Duration> {
        self.0
    }
}

impl<'de> Deserialize<'de> for RequestTimeout {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<RequestTimeout, D::Error> {
        let Some(seconds) = Option::<f64>::deserialize(deserializer)? else {
            return Ok(RequestTimeout(None));
        };
        let time = Duration::try_from_secs_f64(seconds)
            .map_err(|_| D::Error::custom(format!("{seconds} is not a number of seconds")))?;
        Ok(RequestTimeout(Some(time.min(LONGEST_TIMEOUT))))
    }
}

/// The response to a request.
#[derive(Debug, Serialize)]
pub(crate) struct ScriptResponse {
    pub(crate) id: u64,
    #[serde(flatten)]
    pub(crate) result: ResponseBody,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ResponseBody {
    Value(Value),
    Error(RequestError),
}

/// The error of a request, which the script gets as an exception.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct RequestError {
    kind: ExceptionKind,
    message: String,
    /// Comes back if the exception ends the script.
    evidence: Option<Box<Evidence>>,
}

/// Selects the exception class in the script.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum ExceptionKind {
    /// An assertion of the script failed.
    Assertion,
    /// The lab or a machine failed.
    Machine,
    /// The script passed an invalid argument.
    Value,
}

impl RequestError {
    fn new(is_assertion: bool, evidence: Evidence) -> RequestError {
        RequestError {
            kind: if is_assertion {
                ExceptionKind::Assertion
            } else {
                ExceptionKind::Machine
            },
            message: evidence.message.clone(),
            evidence: Some(Box::new(evidence)),
        }
    }

    pub(crate) fn assertion(message: impl Into<String>) -> RequestError {
        Evidence::broken(message).into()
    }

    pub(crate) fn timeout(waited: Duration, message: String) -> RequestError {
        Evidence::new(Code::Timeout, message)
            .after_waiting(waited)
            .into()
    }

    pub(crate) fn machine(message: impl Into<String>) -> RequestError {
        Evidence::new(Code::LabError, message).into()
    }

    /// Converts the error of a workload, whose class follows its verdict.
    pub(crate) fn of_workload(run: &Run, evidence: Evidence) -> RequestError {
        RequestError {
            message: evidence.to_string(),
            ..RequestError::new(run.verdict_of(&evidence) == Verdict::Failed, evidence)
        }
    }

    /// Converts the error of a start, which is never an invalid argument.
    pub(crate) fn of_start(error: MachineError) -> RequestError {
        Evidence::from(error).into()
    }

    /// Names the machine, unless the evidence has one.
    pub(crate) fn on(mut self, machine: String) -> RequestError {
        if let Some(evidence) = &mut self.evidence {
            evidence.machine.get_or_insert(machine);
        }
        self
    }

    /// Returns whether the lab or a machine failed.
    pub(crate) fn is_machine_error(&self) -> bool {
        matches!(self.kind, ExceptionKind::Machine)
    }

    pub(crate) fn value(message: impl Into<String>) -> RequestError {
        RequestError {
            kind: ExceptionKind::Value,
            message: message.into(),
            evidence: None,
        }
    }
}

impl From<MachineError> for RequestError {
    fn from(error: MachineError) -> RequestError {
        if let MachineError::Agent {
            source: AgentError::RequestTooLarge(limit),
            ..
        } = &error
        {
            return RequestError::value(format!(
                "the command is too long: {limit}; put long strings into a file with copy_from_host()"
            ));
        }
        if is_refused_fault(&error) {
            return RequestError::value(error.to_string());
        }
        Evidence::from(error).into()
    }
}

impl From<FaultError> for RequestError {
    fn from(error: FaultError) -> RequestError {
        match error {
            FaultError::Node(error) => error.into(),
            FaultError::Network(error) => error.into(),
            _ => RequestError::value(error.to_string()),
        }
    }
}

impl From<Evidence> for RequestError {
    fn from(evidence: Evidence) -> RequestError {
        let is_assertion = evidence.code.is_harm() && evidence.doubts.is_empty();
        RequestError::new(is_assertion, evidence)
    }
}

impl From<WaitError> for RequestError {
    fn from(error: WaitError) -> RequestError {
        Evidence::from(error).into()
    }
}

impl From<NetworkError> for RequestError {
    fn from(error: NetworkError) -> RequestError {
        match error {
            NetworkError::Switch(ChangeError::Stopped(_)) => {
                RequestError::machine(error.to_string())
            }
            _ => RequestError::value(error.to_string()),
        }
    }
}

/// The result of a request.
pub(crate) type RequestResult = Result<Value, RequestError>;

/// The response to `hello`, which describes the lab.
#[derive(Debug, Serialize)]
pub(crate) struct LabDescription {
    pub(crate) machines: Vec<MachineDescription>,
    /// NAT routers, which are not among `machines`.
    pub(crate) routers: Vec<MachineDescription>,
    pub(crate) segments: Vec<u8>,
    pub(crate) out_dir: String,
    pub(crate) preparation: Option<PreparationMode>,
}

/// The treatment of requests during a script's preparation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum PreparationMode {
    Record,
    Replay,
}

#[derive(Debug, Serialize)]
pub(crate) struct MachineDescription {
    pub(crate) name: String,
    pub(crate) out_dir: String,
    pub(crate) shared_dir: String,
}

/// The result of `network.status()`.
#[derive(Debug, Serialize)]
pub(crate) struct NetworkStatus {
    /// The directions that are cut, as source and target.
    pub(crate) cuts: Vec<(String, String)>,
    /// The counters of each machine's interfaces, `eth1` first.
    pub(crate) cards: BTreeMap<String, Vec<InterfaceCounters>>,
}

#[derive(Debug, Serialize)]
pub(crate) struct InterfaceCounters {
    pub(crate) sent_frames: u64,
    pub(crate) received_frames: u64,
    pub(crate) dropped_frames: u64,
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn lines_are_requests_or_cancellations() {
        let line = |text: &str| serde_json::from_str::<DriverMessage>(text);
        let request = r#"{"id": 3, "ask": {"machine": ["n1", {"crash": null}]}}"#;
        let Ok(DriverMessage::Request { id: 3, ask }) = line(request) else {
            panic!("{:?}", line(request));
        };
        assert!(matches!(
            ScriptRequest::read(ask),
            Ok(ScriptRequest::Machine(_, MachineVerb::Crash))
        ));
        assert!(matches!(
            line(r#"{"cancel": 4}"#),
            Ok(DriverMessage::Cancel { cancel: 4 })
        ));
        for bad in [r#"{"id": 3}"#, "3"] {
            assert!(line(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn what_cannot_be_asked_is_told_by_its_name() {
        for (asked, why) in [
            (
                json!({ "machine": ["n1", { "fly": null }] }),
                "unknown variant `fly`",
            ),
            (
                json!({ "machine": ["n1", { "wait_for_shutdown": { "timeout": -1 } }] }),
                "timeout: -1 is not a number of seconds",
            ),
            (
                json!({ "machine": ["n1", { "forward_port": { "host_port": 70_000, "guest_port": 1 } }] }),
                "host_port: invalid value: integer `70000`, expected u16",
            ),
            (
                json!({ "machine": ["n1", { "spawn": { "command": ["ls", "-l"] } }] }),
                "command: invalid type: sequence, expected a string",
            ),
        ] {
            let error = ScriptRequest::read(asked).unwrap_err();
            assert!(error.message.starts_with(why), "{}", error.message);
        }
    }
}
