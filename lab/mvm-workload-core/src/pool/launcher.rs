//! Starts client processes, opens them, and classifies their failures.

use std::{
    collections::BTreeMap,
    net::{Ipv4Addr, TcpListener},
    path::{Path, PathBuf},
    time::Duration,
};

use mvm_clock::Instant;
use mvm_lab_core::{properties::PropertyLog, scenario::Run, simulation::ClientMachine};
use mvm_topology::ClientPlan;
use parking_lot::Mutex;
use serde_json::{Value as Json, json};

use super::addresses::{Addresses, ServerPort};
use crate::{
    generator::Generator,
    models::Contents,
    preflight,
    process::{ClientProcess, RequestError},
    protocol::{self, Answer, ClientConfig, Completion},
    spec::ClientSpec,
};

/// The limit of `open` and `setup`.
pub(super) const OPEN_TIMEOUT: Duration = Duration::from_secs(10);
/// In a deterministic run, all clients start on one slow processor.
const SIMULATED_OPEN_TIMEOUT: Duration = Duration::from_secs(60);

/// The reason why a client cannot continue.
#[derive(Clone, Debug)]
pub(crate) enum ClientFailure {
    /// It reported an error of the system.
    Refused(String),
    /// It did not respond, which is little evidence about the system.
    Silent(String),
    /// Its process ended by itself. Its earlier results remain valid.
    Died(String),
    /// It does not follow the protocol, or has wrong credentials. Nothing that it reported counts.
    Broken(String),
}

impl ClientFailure {
    pub(crate) fn into_message(self) -> String {
        let (ClientFailure::Refused(why)
        | ClientFailure::Silent(why)
        | ClientFailure::Died(why)
        | ClientFailure::Broken(why)) = self;
        why
    }
}

/// Starts the clients of one run.
pub(crate) struct ClientLauncher<'s> {
    pub(crate) spec: &'s ClientSpec,
    pub(super) addresses: Addresses,
    pub(super) folder: PathBuf,
    /// Why each server that is being prepared has failed last.
    pub(super) errors: Mutex<BTreeMap<usize, String>>,
    /// Receives the assertions of clients, except in a trial.
    properties: Option<PropertyLog>,
}

impl<'s> ClientLauncher<'s> {
    pub(crate) fn new(
        spec: &'s ClientSpec,
        addresses: Addresses,
        folder: &Path,
    ) -> ClientLauncher<'s> {
        let folder = folder.to_owned();
        ClientLauncher {
            spec,
            addresses,
            folder,
            errors: Mutex::default(),
            properties: None,
        }
    }

    pub(crate) fn for_run(
        spec: &'s ClientSpec,
        addresses: Addresses,
        run: &Run,
    ) -> ClientLauncher<'s> {
        ClientLauncher {
            properties: Some(run.properties().clone()),
            ..ClientLauncher::new(spec, addresses, run.folder.path())
        }
    }

    /// The number of the client that runs `setup` and `leader`.
    pub(super) fn observer(&self) -> usize {
        usize::from(self.spec.clients)
    }

    pub(super) fn machine_of(&self, client: usize) -> usize {
        client % self.addresses.servers.len()
    }

    pub(super) fn name(&self, machine: usize) -> &str {
        &self.addresses.servers[machine].machine
    }

    /// Returns the names under which the assertions of clients arrive.
    pub(crate) fn assertion_sources(&self) -> Vec<String> {
        match self.addresses.valid_in {
            Some(_) => vec![ClientMachine::NAME.to_owned()],
            None => (0..=self.observer()).map(source_name).collect(),
        }
    }

    fn config(&self, client: usize, machine: usize) -> ClientConfig {
        let entry = |server: &ServerPort| (server.machine.clone(), server.address.clone());
        let (node, address) = entry(&self.addresses.servers[machine]);
        let section = &self.spec.client;
        ClientConfig {
            client,
            node,
            address,
            nodes: self.addresses.servers.iter().map(entry).collect(),
            addresses: self.addresses.by_guest.clone(),
            kind: section.kind,
            consistency: section.consistency,
            reads: section.reads,
            request_progress: (self.spec.model.contents == Contents::Stream)
                .then_some(section.request_progress),
            accounts: Generator::accounts(section.kind),
            user: section.user.clone(),
            password: section.password.clone(),
            database: section.database.clone(),
        }
    }

    /// Starts a client for a machine, and opens it.
    pub(super) async fn open(
        &self,
        client: usize,
        machine: usize,
    ) -> Result<ClientProcess, ClientFailure> {
        let (program, answer) = self.start(client, machine).await?;
        let is_built_in = matches!(self.spec.client.client, ClientPlan::BuiltIn(_));
        // A new process of a built-in client would give up the connections that a slow server is
        // still accepting.
        if answer.end == Completion::Ok
            || is_built_in && !answer.why().starts_with(protocol::UNAUTHORIZED)
        {
            Ok(program)
        } else {
            Err(ClientFailure::Refused(answer.why()))
        }
    }

    /// Starts a client for a machine, and returns it with its response to `open`.
    pub(super) async fn start(
        &self,
        client: usize,
        machine: usize,
    ) -> Result<(ClientProcess, Answer), ClientFailure> {
        let log = self.folder.join(format!("client-{client}.log"));
        let (command, folder) = (&self.spec.command, &self.spec.client.folder);
        let is_built_in = matches!(self.spec.client.client, ClientPlan::BuiltIn(_));
        let started = match &self.addresses.valid_in {
            Some(machine) => ClientProcess::start_in(machine.command(), &log).await,
            None => ClientProcess::start(command, folder, &log),
        };
        let mut program = started.map_err(|error| {
            ClientFailure::Died(format!("could not start client {client}: {error}"))
        })?;
        if let Some(properties) = self.properties.as_ref().filter(|_| !is_built_in) {
            program.report_to(properties.clone(), source_name(client));
        }
        let line =
            json!({ "f": protocol::OPEN, "key": null, "value": self.config(client, machine) });
        let allowed = match self.addresses.valid_in {
            Some(_) => SIMULATED_OPEN_TIMEOUT,
            None => OPEN_TIMEOUT,
        };
        let began = Instant::now();
        match program.ask(&line.to_string(), allowed).await {
            Ok(answer) => Ok((program, answer)),
            Err(lost) => Err(self.failure(client, machine, protocol::OPEN, began, &lost)),
        }
    }

    /// Classifies the lack of a response to the operation `during`, which was sent at `began`.
    ///
    /// A client may exit at a refused connection: earlier releases refused none, so their clients
    /// need not expect it.
    pub(super) fn failure(
        &self,
        client: usize,
        machine: usize,
        during: &str,
        began: Instant,
        lost: &RequestError,
    ) -> ClientFailure {
        let (servers, why) = (&self.addresses.servers, lost.to_string());
        let has_refused = |server: &ServerPort| server.state.get().has_refused_since(began);
        let section = &self.spec.client;
        let has_other_ports = !section.ports.is_empty() || !self.spec.section.servers.is_empty();
        let fatal = format!("client {client} failed at {during}: {lost}");
        let known_failure = self
            .properties
            .as_ref()
            .and_then(|log| log.last_known_failures().remove(&source_name(client)));
        match lost {
            RequestError::Silent(_) => ClientFailure::Silent(why),
            RequestError::Ended(_) if has_refused(&servers[machine]) => {
                ClientFailure::Refused("the connection was refused".to_owned())
            }
            RequestError::Ended(_)
                if (has_other_ports || servers.iter().any(has_refused))
                    && why.to_lowercase().contains("refused") =>
            {
                ClientFailure::Silent(why)
            }
            RequestError::Ended(_) if known_failure.is_some_and(|at| at >= began) => {
                ClientFailure::Silent(why)
            }
            RequestError::Ended(_) => ClientFailure::Died(fatal),
            RequestError::Malformed { .. } => ClientFailure::Broken(fatal),
        }
    }
}

/// Returns what a property's example has in place of a machine.
fn source_name(client: usize) -> String {
    format!("client {client}")
}

/// Starts one client with addresses at which no server is.
pub(crate) async fn try_client(spec: &ClientSpec) -> Result<Option<String>, String> {
    let describe = |error: std::io::Error| format!("could not test the client: {error}");
    let folder = tempfile::tempdir().map_err(describe)?;
    // The port is ours for the whole trial, so the client reaches no other program.
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).map_err(describe)?;
    let address = listener.local_addr().map_err(describe)?.to_string();
    listener.set_nonblocking(true).map_err(describe)?;
    let listener = tokio::net::TcpListener::from_std(listener).map_err(describe)?;
    let servers = spec
        .machines
        .iter()
        .map(|name| (name.clone(), address.clone()));
    let addresses = Addresses::of(servers, spec.client.port);
    let launcher = ClientLauncher::new(spec, addresses, folder.path());
    let config = launcher.config(0, 0);
    let log = folder.path().join("client.log");
    let close_all = async { while listener.accept().await.is_ok() {} };
    let trial = async {
        match preflight::check(&spec.command, &spec.client.folder, &log, &config).await {
            Ok(()) => launcher.complete_spec().await.map(|_| None),
            Err(error) if error.is_at_start() && spec.request.has_script => {
                Ok(Some(error.to_string()))
            }
            Err(error) => Err(error.to_string()),
        }
    };
    tokio::select! {
        biased;
        tried = trial => tried,
        () = close_all => Ok(None),
    }
}

/// Returns the line of an operation without a key or a value.
pub(super) fn request_without_arguments(name: &str) -> String {
    json!({ "f": name, "key": Json::Null, "value": Json::Null }).to_string()
}

pub(super) fn is_unsupported(answer: &Answer) -> bool {
    answer.end != Completion::Ok && answer.error.as_deref() == Some(protocol::UNSUPPORTED)
}
