//! Has the guest's kernel report each process that ends by a crash signal, and save its core.
//!
//! Exit statuses miss many: a worker, a server under a supervisor of its own, and a unit whose
//! failures systemd ignores. The kernel starts the handler of core dumps for all (core(5)).

use std::{collections::BTreeSet, time::Duration};

use async_recursion::async_recursion as boxed;
use mvm_agent::fault::{CRASH_REPORT, Signal};

use super::{Machine, MachineError, Server};
use crate::run_folder::shell_line;

/// The order that marks `kernel.core_pattern` as ours.
const HANDLER: &str = "Crashed";
const LIST_PROGRAMS: &str = "cat /proc/[0-9]*/comm /proc/sys/kernel/core_pattern || true";

/// A console line about a process that has ended by a signal that dumps core.
#[derive(Clone, Copy, Debug)]
pub struct CrashReport<'a> {
    /// The number of the signal.
    pub signal: i32,
    /// The kernel's name of the process: at most 15 bytes.
    pub program: &'a str,
    /// The innermost service of systemd that contained it.
    pub unit: Option<&'a str>,
}

impl<'a> CrashReport<'a> {
    /// Parses a console line without its time stamp.
    pub fn parse(message: &'a str) -> Option<CrashReport<'a>> {
        let (signal, rest) = message.strip_prefix(CRASH_REPORT)?.split_once(" in ")?;
        let (group, program) = rest.split_once(": ")?;
        Some(CrashReport {
            signal: signal.parse().ok()?,
            program,
            unit: group.rsplit('/').find(|name| name.ends_with(".service")),
        })
    }
}

impl Machine {
    /// Turns on [`CrashReport`]s, also for later starts, and returns the programs that run now.
    /// Returns `None` if the machine does not respond, or has a `kernel.core_pattern` of its own.
    #[boxed]
    pub async fn report_crashes(&self) -> Option<BTreeSet<String>> {
        self.report_crashes_from_next_start();
        self.awake_agent().ok()?;
        // The programs of a health check are not under test.
        let _suspension = self.suspend_health_checks().await;
        let command = format!(
            "{}; {LIST_PROGRAMS}",
            self.handler_installation(self.has_systemd())
        );
        let listed = self.output_of(&command).await.ok()?.stdout;
        let listed = String::from_utf8_lossy(&listed);
        let mut lines = listed.lines();
        let is_on = lines.next_back()?.contains(HANDLER);
        is_on.then(|| lines.map(str::to_owned).collect())
    }

    pub(crate) fn report_crashes_from_next_start(&self) {
        self.state.lock().reports_crashes = true;
    }

    /// The journal is not followed during a shutdown. So this first stops the units of `servers`
    /// and of the topology, and sends later reports to the serial console.
    pub(super) async fn watch_shutdown(&self, servers: &[&Server], grace: Duration) {
        if !self.has_systemd() || !self.state.lock().reports_crashes {
            return;
        }
        let raise = self.handler_installation(false);
        let mut declared = self.declared_units();
        let mut found = Vec::from_iter(servers.iter().filter_map(|it| it.service.clone()));
        found.retain(|name| !self.has_service(name));
        declared.retain(|name| !found.contains(name));
        // The shutdown stops the units in any case.
        let units = shell_line(&[found, declared].concat());
        if !units.is_empty() {
            let _ = self
                .execute_within(&format!("systemctl stop {units}"), grace)
                .await;
        }
        let _ = self.execute_within(&raise, grace).await;
        self.sync_journal(grace).await;
    }

    /// Installs the handler at a start.
    pub(super) async fn resume_crash_reports(&self) -> Result<(), MachineError> {
        let command = self.handler_installation(self.has_systemd());
        if self.state.lock().reports_crashes {
            self.run(&command).await?;
        } else if self.saves_cores() {
            // No verdict depends on cores.
            let _ = self.run(&command).await;
        }
        Ok(())
    }

    /// The memory of a job has its secrets.
    pub(crate) fn saves_cores(&self) -> bool {
        !self.member().config.is_sandbox() && self.state.lock().saves_cores
    }

    pub(crate) fn set_saves_cores(&self, is_on: bool) {
        self.state.lock().saves_cores = is_on;
    }

    /// Returns the id of the one process that a number or a selector names.
    pub(crate) async fn find_process(
        &self,
        what: &'static str,
        name: &str,
    ) -> Result<i32, MachineError> {
        if let Ok(pid) = name.parse() {
            return Ok(pid);
        }
        match &self.signal(what, name, Signal::None, None).await?.processes[..] {
            [one] => Ok(one.pid),
            all => {
                let ids = mvm_text::listed(all.iter().map(|it| it.pid));
                Err(self.impossible(what, format!("several processes match; give one of {ids}")))
            }
        }
    }

    /// Returns a command that succeeds also with a kernel that has no core dumps.
    fn handler_installation(&self, uses_journal: bool) -> String {
        // A notice reaches only the journal, where it keeps its order with systemd's messages.
        let level = if uses_journal { 5 } else { 2 };
        let (agent, saves) = (self.agent_path(), self.saves_cores());
        let reports = self.state.lock().reports_crashes;
        let order = format!(r#"{{"{HANDLER}":[{level},{reports},{saves},%P,%s,%c]}}"#);
        // Without `suid_dumpable`, a daemon that has changed its user dumps no core.
        format!(
            "cd /proc/sys && read -r old <kernel/core_pattern &&
             case $old in core | '|/bin/false' | *{HANDLER}*)
                 echo '|{agent} fault {order}' >kernel/core_pattern && echo 2 >fs/suid_dumpable
             esac || true"
        )
    }
}
