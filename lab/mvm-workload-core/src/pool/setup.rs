//! The operations that prepare a system, and are not part of the history: `setup`, a first read on
//! each machine, and `ready`.

mod marker;

use std::{collections::BTreeMap, time::Duration};

use async_recursion::async_recursion as boxed;
use futures_util::future::{join_all, try_join_all};
use mvm_check_core::operations::Value;
use mvm_clock::{Instant, sleep, timeout};
use mvm_topology::ClientPlan;

use super::{
    ClientPool, OPERATION_TIMEOUT,
    launcher::{
        ClientFailure, ClientLauncher, OPEN_TIMEOUT, is_unsupported, request_without_arguments,
    },
};
use crate::{
    generator::Invocation,
    process::ClientProcess,
    protocol::{self, Answer, Completion},
};

/// An operation that no client has. One that takes `ready` for `read`, because it matches a part of
/// the name, mistakes this one too.
const UNKNOWN_OPERATION: &str = "read-unknown";
/// The pause between two attempts is a tenth of the time so far, within these limits. Each attempt
/// takes processor time from servers that are starting.
const RETRY_INTERVAL: [Duration; 2] = [Duration::from_millis(200), Duration::from_secs(3)];
/// A machine that serves no read by then may be one that never does, such as a standby.
const PROBE_TIMEOUT: Duration = Duration::from_secs(30);
/// If the topology has no credentials, a server may refuse clients for this time: it may listen
/// before it is configured to let them in.
const UNAUTHORIZED_GRACE: Duration = Duration::from_secs(5);

impl ClientLauncher<'_> {
    /// Runs `setup` until it succeeds or is unsupported, and returns the client that did.
    pub(crate) async fn set_up(&self, allowed: Duration) -> Result<ClientProcess, ClientFailure> {
        let mut session = Session::new(self, self.machine_of(self.observer()));
        let done = timeout(allowed, session.set_up()).await;
        let failure = session.timed_out();
        done.map_err(|_| failure.clone())??;
        session.program.ok_or(failure)
    }

    /// Waits for a while until each machine serves a read, which shows that it has joined the
    /// cluster, and then as [`ClientLauncher::until_ready`] does.
    pub(crate) async fn until_formed(
        &self,
        allowed: Duration,
    ) -> Result<Vec<String>, ClientFailure> {
        let read = self.spec.model.read.map(|read| read(Value::text("k0")));
        self.ask_each_server(read.as_ref(), allowed).await
    }

    /// Waits until `ready` succeeds at each server, if the client supports it. Returns the machines
    /// at which it has succeeded.
    pub(crate) async fn until_ready(
        &self,
        allowed: Duration,
    ) -> Result<Vec<String>, ClientFailure> {
        self.ask_each_server(None, allowed).await
    }

    /// Returns those of these machines at which `ready` does not succeed, with its last error.
    /// Each gets one whole attempt, and more until `allowed` has passed.
    #[boxed]
    pub(crate) async fn unready(
        &self,
        machines: &[String],
        allowed: Duration,
    ) -> BTreeMap<String, String> {
        let servers = (0..self.addresses.servers.len()).map(|machine| async move {
            let name = machines.iter().find(|name| *name == self.name(machine))?;
            let mut session = Session::new(self, machine);
            // A client may also exit at an error that passes.
            while session.ask(protocol::READY, OPEN_TIMEOUT).await.is_err() {
                if session.began.elapsed() >= allowed {
                    let why = session.last_error.lines().next().unwrap_or_default();
                    return Some((name.clone(), why.to_owned()));
                }
                session.pause(session.timed_out().into_message()).await;
            }
            None
        });
        join_all(servers).await.into_iter().flatten().collect()
    }

    /// Adds the errors so far to the description of a wait.
    pub(crate) fn with_errors(&self, awaited: &str) -> String {
        let mut parts = vec![awaited.to_owned()];
        parts.extend(self.errors.lock().values().cloned());
        parts.join("; ")
    }

    #[boxed]
    async fn ask_each_server(
        &self,
        read: Option<&Invocation>,
        allowed: Duration,
    ) -> Result<Vec<String>, ClientFailure> {
        let servers = (0..self.addresses.servers.len()).map(|machine| async move {
            let mut session = Session::new(self, machine);
            // The other machines have no client.
            if let Some(read) = read.filter(|_| machine < self.observer()) {
                let probed = timeout(allowed.min(PROBE_TIMEOUT), session.probe(read)).await;
                probed.unwrap_or(Ok(()))?;
            }
            // An `open` that fails while the server starts is no evidence about `ready`.
            if machine < self.observer() {
                session.open_within(allowed.max(OPEN_TIMEOUT)).await?;
            } else {
                let _ = session.open_within(OPEN_TIMEOUT).await;
            }
            if session.must_wait().await {
                let ready = timeout(allowed, session.until_ready()).await;
                ready.unwrap_or(Err(session.timed_out()))?;
            }
            Ok::<_, ClientFailure>(session.was_ready.then(|| self.name(machine).to_owned()))
        });
        Ok(try_join_all(servers).await?.into_iter().flatten().collect())
    }
}

impl ClientPool<'_> {
    /// Runs `setup` in a new client of a machine, and returns whether it succeeded.
    pub(crate) async fn set_up_again(&self, machine: &str, allowed: Duration) -> bool {
        let mut servers = self.launcher.addresses.servers.iter();
        let Some(machine) = servers.position(|server| server.machine == machine) else {
            return false;
        };
        let done = timeout(allowed, Session::new(&self.launcher, machine).set_up()).await;
        matches!(done, Ok(Ok(answer)) if answer.end == Completion::Ok)
    }
}

/// A client of one machine, which is started again after each error.
pub(super) struct Session<'a> {
    launcher: &'a ClientLauncher<'a>,
    pub(super) machine: usize,
    program: Option<ClientProcess>,
    last_error: String,
    began: Instant,
    was_ready: bool,
}

impl<'a> Session<'a> {
    pub(super) fn new(launcher: &'a ClientLauncher<'a>, machine: usize) -> Session<'a> {
        Session {
            launcher,
            machine,
            program: None,
            began: Instant::now(),
            was_ready: false,
            last_error: "the client has not responded".to_owned(),
        }
    }

    /// Uses a client of this machine from now on.
    pub(super) fn move_to(&mut self, machine: usize) {
        if self.machine != machine {
            (self.machine, self.program) = (machine, None);
        }
    }

    pub(super) fn timed_out(&self) -> ClientFailure {
        let name = self.launcher.name(self.machine);
        ClientFailure::Refused(format!("on {name}, {}", self.last_error))
    }

    /// Only this stops at refused credentials. A replica may get its users later.
    async fn set_up(&mut self) -> Result<Answer, ClientFailure> {
        let section = &self.launcher.spec.client;
        let has_credentials = section.user.is_some() || section.password.is_some();
        let mut first_refusal = None;
        loop {
            let failure = match self.ask(protocol::SETUP, OPEN_TIMEOUT).await {
                Ok(answer) => return Ok(answer),
                Err(failure) => failure,
            };
            if let ClientFailure::Refused(why) = &failure
                && why.starts_with(protocol::UNAUTHORIZED)
                && (has_credentials
                    || first_refusal.get_or_insert_with(Instant::now).elapsed()
                        >= UNAUTHORIZED_GRACE)
            {
                return Err(ClientFailure::Broken(format!(
                    "the system refused the client's credentials: {why}; set user, password and database in [workload], or --user, --password and --database, and have the server accept them before it listens"
                )));
            }
            self.pause_after(failure).await?;
        }
    }

    async fn probe(&mut self, read: &Invocation) -> Result<(), ClientFailure> {
        let (name, line) = (read.name, read.line());
        while let Err(failure) = self.attempt(name, &line, OPEN_TIMEOUT).await {
            self.pause_after(failure).await?;
        }
        Ok(())
    }

    async fn open_within(&mut self, allowed: Duration) -> Result<(), ClientFailure> {
        let (launcher, began) = (self.launcher, Instant::now());
        while self.program.is_none() {
            match launcher.open(launcher.observer(), self.machine).await {
                Ok(program) => self.program = Some(program),
                Err(failure) => {
                    self.last_error = failure.clone().into_message();
                    if began.elapsed() >= allowed {
                        return Err(self.timed_out());
                    }
                    self.pause_after(failure).await?;
                }
            }
        }
        Ok(())
    }

    /// Returns whether the client knows `ready`, and has not succeeded at it.
    ///
    /// A program may fail, hang or exit at any operation that it does not know. So its failure
    /// counts only if it responds properly to an operation that no client has.
    async fn must_wait(&mut self) -> bool {
        if matches!(self.launcher.spec.client.client, ClientPlan::BuiltIn(_)) {
            return true;
        }
        if self.ask(protocol::READY, OPERATION_TIMEOUT).await.is_ok() {
            return false;
        }
        self.ask(UNKNOWN_OPERATION, OPERATION_TIMEOUT).await.is_ok()
    }

    async fn until_ready(&mut self) -> Result<(), ClientFailure> {
        while let Err(failure) = self.ask(protocol::READY, OPEN_TIMEOUT).await {
            self.pause_after(failure).await?;
        }
        Ok(())
    }

    async fn ask(&mut self, name: &str, allowed: Duration) -> Result<Answer, ClientFailure> {
        self.attempt(name, &request_without_arguments(name), allowed)
            .await
    }

    /// Returns the response to an operation if it has succeeded or is unsupported. Cancel safe.
    pub(super) async fn attempt(
        &mut self,
        name: &str,
        line: &str,
        allowed: Duration,
    ) -> Result<Answer, ClientFailure> {
        let (launcher, client) = (self.launcher, self.launcher.observer());
        let mut program = match self.program.take() {
            Some(program) => program,
            None => {
                let opened = launcher.open(client, self.machine).await;
                opened.inspect_err(|failure| self.last_error = failure.clone().into_message())?
            }
        };
        let began = Instant::now();
        let failure = match program.ask(line, allowed).await {
            // A client that returns false for all unknown operations does not know `ready`.
            Ok(answer)
                if answer.end == Completion::Ok
                    && answer.value == false
                    && [protocol::READY, UNKNOWN_OPERATION].contains(&name) =>
            {
                ClientFailure::Refused("the client returned false".to_owned())
            }
            Ok(answer) if answer.end == Completion::Ok || is_unsupported(&answer) => {
                launcher.errors.lock().remove(&self.machine);
                self.was_ready |= name == protocol::READY && answer.end == Completion::Ok;
                self.program = Some(program);
                return Ok(answer);
            }
            Ok(answer) => ClientFailure::Refused(answer.why()),
            Err(lost) => launcher.failure(client, self.machine, name, began, &lost),
        };
        self.last_error = format!("{name} failed: {}", failure.clone().into_message());
        Err(failure)
    }

    /// Waits for the next attempt, and shows `status` meanwhile.
    async fn pause(&self, status: String) {
        self.launcher.errors.lock().insert(self.machine, status);
        let [least, most] = RETRY_INTERVAL;
        sleep((self.began.elapsed() / 10).clamp(least, most)).await;
    }

    /// Waits for the next attempt, unless the client itself has failed.
    pub(super) async fn pause_after(&self, failure: ClientFailure) -> Result<(), ClientFailure> {
        match failure {
            ClientFailure::Refused(_) | ClientFailure::Silent(_) => {
                self.pause(self.timed_out().into_message()).await;
                Ok(())
            }
            ClientFailure::Died(_) | ClientFailure::Broken(_) => Err(failure),
        }
    }
}
