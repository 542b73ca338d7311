//! Finds clients whose operations bypass the machines, and so all faults: by their traffic during
//! the faults, by their connections to other servers, and by a cut after the history.

use std::{io, net::SocketAddr};

use mvm_lab_core::{machine::Lost, scenario::Run};
use mvm_text::counted;
use mvm_topology::ClientPlan;
use mvm_verdict::{Code, Evidence, Level};
use parking_lot::Mutex;

use super::exchange::{self, Exchange};
use crate::{
    connections::{ConnectionWatch, Usage},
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
    /// Whether all of the clients' traffic should pass the ports that the lab counts and cuts.
    can_test: bool,
    /// A server besides the machines that may explain an anomaly.
    suspect: Option<SocketAddr>,
    /// One that may have served the changes.
    other_server: Option<SocketAddr>,
    /// Whether the requests cannot have carried the changes.
    is_uniform: bool,
    /// Whether those two rest on too little to doubt an anomaly.
    is_weak: bool,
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
        seen.is_weak = usage.is_vague || spec.model.may_reserve();
        seen.can_test = self.applies() && !usage.uses_forward;
        seen.suspect = exchange::suspect(&usage);
        let [requests, replies] = self.pool.state().meter.take_uniformity(spec.clients);
        // Equal requests may get new ids, and a few of them may renew a lease.
        let may_reserve =
            spec.model.may_reserve() && !(replies && now.has_request_for_each(seen.before_faults));
        seen.is_uniform = seen.can_test && requests && !may_reserve;
    }

    /// Runs the control experiment once the work has ended, and reports all evidence.
    pub(super) async fn conclude(&self) {
        let (run, launcher) = (self.run, self.pool.launcher());
        let cut = || {
            // The test has not asked for this fault.
            run.properties().ignore(launcher.assertion_sources());
            Vec::from_iter(run.machines().map(|it| it.cut_clients(Lost::Requests)))
        };
        let (can_test, mut operation) = (self.seen.lock().can_test, None);
        if can_test && self.pool.state().broken.is_none() {
            operation = self.pool.succeed_despite(cut).await;
            run.properties().ignore(Vec::new());
        }
        let mut seen = self.seen.lock();
        let other_server = seen.other_server.map(exchange::other_server);
        let sign = other_server.or(seen.is_uniform.then(exchange::uniform));
        let proof = operation.map(|name| exchange::despite_cut(name, seen.suspect));
        if let Some(proof) = proof.or(sign.clone().filter(|_| !seen.is_weak)) {
            // The history is not that of the machines, so no anomaly counts either.
            self.pool.state().broken.get_or_insert(proof);
        } else if let Some(evidence) = sign.or(seen.shortage.take()) {
            // Another episode closes this gap, but says nothing about the faults of this one.
            if evidence.code == Code::MissingOperation
                && matches!(self.spec.request.source, Source::Hunt(_))
                && run.level(&evidence) != Level::Allow
            {
                self.pool.state().coverage.discount_faults();
            }
            run.report(evidence);
        }
    }

    /// Names the traits of the clients that may explain an anomaly.
    pub(super) fn remark_on_anomaly(&self) {
        let (seen, cached) = (self.seen.lock(), self.pool.state().cached_reads);
        if let Some(address) = seen.suspect {
            self.run.remark(exchange::possible_cause(address));
        }
        if seen.can_test && cached > 0 {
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
            self.run.report(exchange::unwatched(&error));
            Usage::default()
        });
        for servers in [&mut usage.others, &mut usage.backends] {
            servers
                .retain(|it| self.run.level(&exchange::other_server(it.address)) != Level::Allow);
        }
        usage
    }
}
