//! The sockets that a new QEMU inherits. On virtual time each leads through the conductor, and so do the read-only disks.

use std::{
    io,
    os::{
        fd::{AsRawFd, OwnedFd, RawFd},
        unix::net::UnixStream as StdUnixStream,
    },
    path::Path,
    process::Command,
};

use mvm_disk::{Chain, Layer};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::UnixStream,
};

use super::{LaunchError, emulator::Emulator};
use crate::{
    data_disk::{self, DataDisk, DataDiskError},
    process::Keeper,
    qemu::Export,
    stepping::{self, Conductor, Peer, Pipe, Wire},
};

/// A byte stream to a guest.
#[doc(hidden)]
pub trait Stream: AsyncRead + AsyncWrite + Send + Sync + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Sync + Unpin> Stream for S {}

/// Our end of a console or a port. It stays open between conversations, so that QEMU sees no hang-up.
pub(super) enum Channel {
    Socket(StdUnixStream),
    Stepped(Pipe),
}

impl Channel {
    pub(super) fn open(&self) -> io::Result<Box<dyn Stream>> {
        Ok(match self {
            Channel::Socket(_) => Box::new(self.socket()?),
            Channel::Stepped(pipe) => Box::new(pipe.clone()),
        })
    }

    pub(super) fn socket(&self) -> io::Result<UnixStream> {
        match self {
            Channel::Socket(socket) => UnixStream::from_std(socket.try_clone()?),
            Channel::Stepped(_) => Err(io::Error::other("a stepped machine has no socket")),
        }
    }
}

/// Collects the descriptors of one QEMU. Each method returns the number under which QEMU will have its end.
pub(super) struct Sockets {
    conductor: Option<Conductor>,
    inherited: Vec<OwnedFd>,
    wires: Vec<Wire>,
}

impl Sockets {
    pub(super) fn new(inherited: Vec<OwnedFd>) -> Sockets {
        Sockets {
            conductor: Conductor::current(),
            inherited,
            wires: Vec::new(),
        }
    }

    pub(super) const fn is_stepped(&self) -> bool {
        self.conductor.is_some()
    }

    /// A socket that is never stepped.
    pub(super) fn direct(&mut self) -> io::Result<(StdUnixStream, RawFd)> {
        let (ours, theirs) = StdUnixStream::pair()?;
        ours.set_nonblocking(true)?;
        Ok((ours, self.inherit(theirs.into())))
    }

    pub(super) fn channel(&mut self) -> io::Result<(Channel, RawFd)> {
        let Some(pipe) = self.conductor.as_ref().map(Conductor::pipe) else {
            let (ours, theirs) = self.direct()?;
            return Ok((Channel::Socket(ours), theirs));
        };
        let theirs = self.wire(Peer::Lab(pipe.clone()))?;
        Ok((Channel::Stepped(pipe), theirs))
    }

    pub(super) fn nic(&mut self, socket: OwnedFd) -> io::Result<RawFd> {
        match self.is_stepped() {
            true => self.wire(Peer::Switch(socket)),
            false => Ok(self.inherit(socket)),
        }
    }

    pub(super) fn disk(&mut self, disk: &DataDisk) -> io::Result<Export> {
        let socket = disk.connect()?;
        Ok(Export {
            name: disk.name().to_owned(),
            descriptor: match self.is_stepped() {
                true => self.wire(Peer::Disk(socket))?,
                false => self.inherit(socket),
            },
        })
    }

    /// Starts QEMU.
    pub(super) fn spawn(
        mut self,
        name: &str,
        mut command: Command,
    ) -> Result<Emulator, LaunchError> {
        let Some(conductor) = self.conductor else {
            return Ok(Emulator::Free(
                Keeper::get()?.spawn(command, self.inherited)?,
            ));
        };
        let unprepared = |source| LaunchError::Prepare {
            machine: name.to_owned(),
            what: "the stepper",
            source,
        };
        let (control, stepper) = stepping::preload(&mut command).map_err(unprepared)?;
        self.inherited.extend(stepper);
        let child = Keeper::get()?.spawn(command, self.inherited)?;
        let stepped = conductor.adopt(name, child, control, self.wires);
        Ok(Emulator::stepped(stepped.map_err(unprepared)?))
    }

    fn wire(&mut self, peer: Peer) -> io::Result<RawFd> {
        let (wire, theirs) = Wire::to(peer)?;
        self.wires.push(wire);
        Ok(self.inherit(theirs))
    }

    fn inherit(&mut self, descriptor: OwnedFd) -> RawFd {
        let number = descriptor.as_raw_fd();
        self.inherited.push(descriptor);
        number
    }
}

/// Serves a file as a disk. QEMU's own threads would finish the reads of a file at times that depend on the host.
pub(super) fn served_file(path: &Path, folder: &Path) -> Result<DataDisk, DataDiskError> {
    let layer = Layer::raw(path)?;
    let chain = Chain::new(layer.size_bytes(), vec![layer])?;
    DataDisk::over(&data_disk::serve()?, folder, "image", chain)
}
