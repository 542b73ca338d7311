//! The phase of a machine job in which its inputs and its needs' results are fetched. The worker
//! supervises it as it does a runner, so it renews the lease, sends the log and obeys a
//! cancellation meanwhile.

use std::{convert::Infallible, future::pending, ops::ControlFlow, sync::Arc};

use futures_util::future::BoxFuture;
use mvm_exec::{Isolation, Stream};
use mvm_job_core::order::Attempt;
use mvm_queue_core::{JobId, Report};
use tokio::sync::mpsc;

use super::{MachineHost, Runner};
use crate::worker::{
    Queue,
    inputs::{self, InputError, InputTree},
    needs,
    work::Event,
};

/// Dropping it ends the download, and removes its files.
pub(in crate::worker) struct Preparation {
    task: BoxFuture<'static, Infallible>,
    /// At most two lines for each input, and then the result.
    steps: mpsc::UnboundedReceiver<ControlFlow<Runner, Event>>,
}

impl Preparation {
    pub(in crate::worker) fn begin(
        host: Arc<MachineHost>,
        isolation: Isolation,
        mut attempt: Attempt,
        needs: Vec<JobId>,
        queue: &dyn Queue,
    ) -> Result<Self, String> {
        let source = queue
            .inputs()
            .ok_or("this worker cannot fetch the artifacts of other jobs; use `mvm-ci worker`")?;
        let members = queue.members();
        let (sender, steps) = mpsc::unbounded_channel();
        let task = Box::pin(async move {
            let emit = |event| drop(sender.send(ControlFlow::Continue(event)));
            let log = |line: String| {
                let line = format!("mvm-ci: {line}\n");
                emit(Event::Output(Stream::Stderr, line.into_bytes()));
            };
            let starting = async {
                for (name, value) in needs::variables(&*source, &needs).await? {
                    attempt.job.environment.entry(name).or_insert(value);
                }
                let folder = host.create_folder()?;
                let tree =
                    InputTree::new(&folder.0, attempt.size.disk_mib, host.settings.reserve_mib);
                inputs::fetch(
                    &*source,
                    &attempt.job.inputs,
                    attempt.is_deployment,
                    tree,
                    &log,
                )
                .await?;
                Ok::<_, InputError>(host.start_in(folder, &isolation, Some(attempt), members)?)
            };
            match starting.await {
                Ok(runner) => drop(sender.send(ControlFlow::Break(runner))),
                Err(error) => emit(Event::Ended(match &error {
                    InputError::Permanent(reason) => Report::failed(reason, true),
                    InputError::Unavailable(reason) => Report::failed(reason, false),
                    InputError::Host(_) => {
                        tracing::warn!(%error, "an attempt of a machine job was lost");
                        log(format!("this attempt is lost: {error}"));
                        Report::Lost
                    }
                })),
            }
            pending::<Infallible>().await
        });
        Ok(Self { task, steps })
    }

    /// Returns the next event, or the runner once it has started. Cancel safe.
    pub(in crate::worker) async fn next_step(&mut self) -> ControlFlow<Runner, Event> {
        tokio::select! {
            Some(step) = self.steps.recv() => step,
            never = &mut self.task => match never {},
        }
    }
}
