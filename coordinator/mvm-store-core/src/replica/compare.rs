//! Whether all replicas hold the same: each counts what it has after one entry of the log, and the leader compares.
//!
//! What most hold is right. A replica that holds something else gets its database anew from the others. Where no majority
//! agrees, the leader's counts, since it is what clients were told, unless the leader's own reads fail.
//!
//! Without a majority, a comparison does not prove data that was converted from the first release.

use async_recursion::async_recursion as boxed;
use std::{collections::HashMap, sync::Weak, time::Duration};

use tokio::time::{Instant, sleep, timeout};

use crate::{
    replica::{Replica, WriteError},
    state::Digest,
    types::Incarnation,
    wire::{Request, Response},
    write::Work,
};

/// Counting reads the whole database.
const COUNT_TIMEOUT: Duration = Duration::from_secs(600);
const PAUSE: Duration = Duration::from_millis(200);
const ASK_TIMEOUT: Duration = Duration::from_secs(2);
/// The least time between two comparisons that failing reads cause. Their cause may be the same on all nodes.
const SUSPICION_PAUSE: Duration = Duration::from_secs(60);

/// What a comparison found.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Compared {
    /// After which entry.
    pub index: u64,
    /// The nodes that hold what is right.
    pub same: Vec<u64>,
    /// Those that hold something else, and get their database anew.
    pub differ: Vec<u64>,
    /// Those that did not say in time.
    pub silent: Vec<u64>,
}

/// Has the databases compared when one is suspected of damage. Works until the replica is gone.
pub(crate) async fn on_suspicion(replica: Weak<Replica>) {
    let Some(mut suspects) = replica.upgrade().map(|replica| replica.suspect.subscribe()) else {
        return;
    };
    while let Ok(Some(suspect)) = suspects.wait_for(Option::is_some).await.map(|node| *node) {
        let Some(replica) = replica.upgrade() else {
            return;
        };
        let is_compared = match replica.view().leader {
            Some(_) if replica.leads() => tokio::select! {
                compared = replica.compare_doubting(Some(suspect)) => compared.is_ok(),
                // It would keep the replica, and its files open, while it waits for a digest that never comes.
                _ = replica.ended() => return,
            },
            Some(leader) => replica.request_comparison(leader).await,
            None => false,
        };
        if is_compared {
            replica.suspect.send_replace(None);
        }
        drop(replica);
        sleep(if is_compared {
            SUSPICION_PAUSE
        } else {
            ASK_TIMEOUT
        })
        .await;
    }
}

impl Replica {
    /// Has the databases compared soon, because a read here has failed or returned nonsense. SQLite notices damage to the structure
    /// of a page, and not to the values in it.
    pub fn suspect_damage(&self) {
        self.suspect.send_replace(Some(self.node()));
    }

    /// The same for another node that takes this one for the leader.
    pub(crate) fn compare_soon(&self, suspect: u64) -> Result<(), String> {
        if !self.leads() {
            return Err("this node is not the leader".into());
        }
        self.suspect.send_modify(|first| {
            first.get_or_insert(suspect);
        });
        Ok(())
    }

    async fn request_comparison(&self, leader: u64) -> bool {
        let incarnation = self.directory_of(leader);
        let incarnation = incarnation.unwrap_or_default();
        let asked = self.ask_member(leader, incarnation, Request::Compare, ASK_TIMEOUT);
        matches!(asked.await, Some(Response::Done(Ok(()))))
    }

    /// Compares what the members hold. This node must lead.
    #[boxed]
    pub async fn compare(&self) -> Result<Compared, WriteError> {
        self.compare_doubting(None).await
    }

    async fn compare_doubting(&self, suspect: Option<u64>) -> Result<Compared, WriteError> {
        let mut counted = self.state().digest();
        let written = self.propose(Work::Compare.encode()).await?;
        let index = written.log_id.index;
        let give_up_at = Instant::now() + COUNT_TIMEOUT;
        let own = counted.wait_for(|digest| digest.is_some_and(|digest| digest.index >= index));
        let own = timeout(COUNT_TIMEOUT, own).await;
        let Some(own) = own
            .ok()
            .and_then(|own| *own.ok()?)
            .filter(|own| own.index == index)
        else {
            return Err(WriteError::Unknown(
                "this node did not compute its digest in time".into(),
            ));
        };
        let members = self.members();
        let members: Vec<(u64, Incarnation)> = members
            .nodes()
            .map(|(node, seat)| (*node, seat.incarnation))
            .filter(|(node, _)| *node != self.node())
            .collect();
        let mut held: HashMap<[u8; 32], Vec<u64>> = HashMap::from([(own.hash, vec![self.node()])]);
        let mut compared = Compared {
            index,
            ..Compared::default()
        };
        for (node, incarnation) in &members {
            match self.digest_of(*node, *incarnation, index, give_up_at).await {
                Some(digest) => held.entry(digest.hash).or_default().push(*node),
                None => compared.silent.push(*node),
            }
        }
        let most = |nodes: &Vec<u64>| 2 * nodes.len() > members.len() + 1;
        let others = held.iter().filter(|(hash, _)| **hash != own.hash);
        let likeliest = others.max_by_key(|(_, nodes)| nodes.len());
        let doubts_itself = suspect == Some(self.node());
        let right = held.iter().find(|(_, nodes)| most(nodes));
        let right = right.or(likeliest.filter(|_| doubts_itself));
        let right = right.map_or(own.hash, |(hash, _)| *hash);
        for (hash, nodes) in held {
            match hash == right {
                true => compared.same = nodes,
                false => compared.differ.extend(nodes),
            }
        }
        for node in &compared.differ {
            tracing::error!(node, index, same = ?compared.same, "a database differs from the others and will be rebuilt");
            match members.iter().find(|(member, _)| member == node) {
                Some((node, incarnation)) => {
                    self.ask_member(*node, *incarnation, Request::Renew { index }, ASK_TIMEOUT)
                        .await;
                }
                None => self.renew(index),
            }
        }
        // What only a minority holds proves nothing.
        if !most(&compared.same) {
            return Ok(compared);
        }
        // This node last: its callers may then end this.
        let others = members
            .iter()
            .filter(|(member, _)| compared.same.contains(member));
        for (node, incarnation) in others {
            drop(
                self.ask_member(*node, *incarnation, Request::Same, ASK_TIMEOUT)
                    .await,
            );
        }
        if compared.same.contains(&self.node()) {
            self.confirm();
        }
        Ok(compared)
    }

    async fn digest_of(
        &self,
        node: u64,
        incarnation: Incarnation,
        index: u64,
        give_up_at: Instant,
    ) -> Option<Digest> {
        let mut heard = Instant::now();
        while Instant::now() < give_up_at && heard.elapsed() < 10 * ASK_TIMEOUT {
            let asked = Request::Digest { index };
            match self.ask_member(node, incarnation, asked, ASK_TIMEOUT).await {
                Some(Response::Digest(Some(digest))) => return Some(digest),
                Some(_) => heard = Instant::now(),
                None => {}
            }
            sleep(PAUSE).await;
        }
        None
    }
}
