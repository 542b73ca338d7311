//! Lists the TCP sockets of the host, as `ss` does.
//!
//! `/proc/net/tcp` lacks the counters, and serves only a kernel without `sock_diag`. The messages
//! are built here, as sock_diag(7) and `linux/inet_diag.h` describe them, because the crates for
//! netlink take long to build.

use std::{
    fs,
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
    io,
    net::{IpAddr, SocketAddr},
};

use rustix::{
    io::{Errno, retry_on_intr},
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
const INET_DIAG_CGROUP_ID: u16 = 21;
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
    pub(super) exchanges: Option<u32>,
    /// The cgroup in which it was made, which sets a container apart from the host.
    pub(super) cgroup: Option<u64>,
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
    ask_kernel(states).or_else(|error| match Errno::from_io_error(&error) {
        Some(Errno::AFNOSUPPORT | Errno::PROTONOSUPPORT | Errno::OPNOTSUPP | Errno::NOENT)
        | Some(Errno::ACCESS | Errno::PERM) => read_tables(states),
        _ => Err(error),
    })
}

fn read_tables(states: u32) -> io::Result<Vec<Socket>> {
    let tables = fs::read_to_string("/proc/net/tcp")?
        + &fs::read_to_string("/proc/net/tcp6").unwrap_or_default();
    // An address is words of 32 bits in the host's byte order, and a port.
    let address = |text: &str| {
        let (ip, port) = text.split_once(':')?;
        let word = |at| u32::from_str_radix(ip.get(at..at + 8)?, 16).ok();
        let bytes = Vec::from_iter((0..).step_by(8).map_while(word).flat_map(u32::to_ne_bytes));
        let ip = field::<16>(&bytes, 0).map(IpAddr::from);
        let ip = ip.or(field::<4>(&bytes, 0).map(IpAddr::from))?;
        let port = u16::from_str_radix(port, 16).ok()?;
        Some(SocketAddr::new(ip.to_canonical(), port))
    };
    let socket = |line: &str| {
        let fields = Vec::from_iter(line.split_whitespace());
        let [_, local, peer, state, _, _, _, _, _, inode] = *fields.first_chunk()?;
        let state = u8::from_str_radix(state, 16).ok()?;
        (states >> state & 1 == 1).then_some(Socket {
            cookie: BuildHasherDefault::<DefaultHasher>::new().hash_one((local, peer, inode)),
            inode: inode.parse().ok()?,
            local: address(local)?,
            peer: address(peer).filter(|_| state != TCP_LISTEN),
            exchanges: None,
            cgroup: None,
        })
    };
    Ok(tables.lines().filter_map(socket).collect())
}

fn ask_kernel(states: u32) -> io::Result<Vec<Socket>> {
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
    let attributes = body.get(SOCKET_BYTES..)?;
    let segments = |at| field(attribute(attributes, INET_DIAG_INFO)?, at).map(u32::from_ne_bytes);
    let cgroup = attribute(attributes, INET_DIAG_CGROUP_ID).and_then(|it| field(it, 0));
    Some(Socket {
        cookie: u64::from_ne_bytes(field(body, 44)?),
        inode: u32::from_ne_bytes(field(body, 68)?),
        local: address(4, 8)?,
        peer: address(6, 24).filter(|_| state != TCP_LISTEN),
        exchanges: segments(SEGMENTS_AT).min(segments(SEGMENTS_AT + 4)),
        cgroup: cgroup.map(u64::from_ne_bytes),
    })
}

fn attribute(mut attributes: &[u8], wanted: u16) -> Option<&[u8]> {
    loop {
        let length = u16::from_ne_bytes(field(attributes, 0)?);
        let kind = u16::from_ne_bytes(field(attributes, 2)?);
        let value = take(&mut attributes, length.into())?.get(4..)?;
        if kind == wanted {
            return Some(value);
        }
    }
}

fn field<const N: usize>(bytes: &[u8], at: usize) -> Option<[u8; N]> {
    bytes.get(at..)?.first_chunk().copied()
}

fn malformed() -> io::Error {
    io::Error::other("the kernel's reply is not a list of sockets")
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn the_tables_in_proc_have_the_same_sockets() {
        let listeners = ["127.0.0.1:0", "[::1]:0", "[::ffff:127.0.0.1]:0"].map(TcpListener::bind);
        for listener in listeners.into_iter().flatten() {
            let address = listener.local_addr().unwrap();
            let _ends = (TcpStream::connect(address).unwrap(), listener.accept());
            let [asked, read] = [ask_kernel, read_tables].map(|list| {
                let ends = |it: &Socket| [Some(it.local), it.peer].into_iter().flatten();
                let own = list(OPEN_STATES).unwrap().into_iter();
                let own = own.filter(|it| ends(it).any(|end| end.port() == address.port()));
                std::collections::BTreeSet::from_iter(own.map(|it| (it.inode, it.local, it.peer)))
            });
            assert!(asked.len() >= 3 && asked == read, "{asked:?} {read:?}");
        }
    }
}
