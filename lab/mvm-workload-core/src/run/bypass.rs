//! Finds clients whose operations bypass the machines, and so all faults: by their traffic during
//! the faults, by their connections to other servers, and by a cut after the history.

use std::{io, net::SocketAddr};

use mvm_lab_core::{machine::Lost, scenario::Run};
use mvm_text::counted;
use mvm_topology::ClientPlan;
use mvm_verdict::{Code, Evidence, Level};
use parking_lot::Mutex;

use super::{
    exchange::{self, Exchange},
    watch::has_harm,
};
use crate::{
    connections::{ConnectionWatch, Usage},
    nemesis::Traffic,
    pool::ClientPool,
    spec::{ClientSpec, Source},
};

pub(super) struct BypassCheck<'a> {
    run: &'a Run,
    spec: &'a ClientSpec,
    pool: &'a ClientPool<'a>,
    seen: Mutex<Seen>,
}

#[derive(Default)]
struct Seen {
    before_faults: Exchange,
    connections: Option<io::Result<ConnectionWatch>>,
    /// The evidence of too few transfers.
    shortage: Option<Evidence>,
    /// Whether the watch has ended, for clients that should use only the ports that the lab cuts.
    can_test: bool,
    /// Whether they also use a port that a script has forwarded. It leads to a machine, so an
    /// anomaly counts, but the lab cannot tell what passes it.
    uses_forward: bool,
    /// A server besides the machines that may explain an anomaly.
    suspect: Option<SocketAddr>,
    /// One that may have served the changes.
    other_server: Option<SocketAddr>,
    /// Whether the requests cannot have carried the changes.
    is_uniform: bool,
    /// Whether the sockets show too little to doubt an anomaly.
    is_vague: bool,
}

impl<'a> BypassCheck<'a> {
    pub(super) fn new(run: &'a Run, spec: &'a ClientSpec, pool: &'a ClientPool<'a>) -> Self {
        let seen = Mutex::default();
        BypassCheck {
            run,
            spec,
            pool,
            seen,
        }
    }

    pub(super) fn begin_faults(&self) {
        let mut seen = self.seen.lock();
        seen.before_faults = self.exchange();
        self.pool.state().meter.take_uniformity(self.spec.clients);
        if self.applies() {
            seen.connections = self.pool.watch_connections();
        }
    }

    pub(super) fn end_faults(&self) {
        let (mut seen, spec) = (self.seen.lock(), self.spec);
        let now = self.exchange();
        seen.shortage = now.bypass_since(seen.before_faults, spec.clients, spec.model.kind);
        // The rule for connections also covers a missing reservation.
        seen.shortage
            .take_if(|it| it.code != Code::NothingTested && self.is_allowed());
    }

    /// Ends the watch of the connections. The clients must still work, since a short run needs
    /// further samples.
    pub(super) async fn end_watch(&self) {
        let usage = self.usage().await;
        let (mut seen, spec) = (self.seen.lock(), self.spec);
        let now = self.exchange();
        seen.other_server = now.other_server_since(seen.before_faults, &usage, spec.model.kind);
        seen.is_vague = usage.is_vague;
        (seen.can_test, seen.uses_forward) = (self.applies(), usage.uses_forward);
        seen.suspect = exchange::suspect(&usage);
        let [requests, replies] = self.pool.state().meter.take_uniformity(spec.clients);
        // Equal requests may get new ids, and a few of them may renew a lease.
        let may_reserve =
            spec.model.may_reserve() && !(replies && now.has_request_for_each(seen.before_faults));
        seen.is_uniform = seen.can_test && !seen.uses_forward && requests && !may_reserve;
    }

    /// Runs the control experiment, and returns the name of an operation that has succeeded in it.
    /// Only if the system `has_recovered` must the experiment be possible.
    async fn experiment(&self, has_recovered: bool) -> Option<&'static str> {
        let (run, pool) = (self.run, self.pool);
        if !self.seen.lock().can_test || pool.state().broken.is_some() {
            return None;
        }
        // The experiment may also show that an anomaly does not count.
        if (has_recovered || pool.state().checker.has_violation())
            && let Err(failure) = pool.ensure_writer().await
            && !pool.state().is_decided()
        {
            run.report(exchange::unchecked(&failure.into_message()));
        }
        let had_harm = has_harm(run);
        let cut = || {
            // The test has not asked for this fault.
            run.properties().ignore(pool.launcher().assertion_sources());
            Vec::from_iter(run.machines().map(|it| it.cut_clients(Lost::Requests)))
        };
        let operation = pool.succeed_despite(cut).await;
        run.properties().ignore(Vec::new());
        if !had_harm && has_harm(run) {
            run.remark(exchange::HARM_IN_CUT);
        }
        operation
    }

    /// Reports all evidence, once the work has ended.
    pub(super) async fn conclude(&self, has_recovered: bool) {
        let (run, mut operation) = (self.run, self.experiment(has_recovered).await);
        let mut seen = self.seen.lock();
        if let Some(name) = operation.take_if(|_| seen.uses_forward) {
            run.report(exchange::despite_cut_with_forward(name));
        }
        let other_server = seen.other_server.map(exchange::other_server);
        let uniform = seen.is_uniform.then(exchange::uniform);
        let strong_sign = other_server
            .clone()
            .filter(|_| !seen.is_vague)
            .or(uniform.clone());
        let proof = operation.map(|name| exchange::despite_cut(name, seen.suspect));
        if let Some(proof) = proof.or(strong_sign.filter(|_| !self.spec.model.may_reserve())) {
            // The history is not that of the machines, so no anomaly counts either.
            self.pool.state().broken.get_or_insert(proof);
        } else if let Some(mut gap) = other_server.or(uniform).or(seen.shortage.take()) {
            if seen.uses_forward {
                gap.message += "; a port from forward_port does not count";
            }
            let is_episode = matches!(self.spec.request.source, Source::Hunt(_));
            Traffic::Clients(self.pool).report_gap(run, gap, is_episode);
        }
    }

    /// Names the traits of the clients that may explain an anomaly.
    pub(super) fn remark_on_anomaly(&self) {
        let (seen, cached) = (self.seen.lock(), self.pool.state().cached_reads);
        if let Some(address) = seen.suspect {
            self.run.remark(exchange::possible_cause(address));
        }
        if seen.can_test && !seen.uses_forward && cached > 0 {
            self.run.remark(format!(
                "{} succeeded without a request to a machine; a cache in the client may be the cause",
                counted(cached, "read", "reads")
            ));
        }
    }

    /// Built-in clients use only the machines.
    fn applies(&self) -> bool {
        matches!(self.spec.client.client, ClientPlan::Program(_)) && !self.is_allowed()
    }

    fn is_allowed(&self) -> bool {
        self.run.level(&exchange::bypassed()) == Level::Allow
    }

    fn exchange(&self) -> Exchange {
        let mut state = self.pool.state();
        Exchange {
            operations: state.coverage.succeeded(),
            changes: state.acknowledged_changes,
            metered_changes: state.metered_changes,
            transfers: state.meter.read(),
        }
    }

    /// Leaves out the servers that a rule allows.
    async fn usage(&self) -> Usage {
        let Some(watch) = self.seen.lock().connections.take() else {
            return Usage::default();
        };
        let finished = mvm_clock::blocking(|| watch.and_then(ConnectionWatch::finish)).await;
        let finished = finished.map_err(io::Error::other).flatten();
        let mut usage = finished.unwrap_or_else(|error| {
            self.run.report(exchange::unchecked(&error));
            Usage::default()
        });
        for servers in [&mut usage.others, &mut usage.backends] {
            servers
                .retain(|it| self.run.level(&exchange::other_server(it.address)) != Level::Allow);
        }
        usage
    }
}
