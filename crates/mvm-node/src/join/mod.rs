//! How a node without data gets into its cluster, so that there is never a second one and nothing acknowledged is lost.
//!
//! An empty disk looks the same on the first start of all and after a loss. Two things must not happen in the second
//! case: node 1 founding a cluster beside the one it was in, and a node with an empty log voting while acknowledged
//! entries need its vote to survive. So a node without data takes no part before it knows better:
//!
//! ```text
//!  no data ──▶ ask all others, again and again ──▶ all are new, and this is node 1 ───────────▶ found
//!     ▲               │                            a read through another is linearizable ────▶ join
//!     │               └── neither: wait, and       node 1 is founding, the rest have no data ─▶ join
//!     │                    GET /ready says why
//!  phases of a directory: new ──▶ founding, restoring or joining ──▶ member
//! ```
//!
//! Who joins is made a voter by the leader, which first takes out what the node was before it lost its disk
//! ([`mvm_store::Incarnation`]). That needs a majority without the node, which has all that was acknowledged.
//!
//! What lives elsewhere: taking part, and what follows when that fails ([`crate::store`]).

mod decision;
mod directory;

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::Duration,
};

use mvm_store::Incarnation;
use tokio::{task::JoinSet, time::Instant};

use self::decision::{Heard, Step, decide};
pub use self::directory::DirectoryError;
pub(crate) use self::directory::{Directory, STORE};
pub use crate::protocol::{Phase, Standing};
use crate::{
    config::Config,
    id, protocol,
    store::{ClusterStore, Exchange, Peers, Role, Store as _},
    tls::ClientTls,
};

/// Between two rounds of questions.
const ROUND_PAUSE: Duration = Duration::from_millis(50);

/// A node of the earlier release answers at once.
const EARLIER_TIMEOUT: Duration = Duration::from_millis(700);

/// A wait is told in the log when it begins, and then so seldom.
const LOG_PERIOD: Duration = Duration::from_secs(30);

/// Waits until a node without data may take part, and says in which phase and which cluster it then is.
///
/// That may be never. Nothing is lost by dropping the future.
pub(crate) async fn admission(store: &Arc<ClusterStore>) -> Standing {
    let own = store.standing();
    let mut logged: Option<Instant> = None;
    loop {
        let heard = ask_all(store).await;
        let cluster = heard.iter().find_map(|(_, _, standing)| {
            let standing = standing.as_ref()?;
            standing.cluster.clone()
        });
        let others: Vec<_> = heard
            .into_iter()
            .map(|(peer, heard, _)| (peer, heard))
            .collect();
        let (phase, cluster) = match decide(own.node, &others) {
            Step::Found => (Phase::Founding, Some(id::random_cluster())),
            Step::Join => (Phase::Joining, cluster),
            Step::Wait(reason) => {
                if logged.is_none_or(|logged| logged.elapsed() >= LOG_PERIOD) {
                    tracing::warn!(node = own.node, %reason, "this node has no data and is waiting to join");
                    logged = Some(Instant::now());
                }
                store.wait_for(reason);
                tokio::time::sleep(ROUND_PAUSE).await;
                continue;
            }
        };
        return Standing {
            phase,
            cluster,
            ..own
        };
    }
}

/// The data directories of all members, once each has said which it has and that it takes part. This node founds the
/// cluster.
pub(crate) async fn founders(store: &Arc<ClusterStore>) -> BTreeMap<u64, Incarnation> {
    let own = store.standing();
    let mut members = BTreeMap::from([(own.node, own.incarnation())]);
    loop {
        let missing: Vec<u64> = store
            .others()
            .into_iter()
            .filter(|peer| !members.contains_key(peer))
            .collect();
        if missing.is_empty() {
            return members;
        }
        for peer in missing {
            match store.standing_of(peer).await {
                Ok(standing) if standing.phase != Phase::New => {
                    members.insert(peer, standing.incarnation());
                }
                Ok(_) | Err(_) => {}
            }
        }
        tokio::time::sleep(ROUND_PAUSE / 5).await;
    }
}

/// Looks for another node that runs the release before this one, whose nodes are asked by way of the port for clients.
pub(crate) async fn earlier_release(config: &Config, tls: Option<Arc<ClientTls>>) -> Option<u64> {
    let others = config
        .members
        .iter()
        .filter(|member| member.id != config.node_id);
    let addresses = others.map(|member| (member.id, (member.host.clone(), member.http_port)));
    let addresses: HashMap<_, _> = addresses.collect();
    let ids: Vec<u64> = addresses.keys().copied().collect();
    let secret = config.secret_store.clone();
    let peers = Arc::new(Peers::new(addresses, secret, tls, Arc::default()));
    let mut asking = JoinSet::new();
    for peer in ids {
        let peers = Arc::clone(&peers);
        asking.spawn(async move {
            let give_up_at = std::time::Instant::now() + EARLIER_TIMEOUT;
            let asked =
                peers.call::<_, serde_json::Value>(peer, protocol::STANDING, &(), give_up_at);
            matches!(asked.await, Exchange::Answered(_)).then_some(peer)
        });
    }
    asking.join_all().await.into_iter().flatten().min()
}

/// Looks for another node that belongs to another cluster than this node's data. Who does not answer at once is
/// taken to belong to the same.
pub(crate) async fn stranger(store: &Arc<ClusterStore>) -> Option<u64> {
    let own = store.standing().cluster?;
    let heard = ask_all(store).await;
    heard
        .into_iter()
        .find(|(_, _, standing)| {
            let theirs = standing
                .as_ref()
                .and_then(|standing| standing.cluster.as_ref());
            theirs.is_some_and(|theirs| *theirs != own)
        })
        .map(|(peer, ..)| peer)
}

/// One question to each other node, all at once; two to those that have data.
async fn ask_all(store: &Arc<ClusterStore>) -> Vec<(u64, Heard, Option<Standing>)> {
    let mut asking = JoinSet::new();
    for peer in store.others() {
        let store = Arc::clone(store);
        asking.spawn(async move {
            let standing = match store.standing_of(peer).await {
                Ok(standing) => standing,
                Err(detail) => return (peer, Heard::Silent(detail), None),
            };
            let is_new = store.standing().phase == Phase::New;
            let heard = match standing.phase {
                _ if standing.node != peer => Heard::IsNode(standing.node),
                Phase::Member if is_new && store.role_of(peer).await == Role::Commits => {
                    Heard::Commits
                }
                phase => Heard::Says(phase),
            };
            (peer, heard, Some(standing))
        });
    }
    let mut heard = asking.join_all().await;
    heard.sort_by_key(|(peer, ..)| *peer);
    heard
}
