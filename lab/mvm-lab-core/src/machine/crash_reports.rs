//! Has the guest's kernel report each process that ends by a crash signal.
//!
//! Exit statuses miss many: a worker, a server under a supervisor of its own, and a unit whose
//! failures systemd ignores. The kernel starts the handler of core dumps for all (core(5)).

use std::{collections::BTreeSet, time::Duration};

use async_recursion::async_recursion as boxed;
use mvm_agent::container::{BASH, TOOLS};

use super::{Machine, MachineError, Server};
use crate::run_folder::shell_line;

/// `/dev` is in memory in each kind of machine, so faults of disks do not affect it.
const HANDLER_FILE: &str = "/dev/.mvm-crash";
/// Its arguments are the log level, the process, the signal, and the limit of a core file.
const HANDLER: &str = r#"cd /proc/$2 && read -r name <comm || exit
group=/
while read -r line; do group=$line; done <cgroup
echo "<$1>mvm-ci: fatal signal $3 in $group: $name" >/dev/kmsg
[ $4 = 0 ] || if [ ${#4} -gt 18 ]; then cat; else head -c $4; fi >cwd/core"#;
const REPORT_PREFIX: &str = "mvm-ci: fatal signal ";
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
        let (signal, rest) = message.strip_prefix(REPORT_PREFIX)?.split_once(" in ")?;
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
        let command = format!("{}; {LIST_PROGRAMS}", self.handler_installation());
        let listed = self.output_of(&command).await.ok()?.stdout;
        let listed = String::from_utf8_lossy(&listed);
        let mut lines = listed.lines();
        let is_on = lines.next_back()?.contains(HANDLER_FILE);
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
        let raise = format!(
            "cd /proc/sys/kernel && read -r old <core_pattern && case $old in *{HANDLER_FILE}*)
                 echo '|/bin/sh {HANDLER_FILE} 2 %P %s %c' >core_pattern
             esac"
        );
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

    /// Turns the reports on again after a restart.
    pub(super) async fn resume_crash_reports(&self) -> Result<(), MachineError> {
        if !self.state.lock().reports_crashes {
            return Ok(());
        }
        self.run(&self.handler_installation()).await
    }

    /// Returns a command that succeeds also with a kernel that has no core dumps.
    fn handler_installation(&self) -> String {
        let shell = self.container().map_or("/bin/sh", |_| BASH);
        // A notice reaches only the journal, where it keeps its order with systemd's messages.
        let level = if self.has_systemd() { 5 } else { 2 };
        // Without `suid_dumpable`, a daemon that has changed its user dumps no core.
        format!(
            "cd /proc/sys && read -r old <kernel/core_pattern && case $old in core | '|/bin/false')
                 echo 'PATH=/bin:{TOOLS}; {HANDLER}' >{HANDLER_FILE} &&
                 echo '|{shell} {HANDLER_FILE} {level} %P %s %c' >kernel/core_pattern &&
                 echo 2 >fs/suid_dumpable
             esac || true"
        )
    }
}
