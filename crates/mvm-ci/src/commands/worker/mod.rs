//! `mvm-ci worker`: the worker of a node, on a host that only dials out.
//!
//! Jobs are held by [`mvm_node::worker`]. Here are its queue, which is a client of the cluster, and the contact that keeps it listed.

mod contact;
mod queue;

use std::{io::IsTerminal as _, path::PathBuf, process::ExitCode, sync::Arc, time::Duration};

use anyhow::Context as _;
use mvm_client::{Client, Offer};
use mvm_exec::Isolation;
use mvm_node::worker::{Worker, kinds};
use tokio::signal::unix::{Signal, SignalKind, signal};

pub(super) use self::contact::Hopeless;
use self::{contact::Contact, queue::RemoteQueue};
use super::connect::{self, InputError};
use crate::cli::WorkerArgs;

pub(super) async fn worker(arguments: WorkerArgs) -> anyhow::Result<ExitCode> {
    let mut signals = Signals::new()?;
    let offer = offer(&arguments)?;
    let client = client(&arguments)?;
    let data_dir = std::path::absolute(arguments.data_dir.unwrap_or_else(default_data_dir))?;
    let isolation = Isolation::probe().context("could not run jobs on this host")?;
    tracing::info!(name = offer.worker, slots = offer.slots, %isolation, "worker starting");
    let worker = Worker::new(offer.slots, isolation, &data_dir)
        .with_context(|| format!("could not create the data directory {}", data_dir.display()))?;
    let contact = Arc::new(Contact::new(client, offer, worker.clone()));
    let queue = Arc::new(RemoteQueue::new(Arc::clone(&contact), data_dir));
    let stop = async {
        signals.next().await;
        tracing::info!(jobs = worker.busy(), "worker stopping");
        tokio::select! {
            () = worker.stop(arguments.stop_grace) => return,
            () = signals.next() => {}
        }
        worker.stop(Duration::ZERO).await;
    };
    // Dropping the worker's run ends its jobs.
    tokio::select! {
        hopeless = contact.keep() => return Err(hopeless.into()),
        () = worker.run(queue) => {}
        () = stop => {}
    }
    Ok(ExitCode::SUCCESS)
}

fn offer(arguments: &WorkerArgs) -> Result<Offer, InputError> {
    let host = || {
        rustix::system::uname()
            .nodename()
            .to_string_lossy()
            .into_owned()
    };
    let offer = Offer {
        worker: arguments.name.clone().unwrap_or_else(host),
        slots: arguments.slots,
        labels: arguments.labels.iter().cloned().collect(),
        kinds: kinds(),
    };
    match mvm_queue::validate_offer(&offer.worker, offer.slots, &offer.labels, &offer.kinds) {
        Ok(()) => Ok(offer),
        Err(invalid) => Err(InputError::Flags {
            why: invalid.to_string(),
        }),
    }
}

fn client(arguments: &WorkerArgs) -> anyhow::Result<Client> {
    let (token_file, ca) = (arguments.token_file.as_deref(), arguments.ca.as_deref());
    let mut options = connect::options(arguments.servers.clone(), token_file, ca)?;
    let servers = arguments.servers.iter();
    let nodes: usize = servers
        .map(|server| server.ticket().map_or(1, |ticket| ticket.nodes().len()))
        .sum();
    // One call gets around to every node, even if all others are silent.
    options.deadline = options.answer_timeout * u32::try_from(nodes)?;
    Ok(Client::new(options)?.asking_all())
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
    hangup: Signal,
}

impl Signals {
    fn new() -> std::io::Result<Self> {
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            hangup: signal(SignalKind::hangup())?,
        })
    }

    async fn next(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
            // As for a node, closing its terminal ends it.
            _ = self.hangup.recv(), if std::io::stdin().is_terminal() => {}
        }
    }
}
