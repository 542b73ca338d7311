//! A stepped QEMU as its owner sees it. Tasks run only between steps, so each call finds the machine at rest.

use std::{
    convert::Infallible,
    future::{pending, poll_fn},
    io,
    os::unix::net::UnixStream,
    path::Path,
    sync::Arc,
    task::Poll,
    time::Duration,
};

use mvm_clock::{Watched, on_host};
use mvm_stepper::protocol::Order;
use tokio::{io::Interest, sync::broadcast};

use super::{
    Conductor, Pipe, SHIFT,
    machine::{Machine, Phase},
    qemu::Qemu,
    tape::{Answer, Reply},
    wire::Wire,
};
use crate::{process::Exit, qmp::QmpEvent};

/// Linux has no process ids from here on. Machines that start on a tape get these.
const UNUSED_PIDS: u32 = 1 << 22;

/// Cheap to clone; it may outlive the machine.
#[derive(Clone)]
pub(crate) struct Stepped {
    conductor: Conductor,
    number: u64,
    pid: u32,
    exit: Arc<Watched<Option<Exit>>>,
}

impl std::fmt::Debug for Stepped {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "stepped QEMU {}", self.pid)
    }
}

impl Conductor {
    pub(crate) fn pipe(&self) -> Pipe {
        Pipe::new(self.simulation.clone())
    }

    /// Takes over a QEMU that was started with its guest stopped. On a tape, there is none.
    pub(crate) fn adopt(
        &self,
        name: &str,
        log: &Path,
        qemu: Option<Qemu>,
        wires: Vec<Wire>,
    ) -> Stepped {
        let mut state = self.state();
        state.started += 1;
        let (number, tape) = (state.started, state.branch.tape.clone());
        let pid = qemu
            .as_ref()
            .map_or(UNUSED_PIDS + number as u32, |qemu| qemu.child.pid());
        let machine = Machine::new(number, name.to_owned(), log.to_owned(), qemu, wires, tape);
        let exit = Arc::clone(&machine.exit);
        state.machines.insert(number, machine);
        Stepped {
            conductor: self.clone(),
            number,
            pid,
            exit,
        }
    }
}

impl Stepped {
    /// Returns `None` if the machine has ended.
    fn with<T>(&self, act: impl FnOnce(&mut Machine) -> T) -> Option<T> {
        self.conductor.simulation.notify();
        self.conductor
            .state()
            .machines
            .get_mut(&self.number)
            .map(act)
    }

    pub(crate) const fn pid(&self) -> u32 {
        self.pid
    }

    /// Whether QEMU's main thread runs, and with it the monitor.
    pub(crate) fn is_stopped(&self) -> bool {
        self.with(|machine| machine.phase == Phase::Stopped) == Some(true)
    }

    /// Returns whether QEMU has loaded the stepper. Its monitor must have answered, and this is asked once.
    pub(crate) fn has_stepper(&self) -> bool {
        self.with(|machine| machine.qemu.as_ref().is_none_or(Qemu::has_stepper)) == Some(true)
    }

    /// Has its shutdown announced to the listeners of its monitor.
    pub(crate) fn announce_to(&self, events: Option<broadcast::Sender<QmpEvent>>) {
        self.with(|machine| machine.events = events);
    }

    /// Steps the machine from now on. QEMU has got `cont`.
    pub(crate) fn start(&self) {
        self.with(|machine| machine.phase = Phase::Starting);
    }

    /// Stops the guest, and lets QEMU's main thread run.
    pub(crate) fn stop(&self) {
        self.with(|machine| {
            if machine.phase == Phase::AtBarrier {
                machine.order(Order::Stop);
                machine.tape.stop();
                (machine.phase, machine.events) = (Phase::Stopped, None);
            }
        });
    }

    /// Stops the guest's clock, and gives it no more steps.
    pub(crate) fn pause(&self) {
        let now = self.conductor.elapsed();
        self.with(|machine| machine.paused_at = machine.paused_at.or(Some(now)));
    }

    pub(crate) fn resume(&self) {
        let now = self.conductor.elapsed();
        self.with(|machine| machine.resume(now));
    }

    /// Keeps the processors from executing until as many [`Stepped::let_go`]. Returns `None` if the machine has ended.
    pub(crate) fn hold(&self) -> Option<()> {
        self.with(|machine| machine.holders += 1)
    }

    pub(crate) fn let_go(&self) {
        self.with(|machine| machine.holders -= 1);
    }

    /// Returns the virtual time that the guest has spent on instructions, unless it has ended.
    pub(crate) fn processor_time(&self) -> Option<Duration> {
        let instructions = self.with(|machine| machine.last.instructions)?;
        Some(Duration::from_nanos(instructions.cast_unsigned() << SHIFT))
    }

    /// Returns once QEMU has ended.
    pub(crate) fn kill(&self) {
        self.conductor.simulation.notify();
        self.conductor.state().end_machine(self.number, false);
    }

    pub(crate) fn try_exit(&self) -> Option<Exit> {
        self.exit.get()
    }

    /// Waits until QEMU has ended.
    pub(crate) async fn end(self) {
        // The conductor gets no reports from a stopped machine.
        if self.is_stopped()
            && let Some(Some(end)) = self.with(|machine| Some(machine.qemu.as_ref()?.child.end()))
        {
            self.serving_disks(async {
                end.await;
                Err::<(), ()>(())
            })
            .await;
            self.kill();
        }
        self.exit.wait_for(Option::is_some).await;
    }

    /// Awaits work with a stopped machine's monitor, on the host. QEMU reads its disks when it starts, and flushes them when it stops,
    /// so they answer at once meanwhile. On a tape, only that is repeated, and the result is `None`.
    pub(crate) async fn serving_disks<T, E>(
        &self,
        work: impl Future<Output = Result<T, E>>,
    ) -> Option<Result<T, E>> {
        on_host(async {
            if self.conductor.is_on_tape() {
                while self.answer_disks() {}
                // Other tasks ran while QEMU worked.
                tokio::task::yield_now().await;
                return None;
            }
            let done = tokio::select! {
                biased;
                never = self.serve_disks() => match never {},
                done = work => done,
            };
            self.with(|machine| match done {
                Ok(_) => _ = machine.ask(|_| Answer::Done(true).into()),
                Err(_) => machine.tape.stop(),
            });
            Some(done)
        })
        .await
    }

    /// Sets a link at the next barrier. Returns whether it has that link, unless it has ended.
    pub(crate) async fn set_link(&self, name: &str, is_up: bool) -> Option<bool> {
        while self.with(|machine| machine.phase != Phase::AtBarrier)? {
            mvm_clock::sleep(Duration::from_millis(1)).await;
        }
        let now = self.conductor.elapsed();
        self.conductor
            .state()
            .set_link(self.number, name, is_up, now)
    }

    async fn serve_disks(&self) -> Infallible {
        let watch = |qemu: &Qemu, index: usize| {
            let socket = UnixStream::from(qemu.ports[index].socket.try_clone()?);
            socket.set_nonblocking(true)?;
            tokio::net::UnixStream::from_std(socket)
        };
        let sockets = self.with(|machine| {
            let (qemu, disks) = (machine.qemu.as_ref()?, machine.disks().into_iter());
            Some(disks.map(|index| watch(qemu, index)).collect())
        });
        let sockets: io::Result<Vec<_>> = sockets.flatten().unwrap_or(Ok(Vec::new()));
        let sockets = match sockets {
            Ok(sockets) => sockets,
            Err(error) => {
                tracing::warn!(%error, "could not serve the disks of a machine");
                pending().await
            }
        };
        poll_fn(|context| {
            for socket in &sockets {
                while let Poll::Ready(Ok(())) = socket.poll_read_ready(context) {
                    // This forgets the readiness; all is read below.
                    let _ = socket.try_io(Interest::READABLE, || {
                        Err::<(), _>(io::ErrorKind::WouldBlock.into())
                    });
                }
            }
            self.answer_disks();
            Poll::Pending
        })
        .await
    }

    /// Returns false if the tape has no more requests. When they come depends on the host, so they
    /// are not hashed.
    fn answer_disks(&self) -> bool {
        let answer = self.with(|machine| {
            let disks = machine.disks();
            let answer = machine.ask(|qemu| Reply {
                output: qemu.read(disks),
                ..Answer::Blocked.into()
            });
            machine.end_step();
            answer
        });
        self.conductor.state().run_devices();
        self.with(|machine| {
            if answer == Some(Answer::Blocked) {
                machine.deliver(Wire::is_disk);
            }
            machine.hasher.reset();
        });
        answer == Some(Answer::Blocked)
    }
}
