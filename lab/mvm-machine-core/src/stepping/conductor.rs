//! The task that advances virtual time: whenever all other tasks wait, it moves the devices' bytes and runs the machines for one step.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant as HostInstant},
};

use mvm_clock::{Simulation, Watched};
use mvm_disk::{Server, ServerError};
use parking_lot::{Mutex, MutexGuard};

use super::{
    Hurry,
    branch::Branch,
    machine::{Machine, Phase},
    plan,
    tape::Answer,
    wire::Wire,
};

/// The longest step of a released simulation, which is how late it notices what is typed.
const PACED_STEP_MAX: Duration = Duration::from_millis(10);

thread_local! {
    static CURRENT: RefCell<Option<Conductor>> = const { RefCell::new(None) };
}

/// Receives each step of each machine.
pub trait Trace: Send {
    /// `hash` covers all that machines of this name have got, executed and sent until the barrier `at`.
    fn step(&mut self, machine: &str, at: Duration, hash: &[u8; 32]);
}

/// A switch or a disk server: it does its work without waiting, and returns the time until it has more.
type Device = Box<dyn Fn() -> Option<Duration> + Send>;

/// The conductor of a simulation. Cheap to clone.
#[derive(Clone)]
pub struct Conductor {
    pub(super) simulation: Simulation,
    state: Arc<Mutex<State>>,
    pub(super) is_released: Arc<Watched<bool>>,
    /// The number of changes that were applied, and of branch points that were passed.
    pub(super) applied: Arc<Watched<usize>>,
    pub(super) points: Arc<Watched<usize>>,
    pub(super) mismatch: Arc<Watched<Option<String>>>,
}

// The released API is unwind safe, and parking_lot's locks do not imply that.
impl std::panic::UnwindSafe for Conductor {}
impl std::panic::RefUnwindSafe for Conductor {}

#[derive(Default)]
pub(super) struct State {
    /// In the order of their starts.
    pub(super) machines: BTreeMap<u64, Machine>,
    pub(super) started: u64,
    pub(super) branch: Branch,
    devices: Vec<Device>,
    disks: Option<Server>,
    pub(super) hashes: BTreeMap<String, [u8; 32]>,
    trace: Option<Box<dyn Trace>>,
    pub(super) release_at: Option<Duration>,
    /// How many need a released simulation to run.
    attendants: usize,
    pub(super) hurry: Hurry,
    buffer: Vec<u8>,
    /// Of all machines, also of those that have ended.
    instructions: u64,
}

/// Keeps a released simulation running until it is dropped.
pub struct Attendance(Conductor);

impl Drop for Attendance {
    fn drop(&mut self) {
        self.0.state().attendants -= 1;
    }
}

impl Conductor {
    pub(super) fn start(simulation: Simulation, hurry: Hurry) -> Conductor {
        let conductor = Conductor {
            simulation,
            state: Arc::new(Mutex::new(State {
                hurry,
                ..State::default()
            })),
            is_released: Arc::default(),
            applied: Arc::default(),
            points: Arc::default(),
            mismatch: Arc::default(),
        };
        CURRENT.set(Some(conductor.clone()));
        let conducting = tokio::spawn(conductor.clone().conduct());
        // Without it, every wait of this thread would last for ever.
        tokio::spawn(async {
            if conducting.await.is_err_and(|error| error.is_panic()) {
                std::process::abort();
            }
        });
        conductor
    }

    /// Kills the machines that are left, and drops devices and trace.
    pub(super) fn end() {
        if let Some(conductor) = CURRENT.take() {
            let state = std::mem::take(&mut *conductor.state());
            drop(state);
        }
    }

    /// Returns the conductor of this thread, if it is on virtual time.
    pub fn current() -> Option<Conductor> {
        CURRENT.with_borrow(Clone::clone)
    }

    /// Has a switch or a disk server work at each barrier. It returns the time until it has more to do.
    pub fn add_device(&self, step: impl Fn() -> Option<Duration> + Send + 'static) {
        self.state().devices.push(Box::new(step));
    }

    /// Returns the server of all its disks.
    pub(crate) fn disks(&self) -> Result<Server, ServerError> {
        if let Some(server) = self.state().disks.clone() {
            return Ok(server);
        }
        let server = Server::stepped()?;
        self.state().disks = Some(server.clone());
        let device = server.clone();
        self.add_device(move || device.step());
        Ok(server)
    }

    /// Sets the receiver of the steps.
    pub fn trace(&self, trace: impl Trace + 'static) {
        self.state().trace = Some(Box::new(trace));
    }

    /// Returns the running hash of each machine that has run.
    pub fn hashes(&self) -> BTreeMap<String, [u8; 32]> {
        self.state().hashes.clone()
    }

    /// Returns the virtual time since the start.
    pub fn elapsed(&self) -> Duration {
        self.simulation.elapsed()
    }

    /// Returns the virtual time that all machines together have spent on instructions.
    pub fn processor_time(&self) -> Duration {
        Duration::from_nanos(self.state().instructions << super::SHIFT)
    }

    /// Ends the deterministic part, so that people can look into the machines. No more steps are hashed. Time is paused, except
    /// during an [`Attendance`], and then passes no faster than the host's.
    pub fn release(&self) {
        self.state().branch.end();
        self.is_released.set(true);
    }

    /// Waits until the simulation is released.
    pub async fn released(&self) {
        self.is_released.wait_for(|is_released| *is_released).await;
    }

    /// Lets a released simulation run. Returns `None` before that, when input from outside would change the run.
    pub fn attend(&self) -> Option<Attendance> {
        self.is_released.get().then(|| {
            self.state().attendants += 1;
            self.simulation.notify();
            Attendance(self.clone())
        })
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    async fn conduct(self) {
        // When the host's clock reaches the virtual time of a released simulation.
        let mut due = HostInstant::now();
        loop {
            self.simulation.idle().await;
            match self.step() {
                None => self.simulation.news().await,
                Some(lasted) if self.is_released.get() => {
                    due = due.max(HostInstant::now() - PACED_STEP_MAX) + lasted;
                    tokio::time::sleep_until(due.into()).await;
                }
                Some(_) => {}
            }
        }
    }

    /// Advances to the next barrier, and returns by how much; `None` if there is nothing to do. Blocks.
    fn step(&self) -> Option<Duration> {
        let (mut state, now) = (self.state(), self.simulation.elapsed());
        if let Err(why) = self.mismatch.get().map_or_else(|| state.resume(now), Err) {
            self.mismatch.set(Some(why));
            return None;
        }
        if state.is_any(Phase::Starting) {
            self.finish_steps(state, now, !self.is_released.get());
            return Some(Duration::ZERO);
        }
        let is_released = self.is_released.get();
        if is_released && state.attendants == 0 {
            return None;
        }
        if self.advance_path(&mut state, now) {
            return Some(Duration::ZERO);
        }
        let device = state.run_devices().map(|due| now + due);
        let event = device.into_iter().chain(self.simulation.next_timer()).min();
        let work = state
            .machines
            .values()
            .filter_map(|machine| machine.next_work(now));
        let quantum = || plan::quantum(mvm_clock::draw("steps").unwrap_or(0));
        let barrier = plan::next_barrier(now, work.min(), event, quantum)?;
        let limit = match is_released {
            true => Some(now + PACED_STEP_MAX),
            false => state.release_at,
        };
        let until = limit.map_or(barrier, |limit| barrier.min(limit.max(now)));
        if until < barrier {
            if !is_released {
                state.save(now);
                state.branch.end();
            }
            self.is_released.set(true);
        }
        for machine in state.machines.values_mut() {
            if machine
                .next_work(now)
                .is_some_and(|work| work.max(now) < until)
            {
                machine.begin_step(now, until);
            }
        }
        self.finish_steps(state, until, !self.is_released.get());
        Some(until - now)
    }

    /// Waits for all machines that run, in order, and sets the clock.
    fn finish_steps(&self, mut state: MutexGuard<'_, State>, at: Duration, is_hashed: bool) {
        let running = state.machines.iter();
        let running = running
            .filter(|(_, machine)| matches!(machine.phase, Phase::Starting | Phase::Running));
        for number in Vec::from_iter(running.map(|(number, _)| *number)) {
            let is_alive = state.await_barrier(number, at);
            state.end_step(number, is_hashed.then_some(at));
            if !is_alive {
                state.end_machine(number, true);
            }
        }
        state.branch.turn += 1;
        drop(state);
        self.simulation.advance_to(at);
    }
}

impl State {
    fn is_any(&self, phase: Phase) -> bool {
        self.machines.values().any(|machine| machine.phase == phase)
    }

    fn machine(&mut self, number: u64) -> &mut Machine {
        self.machines
            .get_mut(&number)
            .expect("only tasks end a machine within a step")
    }

    fn wires(machines: &mut BTreeMap<u64, Machine>) -> impl Iterator<Item = &mut Wire> {
        machines.values_mut().flat_map(|machine| &mut machine.wires)
    }

    /// Moves bytes between wires and devices until none moves. Returns the time until a device has more to do.
    pub(super) fn run_devices(&mut self) -> Option<Duration> {
        if self.branch.is_idle() {
            State::wires(&mut self.machines).for_each(Wire::receive_from_lab);
            return None;
        }
        loop {
            let mut has_moved = false;
            for wire in State::wires(&mut self.machines) {
                has_moved |= wire.send_to_peer();
            }
            let due = self.devices.iter().filter_map(|step| step()).min();
            for wire in State::wires(&mut self.machines) {
                has_moved |= wire.receive_from_peer(&mut self.buffer);
            }
            self.branch.note_devices(has_moved || due.is_some());
            if !has_moved {
                return due;
            }
        }
    }

    /// Waits until a machine is at its barrier or blocked. Returns false if it has ended instead.
    fn await_barrier(&mut self, number: u64, at: Duration) -> bool {
        let hurry = self.hurry.clone();
        loop {
            let machine = self.machine(number);
            match machine.ask(|qemu| qemu.finish_step(&hurry)) {
                Answer::Barrier(barrier) => {
                    // A snapshot brings its own count.
                    let has_run = machine.phase != Phase::Starting;
                    let executed = barrier.instructions.abs_diff(machine.last.instructions);
                    machine.reach(barrier, at);
                    self.instructions += executed * u64::from(has_run);
                    return true;
                }
                Answer::Blocked => {
                    machine.end_step();
                    self.run_devices();
                    if !self.machine(number).continue_with_disks() {
                        return true;
                    }
                }
                Answer::Gone | Answer::Done(_) | Answer::Exit(_) => return false,
            }
        }
    }

    /// Sets a link of a machine at a barrier. Returns whether it has that link, unless it has ended.
    pub(super) fn set_link(
        &mut self,
        number: u64,
        name: &str,
        is_up: bool,
        now: Duration,
    ) -> Option<bool> {
        let machine = self.machines.get_mut(&number)?;
        machine
            .hasher
            .update(name.as_bytes())
            .update(&[is_up.into()]);
        let answer =
            machine.ask(|qemu| Answer::Done(qemu.set_link(name, is_up, &self.hurry)).into());
        if !self.await_barrier(number, now) {
            self.end_machine(number, true);
            return None;
        }
        Some(answer == Answer::Done(true))
    }

    fn end_step(&mut self, number: u64, hashed_at: Option<Duration>) {
        let machine = self.machine(number);
        machine.end_step();
        let mut hasher = std::mem::take(&mut machine.hasher);
        let (Some(at), name) = (hashed_at, machine.name.clone()) else {
            return;
        };
        let hash = self.hashes.entry(name.clone()).or_default();
        hasher.update(hash).update(&at.as_nanos().to_le_bytes());
        *hash = hasher.finalize().into();
        if let Some(trace) = &mut self.trace {
            trace.step(&name, at, hash);
        }
    }

    /// Removes a machine, which `is_gone` by itself or is killed now.
    pub(super) fn end_machine(&mut self, number: u64, is_gone: bool) {
        if let Some(machine) = self.machines.remove(&number) {
            self.branch.note_devices(true);
            machine.end(is_gone);
        }
    }
}
