//! Finds clients whose operations bypass the machines, and so all faults: by their traffic during
//! the faults, by their connections to other servers, and by a cut after the history.

use std::{io, mem, net::SocketAddr};

use mvm_lab_core::{machine::Lost, scenario::Run};
use mvm_topology::ClientPlan;
use mvm_verdict::{Evidence, Level};
use parking_lot::Mutex;

use super::exchange::{self, Exchange};
use crate::{
    connections::{ConnectionWatch, Usage},
    pool::ClientPool,
    spec::ClientSpec,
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
    /// Whether that rests on too little to doubt an anomaly.
    is_weak: bool,
    /// Whether the requests cannot have carried the changes.
    is_uniform: bool,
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
        seen.is_uniform = seen.can_test
            && !spec.model.may_reserve()
            && self.pool.state().meter.take_uniformity(spec.clients);
    }

    /// Runs the control experiment once the work has ended, and reports all evidence.
    pub(super) async fn conclude(&self) {
        let (run, launcher) = (self.run, self.pool.launcher());
        let cut = || {
            // The test has not asked for this fault.
            run.properties().ignore(launcher.assertion_sources());
            Vec::from_iter(run.machines().map(|it| it.cut_clients(Lost::Requests)))
        };
        let (seen, mut operation) = (mem::take(&mut *self.seen.lock()), None);
        self.seen.lock().suspect = seen.suspect;
        if seen.can_test && self.pool.state().broken.is_none() {
            operation = self.pool.succeed_despite(cut).await;
            run.properties().ignore(Vec::new());
        }
        let other_server = seen.other_server.map(exchange::other_server);
        let proof = (operation.map(|name| exchange::despite_cut(name, seen.suspect)))
            .or(other_server.clone().filter(|_| !seen.is_weak))
            .or(seen.is_uniform.then(exchange::uniform));
        if let Some(proof) = proof {
            // The history is not that of the machines, so no anomaly counts either.
            self.pool.state().broken.get_or_insert(proof);
        } else if let Some(evidence) = other_server.or(seen.shortage) {
            run.report(evidence);
        }
    }

    /// Names another server that may explain an anomaly, if there is one.
    pub(super) fn remark_on_anomaly(&self) {
        if let Some(address) = self.seen.lock().suspect {
            self.run.remark(exchange::possible_cause(address));
        }
    }

    /// Built-in clients use only the machines.
    fn applies(&self) -> bool {
        matches!(self.spec.client.client, ClientPlan::Program(_))
            && self.run.level(&exchange::bypassed()) != Level::Allow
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
