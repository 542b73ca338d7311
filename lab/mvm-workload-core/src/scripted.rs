//! The workload of a topology as its script calls it.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use mvm_lab_core::{fault::FaultChoice, scenario::Run};
use mvm_script::{Workload, WorkloadFuture};
use mvm_text::{duration, listed, quoted};
use mvm_topology::{Topology, WorkloadSection};
use mvm_verdict::{Code, Evidence, Verdict};
use serde::Deserialize;
use serde_json::{Value as Json, json};

use crate::{
    record::ViolationKind,
    run,
    spec::{Request, Spec},
};

/// The workload of a topology for its script.
pub struct ScriptWorkload {
    topology: Topology,
    request: Request,
    has_verdict: AtomicBool,
}

/// A script's overrides of the topology.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Arguments {
    kind: Option<String>,
    faults: Option<Vec<String>>,
    seconds: Option<f64>,
    clients: Option<u16>,
}

impl ScriptWorkload {
    /// Creates the workload. `request` overrides the script's arguments.
    pub const fn new(topology: Topology, request: Request) -> ScriptWorkload {
        ScriptWorkload {
            topology,
            request,
            has_verdict: AtomicBool::new(false),
        }
    }

    /// Returns whether a call has run the workload to its end, so that the run has its evidence.
    pub fn has_verdict(&self) -> bool {
        self.has_verdict.load(Ordering::Relaxed)
    }

    fn spec(&self, arguments: Json) -> Result<Spec, String> {
        let given: Arguments =
            serde_json::from_value(arguments).map_err(|error| error.to_string())?;
        let time = given.seconds.map(Duration::try_from_secs_f64).transpose();
        let time = time.map_err(|error| error.to_string())?;
        let time = time.map(|time| duration::within(time, WorkloadSection::TIME));
        let time = time.transpose().map_err(|error| format!("time: {error}"))?;
        let kind = given.kind.map(|name| {
            let known = listed(WorkloadSection::KIND_NAMES);
            let unknown = || format!("{} is not a workload; they are {known}", quoted(&name));
            WorkloadSection::kind_named(&name).ok_or_else(unknown)
        });
        let faults = given
            .faults
            .map(|words| FaultChoice::parse(&words)?.applied_to(&self.topology.faults.kinds));
        let faults = match (&self.request.faults, faults) {
            (Some(flag), Some(Ok(own))) => Some(flag.applied_to(&own)),
            (Some(flag), None) => Some(Ok(flag.clone())),
            (_, own) => own,
        };
        let request = Request {
            kind: self.request.kind.or(kind.transpose()?),
            faults: faults.transpose().map_err(|error| error.to_string())?,
            time: self.request.time.or(time),
            clients: self.request.clients.or(given.clients),
            has_script: true,
            ..self.request.clone()
        };
        Spec::new(&self.topology, request).map_err(|error| error.to_string())
    }
}

impl Workload for ScriptWorkload {
    fn run<'a>(&'a self, on: &'a Run, arguments: Json) -> WorkloadFuture<'a> {
        Box::pin(async move {
            let spec = self.spec(arguments);
            let spec = spec.map_err(|why| Evidence::new(Code::TestError, why))?;
            let outcome = run::run(on, &spec).await;
            self.has_verdict.store(true, Ordering::Relaxed);
            outcome
        })
    }

    fn run_for_script<'a>(&'a self, on: &'a Run, arguments: Json) -> WorkloadFuture<'a> {
        Box::pin(async move {
            let outcome = self.run(on, arguments).await;
            outcome.or_else(|error| match ViolationKind::of(&error) {
                Some(kind) if on.verdict_of(&error) == Verdict::Failed => {
                    Ok(json!({ "violation": kind, "message": error.message, "evidence": error }))
                }
                _ => Err(error),
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_script_takes_the_values_of_the_topology() {
        let text = "machines.a = {}\nworkload = { kind = 'set', client = 'etcd', port = 1 }";
        let topology = Topology::parse(text, "t.toml".as_ref()).unwrap();
        let scripted = ScriptWorkload::new(topology, Request::default());
        assert!(
            scripted
                .spec(json!({ "seconds": 86_400, "kind": "counter", "faults": ["hang"] }))
                .is_ok()
        );
        for (arguments, why) in [
            (
                json!({ "seconds": 90_000 }),
                "time: 1d 1h is out of range: it must be 1s to 1d",
            ),
            (json!({ "kind": "db" }), "\"db\" is not a workload"),
            (
                json!({ "faults": ["power"] }),
                "could not inject the fault power",
            ),
        ] {
            let error = scripted.spec(arguments).unwrap_err();
            assert!(error.starts_with(why), "{error}");
        }
    }
}
