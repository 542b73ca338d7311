//! Runs the guest's tracer, which counts a service's file calls and holds it at one of them.

use std::{pin::pin, sync::Arc, time::Duration};

use async_recursion::async_recursion as boxed;
use mvm_agent::{
    client::{AgentError, Event, Running},
    fault::Selector,
    trace::{FilePoint, TraceFrom, TraceOrder, TraceReport, TraceTarget},
};
use mvm_clock::{Watched, timeout};
use mvm_text::{listed, quoted};
use mvm_verdict::{Code, Evidence};

use super::{Machine, MachineError};
use crate::activity::Activity;

const TRACE: &str = "trace processes on";
const ATTACH_TIMEOUT: Duration = Duration::from_secs(60);
/// After this time the tracer is killed, which loses only its counts.
const DETACH_TIMEOUT: Duration = Duration::from_secs(10);
const REPORT_BYTES_MAX: usize = 8 << 20;
const POINTS_LISTED_MAX: usize = 20;

/// A trace from [`Machine::trace`]. Dropping it lets the processes continue untraced.
#[derive(Debug)]
#[must_use = "the trace ends when this is dropped"]
pub struct Trace(Arc<TraceState>);

#[derive(Debug)]
pub(super) struct TraceState {
    machine: String,
    order: TraceOrder,
    progress: Watched<Progress>,
}

#[derive(Clone, Debug, Default)]
struct Progress {
    stage: Stage,
    report: TraceReport,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    #[default]
    AwaitsBoot,
    Attaching,
    Attached,
    Holding,
    Detaching,
    Ended,
}

impl Trace {
    /// Waits for the hit, and returns its path; `None` if the trace ends without one. Cancel safe.
    pub async fn hit(&self) -> Option<String> {
        self.0.reach(Stage::Holding).await.hit
    }

    /// Returns whether the processes are held at the target now.
    pub fn is_holding(&self) -> bool {
        self.0.stage() == Stage::Holding
    }

    /// Returns whether all traced processes have ended. Ask before [`Trace::finish`].
    pub fn has_lost_processes(&self) -> bool {
        let progress = self.0.progress.get();
        progress.stage == Stage::Ended && progress.report.error.is_none()
    }

    /// Ends the trace, and waits until the tracer has detached.
    pub async fn finish(&self) -> TraceReport {
        self.0.finish().await
    }

    /// Waits for a hit that a test depends on. A miss ends the trace and lists the points.
    #[boxed]
    pub async fn require_hit(&self, allowed: Duration) -> Result<String, Evidence> {
        if let Ok(Some(path)) = timeout(allowed, self.hit()).await {
            return Ok(path);
        }
        let (report, order) = (self.finish().await, &self.0.order);
        let points = report.points.iter().take(POINTS_LISTED_MAX);
        let points = listed(points.map(|(point, count)| format!("{point} ({count})")));
        let message = format!(
            "{} on {} did not reach {}; {}",
            order.selector.name,
            self.0.machine,
            listed(order.target.iter().map(|it| &it.point)),
            report
                .error
                .unwrap_or_else(|| format!("its calls on data files: {points}"))
        );
        Err(Evidence::new(Code::TestError, message).on(&self.0.machine))
    }
}

impl Drop for Trace {
    fn drop(&mut self) {
        self.0.detach();
    }
}

impl Machine {
    /// Traces processes, which are selected as for [`Machine::kill`], and returns once the tracer
    /// has attached. With [`TraceFrom::NextStart`] the machine may be off: the tracer then attaches
    /// during its start.
    ///
    /// # Errors
    ///
    /// If no process matches, or one is already traced; if the machine does not run.
    #[boxed]
    pub async fn trace(
        &self,
        process: &str,
        from: TraceFrom,
        target: Option<TraceTarget>,
    ) -> Result<Trace, MachineError> {
        let unit = self.resolve(process);
        let service = unit.strip_suffix(".service").unwrap_or(&unit);
        let service = self.has_service(service).then(|| service.to_owned());
        if from == TraceFrom::NextStart && service.is_none() && !self.has_systemd() {
            return Err(self.impossible(TRACE, format!("{} is not a service", quoted(process))));
        }
        // A thread can have only one tracer.
        for dropped in self.traces(|stage| stage == Stage::Detaching) {
            dropped.finish().await;
        }
        let awaits_boot = from == TraceFrom::NextStart && self.agent().is_err();
        let services = if awaits_boot {
            [].into()
        } else {
            self.service_groups().await?
        };
        let name = process.to_owned();
        let selector = Selector {
            name,
            unit,
            services,
        };
        let trace = Trace(Arc::new(TraceState {
            machine: self.name().to_owned(),
            order: TraceOrder {
                selector,
                service,
                from,
                target,
            },
            progress: Watched::default(),
        }));
        self.state
            .lock()
            .traces
            .retain(|it| it.stage() != Stage::Ended);
        self.state.lock().traces.push(Arc::clone(&trace.0));
        if !awaits_boot {
            self.attach_tracer(&trace.0).await?;
        }
        Ok(trace)
    }

    /// Like [`Machine::trace`], for a call and a glob that a test names.
    #[boxed]
    pub async fn hold_at(
        &self,
        process: &str,
        from: TraceFrom,
        call: &str,
        files: &str,
        occurrence: u64,
    ) -> Result<Trace, MachineError> {
        let refuse = |why| self.impossible(TRACE, why);
        let call = serde_json::from_value(call.into());
        let call = call.map_err(|error| refuse(format!("call: {error}")))?;
        if !files.starts_with(['/', '*']) {
            return Err(refuse(format!("{} must begin with / or *", quoted(files))));
        }
        let file = files.to_owned();
        let target = TraceTarget {
            point: FilePoint { call, file },
            is_glob: true,
            occurrence,
            hold_ms: 0,
        };
        self.trace(process, from, Some(target)).await
    }

    /// Ends all traces, and waits until their tracers have detached.
    #[boxed]
    pub async fn end_traces(&self) {
        for trace in self.traces(|_| true) {
            trace.finish().await;
        }
    }

    /// Prepares a checkpoint. A test relies on its hold, so that stays, and the checkpoint fails.
    pub(crate) async fn end_traces_without_hit(&self) {
        for trace in self.traces(|stage| stage != Stage::Holding) {
            trace.finish().await;
        }
    }

    pub(super) async fn attach_waiting_tracers(&self) {
        for trace in self.traces(|stage| stage == Stage::AwaitsBoot) {
            // The trace's report has the error, which must not fail the start.
            let _ = self.attach_tracer(&trace).await;
        }
    }

    fn traces(&self, is_wanted: fn(Stage) -> bool) -> Vec<Arc<TraceState>> {
        let traces = &self.state.lock().traces;
        Vec::from_iter(traces.iter().filter(|it| is_wanted(it.stage())).cloned())
    }

    async fn attach_tracer(&self, trace: &Arc<TraceState>) -> Result<(), MachineError> {
        let order = serde_json::to_string(&trace.order).expect("orders serialize");
        let command = self.awake_agent()?.command(self.agent_path());
        let command = command.args(["trace", &order]).stdin_piped();
        trace.advance(Stage::Attaching);
        self.publish(Activity::Tracing);
        let (state, recorder) = (Arc::clone(trace), self.recorder().clone());
        // The task ends with the trace, or with the connection to the agent.
        tokio::spawn(async move {
            let mut recorder = Some(recorder);
            let mut announce_end = || {
                if let Some(recorder) = recorder.take() {
                    recorder
                        .activity()
                        .publish(&state.machine, Activity::Traced);
                }
            };
            let followed = async {
                state
                    .follow(command.spawn().await?, &mut announce_end)
                    .await
            };
            let overdue = async {
                state.reach(Stage::Detaching).await;
                mvm_clock::sleep(DETACH_TIMEOUT).await;
            };
            let error = tokio::select! {
                biased;
                result = followed => result.err(),
                () = overdue => Some("the tracer did not respond".into()),
            };
            announce_end();
            let cause = error.as_ref().and_then(|it| it.downcast_ref());
            let is_off = matches!(cause, Some(AgentError::Closed(_)));
            let error = error.map(|it| it.to_string());
            state.progress.modify(|it| {
                if is_off && it.stage == Stage::Attached && state.order.from != TraceFrom::Now {
                    it.stage = Stage::AwaitsBoot;
                    return;
                }
                it.stage = Stage::Ended;
                it.report.error = error.filter(|_| it.report.hit.is_none());
            });
        });
        let error = match timeout(ATTACH_TIMEOUT, trace.reach(Stage::Attached)).await {
            Ok(report) => report.error,
            Err(_elapsed) => trace.finish().await.error,
        };
        error.map_or(Ok(()), |why| Err(self.impossible(TRACE, why)))
    }
}

impl TraceState {
    fn stage(&self) -> Stage {
        self.progress.get().stage
    }

    fn advance(&self, stage: Stage) {
        self.progress.modify(|it| it.stage = it.stage.max(stage));
    }

    async fn reach(&self, stage: Stage) -> TraceReport {
        self.progress.wait_for(|it| it.stage >= stage).await.report
    }

    fn detach(&self) {
        self.progress.modify(|it| {
            it.stage = match it.stage {
                Stage::AwaitsBoot => Stage::Ended,
                stage => stage.max(Stage::Detaching),
            };
        });
    }

    async fn finish(&self) -> TraceReport {
        self.detach();
        self.reach(Stage::Ended).await
    }

    /// Reads the tracer's reports until it exits.
    async fn follow(
        &self,
        mut tracer: Running,
        mut on_hit: impl FnMut(),
    ) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        let (mut input, mut output) = (tracer.take_stdin(), Vec::new());
        let mut detaching = pin!(self.reach(Stage::Detaching));
        while output.len() < REPORT_BYTES_MAX {
            tokio::select! {
                biased;
                _ = &mut detaching, if input.is_some() => input = None,
                event = tracer.next_event() => match event? {
                    Some(Event::Stdout(bytes)) => output.extend_from_slice(&bytes),
                    Some(Event::Exit(status)) if !status.success() => {
                        return Err(format!("the tracer ended with {status}").into());
                    }
                    Some(_) => {}
                    None => return Ok(()),
                },
            }
            while let Some(end) = output.iter().position(|byte| *byte == b'\n') {
                let mut report: TraceReport =
                    serde_json::from_slice(output.drain(..=end).as_slice())?;
                if let Some(error) = report.error {
                    return Err(error.into());
                }
                if report.hit.is_some() {
                    on_hit();
                }
                self.progress.modify(|it| {
                    // No fault can follow a hit that comes while the tracer detaches.
                    if it.stage >= Stage::Detaching {
                        report.hit = it.report.hit.take();
                    }
                    let stage = report
                        .hit
                        .as_ref()
                        .map_or(Stage::Attached, |_| Stage::Holding);
                    (it.stage, it.report) = (it.stage.max(stage), report);
                });
            }
        }
        Err("the tracer's report is too long".into())
    }
}
