//! The state that a script keeps for each machine: starts, reboots and QMP events.

use std::{
    future::pending,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use futures_util::future::BoxFuture;
use mvm_clock::Instant;
use mvm_lab_core::{
    event::Event,
    machine::{Machine, MachineError},
    wait::ProbeResult,
};
use mvm_machine_core::qmp::QmpEvent;
use parking_lot::Mutex as SyncMutex;
use serde_json::Value;
use tokio::sync::{Mutex, OwnedMutexGuard, broadcast, watch};

use crate::wire::RequestError;

/// QEMU's `ShutdownCause` when its guest reboots.
const GUEST_REBOOTS: &str = "guest-reset";
/// The time that QEMU may take to exit after its agent has disconnected.
const EXIT_TIMEOUT: Duration = Duration::from_secs(30);

/// The time for which requests to other machines continue after a machine has failed to start. The
/// script may expect the failure, and check that machine next.
pub(crate) const FAILED_START_GRACE: Duration = Duration::from_secs(15);

/// Held while a machine starts or stops.
pub(crate) type LifecycleGuard = OwnedMutexGuard<()>;

/// A background start that failed.
struct FailedStart {
    error: MachineError,
    since: Instant,
    /// The time at which this failure aborted waits on other machines. Later waits are not aborted.
    ended_waits: Option<Instant>,
}

/// A machine of the lab, with the script's state for it.
pub(crate) struct ScriptMachine {
    pub(crate) inner: Arc<Machine>,
    /// Serialises starts and stops, so that the next holder finds the machine either up or off.
    pub(crate) turn: Arc<Mutex<()>>,
    failed: SyncMutex<Option<FailedStart>>,
    /// The QMP events since the machine's start that the script has not read.
    events: Mutex<Option<broadcast::Receiver<QmpEvent>>>,
    /// The script expects the machine to stop by itself, so requests apply to its next start.
    pub(crate) expects_exit: AtomicBool,
    /// The machine has restarted after a guest reboot, and the script has not used it since.
    pub(crate) is_unused_since_reboot: AtomicBool,
    /// Has a receiver for each task that starts the machine again when its guest reboots.
    pub(crate) reboot_followers: watch::Sender<()>,
    /// The first console line of the current start.
    console_start: AtomicUsize,
    has_been_up: AtomicBool,
}

impl ScriptMachine {
    pub(crate) fn new(inner: Arc<Machine>) -> ScriptMachine {
        ScriptMachine {
            inner,
            turn: Arc::default(),
            failed: SyncMutex::default(),
            events: Mutex::default(),
            expects_exit: AtomicBool::default(),
            is_unused_since_reboot: AtomicBool::default(),
            reboot_followers: watch::Sender::new(()),
            console_start: AtomicUsize::default(),
            has_been_up: AtomicBool::default(),
        }
    }

    pub(crate) async fn start(&self) -> Result<(), MachineError> {
        self.begin().await;
        self.come_up().await
    }

    /// Discards the console output and the exit reason of the previous start.
    pub(crate) async fn begin(&self) {
        self.inner.take_lost();
        let lines = console_lines(&self.inner.console_log(), 0).await;
        self.console_start.store(lines.len(), Ordering::Relaxed);
    }

    pub(crate) async fn come_up(&self) -> Result<(), MachineError> {
        if self.expects_exit.swap(false, Ordering::Relaxed) {
            let ended = || async {
                if self.inner.is_on().await {
                    ProbeResult::NotYet("it is still running".to_owned())
                } else {
                    ProbeResult::Done(())
                }
            };
            let allowed = self.inner.boot_timeout();
            let awaited = "the end of the machine that the script disconnected from";
            self.inner.wait_for(awaited, allowed, ended).await?;
        }
        self.inner.start().await?;
        self.has_been_up.store(true, Ordering::Relaxed);
        *self.events.lock().await = Some(self.inner.monitor_events().await?);
        Ok(())
    }

    /// Returns the next unread QMP event, or null if none arrives within `wait`.
    pub(crate) async fn monitor_event(&self, wait: Duration) -> Value {
        if let Some(conductor) = mvm_machine_core::stepping::Conductor::current() {
            conductor.forgo_states("the script waits for events of QEMU's monitor");
        }
        let mut events = self.events.lock().await;
        let next = async {
            let Some(events) = events.as_mut() else {
                return pending().await;
            };
            loop {
                match events.recv().await {
                    Ok(event) => break Some(event),
                    // The oldest events were dropped.
                    Err(broadcast::error::RecvError::Lagged(_)) => {}
                    Err(broadcast::error::RecvError::Closed) => break None,
                }
            }
        };
        match mvm_clock::timeout(wait, next).await {
            Ok(Some(event)) => event.message,
            Ok(None) => {
                // QEMU has exited. The next start has a new receiver.
                *events = None;
                Value::Null
            }
            Err(_elapsed) => Value::Null,
        }
    }

    /// Starts the machine again whenever its guest reboots, until it ends in another way.
    pub(crate) async fn follow_reboots(&self, _follower: watch::Receiver<()>) {
        while self.reboots().await {
            let _turn = self.turn().await;
            // A command of the script may have started it already.
            if self.is_up().await {
                continue;
            }
            self.is_unused_since_reboot.store(true, Ordering::Relaxed);
            if let Err(error) = self.start().await {
                return self.note_failure(error);
            }
        }
    }

    /// Waits until the current QEMU exits, and returns whether a guest reboot caused that.
    async fn reboots(&self) -> bool {
        let watch = self
            .inner
            .with_running(|running| (running.monitor_events(), running.end()));
        let Some((mut events, end)) = watch.await else {
            return false;
        };
        end.await;
        let reboots = mvm_clock::on_host(async {
            let mut reboots = false;
            loop {
                match events.recv().await {
                    Ok(event) => reboots |= event.message["data"]["reason"] == GUEST_REBOOTS,
                    Err(broadcast::error::RecvError::Lagged(_)) => {}
                    Err(broadcast::error::RecvError::Closed) => return reboots,
                }
            }
        })
        .await;
        // Detects the exit, which logs it.
        self.inner.is_on().await;
        reboots
    }

    /// Waits for a start in progress, and blocks further starts while the guard lives.
    pub(crate) async fn lock_after_start(&self) -> Result<LifecycleGuard, RequestError> {
        let turn = self.turn().await;
        match self.take_start_error() {
            Some(error) => Err(RequestError::of_start(error)),
            None => Ok(turn),
        }
    }

    /// Returns the machine if it is up. Waits for a start in progress, but never starts it.
    pub(crate) async fn running(&self) -> Result<&Arc<Machine>, RequestError> {
        drop(self.lock_after_start().await?);
        if self.is_up().await {
            return Ok(&self.inner);
        }
        let lost = self.inner.take_lost();
        Err(lost.unwrap_or_else(|| self.inner.off()).into())
    }

    pub(crate) async fn turn(&self) -> LifecycleGuard {
        Arc::clone(&self.turn).lock_owned().await
    }

    /// Waits for the first start, if it is in progress. A script may stall later ones on purpose.
    pub(crate) async fn finish_first_start(&self) {
        if !self.has_been_up.load(Ordering::Relaxed) {
            drop(self.turn().await);
        }
    }

    /// Takes the error of a failed background start, so that it is reported once.
    pub(crate) fn take_start_error(&self) -> Option<MachineError> {
        self.failed.lock().take().map(|failed| failed.error)
    }

    /// Waits for a start in progress, and returns whether a start has failed unreported.
    pub(crate) async fn has_failed_to_start(&self) -> bool {
        let _turn = self.turn().await;
        self.failed.lock().is_some()
    }

    /// Continues with a machine that was restored from a checkpoint, as if the script had started
    /// it.
    pub(crate) async fn adopt(&self, console_start: usize) {
        self.has_been_up.store(true, Ordering::Relaxed);
        self.console_start.store(console_start, Ordering::Relaxed);
        *self.events.lock().await = self.inner.monitor_events().await.ok();
    }

    /// Logs a failed background start, and keeps its error for the next request to the machine.
    pub(crate) fn note_failure(&self, error: MachineError) {
        self.inner.recorder().record(Event::Warning {
            text: format!("machine {} did not start: {error}", self.inner.name()),
        });
        *self.failed.lock() = Some(FailedStart {
            error,
            since: Instant::now(),
            ended_waits: None,
        });
    }

    /// Returns this machine's start error if it must abort a wait on another machine that began at
    /// `began`.
    pub(crate) fn missing(&self, began: Instant) -> Option<String> {
        let mut start = self.failed.lock();
        let failed = start.as_mut()?;
        if failed.since.elapsed() < FAILED_START_GRACE {
            return None;
        }
        let ended_waits = *failed.ended_waits.get_or_insert_with(Instant::now);
        (began <= ended_waits).then(|| failed.error.to_string())
    }

    pub(crate) async fn is_up(&self) -> bool {
        !self.expects_exit.load(Ordering::Relaxed) && self.inner.is_on().await
    }

    /// Returns whether the machine is starting, up or stopping.
    pub(crate) async fn is_booted(&self) -> bool {
        let is_changing = self.turn.try_lock().is_err();
        is_changing || self.is_up().await
    }

    /// Returns a future to await after the agent has disconnected, which yields whether the current
    /// QEMU exits. It must be created in advance: after a reboot, another QEMU may already be
    /// running.
    pub(crate) async fn watch_exit(&self) -> BoxFuture<'static, bool> {
        let end = self.inner.with_running(|running| running.end()).await;
        Box::pin(async move {
            match end {
                Some(end) => mvm_clock::timeout(EXIT_TIMEOUT, end).await.is_ok(),
                None => true,
            }
        })
    }

    pub(crate) fn console_start(&self) -> usize {
        self.console_start.load(Ordering::Relaxed)
    }
}

/// Returns the complete lines of a console log from `start` on, without their timestamps.
pub(crate) async fn console_lines(path: &std::path::Path, start: usize) -> Vec<String> {
    let recorded = mvm_clock::on_host(tokio::fs::read(path))
        .await
        .unwrap_or_default();
    let recorded = String::from_utf8_lossy(&recorded);
    let whole = recorded.rfind('\n').map_or(0, |end| end + 1);
    recorded[..whole]
        .lines()
        .skip(start)
        .map(|line| {
            line.split_once("] ")
                .map_or(line, |(_, text)| text)
                .to_owned()
        })
        .collect()
}
