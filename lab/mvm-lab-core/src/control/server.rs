//! The control server, which runs one task per connection.

use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering},
    },
};

use mvm_machine_core::{
    process::{Keeper, PathGuard},
    stepping::Conductor,
};
use mvm_text::quoted;
use tokio::{
    io::BufReader,
    net::{
        UnixListener, UnixStream,
        unix::{OwnedReadHalf, OwnedWriteHalf},
    },
    task::{JoinHandle, JoinSet},
};

use super::{
    session,
    wire::{self, Answer, Listing, Pointer, Power, Refusal, RefusalKind, Request},
};
use crate::{machine::Machine, run_folder::RunFolder, scratch};

/// The file name of the socket.
const SOCKET: &str = "control";
/// The longest path of a socket, in bytes: the kernel's `sun_path` less its final zero.
const SOCKET_PATH_BYTES_MAX: usize = 107;

/// The control socket could not be opened.
#[derive(Debug, thiserror::Error)]
#[error("could not {what}: {source}")]
pub struct ControlError {
    what: &'static str,
    source: io::Error,
}

/// A lab's control server. Dropping it ends all sessions, and removes the socket and its pointer.
pub struct Control {
    socket: PathBuf,
    serving: JoinHandle<()>,
    was_attached: Arc<AtomicBool>,
    _pointer: PathGuard,
    _folder: PathGuard,
}

impl Control {
    /// Opens a socket for the machines of a lab whose run folder is `folder`.
    pub(crate) fn open<'a>(
        machines: impl Iterator<Item = &'a Arc<Machine>>,
        folder: &RunFolder,
    ) -> Result<Control, ControlError> {
        let trouble = |what| move |source| ControlError { what, source };
        let private = scratch::folder_with_short_path(SOCKET_PATH_BYTES_MAX - 1 - SOCKET.len())
            .map_err(trouble("create a directory for the control socket"))?;
        let socket = private.path().join(SOCKET);
        let listener = UnixListener::bind(&socket).map_err(trouble("open the control socket"))?;
        let pointer = write_pointer(&socket, &folder.control()).map_err(trouble(
            "write the path of the control socket to the run directory",
        ))?;
        let was_attached = Arc::default();
        let machines = Arc::new(MachineRegistry {
            folder: folder.path().to_owned(),
            machines: machines
                .map(|machine| (machine.name().to_owned(), Arc::downgrade(machine)))
                .collect(),
            was_attached: Arc::clone(&was_attached),
        });
        Ok(Control {
            socket,
            serving: tokio::spawn(serve(listener, machines)),
            was_attached,
            _pointer: pointer,
            _folder: private,
        })
    }

    /// Returns the socket.
    pub fn socket(&self) -> &Path {
        &self.socket
    }

    /// Returns whether another process has asked for a machine, which it may have changed.
    pub(crate) fn was_attached(&self) -> bool {
        self.was_attached.load(Ordering::Relaxed)
    }
}

impl Drop for Control {
    fn drop(&mut self) {
        self.serving.abort();
    }
}

fn write_pointer(socket: &Path, file: &Path) -> io::Result<PathGuard> {
    let pointer = Pointer {
        socket: socket.to_owned(),
        pid: std::process::id(),
    };
    let guard = Keeper::get()
        .and_then(|keeper| keeper.guard_path(file))
        .map_err(io::Error::other)?;
    // Rename into place, so that clients never read a partial file.
    let partial = file.with_extension("json.new");
    std::fs::write(&partial, serde_json::to_vec(&pointer)?)?;
    std::fs::rename(&partial, file)?;
    Ok(guard)
}

/// Weak references to the lab's machines, so that the server does not keep them alive.
pub(super) struct MachineRegistry {
    folder: PathBuf,
    machines: BTreeMap<String, Weak<Machine>>,
    was_attached: Arc<AtomicBool>,
}

impl MachineRegistry {
    pub(super) fn find(&self, name: &str) -> Result<Arc<Machine>, Refusal> {
        self.was_attached.store(true, Ordering::Relaxed);
        let known = || self.machines.keys().cloned().collect::<Vec<_>>().join(", ");
        let machine = self.machines.get(name).ok_or_else(|| Refusal {
            kind: RefusalKind::UnknownMachine,
            message: format!(
                "could not find machine {}; there are {}",
                quoted(name),
                known()
            ),
        })?;
        machine.upgrade().ok_or_else(|| Refusal {
            kind: RefusalKind::Off,
            message: "could not find the machine: the lab has ended".to_owned(),
        })
    }

    fn list(&self) -> Listing {
        let machines = self.machines.iter();
        let machines = machines.filter_map(|(name, machine)| {
            let machine = machine.upgrade()?;
            Some(wire::Machine {
                name: name.clone(),
                power: power(&machine),
            })
        });
        Listing {
            folder: self.folder.clone(),
            machines: machines.collect(),
        }
    }
}

/// Returns whether a machine is on, without waiting.
fn power(machine: &Machine) -> Power {
    let stands_still = machine.check_awake().is_err();
    match (machine.is_busy(), machine.agent().is_ok()) {
        (_, true) if stands_still => Power::Paused,
        (_, true) => Power::On,
        (true, false) => Power::Changing,
        (false, false) => Power::Off,
    }
}

/// Serves connections until it is aborted, which ends them too.
async fn serve(listener: UnixListener, machines: Arc<MachineRegistry>) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok((stream, _)) => {
                    connections.spawn(handle_connection(stream, Arc::clone(&machines)));
                }
                Err(error) => {
                    tracing::warn!(%error, "the control socket is closed");
                    return;
                }
            },
            Some(_) = connections.join_next() => {}
        }
    }
}

/// Serves a session. A deterministic run refuses sessions until it has stopped for inspection.
/// After that, its machines run only while a session is open.
async fn serve_session<S: session::Session>(
    start: impl Future<Output = Result<S, Refusal>>,
    reader: BufReader<OwnedReadHalf>,
    writer: OwnedWriteHalf,
) -> io::Result<()> {
    let attendance = Conductor::current().map(|conductor| conductor.attend());
    let started = match attendance {
        Some(None) => Err(Refusal {
            kind: RefusalKind::Failed,
            message: "could not attach: that would change this deterministic run; use `mvm-ci replay RUN --until TIME` or --pause-on-failure"
                .to_owned(),
        }),
        _ => start.await,
    };
    session::serve(started, reader, writer).await
}

async fn handle_connection(stream: UnixStream, machines: Arc<MachineRegistry>) {
    let (reader, mut writer) = stream.into_split();
    let mut reader = BufReader::new(reader);
    let done = async {
        match wire::read_line(&mut reader).await {
            Ok(Some(Request::Machines)) => {
                wire::write_line(&mut writer, &Answer::Ok(machines.list())).await
            }
            Ok(Some(Request::Terminal {
                machine,
                command,
                size,
                term,
            })) => {
                let start =
                    session::TerminalSession::start(&machines, &machine, command, size, term);
                serve_session(start, reader, writer).await
            }
            Ok(Some(Request::Command { machine, command })) => {
                let start = session::CommandSession::start(&machines, &machine, command);
                serve_session(start, reader, writer).await
            }
            Ok(Some(Request::Console { machine })) => {
                let start = async { session::ConsoleSession::start(&machines, &machine) };
                serve_session(start, reader, writer).await
            }
            Ok(None) => Ok(()),
            Err(error) => {
                let refusal = Refusal {
                    kind: RefusalKind::Malformed,
                    message: format!("this is not a request: {error}"),
                };
                wire::write_line(&mut writer, &Answer::<()>::Error(refusal)).await
            }
        }
    };
    // Clients may disconnect at any time, so this is not a warning.
    if let Err(error) = done.await {
        tracing::debug!(%error, "a control connection ended");
    }
}
