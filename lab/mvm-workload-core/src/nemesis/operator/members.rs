//! The order of the steps that remove and add a member. Each begins only after the previous one has
//! succeeded, so data is never wiped while the cluster may still count on it.

use std::time::Duration;

use mvm_lab_core::observe::ExpectedEnds;

use super::{
    Operator, Procedure,
    steps::{StepName, StepRunner},
};
use crate::faults::Action;

const JOURNAL_TIMEOUT: Duration = Duration::from_secs(60);

impl Operator<'_> {
    pub(super) async fn change_members(&self, procedure: &Procedure) {
        let steps = &mut StepRunner::new(self, procedure, &procedure.fault.machines[0]);
        match procedure.fault.action {
            Action::AddMember => {
                self.join(steps).await;
                self.count(procedure, &[]);
                procedure.until_end().await;
                self.leave(steps).await;
            }
            _ if self.is_spare(steps.target) => self.leave(steps).await,
            Action::RemoveMember => {
                self.leave(steps).await;
                self.count(procedure, &[]);
                procedure.until_end().await;
                self.join(steps).await;
            }
            _ => {
                self.leave(steps).await;
                self.join(steps).await;
                self.count(procedure, &[]);
            }
        }
    }

    async fn leave(&self, steps: &mut StepRunner<'_>) {
        self.traffic.set_absent(steps.target, true);
        self.machines.expect_ends(steps.target, ExpectedEnds::Exits);
        steps.complete(StepName::Prepare).await;
        self.machines.expect_ends(steps.target, ExpectedEnds::All);
        if steps.procedure.fault.while_down
            && let Err(why) = self.machines.stop_server(steps.target).await
        {
            let note = format!("{} may still run during its removal: {why}", steps.target);
            self.machines.run.note(note);
        }
        steps.complete(StepName::Remove).await;
        // A later write of the same key would hide one that only this member had.
        self.traffic.seal();
        steps.complete(StepName::Wipe).await;
        self.await_reports(steps.target).await;
    }

    async fn join(&self, steps: &mut StepRunner<'_>) {
        let name = steps.target;
        steps.complete(StepName::Add).await;
        steps.complete(StepName::Join).await;
        // A new member may give up while faults keep it from its peers.
        self.machines.expect_ends(name, ExpectedEnds::Exits);
        steps.start_server().await;
        // The removal of a spare may begin at any time, so no outage may be in force there.
        if !self.is_spare(name) {
            self.machines.release(name);
        }
        steps.complete(StepName::CaughtUp).await;
        self.await_reports(name).await;
        self.machines.expect_ends(name, ExpectedEnds::None);
        self.traffic.set_absent(name, false);
    }

    /// A late report of an expected end must not count once such ends are failures again.
    async fn await_reports(&self, name: &str) {
        let machine = self.machines.run.machine(name);
        machine.sync_journal(JOURNAL_TIMEOUT).await;
    }

    fn is_spare(&self, name: &str) -> bool {
        self.machines
            .sites
            .machine(name)
            .is_some_and(|site| site.is_spare)
    }
}
