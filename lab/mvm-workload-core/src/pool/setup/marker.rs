//! Confirms that the servers of a built-in client share one data set.
//!
//! One client writes a marker, and each server that takes writes must get it. A replica may lag for
//! long, so it is left to `ready`. A cluster's identity would prove less: servers that start alone
//! from one image or configuration have the same one.

use std::{collections::BTreeMap, time::Duration};

use async_recursion::async_recursion as boxed;
use futures_util::future::{join_all, try_join_all};
use mvm_clock::Instant;
use mvm_lab_core::scenario::Outcome;
use mvm_text::{duration::show, listed};
use mvm_topology::ClientPlan;
use mvm_verdict::{Code, Evidence};
use serde_json::{Value as Json, json};

use super::Session;
use crate::{
    pool::launcher::{ClientFailure, ClientLauncher, OPEN_TIMEOUT},
    protocol::{Answer, FIND_MARKER, SETUP, WRITE_MARKER},
};

/// A server may run alone until a script joins it to the others. It gets a fifth of the set-up's
/// limit for that, and at least this much of it.
const JOIN_TIMEOUT_MIN: Duration = Duration::from_secs(20);
/// The wait for the first marker. Each later one is awaited as long as all before it.
const FIRST_WAIT: Duration = Duration::from_secs(1);

impl ClientLauncher<'_> {
    /// Waits until all servers that take writes have one marker. It follows `setup`.
    #[boxed]
    pub(crate) async fn confirm_one_data_set(&self, allowed: Duration) -> Outcome {
        let count = self.addresses.servers.len();
        if count < 2 || !matches!(self.spec.client.client, ClientPlan::BuiltIn(_)) {
            return Ok(());
        }
        let join_timeout = (allowed / 5).max(JOIN_TIMEOUT_MIN).min(allowed);
        let mut sessions = Vec::from_iter((0..count).map(|machine| Session::new(self, machine)));
        // This client has reached the server that got `setup`.
        let writer = self.machine_of(self.observer());
        let (mut waited, mut wait) = (Duration::ZERO, FIRST_WAIT);
        // Each round has a new marker, since a server that joins may drop or skip earlier data.
        loop {
            let written = self.write_marker(&mut sessions[writer], allowed).await?;
            if written.value.is_null() {
                return Ok(());
            }
            let asked = sessions
                .iter_mut()
                .map(|session| self.lacks_marker(session, &written.value, wait, allowed));
            let apart = Vec::from_iter(try_join_all(asked).await?.into_iter().flatten());
            let Some(&first) = apart.first() else {
                return Ok(());
            };
            waited += wait;
            if waited >= join_timeout {
                let message = format!(
                    "the servers do not share one data set: a write to {} did not reach {} within {}; join them into one cluster, or name the members of one with --servers or in the workload; if they only join slowly, raise setup",
                    written.node.as_deref().unwrap_or(self.name(writer)),
                    listed(apart),
                    show(join_timeout)
                );
                return Err(Evidence::new(Code::WrongServer, message).on(first));
            }
            wait = waited.min(join_timeout.saturating_sub(waited));
        }
    }

    /// Returns those of `members` that are not seen to share the data set within `wait`, with the
    /// reason. The first member has the data set, unless more members share another one.
    #[boxed]
    pub(crate) async fn apart(
        &self,
        members: &[String],
        wait: Duration,
    ) -> BTreeMap<String, String> {
        let index = |name: &String| {
            self.addresses
                .servers
                .iter()
                .position(|it| it.machine == *name)
        };
        let members = Vec::from_iter(members.iter().filter_map(index));
        if members.len() < 2 || !matches!(self.spec.client.client, ClientPlan::BuiltIn(_)) {
            return BTreeMap::new();
        }
        let mut apart = self.apart_from(members[0], &members, wait).await;
        if 2 * apart.len() > members.len() {
            let others = self.apart_from(apart[0].0, &members, wait).await;
            if others.len() < apart.len() && others.iter().any(|it| it.0 == members[0]) {
                apart = others;
            }
        }
        let named = |(machine, why)| (self.name(machine).to_owned(), why);
        apart.into_iter().map(named).collect()
    }

    #[boxed]
    async fn apart_from(
        &self,
        writer: usize,
        members: &[usize],
        wait: Duration,
    ) -> Vec<(usize, String)> {
        let mut session = Session::new(self, writer);
        // The key makes the queue's marker another one than that of the set-up.
        let line = json!({ "f": WRITE_MARKER, "key": "recovered", "value": null }).to_string();
        let written = match session.attempt(WRITE_MARKER, &line, OPEN_TIMEOUT).await {
            Ok(written) if written.value.is_null() => return Vec::new(),
            Ok(written) => written,
            Err(_) => return vec![(writer, session.last_error)],
        };
        let (marker, source) = (
            &written.value,
            written.node.as_deref().unwrap_or(self.name(writer)),
        );
        let asked = members.iter().map(|&machine| async move {
            let mut session = Session::new(self, machine);
            let why = match self.lacks_marker(&mut session, marker, wait, wait).await {
                Ok(name) => format!(
                    "it does not share the data set: a write to {source} did not reach {}",
                    name?
                ),
                Err(_) => session.last_error,
            };
            Some((machine, why))
        });
        let apart = Vec::from_iter(join_all(asked).await.into_iter().flatten());
        // Of two primaries, the writer's client may have chosen the stray one.
        match apart.iter().find(|it| it.0 == writer) {
            Some((_, why)) if source != self.name(writer) => {
                let stray = members.iter().filter(|it| self.name(**it) == source);
                stray.map(|machine| (*machine, why.clone())).collect()
            }
            _ => apart,
        }
    }

    async fn write_marker(&self, session: &mut Session<'_>, allowed: Duration) -> Outcome<Answer> {
        let began = Instant::now();
        loop {
            match session.ask(WRITE_MARKER, OPEN_TIMEOUT).await {
                Ok(answer) => return Ok(answer),
                Err(failure) => self.retry_after(session, failure, began, allowed).await?,
            }
            // The server that got the tables may have become a replica since.
            let _ = session.ask(SETUP, OPEN_TIMEOUT).await;
        }
    }

    /// Returns the session's machine if it takes writes, and lacks the marker after `wait`.
    async fn lacks_marker(
        &self,
        session: &mut Session<'_>,
        marker: &Json,
        wait: Duration,
        allowed: Duration,
    ) -> Outcome<Option<&str>> {
        let line = json!({ "f": FIND_MARKER, "key": marker, "value": null }).to_string();
        let began = Instant::now();
        loop {
            match session.attempt(FIND_MARKER, &line, OPEN_TIMEOUT).await {
                Ok(answer) if answer.value != false => return Ok(None),
                Ok(_) if began.elapsed() >= wait => return Ok(Some(self.name(session.machine))),
                Ok(_) => {
                    let name = self.name(session.machine);
                    session
                        .pause(format!("{name} has a data set of its own"))
                        .await;
                }
                Err(failure) => self.retry_after(session, failure, began, allowed).await?,
            }
        }
    }

    /// Pauses after an error, which is no evidence about the data set, unless the time is over.
    async fn retry_after(
        &self,
        session: &Session<'_>,
        failure: ClientFailure,
        began: Instant,
        allowed: Duration,
    ) -> Outcome {
        let evidence = match session.pause_after(failure).await {
            Ok(()) if began.elapsed() < allowed => return Ok(()),
            Ok(()) => {
                let why = session.timed_out().into_message();
                let message = format!(
                    "the system was not ready within {}: {why}; if it is only slow, raise setup in [workload]",
                    show(allowed)
                );
                Evidence::new(Code::NotReady, message).after_waiting(allowed)
            }
            Err(failure) => Evidence::new(Code::ClientError, failure.into_message()),
        };
        Err(evidence.on(self.name(session.machine)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        pool::addresses::Addresses,
        spec::{Request, tests::spec_in},
    };

    /// Runs a stand-in for a built-in client, whose marker is the number of the round. `found` is
    /// its result of `find-marker`, in Python.
    async fn with_client<T>(found: &str, test: impl AsyncFnOnce(&ClientLauncher<'_>) -> T) -> T {
        let client = format!(
            "
import json, sys
written = 0
for call in map(json.loads, sys.stdin):
    value, marker = None, call['key']
    if call['f'] == 'open': node = call['value']['node']
    if call['f'] == 'write-marker': value = written = written + 1
    if call['f'] == 'find-marker': value = {found}
    print(json.dumps(dict(type='fail' if value == 'down' else 'ok', value=value)), flush=True)"
        );
        let folder = tempfile::tempdir().unwrap();
        let topology = "machines.n.count = 3\n[workload]\nkind = 'register'\nclient = 'redis'\nport = 1\nclients = 3";
        let mut spec = spec_in(folder.path(), topology, Request::default()).unwrap();
        spec.command = ["python3", "-c", &client].map(Into::into).into();
        let servers = spec
            .machines
            .iter()
            .map(|name| (name.clone(), name.clone()));
        let launcher = ClientLauncher::new(&spec, Addresses::of(servers, 1), folder.path());
        test(&launcher).await
    }

    async fn confirm(found: &str, seconds: u64) -> Outcome {
        let allowed = Duration::from_secs(seconds);
        with_client(found, async |it| it.confirm_one_data_set(allowed).await).await
    }

    #[tokio::test]
    async fn only_members_without_the_marker_are_apart() {
        let members = ["n2", "n1"].map(String::from);
        for (found, expected) in [
            ("node == 'n2'", "n1"),
            ("node == 'n2' or None", ""),
            ("node != 'n3'", ""),
        ] {
            let apart =
                with_client(found, async |it| it.apart(&members, Duration::ZERO).await).await;
            assert_eq!(String::from_iter(apart.into_keys()), expected, "{found}");
        }
    }

    #[tokio::test]
    async fn only_servers_that_stay_apart_are_refused() {
        let (replicas, late, apart, down) = tokio::join!(
            confirm("node == 'n1' or None", 60),
            confirm("node == 'n1' or marker > 1", 60),
            confirm("node == 'n1'", 1),
            confirm("node == 'n1' or 'down'", 1),
        );
        assert_eq!((replicas, late), (Ok(()), Ok(())));
        let apart = apart.unwrap_err();
        assert_eq!(apart.code, Code::WrongServer);
        assert!(
            apart.message.contains("n1 did not reach n2, n3"),
            "{apart:?}"
        );
        assert_eq!(down.unwrap_err().code, Code::NotReady);
    }
}
