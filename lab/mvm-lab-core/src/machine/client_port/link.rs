//! The link between clients and one machine: its cuts, and the relay of a connection across it.
//!
//! A stream never has a hole. Once it has lost a byte, nothing more passes in that direction, and
//! the connection fails when the cut ends. A connection that was idle meanwhile is unaffected.

use std::{io, sync::Arc, time::Duration};

use mvm_agent::client::Agent;
use mvm_clock::{Watched, sleep};
use tokio::{
    io::{AsyncBufReadExt, AsyncRead, AsyncWrite, AsyncWriteExt, BufReader, split},
    sync::Notify,
};

use super::PortCounter;

/// A client that has left looks like one that waits. After this time, its connection gives way to
/// new ones if the port is at its limit.
const ABANDONED_AFTER: Duration = Duration::from_secs(2);

/// The direction that a [`ClientCut`] drops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lost {
    /// The server receives nothing.
    Requests,
    /// The server receives requests, and clients receive nothing.
    Replies,
}

#[derive(Clone, Default)]
pub(in crate::machine) struct ClientLink {
    /// `None` while the machine is off.
    pub(in crate::machine) agent: Option<Agent>,
    /// The number of cuts in force, for each direction.
    cuts: [usize; 2],
}

impl ClientLink {
    const fn loses(&self, direction: Lost) -> bool {
        self.cuts[direction as usize] > 0
    }
}

/// A cut between clients and a machine. Dropping it ends the cut.
#[must_use]
pub struct ClientCut {
    link: Arc<Watched<ClientLink>>,
    lost: Lost,
}

impl ClientCut {
    pub(super) fn begin(link: &Arc<Watched<ClientLink>>, lost: Lost) -> ClientCut {
        link.modify(|link| link.cuts[lost as usize] += 1);
        let link = Arc::clone(link);
        ClientCut { link, lost }
    }
}

impl Drop for ClientCut {
    fn drop(&mut self) {
        self.link.modify(|link| link.cuts[self.lost as usize] -= 1);
    }
}

/// Relays both directions to their ends, and counts each piece of data in `total`.
pub(super) async fn relay(
    client: impl AsyncRead + AsyncWrite,
    server: impl AsyncRead + AsyncWrite,
    link: &Watched<ClientLink>,
    crowded: &Notify,
    total: &PortCounter,
) -> io::Result<()> {
    let ((from_client, to_client), (from_server, to_server)) = (split(client), split(server));
    let requests = async {
        match copy(from_client, to_server, Lost::Requests, link, crowded, total).await {
            // The server takes no more, but its reply may still be on its way.
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
            copied => copied,
        }
    };
    let replies = copy(from_server, to_client, Lost::Replies, link, crowded, total);
    tokio::pin!(requests, replies);
    tokio::select! {
        biased;
        sent = &mut requests => sent?,
        received = &mut replies => {
            received?;
            return requests.await;
        }
    }
    tokio::select! {
        biased;
        received = replies => received,
        error = give_way(crowded) => Err(error),
    }
}

/// Copies one direction. A cut also holds back its end, or its error.
async fn copy(
    source: impl AsyncRead + Unpin,
    mut target: impl AsyncWrite + Unpin,
    direction: Lost,
    link: &Watched<ClientLink>,
    crowded: &Notify,
    total: &PortCounter,
) -> io::Result<()> {
    let mut source = BufReader::new(source);
    loop {
        let read = source.fill_buf().await;
        if link.get().loses(direction) {
            return Err(tokio::select! {
                biased;
                _ = link.wait_for(|link| !link.loses(direction)) => io::Error::other("it was cut"),
                error = give_way(crowded) => error,
            });
        }
        let bytes = read?;
        let count = bytes.len();
        if count == 0 {
            return target.shutdown().await;
        }
        total.add(bytes, direction == Lost::Requests);
        target.write_all(bytes).await?;
        source.consume(count);
    }
}

/// Waits until a connection that makes no progress must make room for others.
pub(super) async fn give_way(crowded: &Notify) -> io::Error {
    sleep(ABANDONED_AFTER).await;
    crowded.notified().await;
    io::Error::other("its client has left")
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use tokio::io::{AsyncReadExt, duplex};

    use super::*;

    #[tokio::test]
    async fn a_cut_loses_one_direction_and_leaves_no_hole() {
        for (lost, expected) in [
            (Lost::Requests, ["a", "abc"]),
            (Lost::Replies, ["abc", "a"]),
        ] {
            let (link, crowded) = (Arc::<Watched<ClientLink>>::default(), Notify::new());
            let ((mut client, near), (far, mut server)) = (duplex(64), duplex(64));
            let total = PortCounter::default();
            let mut relaying = Box::pin(relay(near, far, &link, &crowded, &total));
            let mut send = async |bytes: &[u8]| {
                client.write_all(bytes).await.unwrap();
                server.write_all(bytes).await.unwrap();
                (&mut relaying).now_or_never()
            };
            let idle = ClientCut::begin(&link, lost);
            assert!(send(b"").await.is_none());
            drop(idle);
            assert!(send(b"a").await.is_none());
            let cuts = [lost; 2].map(|lost| ClientCut::begin(&link, lost));
            for (cut, bytes) in cuts.into_iter().zip([b"b", b"c"]) {
                assert!(send(bytes).await.is_none());
                drop(cut);
            }
            assert!(send(b"").await.unwrap().is_err());
            drop(relaying);
            assert_eq!(total.transfers(), 4);
            assert_eq!(total.take_distinct(), expected.map(str::len));
            for (mut end, expected) in [server, client].into_iter().zip(expected) {
                let mut received = String::new();
                end.read_to_string(&mut received).await.unwrap();
                assert_eq!(received, expected, "{lost:?}");
            }
        }
    }
}
