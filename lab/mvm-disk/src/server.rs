//! The handle of the server: disks are added, connected, disturbed and sealed.
//!
//! The thread behind it is in `worker`; faults and power losses as values are in `faults` and `power`.

use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use rustix::net::{AddressFamily, SocketFlags, SocketType, sockopt};

use crate::chain::Chain;
use crate::disk::Disk;
use crate::faults::Faults;
use crate::layer::LayerError;
use crate::power::{Choice, Cut, PowerLoss, choose};
use crate::served::{Client, Counters, Served};
use crate::volatile::WriteSummary;
use crate::worker::{Shared, State};

/// What a socket holds in each direction; the kernel caps it at `net.core.wmem_max`.
const SOCKET_BYTES: usize = 1 << 20;
/// The protocol's bound for names.
const NAME_BYTES_MAX: usize = 4096;

/// A disk of a server. Numbers are not used again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DiskId(u32);

/// Why a server did not do what it was asked for. It continues "could not ...".
#[derive(Debug, thiserror::Error)]
pub enum ServerError {
    /// The disk was removed, or belongs to another server.
    #[error("find disk {}: it was removed", disk.0)]
    Removed {
        /// The disk.
        disk: DiskId,
    },
    /// A second client would destroy what the first one keeps there.
    #[error("use disk {name:?}: another machine uses it")]
    InUse {
        /// The disk's name.
        name: String,
    },
    /// The protocol knows no such name.
    #[error("name a disk with {bytes} bytes: the name must have at most {NAME_BYTES_MAX}")]
    Name {
        /// The name's length.
        bytes: usize,
    },
    /// The kernel gives no sockets or no thread.
    #[error("connect to the disks: {source}")]
    Connect {
        /// What the kernel said.
        source: io::Error,
    },
    /// A disk's files failed.
    #[error(transparent)]
    Layer(#[from] LayerError),
}

fn refused(error: impl Into<io::Error>) -> ServerError {
    ServerError::Connect {
        source: error.into(),
    }
}

/// Serves disks from one thread, which ends with the last clone of this handle.
#[derive(Clone, Debug)]
pub struct Server(Arc<Handle>);

#[derive(Debug)]
struct Handle {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.shared.lock().stopping = true;
        self.shared.wake();
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            tracing::error!("the disk thread panicked");
        }
    }
}

impl Server {
    /// Starts a server without disks.
    ///
    /// # Errors
    ///
    /// If the kernel gives no thread or no descriptor.
    pub fn start() -> Result<Server, ServerError> {
        let shared = Arc::new(Shared::new().map_err(refused)?);
        let worker = shared.clone();
        let thread = std::thread::Builder::new()
            .name("disks".into())
            .spawn(move || worker.run())
            .map_err(refused)?;
        Ok(Server(Arc::new(Handle {
            shared,
            thread: Some(thread),
        })))
    }

    /// Makes a server without a thread, which serves only in [`Server::step`].
    ///
    /// # Errors
    ///
    /// If the kernel gives no descriptor.
    #[doc(hidden)]
    pub fn stepped() -> Result<Server, ServerError> {
        let shared = Arc::new(Shared::new().map_err(refused)?);
        let thread = None;
        Ok(Server(Arc::new(Handle { shared, thread })))
    }

    /// Returns whether it was made by [`Server::stepped`].
    #[doc(hidden)]
    pub fn is_stepped(&self) -> bool {
        self.0.thread.is_none()
    }

    /// Serves all disks in order, without waiting. Returns the time until the next delayed answer is due.
    #[doc(hidden)]
    pub fn step(&self) -> Option<Duration> {
        self.0.shared.step()
    }

    /// Serves a disk, as the export `name`.
    ///
    /// # Errors
    ///
    /// If the name is too long.
    pub fn add(&self, name: &str, disk: Disk) -> Result<DiskId, ServerError> {
        if name.len() > NAME_BYTES_MAX {
            return Err(ServerError::Name { bytes: name.len() });
        }
        let mut state = self.0.shared.lock();
        let number = state.added;
        state.added += 1;
        state
            .disks
            .insert(number, Served::new(name.to_owned(), disk));
        Ok(DiskId(number))
    }

    /// Ends the disk's connection and gives the disk back, with what is volatile.
    ///
    /// # Errors
    ///
    /// If it was removed before.
    pub fn remove(&self, disk: DiskId) -> Result<Disk, ServerError> {
        let served = self.0.shared.lock().disks.remove(&disk.0);
        Ok(served.ok_or(ServerError::Removed { disk })?.disk)
    }

    /// Makes a connection, and returns the client's end, which is close-on-exec. A disk that lost its power has it again.
    ///
    /// Drop the end once the client has inherited it: only then does the server notice the client's death.
    ///
    /// # Errors
    ///
    /// If the disk was removed or has a client that lives, or the kernel gives no sockets.
    pub fn connect(&self, disk: DiskId) -> Result<OwnedFd, ServerError> {
        let flags = SocketFlags::CLOEXEC;
        let pair = rustix::net::socketpair(AddressFamily::UNIX, SocketType::STREAM, flags, None);
        let (ours, theirs) = pair.map_err(refused)?;
        // Only ours: QEMU sets what it needs on its own.
        rustix::io::ioctl_fionbio(&ours, true).map_err(refused)?;
        for end in [&ours, &theirs] {
            sockopt::set_socket_send_buffer_size(end, SOCKET_BYTES).map_err(refused)?;
        }
        self.with(disk, |served| {
            check_free(served)?;
            let client = Client::new(ours, &served.name, served.disk.size_bytes());
            self.0.shared.watch(disk.0, &client).map_err(refused)?;
            served.client = Some(client);
            served.muted = None;
            Ok(theirs)
        })
        // The greeting is sent by the thread.
        .inspect(|_| self.0.shared.wake())
    }

    /// Has the client of `disk` go on with `other`, a disk of the same size, of this server or of another one.
    ///
    /// The client does not notice. A guest must stand still, or must not use the disk, and must have forgotten what it
    /// read of it.
    ///
    /// # Errors
    ///
    /// If one of the disks was removed, or `other` has a client that lives; `disk` then keeps its own.
    pub fn pass_on(&self, disk: DiskId, to: &Server, other: DiskId) -> Result<(), ServerError> {
        to.with(other, |served| check_free(served))?;
        let client = self.with(disk, |served| Ok(served.client.take()))?;
        let Some(client) = client else {
            return Ok(());
        };
        self.0.shared.forget(&client);
        to.with(other, |served| {
            to.0.shared.watch(other.0, &client).map_err(refused)?;
            served.client = Some(client);
            served.muted = None;
            Ok(())
        })?;
        to.0.shared.wake();
        Ok(())
    }

    /// Cuts the power of several disks at one instant: no answer leaves any of them afterwards.
    ///
    /// The clients hear nothing more, not even an end, until [`Server::connect`]: kill them. Of the writes that no
    /// flush covers, answered or not, those survive that [`choose`] names. Each disk has a seed of its own, made of
    /// `seed` and the disk's name.
    ///
    /// # Errors
    ///
    /// If a disk was removed, and then nothing is cut; or if the host cannot store what survives: a disk
    /// that was not done then keeps its volatile writes.
    pub fn cut(
        &self,
        disks: &[DiskId],
        mode: PowerLoss,
        seed: u64,
    ) -> Result<Vec<Cut>, ServerError> {
        let mut state = self.0.shared.lock();
        for disk in disks {
            find(&mut state, *disk)?;
        }
        for disk in disks {
            let served = find(&mut state, *disk)?;
            if let Some(client) = served.client.take() {
                self.0.shared.forget(&client);
                served.muted = Some(client.end);
            }
        }
        disks
            .iter()
            .map(|disk| lose_power(find(&mut state, *disk)?, mode, seed))
            .collect()
    }

    /// Sets all that is wrong with a disk, in place of what was wrong before. [`Faults::default`] clears it.
    ///
    /// A longer latency concerns requests that come from now on; a shorter one, and a stall, also those that wait.
    ///
    /// # Errors
    ///
    /// If the disk was removed.
    pub fn set_faults(&self, disk: DiskId, faults: Faults) -> Result<(), ServerError> {
        self.with(disk, |served| {
            served.set_faults(faults);
            Ok(())
        })?;
        self.0.shared.wake();
        Ok(())
    }

    /// Has all that is wrong with a disk wait while `calm`, but for lies about flushes. [`Server::faults`] does not change.
    ///
    /// QEMU needs it: it answers nobody while a disk is slow to start with or to flush, and saves no machine whose disk
    /// fails a flush.
    ///
    /// # Errors
    ///
    /// If the disk was removed.
    pub fn set_calm(&self, disk: DiskId, calm: bool) -> Result<(), ServerError> {
        self.with(disk, |served| {
            served.set_calm(calm);
            Ok(())
        })?;
        self.0.shared.wake();
        Ok(())
    }

    /// What is wrong with a disk.
    ///
    /// # Errors
    ///
    /// If the disk was removed.
    pub fn faults(&self, disk: DiskId) -> Result<Faults, ServerError> {
        self.with(disk, |served| Ok(served.faults().clone()))
    }

    /// What happened to a disk so far.
    ///
    /// # Errors
    ///
    /// If the disk was removed.
    pub fn counters(&self, disk: DiskId) -> Result<Counters, ServerError> {
        self.with(disk, |served| {
            Ok(Counters {
                volatile_bytes: served.disk.volatile_bytes(),
                ..served.counters
            })
        })
    }

    /// The writes that a power loss might take now.
    ///
    /// # Errors
    ///
    /// If the disk was removed.
    pub fn writes(&self, disk: DiskId) -> Result<Vec<WriteSummary>, ServerError> {
        self.with(disk, |served| Ok(served.disk.writes()))
    }

    /// Freezes a disk's content while it is served, see [`Disk::seal`].
    ///
    /// # Errors
    ///
    /// If the disk was removed or the host cannot store its writes.
    pub fn seal(&self, disk: DiskId) -> Result<Chain, ServerError> {
        self.with(disk, |served| Ok(served.disk.seal()?))
    }

    /// Makes the disk that a power loss would leave now, without one, see [`Disk::fork_with`].
    ///
    /// # Errors
    ///
    /// If the disk was removed, the choice is of other writes, or the host cannot store the new disk.
    pub fn fork_with(&self, disk: DiskId, choice: &Choice) -> Result<Disk, ServerError> {
        self.with(disk, |served| Ok(served.disk.fork_with(choice)?))
    }

    /// Merges layers of a disk that has many, see [`Chain::merge`]. The caller copies the data; the disk is served
    /// meanwhile.
    ///
    /// # Errors
    ///
    /// If the disk was removed or the host cannot store the merged layer.
    pub fn merge(&self, disk: DiskId) -> Result<(), ServerError> {
        let (old, folder) = self.with(disk, |served| {
            Ok((served.disk.chain.clone(), served.disk.folder().to_owned()))
        })?;
        let new = old.merge(&folder)?;
        self.with(disk, |served| {
            // Only another merge can have changed the chain; it then did the work.
            served.disk.chain.replace(&old, new);
            Ok(())
        })
    }

    fn with<T>(
        &self,
        disk: DiskId,
        act: impl FnOnce(&mut Served) -> Result<T, ServerError>,
    ) -> Result<T, ServerError> {
        act(find(&mut self.0.shared.lock(), disk)?)
    }
}

fn find(state: &mut State, disk: DiskId) -> Result<&mut Served, ServerError> {
    state
        .disks
        .get_mut(&disk.0)
        .ok_or(ServerError::Removed { disk })
}

fn check_free(served: &Served) -> Result<(), ServerError> {
    match &served.client {
        Some(client) if !client.is_gone() => Err(ServerError::InUse {
            name: served.name.clone(),
        }),
        _ => Ok(()),
    }
}

fn lose_power(served: &mut Served, mode: PowerLoss, seed: u64) -> Result<Cut, ServerError> {
    let seed = seed ^ u64::from(crc32fast::hash(served.name.as_bytes())) << 32;
    let writes = served.disk.writes();
    let choice = served.disk.sparing_ext4(&choose(seed, mode, &writes));
    served.disk.lose_power(&choice)?;
    let cut = Cut {
        disk: served.name.clone(),
        mode,
        seed,
        writes,
        choice,
    };
    served.counters.writes_lost += cut.lost() as u64;
    Ok(cut)
}
