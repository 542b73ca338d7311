//! Binds and connects this machine's sockets by their node. These calls wait for the file system.

use std::os::fd::OwnedFd;

use rustix::fs::{self, Mode, OFlags, inotify};
use rustix::io::{Errno, Result};
use rustix::net::{self, AddressFamily, SocketAddrUnix, SocketFlags, SocketType};
use rustix::process::{Gid, Uid};
use rustix::thread::{self, CapabilitiesSecureBits};

use crate::container::{SHARED_VOLUMES, SOCKET_ALIAS};

pub(super) const FLAGS: SocketFlags = SocketFlags::CLOEXEC.union(SocketFlags::NONBLOCK);

pub(super) fn socket(kind: SocketType) -> Result<OwnedFd> {
    net::socket_with(AddressFamily::UNIX, kind, FLAGS, None)
}

pub(super) fn listen(node: u64, kind: SocketType, user: (u32, u32)) -> Result<OwnedFd> {
    let socket = socket(kind)?;
    net::bind(&socket, &alias(node)?)?;
    if kind != SocketType::DGRAM {
        act_as(user)?;
        net::listen(&socket, i32::MAX)?;
    }
    Ok(socket)
}

pub(super) fn connect(socket: &OwnedFd, node: u64, user: (u32, u32)) -> Result<()> {
    act_as(user)?;
    net::connect(socket, &alias(node)?)
}

/// Returns a socket's type, unless it refuses connections. The server notices nothing: Linux checks
/// the listener first, and only then finds that the caller is connected already.
pub(super) fn probe(node: u64) -> Option<SocketType> {
    for kind in [SocketType::STREAM, SocketType::SEQPACKET] {
        let pair = net::socketpair(AddressFamily::UNIX, kind, FLAGS, None).ok()?;
        match net::connect(&pair.0, &alias(node).ok()?) {
            Err(Errno::ISCONN | Errno::AGAIN) => return Some(kind),
            Err(Errno::PROTOTYPE) => {}
            _ => return None,
        }
    }
    Some(SocketType::DGRAM)
}

/// Returns a named pipe's ends, without which an `open` would block unseen, and a descriptor that
/// becomes readable at the next `open`.
pub(super) fn watch_pipe(node: u64) -> Result<[OwnedFd; 2]> {
    let flags = OFlags::RDWR | OFlags::CLOEXEC | OFlags::NONBLOCK;
    let ends = fs::open(path(node), flags, Mode::empty())?;
    let watch = inotify::init(inotify::CreateFlags::CLOEXEC)?;
    inotify::add_watch(&watch, path(node), inotify::WatchFlags::OPEN)?;
    Ok([ends, watch])
}

/// Takes an event, and returns whether it only says that a watched pipe was removed.
pub(super) fn is_removal(watch: &OwnedFd) -> bool {
    let mut event = [0_u8; 16];
    rustix::io::read(watch, &mut event).is_ok() && event[4..8] == libc::IN_IGNORED.to_ne_bytes()
}

fn path(node: u64) -> String {
    format!("{SHARED_VOLUMES}/{SOCKET_ALIAS}{node}")
}

fn alias(node: u64) -> Result<SocketAddrUnix> {
    SocketAddrUnix::new(path(node))
}

/// Sets the ids that `SO_PEERCRED` reports, for this thread alone. It keeps its capabilities.
fn act_as((uid, gid): (u32, u32)) -> Result<()> {
    thread::set_capabilities_secure_bits(CapabilitiesSecureBits::NO_SETUID_FIXUP)?;
    thread::set_thread_res_gid(Gid::ROOT, Gid::from_raw(gid), Gid::ROOT)?;
    thread::set_thread_res_uid(Uid::ROOT, Uid::from_raw(uid), Uid::ROOT)
}
