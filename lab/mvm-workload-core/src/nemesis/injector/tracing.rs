//! Attaches the tracer to a server, if the topology allows that.

use mvm_lab_core::{
    fault::NemesisKind::Stop,
    machine::{Trace, TraceFrom, TraceTarget},
};

use super::FaultInjector;
use crate::faults::PlannedFault;

impl FaultInjector<'_> {
    /// Returns the processes that `fault` ends on a machine, if they may be traced. Tracing
    /// holds their threads as `stop` does, so it spares the same services.
    pub(crate) fn traceable(&self, fault: &PlannedFault, machine: &str) -> Option<String> {
        let (section, services) = (&self.spec.faults, self.services(machine));
        let server = services.get(fault.service.as_deref())?;
        let config = &self.run.machine(machine).member().config;
        let is_allowed = section.aim != Some(false)
            && !section.kinds.subtracted.contains(&Stop)
            && section.allows(Stop, config)
            && section.allows_service(Stop, server.service.as_ref()?)
            && !section.exemptions(config).iter().any(|it| it.covers(Stop));
        is_allowed.then(|| server.process.clone())
    }

    pub(crate) async fn trace(
        &self,
        fault: &PlannedFault,
        machine: &str,
        from: TraceFrom,
        target: Option<TraceTarget>,
    ) -> Result<Trace, String> {
        self.update_services(machine).await;
        let services = self.services(machine);
        (services.get(fault.service.as_deref())).ok_or("the lab has not found its server")?;
        let process = self.traceable(fault, machine);
        let process = process.ok_or("the topology does not allow tracing its server")?;
        let trace = self.run.machine(machine).trace(&process, from, target);
        trace.await.map_err(|error| error.to_string())
    }
}
