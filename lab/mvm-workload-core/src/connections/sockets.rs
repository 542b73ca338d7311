//! Lists the TCP sockets of the host, as `ss` does.
//!
//! `/proc/net/tcp` lacks the counters. The messages are built here, as sock_diag(7) and
//! `linux/inet_diag.h` describe them, because the crates for netlink take long to build.

use std::{
    io,
    net::{IpAddr, SocketAddr},
};

use rustix::{
    io::retry_on_intr,
    net::{self, AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink},
};

const NLMSG_ERROR: u16 = 2;
const NLMSG_DONE: u16 = 3;
const SOCK_DIAG_BY_FAMILY: u16 = 20;
/// `NLM_F_REQUEST` and `NLM_F_DUMP`.
const DUMP: u16 = 0x301;
const AF_INET: u8 = 2;
const AF_INET6: u8 = 10;
const IPPROTO_TCP: u8 = 6;
const INET_DIAG_INFO: u16 = 2;
const TCP_SYN_SENT: u8 = 2;
const TCP_TIME_WAIT: u8 = 6;
const TCP_LISTEN: u8 = 10;
const HEADER_BYTES: usize = 16;
const REQUEST_BYTES: usize = 72;
/// The size of `struct inet_diag_msg`.
const SOCKET_BYTES: usize = 72;
/// The offset of `tcpi_data_segs_in` in `struct tcp_info`. `tcpi_data_segs_out` follows.
const SEGMENTS_AT: usize = 152;
/// The kernel sends at most so much at once.
const REPLY_BYTES_MAX: usize = 32 << 10;

/// The states from `ESTABLISHED` to `CLOSING`, but for attempts that no server has answered.
const OPEN_STATES: u32 = 0xffe & !CLOSED_STATES & !(1 << TCP_SYN_SENT);
const CLOSED_STATES: u32 = 1 << TCP_TIME_WAIT;

#[derive(Clone, Copy, Debug)]
pub(super) struct Socket {
    /// No other socket ever has this number.
    pub(super) cookie: u64,
    /// 0 if no process has it.
    pub(super) inode: u32,
    pub(super) local: SocketAddr,
    /// `None` if it listens.
    pub(super) peer: Option<SocketAddr>,
    /// The number of segments with data, in the direction that had fewer.
    pub(super) exchanges: u32,
}

impl Socket {
    /// Returns whether it listens at an address, or is one end of a connection there.
    pub(super) fn is_at(&self, address: SocketAddr) -> bool {
        let ip = self.local.ip();
        self.local.port() == address.port() && (ip == address.ip() || ip.is_unspecified())
    }
}

/// Returns the listeners, and both ends of connections.
pub(super) fn open() -> io::Result<Vec<Socket>> {
    list(OPEN_STATES)
}

/// Returns the ends of the last minute's connections that were closed first.
pub(super) fn closed() -> io::Result<Vec<Socket>> {
    list(CLOSED_STATES)
}

fn list(states: u32) -> io::Result<Vec<Socket>> {
    let kernel = net::socket_with(
        AddressFamily::NETLINK,
        SocketType::RAW,
        SocketFlags::CLOEXEC,
        Some(netlink::SOCK_DIAG),
    )?;
    let (mut sockets, mut reply) = (Vec::new(), vec![0; REPLY_BYTES_MAX]);
    'families: for family in [AF_INET, AF_INET6] {
        net::send(&kernel, &request(family, states), SendFlags::empty())?;
        loop {
            let (bytes, _) =
                retry_on_intr(|| net::recv(&kernel, &mut reply[..], RecvFlags::empty()))?;
            let mut rest = &reply[..bytes];
            while !rest.is_empty() {
                let (kind, body) = take_message(&mut rest).ok_or_else(malformed)?;
                if kind != NLMSG_DONE && kind != NLMSG_ERROR {
                    sockets.push(parse(body).ok_or_else(malformed)?);
                    continue;
                }
                match i32::from_ne_bytes(field(body, 0).ok_or_else(malformed)?) {
                    0 => continue 'families,
                    code => return Err(io::Error::from_raw_os_error(-code)),
                }
            }
        }
    }
    Ok(sockets)
}

fn request(family: u8, states: u32) -> Vec<u8> {
    let mut request = [
        &(REQUEST_BYTES as u32).to_ne_bytes()[..],
        &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
        &DUMP.to_ne_bytes(),
        &[0; 8],
        &[family, IPPROTO_TCP, 1 << (INET_DIAG_INFO - 1), 0],
        &states.to_ne_bytes(),
    ]
    .concat();
    request.resize(REQUEST_BYTES, 0);
    request
}

/// Returns the type and the body of the first message.
fn take_message<'r>(reply: &mut &'r [u8]) -> Option<(u16, &'r [u8])> {
    let length = u32::from_ne_bytes(field(reply, 0)?) as usize;
    let kind = u16::from_ne_bytes(field(reply, 4)?);
    Some((kind, take(reply, length)?.get(HEADER_BYTES..)?))
}

/// Splits off so many bytes, and skips their padding.
fn take<'r>(bytes: &mut &'r [u8], length: usize) -> Option<&'r [u8]> {
    let taken = bytes.get(..length)?;
    *bytes = bytes.get(length.next_multiple_of(4)..).unwrap_or_default();
    Some(taken)
}

fn parse(body: &[u8]) -> Option<Socket> {
    let [family, state] = field(body, 0)?;
    let address = |port: usize, ip: usize| {
        let ip = match family {
            AF_INET => IpAddr::from(field::<4>(body, ip)?),
            _ => IpAddr::from(field::<16>(body, ip)?).to_canonical(),
        };
        Some(SocketAddr::new(ip, u16::from_be_bytes(field(body, port)?)))
    };
    Some(Socket {
        cookie: u64::from_ne_bytes(field(body, 44)?),
        inode: u32::from_ne_bytes(field(body, 68)?),
        local: address(4, 8)?,
        peer: address(6, 24).filter(|_| state != TCP_LISTEN),
        exchanges: exchanges(body.get(SOCKET_BYTES..)?).unwrap_or(0),
    })
}

fn exchanges(mut attributes: &[u8]) -> Option<u32> {
    loop {
        let length = u16::from_ne_bytes(field(attributes, 0)?);
        let kind = u16::from_ne_bytes(field(attributes, 2)?);
        let value = take(&mut attributes, length.into())?.get(4..)?;
        if kind == INET_DIAG_INFO {
            let segments = |at| field(value, at).map(u32::from_ne_bytes);
            return Some(segments(SEGMENTS_AT)?.min(segments(SEGMENTS_AT + 4)?));
        }
    }
}

fn field<const N: usize>(bytes: &[u8], at: usize) -> Option<[u8; N]> {
    bytes.get(at..)?.first_chunk().copied()
}

fn malformed() -> io::Error {
    io::Error::other("the kernel's reply is not a list of sockets")
}
