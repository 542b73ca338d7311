//! A claimed job's work, of whatever kind: what it says, and how it ends.

use std::{ops::ControlFlow, sync::Arc};

use mvm_exec::{Job, Stream};
use mvm_job_core::order::Attempt;
use mvm_queue_core::{DependencyFailure, FETCH_KIND, JobSpec, RawClaim, Report};

use super::{
    Queue,
    fetch::Fetch,
    host::Host,
    machine::{Preparation, Runner},
    process::{PROCESS_KIND, Process, report},
};

/// What a job's work tells.
#[derive(Debug)]
pub(super) enum Event {
    /// It has begun, so this host can run it.
    Began,
    /// A piece of output.
    Output(Stream, Vec<u8>),
    /// So many bytes of output are left out here.
    Omitted(Stream, u64),
    /// It has ended.
    Ended(Report),
}

/// Work under way. Dropping it ends it at once.
pub(super) enum Work {
    Process(Job),
    Fetch(Fetch),
    /// A machine job whose inputs are being fetched.
    Preparing(Preparation),
    /// A machine job that was stopped before it had a runner.
    Abandoned,
    Machine(Runner),
}

impl Work {
    /// Begins the work of a job, unless it cannot be begun.
    pub(super) fn begin(host: &Host, queue: &dyn Queue, claim: &RawClaim) -> Result<Self, Report> {
        let job = &JobSpec::from(claim.spec.clone());
        let misunderstood = |problem: String| Report::failed(&problem, true);
        let machines = host.machines.get();
        if !queue.offers(job) {
            tracing::info!(
                job = claim.job.0,
                "gave back a job that was claimed during a reload"
            );
            return Err(Report::Lost);
        }
        let has_host_jobs = machines
            .as_ref()
            .is_none_or(|machines| machines.settings.host_jobs);
        match (job.kind.as_str(), &machines) {
            (PROCESS_KIND, _) if has_host_jobs => {
                let process = Process::parse(&job.payload).map_err(misunderstood)?;
                Job::start(&host.isolation, process.spec(job))
                    .map(Self::Process)
                    .map_err(lost)
            }
            (FETCH_KIND, _) if has_host_jobs => {
                Ok(Self::Fetch(Fetch::begin(job).map_err(misunderstood)?))
            }
            (mvm_job_core::KIND, Some(machines)) => {
                let mut attempt = Attempt::new(&machines.settings, &claim.job, claim.token, job)
                    .map_err(misunderstood)?;
                attempt.awaits_start = claim.is_deployment;
                let needs = match job.on_dependency_failure {
                    DependencyFailure::Run => job.dependencies.clone(),
                    DependencyFailure::Cancel => Vec::new(),
                };
                // A library's queue may be unable to read other jobs.
                if !attempt.job.inputs.is_empty() || !needs.is_empty() && queue.inputs().is_some() {
                    let (machines, isolation) = (Arc::clone(machines), host.isolation.clone());
                    return Preparation::begin(machines, isolation, attempt, needs, queue)
                        .map(Self::Preparing)
                        .map_err(misunderstood);
                }
                machines
                    .start(&host.isolation, Some(attempt), queue.members())
                    .map(Self::Machine)
                    .map_err(lost)
            }
            (kind, _) => Err(misunderstood(format!(
                "this worker does not run jobs of kind {kind}"
            ))),
        }
    }

    /// Whether it has a preparation, which lasts until [`Event::Began`] and does not count as the job's time.
    pub(super) const fn has_preparation(&self) -> bool {
        matches!(self, Self::Preparing(_) | Self::Machine(_))
    }

    /// Waits for what happens next. Cancel safe.
    pub(super) async fn next_event(&mut self) -> Event {
        loop {
            return match self {
                Self::Process(job) => match job.next_event().await {
                    mvm_exec::Event::Started { .. } => Event::Began,
                    mvm_exec::Event::Output(output) => Event::Output(output.stream, output.bytes),
                    mvm_exec::Event::Omitted { stream, bytes } => Event::Omitted(stream, bytes),
                    mvm_exec::Event::Ended(outcome) => Event::Ended(report(outcome)),
                },
                Self::Fetch(fetch) => Event::Ended(fetch.ended().await),
                Self::Machine(runner) => runner.next_event().await,
                Self::Preparing(preparation) => match preparation.next_step().await {
                    ControlFlow::Continue(event) => event,
                    ControlFlow::Break(runner) => {
                        *self = Self::Machine(runner);
                        continue;
                    }
                },
                Self::Abandoned => Event::Ended(Report::Cancelled),
            };
        }
    }

    /// Lets a command run that awaits its start.
    pub(super) fn proceed(&mut self) {
        if let Self::Machine(runner) = self {
            runner.proceed();
        }
    }

    /// Asks it to end; how that went is told by the events.
    pub(super) fn cancel(&mut self) {
        match self {
            Self::Process(job) | Self::Machine(Runner { job, .. }) => job.cancel(),
            Self::Preparing(_) | Self::Abandoned => *self = Self::Abandoned,
            Self::Fetch(fetch) => fetch.cancel(),
        }
    }

    /// Ends it at once, which its events tell like a cancellation. What had ended before has ended.
    pub(super) fn kill(&mut self) {
        match self {
            Self::Process(job) | Self::Machine(Runner { job, .. }) => job.kill(),
            Self::Preparing(_) | Self::Abandoned => *self = Self::Abandoned,
            Self::Fetch(fetch) => fetch.cancel(),
        }
    }
}

/// The host is short of something; another may have it.
fn lost(error: impl std::error::Error) -> Report {
    tracing::warn!(%error, "could not start a job");
    Report::Lost
}
