//! Nodes of one process that reach each other, or not.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    future::{Future, poll_fn},
    pin::pin,
    sync::{Arc, Mutex, MutexGuard},
    task::Poll,
    time::Duration,
};

use bytes::Bytes;
use rand_pcg::{
    Pcg64Mcg,
    rand_core::{Rng as _, SeedableRng as _},
};

use tokio::time::{Instant, sleep_until};

use crate::{
    Address, Addresses, NoAnswer, Replica, Sending, Wire,
    wire::{Envelope, Request},
};

/// The address of a host. Messages are delivered by number, whatever the record says.
pub(super) fn address(host: u64) -> Address {
    Address {
        host: format!("host{host}"),
        http_port: 3020,
        raft_port: 9000,
    }
}

/// The network; clones are the same one.
#[derive(Clone)]
pub(super) struct Network(Arc<Mutex<Inner>>);

struct Inner {
    random: Pcg64Mcg,
    configured: Arc<Addresses>,
    /// The nodes that reject the requests which release b3ee9370 does not know.
    older: BTreeSet<u64>,
    /// The node that reports the version of release e267d37b.
    previous: Option<u64>,
    replicas: BTreeMap<u64, Arc<Replica>>,
    cut: BTreeSet<(u64, u64)>,
    /// Of so many messages one is lost; 0 for none.
    lossy: u32,
    delay_max: Duration,
    /// Whether nodes drop some of their answers at an await, as a server does whose client has gone.
    drops_answers: bool,
    /// Bytes per second each way between two nodes; what is sent at the same time waits for its turn.
    rate: Option<u64>,
    /// Until when the way from one node to another is taken.
    taken: BTreeMap<(u64, u64), Instant>,
    /// What got from one node to another.
    carried: BTreeMap<(u64, u64), u64>,
    /// Messages and answers, on all ways.
    messages: u64,
}

impl Network {
    pub(super) fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(Inner {
            random: Pcg64Mcg::seed_from_u64(seed),
            configured: Arc::default(),
            older: BTreeSet::new(),
            previous: None,
            replicas: BTreeMap::new(),
            cut: BTreeSet::new(),
            lossy: 0,
            delay_max: Duration::from_millis(2),
            drops_answers: false,
            rate: None,
            taken: BTreeMap::new(),
            carried: BTreeMap::new(),
            messages: 0,
        })))
    }

    /// Sets the number of members in the configuration of all nodes.
    pub(super) fn configure(&self, size: u64) {
        self.set_configured((1..=size).map(|node| (node, address(node))).collect());
    }

    pub(super) fn set_configured(&self, members: Addresses) {
        self.inner().configured = Arc::new(members);
    }

    pub(super) fn set_older(&self, nodes: &[u64]) {
        self.inner().older = nodes.iter().copied().collect();
    }

    pub(super) fn set_previous(&self, node: Option<u64>) {
        self.inner().previous = node;
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().unwrap()
    }

    pub(super) fn wire(&self, node: u64) -> Arc<dyn Wire> {
        Arc::new(End {
            network: self.clone(),
            node,
        })
    }

    pub(super) fn join(&self, replica: Arc<Replica>) {
        self.inner().replicas.insert(replica.node(), replica);
    }

    pub(super) fn leave(&self, node: u64) -> Option<Arc<Replica>> {
        self.inner().replicas.remove(&node)
    }

    pub(super) fn replica(&self, node: u64) -> Option<Arc<Replica>> {
        self.inner().replicas.get(&node).cloned()
    }

    pub(super) fn replicas(&self) -> Vec<Arc<Replica>> {
        self.inner().replicas.values().cloned().collect()
    }

    /// Cuts the ways from one node to another, in that direction alone.
    pub(super) fn cut(&self, from: u64, to: u64) {
        self.inner().cut.insert((from, to));
    }

    pub(super) fn heal(&self) {
        let mut inner = self.inner();
        inner.cut.clear();
        inner.lossy = 0;
        inner.drops_answers = false;
        inner.delay_max = Duration::from_millis(2);
    }

    pub(super) fn lose_one_in(&self, lossy: u32, delay_max: Duration) {
        let mut inner = self.inner();
        (inner.lossy, inner.delay_max) = (lossy, delay_max);
    }

    pub(super) fn drop_answers(&self) {
        self.inner().drops_answers = true;
    }

    /// Runs a future, but while answers are dropped, drops one in three at one of its first awaits.
    pub(super) async fn interrupt<F: Future>(&self, future: F) -> Option<F::Output> {
        let drops = self.inner().drops_answers;
        let mut polls_left = (drops && self.below(3) == 0).then(|| self.below(8));
        let mut future = pin!(future);
        poll_fn(
            |context| match (future.as_mut().poll(context), &mut polls_left) {
                (Poll::Ready(output), _) => Poll::Ready(Some(output)),
                (Poll::Pending, Some(0)) => Poll::Ready(None),
                (Poll::Pending, left) => {
                    *left = left.map(|left| left - 1);
                    Poll::Pending
                }
            },
        )
        .await
    }

    pub(super) fn limit(&self, bytes_per_s: u64) {
        self.inner().rate = Some(bytes_per_s);
    }

    /// How many bytes a node was sent by all others.
    pub(super) fn carried_to(&self, node: u64) -> u64 {
        let inner = self.inner();
        let ways = inner.carried.iter().filter(|((_, to), _)| *to == node);
        ways.map(|(_, bytes)| bytes).sum()
    }

    pub(super) fn messages(&self) -> u64 {
        self.inner().messages
    }

    /// When so many bytes are through, if they are sent now.
    fn carry(&self, from: u64, to: u64, bytes: usize) -> Instant {
        let mut inner = self.inner();
        inner.messages += 1;
        *inner.carried.entry((from, to)).or_default() += bytes as u64;
        let Some(rate) = inner.rate else {
            return Instant::now();
        };
        let taken = inner.taken.entry((from, to)).or_insert_with(Instant::now);
        *taken = (*taken).max(Instant::now()) + Duration::from_secs_f64(bytes as f64 / rate as f64);
        *taken
    }

    pub(super) fn below(&self, bound: u32) -> u32 {
        self.inner().random.next_u32() % bound
    }

    /// Whether a message gets from one node to another now.
    pub(super) fn reaches(&self, from: u64, to: u64) -> bool {
        self.passes(from, to).is_some()
    }

    /// How long a message takes; nothing if it does not arrive.
    fn passes(&self, from: u64, to: u64) -> Option<Duration> {
        let mut inner = self.inner();
        let lost = inner.lossy > 0 && inner.random.next_u32().is_multiple_of(inner.lossy);
        let part = f64::from(inner.random.next_u32()) / f64::from(u32::MAX);
        (!lost && !inner.cut.contains(&(from, to))).then(|| inner.delay_max.mul_f64(part))
    }
}

struct End {
    network: Network,
    node: u64,
}

impl fmt::Debug for End {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "the wire of node {}", self.node)
    }
}

impl Wire for End {
    fn configured(&self) -> Arc<Addresses> {
        Arc::clone(&self.network.inner().configured)
    }

    fn send(&self, node: u64, message: Bytes, within: Duration) -> Sending {
        let (network, from) = (self.network.clone(), self.node);
        Box::pin(async move {
            let exchange = async {
                let Some(delay) = network.passes(from, node) else {
                    return std::future::pending().await;
                };
                sleep_until(network.carry(from, node, message.len()) + delay).await;
                let gone = || NoAnswer::NotSent("connection refused".into());
                let replica = network.replica(node).ok_or_else(gone)?;
                if network.inner().older.contains(&node)
                    && let Request::Version | Request::Change(_) | Request::Room =
                        Envelope::decode(message.clone()).unwrap().asked
                {
                    return Err(NoAnswer::NotSent("unknown request".into()));
                }
                if network.inner().previous == Some(node)
                    && let Request::Version = Envelope::decode(message.clone()).unwrap().asked
                {
                    return Ok(crate::wire::Response::Version(1).encode());
                }
                // What has arrived is done, whether or not anybody waits for it.
                let answering = tokio::spawn({
                    let network = network.clone();
                    async move { network.interrupt(replica.answer(message)).await }
                });
                let answer = answering.await.ok().flatten().ok_or(NoAnswer::Lost)?;
                let answer = answer.map_err(|away| NoAnswer::NotSent(away.to_string()))?;
                let Some(delay) = network.passes(node, from) else {
                    return std::future::pending().await;
                };
                sleep_until(network.carry(node, from, answer.len()) + delay).await;
                Ok(answer)
            };
            let answered = tokio::time::timeout(within, exchange).await;
            answered.unwrap_or(Err(NoAnswer::Lost))
        })
    }
}
