//! `mvm-agent fault`: carries out one order of [`crate::fault`] in the guest.

pub(super) mod buffered_output;
mod damage;
mod data_files;
mod dump;
mod file_systems;
mod fill;
mod paths;
mod process;
mod select;
mod server;
mod signal;
mod threads;
pub(super) mod trace;
mod waits;

use std::io::{self, Write};

pub(super) use self::fill::remove_ballast;
use super::work::failure;
use crate::fault::{Answer, Order, Selector, Signal};
use crate::protocol::Failure;

/// Carries out an order, given as JSON, and writes its result to `output`.
///
/// # Errors
///
/// If the order is malformed or the output is closed. An order that fails is reported in the output.
pub fn fault(order: &str, output: &mut impl Write) -> io::Result<()> {
    let result = carry_out(serde_json::from_str(order)?).map_err(|error| error.to_string());
    serde_json::to_writer(&mut *output, &result)?;
    output.flush()
}

fn carry_out(order: Order) -> io::Result<Answer> {
    let mut answer = Answer::default();
    match order {
        Order::Signal(ref selector, signal) | Order::SignalOnCue(ref selector, signal) => {
            if matches!(order, Order::SignalOnCue(..)) {
                answer.processes = signal::stop_on_cue(selector)?;
            }
            answer.processes = signal::selected(selector, signal, answer.processes)?;
            if answer.processes.is_empty() {
                return Err(select::none_found(selector, &process::list()?));
            }
        }
        Order::SignalEach(processes, signal) => answer.processes = signal::each(&processes, signal),
        Order::FlushOutput => answer.programs = buffered_output::flush(process::pids()?),
        Order::Fill(file_systems) => answer.types = fill::fill(&file_systems)?,
        Order::Empty(file_systems) => answer.types = fill::empty(&file_systems)?,
        Order::Damage { path, damage, seed } => answer.files = damage::damage(&path, damage, seed)?,
        Order::FindServer { port, services } => answer.server = server::find(port, services)?,
        Order::Look { owner, port } => answer.life = server::life(&owner, port)?,
        Order::Crashed(crash) => dump::handle_crash(crash)?,
        Order::Threads => dump::describe_threads(&mut answer)?,
        Order::Core(name, pid, bytes_max) => dump::save_live(&name, pid, bytes_max)?,
        Order::PauseThreads(state) => answer.pauses = threads::set(state)?,
        Order::CompleteCore(name) => dump::complete(&name)?,
    }
    Ok(answer)
}

/// Kills the processes of this name for [`Request::Kill`](crate::protocol::Request::Kill), and returns their number.
pub(super) fn kill(name: &str) -> Result<u32, Failure> {
    let selector = Selector {
        name: name.to_owned(),
        ..Selector::default()
    };
    let killed = signal::selected(&selector, Signal::Kill, Vec::new());
    let killed = killed.map_err(|error| failure("list the processes", &error))?;
    Ok(u32::try_from(killed.len()).unwrap_or(u32::MAX))
}

/// Adds the object of an operation to its error.
fn about(object: impl std::fmt::Display, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{object}: {error}"))
}
