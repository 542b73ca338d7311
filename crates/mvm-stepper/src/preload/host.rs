//! The stepper's end of the socket to the host.

use std::{
    ffi::c_int,
    io::{Read, Write},
    os::{fd::FromRawFd, unix::net::UnixStream},
};

use crate::protocol::{Message, Order, Report, SOCKET_VARIABLE};

unsafe extern "C" {
    safe fn _exit(code: c_int) -> !;
}

/// Ends QEMU without its clean-up, which would wait for disks.
pub(super) fn exit(code: c_int) -> ! {
    _exit(code)
}

pub(super) struct Host(UnixStream);

impl Host {
    /// Takes the inherited socket, if there is one.
    pub(super) fn inherited() -> Option<Host> {
        let number = std::env::var(SOCKET_VARIABLE).ok()?.parse().ok()?;
        // SAFETY: the host passes the socket for this purpose alone.
        Some(Host(unsafe { UnixStream::from_raw_fd(number) }))
    }

    /// Ends QEMU if the host is gone.
    pub(super) fn tell(&self, report: Report) {
        if (&self.0).write_all(&report.encode()).is_err() {
            exit(1);
        }
    }

    /// Sends a report, and waits for the next order.
    pub(super) fn ask(&self, report: Report) -> Order {
        self.tell(report);
        let mut message = Message::default();
        let read = (&self.0).read_exact(&mut message);
        let order = read.ok().and_then(|()| Order::decode(&message));
        order.unwrap_or_else(|| exit(1))
    }
}
