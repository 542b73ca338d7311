//! Stops a machine, cleanly or by killing it. Exits that the lab did not cause are in `exit`.

use std::time::Duration;

use async_recursion::async_recursion as boxed;
use mvm_machine_core::{
    machine::{Memory, Running, Stopped},
    process::Exit,
};
use rustix::process::Signal;

use super::{
    Machine, MachineError, QemuGuard,
    state::{Lifecycle, Suspension},
};
use crate::{activity::Activity, event::MachineState};

impl Machine {
    /// Shuts the machine down cleanly. Does nothing if it is off.
    ///
    /// Its processes are stopped first. By default, systemd gives each service 90 s.
    ///
    /// # Errors
    ///
    /// If the machine is paused or hanging; if it is still on after `allowed`, in which case it is
    /// killed; if QEMU exits abnormally.
    #[boxed]
    pub async fn shutdown(&self, allowed: Duration) -> Result<(), MachineError> {
        if let Err(error) = self.check_awake()
            && self.is_on().await
        {
            return Err(error);
        }
        let _shutting_down = self.gates.shutdown.lock().await;
        self.end_traces().await;
        self.publish(Activity::ShuttingDown);
        let enough = async {
            tokio::select! {
                biased;
                () = mvm_clock::sleep(allowed) => {}
                () = self.shutdown_abort.notified() => {}
            }
        };
        // `maybe_done` allows polling the future again after it has completed.
        let mut enough = std::pin::pin!(futures_util::future::maybe_done(enough));
        tokio::select! {
            biased;
            () = self.stop_container() => {}
            () = &mut enough => {}
        }
        let running = self.detach_for_stop(&mut self.qemu().await);
        let Some(running) = running else {
            return Ok(());
        };
        let stopped = running.power_off(enough).await;
        let exit = stopped.exit;
        self.clean_up_after_exit(stopped, Lifecycle::Off);
        self.services.clear().await;
        match exit {
            Exit::Code(_) => {
                self.record_state(MachineState::Off);
                Ok(())
            }
            Exit::Signal(signal) => {
                self.record_state(MachineState::Crashed);
                Err(if signal == Signal::KILL.as_raw() {
                    MachineError::Shutdown {
                        machine: self.name().to_owned(),
                        allowed,
                        console: self.console_log(),
                    }
                } else {
                    self.exit_error(exit)
                })
            }
        }
    }

    /// Kills the machine if it is shutting down.
    pub fn cut_shutdown_short(&self) {
        self.shutdown_abort.notify_waiters();
    }

    /// Kills the machine for the lab's own purposes. The scenario did not cause this, so it records
    /// no state change.
    pub(crate) async fn end(&self) {
        self.kill_machine(&mut self.qemu().await).await;
    }

    /// Kills the machine and waits for its exit. Returns false if it was off. The gate stays held,
    /// because a new start would create a memory file of the same name.
    pub(super) async fn kill_machine(&self, qemu: &mut QemuGuard<'_>) -> bool {
        let Some(running) = self.detach_for_stop(qemu) else {
            return false;
        };
        self.clean_up_after_exit(running.crash().await, Lifecycle::Off);
        self.services.clear().await;
        true
    }

    /// Detaches QEMU in order to stop it, and records its memory use.
    fn detach_for_stop(&self, qemu: &mut QemuGuard<'_>) -> Option<Running> {
        let running = qemu.detach()?;
        self.record_memory_use(&running);
        // Last, because it passes the machine's file locks on while QEMU still runs.
        self.disconnect_agent();
        Some(running)
    }

    /// Cleans up after QEMU's exit: removes the memory file and the faults that end with the
    /// machine. The disks remain for the next start.
    pub(super) fn clean_up_after_exit(&self, stopped: Stopped, next: Lifecycle) {
        if let Memory::Own(file) = &stopped.spec.memory
            && let Err(error) = std::fs::remove_file(file)
        {
            tracing::warn!(file = %file.display(), %error, "could not remove a machine's memory");
        }
        self.state.lock().faults.machine_ended();
        self.set_suspension(Suspension::None);
        // A shutdown does not hold the gate, so a restore may have turned the machine on again.
        if let lifecycle @ Lifecycle::Detached(_) = &mut self.state.lock().lifecycle {
            *lifecycle = next;
        }
    }
}
