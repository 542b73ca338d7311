//! Programs that use `mvm-check` and `mvm-fault`.

use std::{
    panic::{RefUnwindSafe, UnwindSafe},
    time::Duration,
};

use mvm_check::{
    checkers::{
        Analysis, CheckError, Consistency, ConsistencyLevel, Finding, Limits, Model, Online,
        Options, Validity, Verdict, WorkloadKind, analyze, check,
    },
    operations::{Builder, Event, Function, History, HistoryLimits, Kind, Value},
};
use mvm_fault::{Directions, Fault, FaultKind, JitterShape, NetworkFault};
use serde_json::json;

const _: fn(mvm_check::History) -> mvm_check::queue::History = |history| history;
const _: fn(mvm_check::http::Request) -> mvm_check::queue::http::Request = |request| request;
const _: fn() = || {
    fn has_auto_traits<T: Send + Sync + Unpin + UnwindSafe + RefUnwindSafe>() {}
    has_auto_traits::<(Analysis, Online, Verdict, Fault)>();
};

const _: fn(Model, WorkloadKind, Consistency, ConsistencyLevel, FaultKind) =
    |model, workload, consistency, level, fault| {
        match model {
            Model::Register
            | Model::Kv
            | Model::Set
            | Model::Queue
            | Model::Lock
            | Model::Bank
            | Model::Append => {}
        }
        match workload {
            WorkloadKind::Register
            | WorkloadKind::Set
            | WorkloadKind::Queue
            | WorkloadKind::Lock
            | WorkloadKind::Bank
            | WorkloadKind::Append => {}
        }
        match consistency {
            Consistency::StrictSerializable
            | Consistency::Serializable
            | Consistency::SnapshotIsolation
            | Consistency::ReadCommitted => {}
        }
        match level {
            ConsistencyLevel::Linearizable
            | ConsistencyLevel::Serializable
            | ConsistencyLevel::SnapshotIsolation
            | ConsistencyLevel::ReadCommitted => {}
        }
        match fault {
            FaultKind::Partition
            | FaultKind::Pause
            | FaultKind::Power
            | FaultKind::Clock
            | FaultKind::Crash => {}
        }
    };

/// A write of 1, a read of nil, and a write of 2.
fn lost_write() -> impl Iterator<Item = Event> {
    let operations = [
        (Function::Write, Value::Int(1)),
        (Function::Read, Value::Nil),
        (Function::Write, Value::Int(2)),
    ];
    operations.into_iter().flat_map(|(function, value)| {
        [Kind::Invoke, Kind::Ok].map(|kind| Event {
            index: 0,
            time: 0,
            process: 0,
            kind,
            function,
            key: Some(Value::text("k")),
            value: value.clone(),
            node: None,
            error: None,
        })
    })
}

fn history() -> History {
    let mut builder = Builder::new(HistoryLimits::default());
    lost_write().for_each(|event| builder.push(event).unwrap());
    builder.finish()
}

#[test]
fn a_history_of_another_model_is_refused() {
    let history = history();
    let limits = Limits::new(&|| Duration::MAX);
    let error = check(&history, Options::new(Model::Queue), &limits).unwrap_err();
    assert!(matches!(
        error,
        CheckError::Function {
            function: "write",
            event: 0
        }
    ));
    let weaker = Options {
        consistency: Consistency::Serializable,
        ..Options::new(Model::Register)
    };
    assert_eq!(
        check(&history, weaker, &limits),
        Err(CheckError::Consistency)
    );
}

#[test]
fn check_and_analyze_report_the_same_finding() {
    let options = Options {
        model: WorkloadKind::Register.into(),
        consistency: ConsistencyLevel::Linearizable.into(),
        at_least_once: false,
        may_be_negative: false,
        has_ended: true,
    };
    let limits = Limits::new(&|| Duration::MAX);
    let verdict = check(&history(), options, &limits).unwrap();
    let analysis = analyze(&history(), &options.into(), &limits).unwrap();
    assert_eq!(Verdict::from(&analysis), verdict);
    assert!(analysis.to_string().starts_with("invalid: 3 operations"));
    let Verdict {
        operations,
        findings,
        doubts,
        notes: _,
    } = verdict;
    assert_eq!((operations, findings.len(), doubts.len()), (3, 1, 0));
    let Finding {
        name,
        key,
        sentences,
    } = &findings[0];
    let json = &analysis.to_json()["findings"][0];
    assert_eq!(json["name"], *name);
    assert_eq!(json["sentences"], json!(sentences));
    assert_eq!(key.as_deref(), Some("\"k\""));
}

#[test]
fn the_online_verdict_follows_each_event() {
    assert_eq!(Online::new(Model::Set, 1).err(), Some(CheckError::Online));
    let mut online = Online::new(Model::Register, 1000).unwrap();
    for (event, count) in lost_write().zip(1..) {
        online.push(event).unwrap();
        let verdict = online.verdict_so_far();
        assert_eq!(verdict.operations, count / 2);
        assert_eq!(verdict.validity() == Validity::Invalid, count >= 4);
    }
    assert_eq!(online.verdict_so_far().clone(), online.finish().unwrap());
}

#[test]
fn a_fault_keeps_its_kind_wording_and_limits() {
    let jump = |seconds| Fault::ClockJump {
        machine: "n1".to_owned(),
        seconds,
    };
    assert_eq!(jump(30.0).kind(), Some("clock".parse().unwrap()));
    assert_eq!(jump(30.0).machines(), ["n1"]);
    assert_eq!(jump(30.0).to_string(), "n1: clock jumps by +30 s");
    assert_eq!(jump(30.0).description().to_string(), "clock jumps by +30 s");
    assert!(jump(30.0).validate().is_ok() && jump(f64::NAN).validate().is_err());
    assert_eq!(
        Fault::from(NetworkFault::Halves).kind(),
        Some(FaultKind::Partition)
    );
}

#[test]
fn a_fault_keeps_its_json_form() {
    let delay = NetworkFault::Delay {
        directions: Directions::All,
        delay: Duration::from_millis(500),
        jitter: Duration::ZERO,
        shape: JitterShape::Uniform,
    };
    let fault = json!({ "delay": { "directions": "all", "delay": 0.5 } });
    let read: Fault = serde_json::from_value(json!({ "network": { "fault": fault } })).unwrap();
    assert_eq!(read, Fault::from(delay));
}
