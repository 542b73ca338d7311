//! Notices that clients reach another server than the one that the topology declares.

use async_recursion::async_recursion as boxed;
use futures_util::future::join_all;
use mvm_lab_core::machine::Server;
use mvm_verdict::{Code, Evidence};

use super::FaultInjector;
use crate::failed_service::FailedService;

impl FaultInjector<'_> {
    /// Explains why clients do not reach the server that the topology declares, if they do not.
    pub(crate) fn wrong_server_at_start(&self) -> Option<Evidence> {
        let mut machines = self.spec.machines.iter();
        machines.find_map(|name| self.wrong_server(name, &self.server(name)?))
    }

    /// The same after the faults. Either server may have started late, or another may have won the
    /// port after a restart.
    #[boxed]
    pub(crate) async fn wrong_server_now(&self) -> Option<Evidence> {
        let machines = self.spec.servers(self.run).into_iter();
        let declaring = machines.filter(|machine| !machine.member().config.services.is_empty());
        let found = declaring.map(|machine| async move {
            let reached = machine.server(self.port(machine.name())?).await.ok()?;
            let is_displaced = |failed: &FailedService| {
                failed.found_its_port_taken() && reached.service.as_ref() != Some(&failed.name)
            };
            match FailedService::all(machine)
                .await
                .into_iter()
                .find(is_displaced)
            {
                Some(failed) => self.two_servers(machine.name(), &reached, &failed.name),
                None => self.wrong_server(machine.name(), &reached),
            }
        });
        join_all(found).await.into_iter().flatten().next()
    }

    fn wrong_server(&self, machine: &str, reached: &Server) -> Option<Evidence> {
        let first = self.server(machine).and_then(|first| first.service);
        let replaced =
            first.filter(|first| reached.service.as_ref().is_some_and(|now| now != first));
        let meant = reached.shadowed.as_ref().or(replaced.as_ref())?;
        self.two_servers(machine, reached, meant)
    }

    fn two_servers(&self, machine: &str, reached: &Server, meant: &str) -> Option<Evidence> {
        let (port, reached) = (
            self.port(machine)?,
            reached.service.as_ref().unwrap_or(&reached.process),
        );
        let text = format!(
            "{machine} has two servers for port {port}, and clients reach {reached} instead of {meant}; \
             if a package starts its own server, configure that one, or list it in disabled_units"
        );
        Some(Evidence::new(Code::WrongServer, text).on(machine))
    }
}
