//! A stepped QEMU as its owner sees it. Tasks run only between steps, so each call finds the machine at rest.

use std::{
    convert::Infallible,
    future::{pending, poll_fn},
    io,
    os::unix::net::UnixStream,
    sync::Arc,
    task::Poll,
    time::Duration,
};

use mvm_clock::{Watched, on_host};
use mvm_stepper::protocol::Order;
use tokio::io::Interest;

use super::{
    Conductor, Pipe, SHIFT,
    machine::{LOOK_INTERVAL, Machine, Phase},
    wire::Wire,
};
use crate::process::{Child, Exit};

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

    /// Takes over a QEMU that was started with its guest stopped.
    pub(crate) fn adopt(
        &self,
        name: &str,
        child: Child,
        control: UnixStream,
        wires: Vec<Wire>,
    ) -> io::Result<Stepped> {
        control.set_read_timeout(Some(LOOK_INTERVAL))?;
        let machine = Machine::new(name.to_owned(), child, control, wires);
        let mut state = self.state();
        state.started += 1;
        let stepped = Stepped {
            conductor: self.clone(),
            number: state.started,
            pid: machine.child.pid(),
            exit: Arc::clone(&machine.exit),
        };
        state.machines.insert(stepped.number, machine);
        Ok(stepped)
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
        self.with(|machine| machine.has_stepper()) == Some(true)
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
                machine.phase = Phase::Stopped;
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
        self.conductor.state().end_machine(self.number);
    }

    pub(crate) fn try_exit(&self) -> Option<Exit> {
        self.exit.get()
    }

    /// Waits until QEMU has ended.
    pub(crate) async fn end(self) {
        // The conductor gets no reports from a stopped machine.
        if self.is_stopped()
            && let Some(end) = self.with(|machine| machine.child.end())
        {
            self.serving_disks(end).await;
            self.kill();
        }
        self.exit.wait_for(Option::is_some).await;
    }

    /// Awaits work with a stopped machine's monitor, on the host. QEMU reads its disks when it starts, and flushes them when it stops,
    /// so they answer at once meanwhile.
    pub(crate) async fn serving_disks<T>(&self, work: impl Future<Output = T>) -> T {
        on_host(async {
            tokio::select! {
                biased;
                done = work => done,
                never = self.serve_disks() => match never {},
            }
        })
        .await
    }

    /// Awaits work with a running machine's monitor, which is carried out at a barrier.
    pub(crate) async fn at_barrier<T>(&self, work: impl Future<Output = T>) -> T {
        const INTERVAL: Duration = Duration::from_millis(1);
        let is_within_step =
            |machine: &mut Machine| matches!(machine.phase, Phase::Starting | Phase::Blocked);
        while self.with(is_within_step) == Some(true) {
            mvm_clock::sleep(INTERVAL).await;
        }
        let now = self.conductor.elapsed();
        let mut work = std::pin::pin!(work);
        on_host(async {
            loop {
                let done = mvm_clock::timeout(INTERVAL, &mut work).await;
                self.conductor.state().serve(self.number, now);
                if let Ok(done) = done {
                    return done;
                }
            }
        })
        .await
    }

    async fn serve_disks(&self) -> Infallible {
        let watch = |wire: &Wire| {
            let socket = UnixStream::from(wire.socket.try_clone()?);
            socket.set_nonblocking(true)?;
            tokio::net::UnixStream::from_std(socket)
        };
        let sockets: io::Result<Vec<_>> = self
            .with(|machine| machine.disks().map(watch).collect())
            .unwrap_or(Ok(Vec::new()));
        let sockets = match sockets {
            Ok(sockets) => sockets,
            Err(error) => {
                tracing::warn!(%error, "could not serve the disks of a machine");
                return pending().await;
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

    /// When that happens depends on the host, so it is not hashed.
    fn answer_disks(&self) {
        let for_disks = |act: fn(&mut Wire, &mut blake3::Hasher)| {
            self.with(|machine| {
                let disks = machine.wires.iter_mut().filter(|wire| wire.is_disk());
                disks.for_each(|wire| act(wire, &mut blake3::Hasher::new()));
            })
        };
        for_disks(Wire::end_step);
        self.conductor.state().run_devices();
        for_disks(Wire::deliver_now);
    }
}
