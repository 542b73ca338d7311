//! `mvm-ci worker`: a remote worker, which makes only outgoing connections.
//!
//! [`mvm_node_core::worker`] runs the jobs. This module provides its queue, backed by a cluster
//! client, and the heartbeats that keep the worker listed.

mod contact;
mod credentials;
mod inputs;
mod queue;

use std::{
    fs::{File, TryLockError},
    path::{Path, PathBuf},
    process::ExitCode,
    sync::Arc,
    time::Duration,
};

use mvm_client::Offer;
use mvm_exec::Isolation;
use mvm_job_core::Machines;
use mvm_node_core::{
    config::read_worker_file,
    worker::{Worker, kinds},
};
use tokio::signal::unix::{Signal, SignalKind, signal};

use self::{contact::ClusterContact, credentials::Credentials, queue::RemoteQueue};
use super::{connect::InputError, hangup::Hangup};
use crate::{
    cli::WorkerArgs,
    command_error::{CommandResult, ErrorContext as _},
};

pub(super) async fn worker(arguments: WorkerArgs) -> CommandResult<ExitCode> {
    let mut signals = Signals::new()?;
    let machines = arguments
        .config
        .as_deref()
        .map_or(Ok(None), read_worker_file)?;
    let offer = offer(&arguments, machines.as_ref())?;
    let (credentials, client) = Credentials::open(&arguments)?;
    let data_dir = std::path::absolute(arguments.data_dir.unwrap_or_else(default_data_dir))?;
    let isolation = Isolation::probe().context("could not run jobs on this host")?;
    tracing::info!(name = offer.worker, slots = offer.slots, %isolation, "worker starting");
    let worker = Worker::new(offer.slots, isolation, &data_dir).with_context(|| {
        format!(
            "could not write to the data directory {}",
            data_dir.display()
        )
    })?;
    let _lock = lock(&data_dir)?;
    let worker = worker
        .with_machines(machines, &data_dir)
        .context("could not write to the data directory")?;
    tokio::select! {
        tried = worker.trial() => tried.context("could not run jobs on this host")?,
            () = signals.next() => return Ok(ExitCode::SUCCESS),
    }
    let contact = Arc::new(ClusterContact::new(client, offer, worker.clone()));
    let queue = Arc::new(RemoteQueue::new(Arc::clone(&contact), data_dir));
    let mut outcome = Ok(ExitCode::SUCCESS);
    let refused = async {
        outcome = Err(credentials.stay_connected(&contact).await.into());
        worker.stop(Duration::ZERO).await;
    };
    let stop = async {
        signals.next().await;
        tracing::info!(jobs = worker.busy(), "worker stopping");
        tokio::select! {
            () = worker.stop(arguments.stop_grace) => return,
            () = signals.next() => {}
        }
        worker.stop_now().await;
    };
    // Dropping the worker's run ends its jobs.
    tokio::select! {
        () = refused => {}
        () = worker.run(queue) => {}
        () = stop => {}
    }
    outcome
}

fn offer(arguments: &WorkerArgs, machines: Option<&Machines>) -> Result<Offer, InputError> {
    let host = || {
        rustix::system::uname()
            .nodename()
            .to_string_lossy()
            .into_owned()
    };
    let offer = Offer {
        worker: arguments.name.clone().unwrap_or_else(host),
        slots: arguments.slots,
        labels: arguments
            .labels
            .iter()
            .cloned()
            .chain(machines.into_iter().flat_map(Machines::labels))
            .collect(),
        kinds: kinds(machines),
    };
    match mvm_queue_core::validate_offer(&offer.worker, offer.slots, &offer.labels, &offer.kinds) {
        Ok(()) => Ok(offer),
        Err(invalid) => Err(InputError::Flags {
            why: invalid.to_string(),
        }),
    }
}

/// Keeps other workers from the directory. They would delete this one's output, and most likely
/// have its name too.
fn lock(data_dir: &Path) -> CommandResult<File> {
    let directory = File::open(data_dir)?;
    match directory.try_lock() {
        Ok(()) => Ok(directory),
        Err(TryLockError::Error(error)) => Err(error).context("could not lock the data directory"),
        Err(TryLockError::WouldBlock) => {
            let why = format!(
                "another worker uses {}; give each worker its own --data-dir and --name, or one worker more --slots",
                data_dir.display()
            );
            Err(InputError::Flags { why }.into())
        }
    }
}

fn default_data_dir() -> PathBuf {
    match std::env::var_os("HOME") {
        Some(home) => PathBuf::from(home).join(".local/state/mvm-ci-worker"),
        None => "mvm-ci-worker-data".into(),
    }
}

/// The signals that ask the worker to stop.
struct Signals {
    interrupt: Signal,
    terminate: Signal,
    hangup: Hangup,
    suspend: Signal,
}

impl Signals {
    fn new() -> std::io::Result<Self> {
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            hangup: Hangup::new()?,
            suspend: signal(SignalKind::from_raw(rustix::process::Signal::TSTP.as_raw()))?,
        })
    }

    async fn next(&mut self) {
        loop {
            tokio::select! {
                _ = self.interrupt.recv() => return,
                _ = self.terminate.recv() => return,
                // As for a node, closing its terminal ends it.
                () = self.hangup.terminal_closed() => return,
                _ = self.suspend.recv() => tracing::warn!("Ctrl-Z is ignored, because jobs would continue without their leases"),
            }
        }
    }
}
