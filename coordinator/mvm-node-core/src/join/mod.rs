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
//! ([`mvm_store_core::Incarnation`]). That needs a majority without the node, which has all that was acknowledged.
//!
//! A node that has lost its store or set it aside takes the same way, but never founds a cluster and joins only its own.
//!
//! What lives elsewhere: taking part, and what follows when that fails ([`crate::store`]).

mod decision;
mod directory;
mod lost;

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::Duration,
};

use futures_util::future::join_all;
use mvm_store_core::{Incarnation, Record, removal_notice};
use tokio::{task::JoinSet, time::Instant};

use self::decision::{FOUNDER, Heard, Step, decide, decide_restore};
pub use self::directory::DirectoryError;
pub(crate) use self::{
    directory::{Directory, LOCK_FILE, RecordFile, STORE},
    lost::report_lost_majority,
};
pub use crate::protocol::{Phase, Standing};
use crate::{
    config::Config,
    id,
    protocol::{self, Condition, Data, Introduction},
    store::{ClusterStore, Exchange, Peers, Role, Store as _},
    tls::ClientTls,
};

/// Between two rounds of questions.
const ROUND_PAUSE: Duration = Duration::from_millis(50);

/// The same for a removed node, which may be left running.
const REMOVED_PAUSE: Duration = Duration::from_secs(1);

const UNLISTED_CLUSTER: &str = "a cluster contacts this node, and `members` names none of its \
    running nodes; add them to `members`, and restart this node";

/// A restore that replaces its cluster waits so long for the other nodes to start.
const RESTORE_PATIENCE: Duration = Duration::from_secs(5);

/// A node of the earlier release answers at once.
const EARLIER_TIMEOUT: Duration = Duration::from_millis(700);

/// A wait is told in the log when it begins, and then so seldom.
pub(crate) const LOG_PERIOD: Duration = Duration::from_secs(30);

/// Waits until a node without data may take part, and says in which phase and which cluster it then is.
///
/// That may be never. Nothing is lost by dropping the future. The error is a node of another cluster than the one whose data this
/// node had, if it `had_data`. A restore that `replaces` its cluster leaves silent nodes behind.
pub(crate) async fn admission(
    config: &Config,
    store: &Arc<ClusterStore>,
    had_data: bool,
    replaces: bool,
) -> Result<Standing, u64> {
    let own = store.standing();
    let mut logged: Option<Instant> = None;
    let since = Instant::now();
    // A cluster that has grown from this node shows itself by heartbeats or requests for votes.
    let contact_interval = config.election_max + config.heartbeat;
    let is_alone = store.others().is_empty();
    if is_alone && config.accepts_nodes() {
        tokio::time::sleep(contact_interval).await;
    }
    loop {
        let began = Instant::now();
        let heard = ask_all(store).await;
        let committing = heard.iter().filter(|it| it.1 == Heard::Commits);
        let named = committing
            .chain(&heard)
            .find_map(|(peer, _, standing)| Some((*peer, cluster_of(standing.as_ref()?)?)));
        let others: Vec<_> = heard
            .into_iter()
            .map(|(peer, heard, _)| (peer, heard))
            .collect();
        let is_contacted = store
            .contact_age()
            .is_some_and(|age| is_alone || age < contact_interval);
        let step = if store.restores.get() {
            let skips_silent = replaces && since.elapsed() >= RESTORE_PATIENCE;
            decide_restore(own.node, skips_silent, &others)
        } else {
            decide(own.node, had_data, &others)
        };
        let step = match step {
            Step::Found if is_contacted => Step::Wait(UNLISTED_CLUSTER.into()),
            // The cluster of that record is gone, and a new one has the configured members.
            Step::Found if store.members.committed.get().record.revision > 0 => {
                store.reset_record(Record::default());
                continue;
            }
            // A cluster that is being founded or restored has removed no one.
            Step::Join if !others.iter().any(|(_, heard)| *heard == Heard::Commits) => Step::Join,
            Step::Join | Step::Wait(_) if store.is_removed() => {
                Step::Wait(removal_notice(own.node))
            }
            step => step,
        };
        let (phase, cluster) = match step {
            Step::Found => (Phase::Founding, Some(id::random_cluster())),
            Step::Join => match named {
                Some((peer, name)) if had_data && Some(&name) != own.cluster.as_ref() => {
                    return Err(peer);
                }
                named => (Phase::Joining, named.map(|(_, name)| name)),
            },
            Step::Wait(mut reason) => {
                if had_data && !store.is_removed() {
                    reason.insert_str(
                        0,
                        "this node had data before, so it does not found a cluster; ",
                    );
                }
                if logged.is_none_or(|logged| logged.elapsed() >= LOG_PERIOD) {
                    tracing::warn!(node = own.node, %reason, "this node has no data and is waiting to join");
                    logged = Some(Instant::now());
                }
                store.wait_for(reason);
                let pause = if store.is_removed() {
                    REMOVED_PAUSE
                } else if own.node == FOUNDER || store.restores.get() {
                    // New nodes all wait for this one.
                    ROUND_PAUSE
                } else {
                    store.round_pause(ROUND_PAUSE, began.elapsed())
                };
                tokio::time::sleep(pause).await;
                continue;
            }
        };
        return Ok(Standing {
            phase,
            cluster,
            ..own
        });
    }
}

/// The name of the cluster that a node takes part in.
fn cluster_of(standing: &Standing) -> Option<String> {
    let name = standing.cluster.clone();
    name.filter(|_| standing.phase != Phase::New)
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
            match store.introduction_of(peer).await {
                Ok(Introduction { standing, .. }) if standing.phase != Phase::New => {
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

/// Looks for other nodes that belong to another cluster than this node's data, and returns one if they leave this node's cluster no
/// majority. A node that does not answer at once is taken to belong to the same.
///
/// Fewer are no reason to stop, since no entry or vote passes between the directories of two clusters. Those of the first release are not
/// told apart in this way, so there one is enough.
pub(crate) async fn stranger(store: &Arc<ClusterStore>) -> Option<u64> {
    let own = store.standing();
    let name = own.cluster?;
    let answers = introductions(store).await;
    let size = answers.len() + 1;
    let mut strangers = Vec::new();
    for (peer, answer) in answers {
        let theirs = answer.ok().and_then(|answer| cluster_of(&answer.standing));
        strangers.extend(theirs.is_some_and(|theirs| theirs != name).then_some(peer));
    }
    let are_too_many = 2 * strangers.len() >= size || own.incarnation == 0;
    strangers.first().copied().filter(|_| are_too_many)
}

/// Whether every other node answers now.
pub(crate) async fn all_answer(store: &Arc<ClusterStore>) -> bool {
    introductions(store).await.iter().all(|it| it.1.is_ok())
}

/// The other nodes that answer now and take part in this node's cluster.
pub(crate) async fn own_cluster(store: &Arc<ClusterStore>) -> Vec<u64> {
    let own = store.standing().cluster;
    let is_own = |standing: &Standing| standing.phase != Phase::New && standing.cluster == own;
    let mut answers = introductions(store).await;
    answers.retain(|(_, answer)| answer.as_ref().is_ok_and(|it| is_own(&it.standing)));
    answers.into_iter().map(|(peer, _)| peer).collect()
}

/// Waits until another node of this node's cluster answers. The error is a node of another cluster.
pub(crate) async fn meet_own_cluster(store: &Arc<ClusterStore>) -> Result<(), u64> {
    let own = store.standing().cluster;
    loop {
        let mut has_met = false;
        for (peer, answer) in introductions(store).await {
            match answer.map(|introduction| introduction.standing) {
                Ok(standing) if standing.phase == Phase::New => {}
                Ok(standing) if standing.cluster != own => return Err(peer),
                Ok(_) => has_met = true,
                Err(_) => {}
            }
        }
        if has_met {
            return Ok(());
        }
        tokio::time::sleep(ROUND_PAUSE).await;
    }
}

/// One question to each other node, all at once. An error says why there is no answer.
async fn introductions(store: &Arc<ClusterStore>) -> Vec<(u64, Result<Introduction, String>)> {
    let others = store.others().into_iter();
    join_all(others.map(async |peer| (peer, store.introduction_of(peer).await))).await
}

/// The same, and a second question to those that have data.
async fn ask_all(store: &Arc<ClusterStore>) -> Vec<(u64, Heard, Option<Standing>)> {
    let is_new = store.standing().phase == Phase::New;
    let asking = store.others().into_iter().map(async |peer| {
        let introduction = match store.introduction_of(peer).await {
            Ok(introduction) => introduction,
            Err(detail) => return (peer, Heard::Silent(detail), None),
        };
        let (condition, standing) = (introduction.condition(), introduction.standing);
        let Condition { data, leader, .. } = condition;
        let heard = match standing.phase {
            _ if standing.node != peer => Heard::IsNode(standing.node),
            _ if matches!(data, Data::StoreMissing | Data::Checking | Data::SetAside) => {
                Heard::HadData
            }
            Phase::New if condition.restores => Heard::Restores,
            Phase::Member if is_new && store.role_of(peer).await == Role::Commits => Heard::Commits,
            Phase::Member if let Some(leader) = leader.filter(|leader| *leader != peer) => {
                Heard::Follows(leader)
            }
            phase => Heard::Says(phase),
        };
        (peer, heard, Some(standing))
    });
    let mut heard = join_all(asking).await;
    heard.sort_by_key(|(peer, ..)| *peer);
    heard
}
