//! Watches the TCP connections of clients on the host, for servers other than the machines.
//!
//! The machines' ports cannot show those: a client that a machine redirects to such a server has
//! the traffic of a sound one. The watch only reads the kernel's tables and needs no privileges, so
//! clients run as they would without it.

mod processes;
mod servers;
mod sockets;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeSet,
    io,
    net::SocketAddr,
    sync::{
        Arc,
        mpsc::{self, Receiver, RecvTimeoutError, Sender},
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use rustix::time::{ClockId, clock_gettime};

use self::servers::Servers;

/// The pause after a sample is so many times its CPU time, as machines need the processors too.
const PAUSE: u32 = 40;
/// The same after one of the first samples that found a new connection. Even a short run then has
/// enough samples to see brief ones.
const HURRIED_PAUSE: u32 = 3;
const HURRIED_SAMPLES: u32 = 400;
/// The hurry lasts for so many samples after a new connection.
const HURRY: u32 = 50;
/// A watch with fewer samples takes the rest in a hurry when it is to end, for at most this time. A
/// violation may end the faults after a few operations.
const SAMPLES_MIN: (u32, Duration) = (400, Duration::from_secs(5));
/// The kernel lists a closed connection for a minute.
const CLOSED_INTERVAL: Duration = Duration::from_secs(5);

/// The processes of the clients that have opened.
#[derive(Clone, Default)]
pub(crate) struct ClientPids(Arc<Mutex<BTreeSet<u32>>>);

/// Dropping it removes a process from its [`ClientPids`].
pub(crate) struct ListedPid<'p>(&'p ClientPids, u32);

impl ClientPids {
    pub(crate) fn list(&self, pid: u32) -> ListedPid<'_> {
        self.0.lock().insert(pid);
        ListedPid(self, pid)
    }
}

impl Drop for ListedPid<'_> {
    fn drop(&mut self) {
        self.0.0.lock().remove(&self.1);
    }
}

/// The traffic of the clients' connections. An exchange is roughly a request with its reply.
#[derive(Clone, Debug, Default)]
pub(crate) struct Usage {
    /// Their exchanges with machines, without a proxy. Few of brief connections are among them.
    pub(crate) direct: u64,
    /// Whether any process was seen to reach a machine. If not, each server may be a proxy: samples
    /// miss the proxies of other users, and most brief connections.
    pub(crate) has_seen_machine: bool,
    /// Whether they use a port that a script has forwarded, which is neither counted nor cut.
    pub(crate) uses_forward: bool,
    /// Whether the kernel showed no counters, or a container stood for the clients.
    pub(crate) is_vague: bool,
    pub(crate) others: Vec<OtherServer>,
    /// The servers that proxies use besides the machines.
    pub(crate) backends: Vec<OtherServer>,
}

/// A server that is no port of the lab.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OtherServer {
    pub(crate) address: SocketAddr,
    pub(crate) exchanges: u64,
    /// Whether it may have any number of exchanges: the clients keep making brief connections to
    /// it, or the kernel shows no counters.
    pub(crate) is_uncounted: bool,
    /// Whether a client has started it, or it was seen to reach a machine.
    pub(crate) is_proxy: bool,
}

/// A thread that takes samples until this is dropped.
pub(crate) struct ConnectionWatch {
    /// A message asks for the missing samples first.
    stop: Sender<()>,
    thread: JoinHandle<io::Result<Usage>>,
}

impl ConnectionWatch {
    pub(crate) fn start(
        machines: BTreeSet<SocketAddr>,
        clients: ClientPids,
    ) -> io::Result<ConnectionWatch> {
        let (stop, stopped) = mpsc::channel();
        let thread = thread::Builder::new()
            .name("mvm-connections".into())
            .spawn(move || watch(Servers::new(machines), &clients, &stopped))?;
        Ok(ConnectionWatch { stop, thread })
    }

    /// Blocks for the last samples.
    pub(crate) fn finish(self) -> io::Result<Usage> {
        // The thread may have failed.
        let _ = self.stop.send(());
        let panicked = |_| io::Error::other("the thread has panicked");
        self.thread.join().map_err(panicked)?
    }
}

fn watch(mut servers: Servers, clients: &ClientPids, stopped: &Receiver<()>) -> io::Result<Usage> {
    let cpu_time = || Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default();
    let (mut closed_due, mut hurry, mut hurried) = (Instant::now(), HURRY, 0);
    let (mut samples, mut ending) = (0, None::<Instant>);
    loop {
        let is_last =
            ending.is_some_and(|since| samples >= SAMPLES_MIN.0 || since.elapsed() > SAMPLES_MIN.1);
        if is_last || Instant::now() >= closed_due {
            // The next list makes up for one that fails.
            let _ = servers.count_closed();
            closed_due = Instant::now() + CLOSED_INTERVAL;
        }
        let (began, pids) = (cpu_time(), clients.0.lock().iter().copied().collect());
        match servers.sample(pids) {
            Ok(has_new) => (samples, hurry) = (samples + 1, if has_new { HURRY } else { hurry }),
            Err(error) if is_last && samples == 0 => return Err(error),
            Err(_) => {}
        }
        if is_last {
            return Ok(servers.usage());
        }
        let mut factor = PAUSE;
        if ending.is_some() {
            factor = 1;
        } else if hurry > 0 && hurried < HURRIED_SAMPLES {
            (factor, hurry, hurried) = (HURRIED_PAUSE, hurry - 1, hurried + 1);
        }
        let pause = (cpu_time() - began) * factor;
        match stopped.recv_timeout(pause.min(CLOSED_INTERVAL)) {
            Ok(()) => ending = Some(Instant::now()),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return Ok(Usage::default()),
        }
    }
}
