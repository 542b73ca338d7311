//! Faults of a machine's wall clock.
//!
//! The agent makes the clock jump and drift. The lab knows the total skew, so that it outlasts
//! restarts and checkpoints. While the clock is wrong, services that would set it are stopped.

use std::time::Duration;

use async_recursion::async_recursion as boxed;
use mvm_agent::{
    boot::STATE_FOLDER,
    client::{Agent, AgentError, Bend},
};
use mvm_fault_core::Fault;

use super::state::{ClockSkew, MachineSetting};
use crate::{
    ledger::EventSubject,
    machine::{Machine, MachineError},
};

const CHANGE: &str = "change the clock of";
const MICROSECONDS: f64 = 1e6;

/// The systemd services that set the clock.
const TIMEKEEPERS: &[&str] = &["chrony", "ntp", "ntpsec", "openntpd", "systemd-timesyncd"];
/// The file that lists the stopped services. It is in the guest, so that checkpoints include it.
const STOPPED_TIMEKEEPERS: &str = "stopped-timekeepers";

/// The wall clock of a machine, which can be made wrong; see [`Machine::clock`].
///
/// Each change adds to those before, and lasts until [`Clock::clear`], a guard ([`Machine::guard`])
/// or the end of the run. A restart of the machine does not end it. A checkpoint contains it.
#[derive(Clone, Copy)]
pub struct Clock<'n>(&'n Machine);

impl Clock<'_> {
    /// Steps the clock forward or back. Monotonic clocks are unaffected.
    ///
    /// # Errors
    ///
    /// For a date before 1970 or after 2232; if the machine is off, paused or hanging.
    pub async fn jump(self, seconds: f64) -> Result<(), MachineError> {
        let fault = |machine| Fault::ClockJump { machine, seconds };
        self.0.inject(fault).await.map(drop)
    }

    /// Makes the clock run fast by `ppm`, or slow if negative; 0 ends the drift. The monotonic
    /// clock drifts too.
    ///
    /// # Errors
    ///
    /// For more than 100,000, which is 10 %; if the machine is off, paused or hanging.
    pub async fn drift(self, ppm: f64) -> Result<(), MachineError> {
        let fault = |machine| Fault::ClockDrift { machine, ppm };
        self.0.inject(fault).await.map(drop)
    }

    /// Steps the clock now, back after `every`, and so on. The monotonic clock is unaffected.
    ///
    /// # Errors
    ///
    /// For less than a millisecond in between; if the machine is off, paused or hanging.
    pub async fn strobe(self, seconds: f64, every: Duration) -> Result<(), MachineError> {
        let fault = |machine| Fault::ClockStrobe {
            machine,
            seconds,
            every,
        };
        self.0.inject(fault).await.map(drop)
    }

    /// Ends all faults of the clock, and sets it to the lab's time. If the machine is off, paused
    /// or hanging, that happens when it runs again.
    ///
    /// # Errors
    ///
    /// If the machine does not respond.
    pub async fn clear(self) -> Result<(), MachineError> {
        let turn = self.0.gates.fault.lock().await;
        // A pause or a command may have moved it, too.
        self.0.state.lock().faults.applied.clock = None;
        self.0.state.lock().faults.ledger.remove(|_, setting| {
            matches!(
                setting,
                MachineSetting::JumpUs(_)
                    | MachineSetting::Drift { .. }
                    | MachineSetting::Strobe(_)
            )
        });
        drop(turn);
        let words = "clock is cleared".to_owned();
        self.0.record_fault(words, EventSubject::None);
        self.0.apply_faults().await
    }

    /// Measures how far the clock is ahead, in seconds; less than 0 if it is behind. The right time
    /// is the host's, less the pauses of checkpoints and the lag of the topology's `wall_clock`.
    ///
    /// # Errors
    ///
    /// If the machine is off, paused or hanging.
    pub async fn offset(self) -> Result<f64, MachineError> {
        let measured = self.0.awake_agent()?.clock_ahead_us().await;
        let ahead_us = measured.map_err(|source| self.0.agent_error(source))?;
        let reference_us = self.0.common.wall_time.lock().reference_us();
        Ok(ahead_us.saturating_sub(reference_us) as f64 / MICROSECONDS)
    }
}

impl Machine {
    /// Returns the machine's wall clock, to skew or measure it.
    pub fn clock(&self) -> Clock<'_> {
        Clock(self)
    }

    /// Sets the wall clock, which a pause leaves behind, to the lab's time plus the skew of the
    /// faults in force. It ends no fault.
    ///
    /// # Errors
    ///
    /// If the machine is off, paused or hanging.
    #[boxed]
    pub async fn resync_clock(&self) -> Result<(), MachineError> {
        self.awake_agent()?;
        let turn = self.gates.fault.lock().await;
        self.state.lock().faults.applied.clock = None;
        drop(turn);
        self.apply_clock().await
    }

    #[boxed]
    pub(in crate::machine) async fn apply_clock(&self) -> Result<(), MachineError> {
        let _gate = self.gates.fault.lock().await;
        let wanted = self.wanted().clock;
        if wanted.is_wrong() {
            self.stop_timekeepers(true).await?;
        }
        let applied = self.state.lock().faults.applied.clock;
        match applied {
            Some(applied) if applied == wanted => {}
            Some(applied) => self.move_clock(applied, wanted).await?,
            None => {
                let agent = self.awake_agent()?;
                let steady = agent.bend_clock(bend(ClockSkew::default(), 0)).await;
                steady.map_err(|source| self.fault_error(CHANGE, source))?;
                self.set_clock(&agent).await?;
            }
        }
        self.stop_timekeepers(wanted.is_wrong()).await
    }

    /// Moves the clock by the difference, so that changes which the lab did not make stay.
    async fn move_clock(&self, from: ClockSkew, to: ClockSkew) -> Result<(), MachineError> {
        let (agent, now_us) = (self.awake_agent()?, self.now_us());
        let ahead_us = |skew: ClockSkew| skew.at(now_us).ahead_us;
        let jump_us = ahead_us(to).saturating_sub(ahead_us(from));
        // If this is cancelled, or gets no response, the clock may have moved or not.
        self.state.lock().faults.applied.clock = None;
        let moved = agent.bend_clock(bend(to, jump_us)).await;
        self.state.lock().faults.applied.clock = match &moved {
            Ok(()) => Some(to),
            Err(AgentError::Guest { .. }) => Some(from),
            Err(_) => None,
        };
        moved.map_err(|source| self.fault_error(CHANGE, source))
    }

    /// Sets the clock of a machine that has just come up to the lab's time, plus the skew of its
    /// faults.
    pub(crate) async fn set_clock(&self, agent: &Agent) -> Result<(), MachineError> {
        let wanted = self.wanted().clock;
        let lab_us = self.common.wall_time.lock().ahead_us();
        let ahead_us = wanted.at(self.now_us()).ahead_us.saturating_add(lab_us);
        let set = agent.set_clock_ahead(ahead_us).await;
        set.map_err(|source| self.agent_error(source))?;
        if wanted.drift_ppb != 0 || wanted.strobe.is_some() {
            let continued = agent.bend_clock(bend(wanted, 0)).await;
            continued.map_err(|source| self.agent_error(source))?;
        }
        self.state.lock().faults.applied.clock = Some(wanted);
        Ok(())
    }

    /// Stops the services that set the clock, or starts them again. systemd may need a disk that
    /// stalls, so that waits.
    async fn stop_timekeepers(&self, stopped: bool) -> Result<(), MachineError> {
        let is_done = self.state.lock().faults.applied.timekeepers_stopped == stopped;
        if is_done || !self.has_systemd() || self.root_disk_stalls() {
            return Ok(());
        }
        // If stopping fails, some may be stopped nevertheless.
        self.state.lock().faults.applied.timekeepers_stopped = true;
        if stopped {
            self.run(&stopping_timekeepers("")).await?;
        } else {
            self.run(&starting_timekeepers("")).await?;
        }
        self.state.lock().faults.applied.timekeepers_stopped = stopped;
        Ok(())
    }

    /// Microseconds on the run's clock.
    pub(super) fn now_us(&self) -> i64 {
        let now = self.common.recorder.elapsed();
        i64::try_from(now.as_micros()).unwrap_or(i64::MAX)
    }
}

/// Returns the request that makes a clock jump now, and then continue with this skew.
fn bend(skew: ClockSkew, jump_us: i64) -> Bend {
    Bend {
        jump_us,
        drift_ppb: skew.drift_ppb,
        strobe: skew.strobe,
    }
}

/// Returns a script that stops the time services, and lists those that were active or queued. Its
/// paths are below `root`.
fn stopping_timekeepers(root: &str) -> String {
    let names = TIMEKEEPERS.join(" ");
    let folder = format!("{root}{STATE_FOLDER}");
    format!(
        "set -e
for name in {names}; do
    [ -e {root}/lib/systemd/system/$name.service ] || [ -e {root}/etc/systemd/system/$name.service ] || continue
    case $(systemctl show --property=ActiveState,Job $name) in
    *=activ* | *Job=[1-9]*)
        echo $name >>{folder}/{STOPPED_TIMEKEEPERS}
        systemctl stop $name
        ;;
    esac
done"
    )
}

/// Returns a script that starts the listed services again.
fn starting_timekeepers(root: &str) -> String {
    let noted = format!("{root}{STATE_FOLDER}/{STOPPED_TIMEKEEPERS}");
    format!("if [ -e {noted} ]; then systemctl start $(cat {noted}) && rm {noted}; fi")
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    /// Runs a command with a fake `systemctl` that prints its arguments.
    fn run(folder: &str, command: &str) -> String {
        let systemctl =
            format!("systemctl() {{ case $1 in show) cat {folder}/$3 ;; *) echo $* ;; esac; }}");
        let output = Command::new("sh")
            .args(["-c", &format!("{systemctl}\n{command}")])
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    #[test]
    fn only_timekeepers_that_ran_are_started_again() {
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path().to_str().unwrap();
        for (place, name, state) in [
            ("lib", "chrony", "ActiveState=inactive\nJob=12\n"),
            ("etc", "ntpsec", "ActiveState=active\n"),
            ("lib", "systemd-timesyncd", "ActiveState=inactive\n"),
        ] {
            let units = folder.path().join(place).join("systemd/system");
            std::fs::create_dir_all(&units).unwrap();
            std::fs::write(units.join(format!("{name}.service")), "").unwrap();
            std::fs::write(folder.path().join(name), state).unwrap();
        }
        std::fs::create_dir_all(format!("{root}{STATE_FOLDER}")).unwrap();
        assert_eq!(run(root, &starting_timekeepers(root)), "");
        let stopped = run(root, &stopping_timekeepers(root));
        assert_eq!(stopped, "stop chrony\nstop ntpsec\n");
        assert_eq!(
            run(root, &starting_timekeepers(root)),
            "start chrony ntpsec\n"
        );
        assert_eq!(run(root, &starting_timekeepers(root)), "");
    }
}
