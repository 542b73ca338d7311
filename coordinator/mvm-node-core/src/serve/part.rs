//! A node's participation in its cluster: it joins, serves, and recovers and rejoins after a disk
//! or database failure.
//!
//! ```text
//!  no data ──▶ [`join`] ──┐                       ┌──▶ the disk failed: wait, then continue
//!  data ──────────────────┴─▶ open ──▶ take part ─┼──▶ the disk hangs: continue once it responds
//!                                                 ├──▶ unusable database: fetch another copy
//!                                                 ├──▶ damaged log, or replaced: set aside, join
//!  data of the first release ──▶ take over ─┘     └──▶ stopped on request
//! ```

use std::{
    convert::Infallible,
    fmt::Display,
    sync::Arc,
    time::{Duration, Instant, SystemTime},
};

use jiff::Timestamp;
use mvm_store_core::{Ended, OpenError, Options, Replica, sometimes};
use parking_lot::Mutex;

use super::{ServeError, first_release};
use crate::{
    config::Config,
    join::{self, Directory, DirectoryError, LOG_PERIOD, Phase, STORE, Standing},
    protocol::{Condition, Data},
    restore::{RestoreError, Source},
    store::{BACKUPS, ClusterStore, Store as _},
    succession::Succession,
    tls::ClientTls,
};

/// The initial and the maximum pause between retries.
const PAUSE_MIN: Duration = Duration::from_millis(200);
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// A node that takes longer to become a voter reports why.
const JOIN_REPORT_AFTER: Duration = Duration::from_secs(3);

const FOREIGN_STORE: &str = "the directory `store` belongs to another data directory than node.json does; replace the wrong one of the two, \
    or move `store` away, so that the node gets its data from the others; to continue with the jobs in this `store`, restore it \
    (\"A majority is damaged\" in docs/operations.md)";

/// The reason why a replica does not participate.
enum ReplicaExit {
    /// It was stopped, or could not start or continue.
    Ended(Ended),
    /// The store is of no use to the cluster any more, for this reason.
    Unusable(String),
}

impl From<OpenError> for ReplicaExit {
    fn from(error: OpenError) -> Self {
        match error {
            OpenError::Host(detail) => Self::Ended(Ended::Failed(detail)),
            OpenError::DatabaseDamaged(detail) => Self::Ended(Ended::Damaged(detail)),
            OpenError::LogDamaged(detail) => Self::Unusable(detail),
        }
    }
}

/// Participates until dropped. An error needs an operator.
pub(super) async fn take_part(
    config: &Config,
    store: &Arc<ClusterStore>,
    directory: &mut Directory,
    backup: Option<Source>,
    tls: Option<Arc<ClientTls>>,
) -> Result<Infallible, ServeError> {
    let superseded = store.succession.follow(|_| async {
        match store.replacement_notice() {
            Some(notice) => notice,
            None => std::future::pending().await,
        }
    });
    let notice = tokio::select! {
        biased;
        notice = superseded => notice,
        Err(error) = participate(config, store, directory, backup, tls) => {
            store.replacement_notice().ok_or(error)?
        }
    };
    // The process stays, so that its status and metrics explain this.
    tracing::error!(node = config.node_id, "stopped serving: {notice}");
    store.recover(notice);
    store.withdraw();
    store.shut_down().await;
    store.answers(None);
    std::future::pending().await
}

async fn participate(
    config: &Config,
    store: &Arc<ClusterStore>,
    directory: &mut Directory,
    backup: Option<Source>,
    tls: Option<Arc<ClientTls>>,
) -> Result<Infallible, ServeError> {
    let is_hiqlite = mvm_store_core::is_hiqlite(&config.data_dir);
    if (is_hiqlite || directory.standing().phase == Phase::New)
        && let Some(peer) = join::earlier_release(config, tls).await
    {
        return Err(ServeError::EarlierRelease { peer });
    }
    let is_alone = || store.others().is_empty();
    if is_alone() && directory.has_lost_store() {
        let detail =
            "the directory `store` is missing (to start without any jobs, remove node.json)";
        return Err(lost_alone(config, detail));
    }
    check_set_aside(config, store, directory).await?;
    if directory.standing().phase == Phase::New {
        join_cluster(config, store, directory, backup).await?;
    } else if let Some(peer) = join::stranger(store).await {
        return Err(other_cluster(config, peer));
    }
    if is_hiqlite {
        take_over(config, store, directory).await?;
    }
    let mut pause = PAUSE_MIN;
    let mut is_first = true;
    let mut hangs = false;
    loop {
        let options = options(config, directory.standing());
        let opened = match directory.has_lost_log() {
            Ok(true) => Err(OpenError::LogDamaged("the log is missing".into())),
            Ok(false) => Replica::open(options.clone(), store.wire()).await,
            Err(error) => Err(OpenError::Host(error.to_string())),
        };
        if std::mem::take(&mut hangs) {
            sometimes!(
                opened.is_ok(),
                "store: a replica reopens after its disk hung"
            );
            store.metrics().store.hangs_since(0);
            store.recover("its disk answers again".into());
            tracing::info!(node = config.node_id, "the disk answers again");
        }
        let setback = match opened {
            Ok(replica) => {
                is_first = false;
                let began = Instant::now();
                let setback = run(config, store, directory, &replica).await?;
                if began.elapsed() > pause {
                    pause = PAUSE_MIN;
                }
                setback
            }
            Err(error) => error.into(),
        };
        match setback {
            // The caller that stopped the replica also drops this future.
            ReplicaExit::Ended(Ended::Stopped) => std::future::pending().await,
            // Reopening the files waits for the disk.
            ReplicaExit::Ended(Ended::Hangs(_)) => {
                hangs = true;
                continue;
            }
            ReplicaExit::Ended(Ended::Failed(detail)) if is_first => {
                return Err(failed(config, &OpenError::Host(detail)));
            }
            ReplicaExit::Ended(Ended::Failed(detail)) => {
                tell_of_failure(config, store, &OpenError::Host(detail));
            }
            ReplicaExit::Ended(Ended::Damaged(detail)) if is_alone() => {
                return Err(lost_alone(
                    config,
                    &format!("the database is damaged ({detail})"),
                ));
            }
            ReplicaExit::Ended(Ended::Damaged(detail)) => {
                tell_of_failure(config, store, &OpenError::DatabaseDamaged(detail));
                fetch_database(config, store, directory, options).await?;
            }
            ReplicaExit::Unusable(detail) if is_alone() => return Err(lost_alone(config, &detail)),
            ReplicaExit::Unusable(detail) => {
                if !store.is_removed() {
                    tell_of_failure(config, store, &OpenError::LogDamaged(detail));
                }
                directory.forget()?;
                give_up_store(config, store, directory).await?;
                store.stands(directory.standing().clone());
                check_set_aside(config, store, directory).await?;
                join_cluster(config, store, directory, None).await?;
            }
        }
        tokio::time::sleep(pause).await;
        pause = (2 * pause).min(PAUSE_MAX);
    }
}

/// Serves with an open replica until it ends, and closes it unless it was stopped on request.
async fn run(
    config: &Config,
    store: &Arc<ClusterStore>,
    directory: &mut Directory,
    replica: &Arc<Replica>,
) -> Result<ReplicaExit, ServeError> {
    // Before it takes any entry: those of another cluster may have the same ids.
    if directory.standing().phase == Phase::Member && replica.is_foreign().await {
        replica.close().await;
        return Err(failed(config, &FOREIGN_STORE));
    }
    store.answers(Some(Arc::clone(replica)));
    if directory.set_aside().is_empty() {
        store.set_damage(None);
    }
    let early = tokio::select! {
        joined = become_member(config, store, directory, replica) => joined.map(|()| None)?,
        ended = replica.ended() => Some(ended),
    };
    let setback = match early {
        Some(ended) => ReplicaExit::Ended(ended),
        None => tokio::select! {
            ended = store.serve(Arc::clone(replica), config) => ReplicaExit::Ended(ended),
            reason = replaced(config, store, replica) => ReplicaExit::Unusable(reason?),
            never = first_release::prove(&config.data_dir, store, replica) => match never {},
        },
    };
    store.withdraw();
    store.answers(None);
    match setback {
        ReplicaExit::Ended(Ended::Stopped) => return Ok(setback),
        ReplicaExit::Ended(Ended::Hangs(since)) => tell_of_hang(config, store, since),
        ReplicaExit::Ended(Ended::Failed(_) | Ended::Damaged(_)) | ReplicaExit::Unusable(_) => {}
    }
    replica.close().await;
    Ok(setback)
}

/// Waits until this cluster's leader reports that this data directory was removed or replaced.
async fn replaced(
    config: &Config,
    store: &Arc<ClusterStore>,
    replica: &Replica,
) -> Result<String, ServeError> {
    loop {
        let stay = |others: Vec<u64>| async move { replica.stay_member(&others).await };
        let leader = store.members.others.follow(stay).await;
        match store.introduction_of(leader).await {
            Ok(other) if other.standing.cluster == store.standing().cluster => {
                return Ok(
                    "this data directory is out of date: the node has run with another one since"
                        .into(),
                );
            }
            // One host of a drill must not stop this node during an election.
            Ok(_) if join::stranger(store).await.is_none() => {}
            Ok(_) => return Err(other_cluster(config, leader)),
            Err(reason) => tracing::debug!(leader, reason, "the leader's cluster is not known"),
        }
    }
}

/// Sets the store aside if the node has given it up, and lets other nodes know if it has had data.
pub(super) async fn give_up_store(
    config: &Config,
    store: &ClusterStore,
    directory: &Directory,
) -> Result<(), ServeError> {
    if directory.standing().phase == Phase::New && directory.has_store()? {
        let (set_aside, data_dir) = (directory.set_aside(), config.data_dir.clone());
        let moving = blocking(config, move || {
            first_release::move_into(&data_dir.join(STORE), &data_dir)?;
            set_aside.add()
        });
        let folder = moving.await?;
        tracing::warn!(folder = %folder.display(), "set the store aside; it is kept until this node is a voter again");
    }
    let data = if directory.set_aside().is_empty() {
        directory.has_lost_store().then_some(Data::StoreMissing)
    } else {
        Some(Data::Checking)
    };
    store.set_damage(data.map(|data| Condition::new(data, None)));
    Ok(())
}

/// Finds out how much of the stores that were set aside can be restored, and lets other nodes know.
async fn check_set_aside(
    config: &Config,
    store: &ClusterStore,
    directory: &Directory,
) -> Result<(), ServeError> {
    let stores = directory.set_aside().stores();
    let checking = blocking(config, move || {
        Ok::<_, Infallible>(
            stores
                .iter()
                .map(|store| mvm_store_core::reach(store))
                .max(),
        )
    });
    if let Some(reach) = checking.await? {
        store.set_damage(Some(Condition::new(Data::SetAside, reach)));
    }
    Ok(())
}

/// Tries once to get the database from another node.
async fn fetch_database(
    config: &Config,
    store: &Arc<ClusterStore>,
    directory: &Directory,
    options: Options,
) -> Result<(), ServeError> {
    let others = join::own_cluster(store).await;
    let fetched = if others.is_empty() {
        Err("no other node of this cluster answers".to_owned())
    } else {
        mvm_store_core::rebuild(&options, &store.wire(), &others).await
    };
    let Err(reason) = fetched else {
        return Ok(());
    };
    tracing::warn!(
        node = config.node_id,
        reason,
        "could not fetch the database from another node yet"
    );
    store.recover(format!(
        "the database is damaged, and could not be fetched from another node yet: {reason}"
    ));
    if directory.set_aside().is_empty() {
        let reach = blocking(config, move || {
            Ok::<_, Infallible>(mvm_store_core::reach(&options.folder))
        });
        store.set_damage(Some(Condition::new(Data::DatabaseDamaged, reach.await?)));
    }
    Ok(())
}

async fn take_over(
    config: &Config,
    store: &ClusterStore,
    directory: &mut Directory,
) -> Result<(), ServeError> {
    if !config.data_dir.join(STORE).exists() {
        // The members in the first release's log have no incarnations.
        directory.note(Standing {
            incarnation: 0,
            ..directory.standing().clone()
        })?;
        store.stands(directory.standing().clone());
    }
    let (options, data_dir) = (
        options(config, directory.standing()),
        config.data_dir.clone(),
    );
    blocking(config, move || {
        first_release::take_over(&options, &data_dir)
    })
    .await
}

/// Does work on the data directory in a thread of its own.
async fn blocking<T: Send + 'static, E: Display + Send + 'static>(
    config: &Config,
    work: impl FnOnce() -> Result<T, E> + Send + 'static,
) -> Result<T, ServeError> {
    let done = tokio::task::spawn_blocking(work).await;
    let done = done.map_err(|error| failed(config, &error))?;
    done.map_err(|error| failed(config, &error))
}

fn tell_of_failure(config: &Config, store: &ClusterStore, reason: &OpenError) {
    store.metrics().store.failed();
    store.recover(reason.to_string());
    tracing::error!(node = config.node_id, %reason, "this node is out of service until its store works again");
}

fn lost_alone(config: &Config, detail: &str) -> ServeError {
    let advice = "no other node has the data; delete nothing, and follow \"A majority is damaged\" in docs/operations.md";
    failed(config, &format!("{detail}; {advice}"))
}

fn other_cluster(config: &Config, peer: u64) -> ServeError {
    let path = config.data_dir.clone();
    DirectoryError::OtherCluster { path, peer }.into()
}

fn tell_of_hang(config: &Config, store: &ClusterStore, since: SystemTime) {
    let since = Timestamp::try_from(since).unwrap_or_default();
    let time = format!("{since:.0}");
    store.metrics().store.failed();
    store.metrics().store.hangs_since(since.as_second());
    store.recover(format!("its disk has not responded since {time}"));
    tracing::error!(
        node = config.node_id,
        since = time,
        "the disk hangs; this node is out of service until it responds"
    );
}

fn failed(config: &Config, detail: &dyn Display) -> ServeError {
    ServeError::Store {
        path: config.data_dir.clone(),
        detail: detail.to_string(),
    }
}

fn options(config: &Config, standing: &Standing) -> Options {
    Options {
        node: config.node_id,
        incarnation: standing.incarnation(),
        folder: config.data_dir.join(STORE),
        backups: config.data_dir.join(BACKUPS),
        heartbeat: config.heartbeat,
        election_min: config.election_min,
        election_max: config.election_max,
    }
}

/// Finds out what a node without data may do, and notes it.
async fn join_cluster(
    config: &Config,
    store: &Arc<ClusterStore>,
    directory: &mut Directory,
    backup: Option<Source>,
) -> Result<(), ServeError> {
    let replaced = backup.as_ref().and_then(Source::replaced);
    let admitted = join::admission(config, store, directory.had_data(), replaced.is_some()).await;
    let mut standing = admitted.map_err(|peer| other_cluster(config, peer))?;
    if backup.is_some() {
        if standing.phase != Phase::Founding {
            directory.end_restore();
            return Err(RestoreError::ClusterExists.into());
        }
        standing.phase = Phase::Restoring;
    } else if standing.phase == Phase::Founding {
        directory.check_no_restore()?;
    }
    let is_alone = replaced.is_some() && !join::all_answer(store).await;
    directory.note(standing)?;
    directory.end_restore();
    store.stands(directory.standing().clone());
    store.restores.set(false);
    if let (Some(backup), Some(replaced), Some(name)) =
        (&backup, replaced, store.standing().cluster)
    {
        tracing::warn!("this cluster replaces the former one, whose nodes stop when they meet it");
        let succession = Succession::new(name, backup.replaces, replaced, &config.secret_raft);
        store.succession.set(Some(succession));
    }
    if let Some(backup) = backup {
        let founders = match is_alone {
            true => None,
            false => Some(join::founders(store).await),
        };
        let options = options(config, directory.standing());
        let configured = store.members.configured();
        blocking(config, move || match founders {
            Some(members) => mvm_store_core::restore(&options, backup.path(), &members),
            None => mvm_store_core::restore_alone(&options, backup.path(), configured),
        })
        .await?;
    }
    Ok(())
}

/// Returns once this node has been a voter; on a new node that cannot reach a majority that may be
/// never.
async fn become_member(
    config: &Config,
    store: &Arc<ClusterStore>,
    directory: &mut Directory,
    replica: &Replica,
) -> Result<(), ServeError> {
    let phase = directory.standing().phase;
    if phase == Phase::Founding {
        let members = join::founders(store).await;
        if let Err(detail) = replica.initialize(members).await {
            tracing::error!(detail, "could not found the cluster");
        }
    }
    if phase == Phase::Restoring {
        // No other node has data, so there is no reason to wait. If the election fails, the replica
        // retries by itself.
        replica.campaign().await;
    }
    if phase == Phase::Joining {
        // It may have been off while the others were restored.
        let checked = join::meet_own_cluster(store).await;
        checked.map_err(|peer| other_cluster(config, peer))?;
    }
    if phase != Phase::Member {
        become_voter(store, replica).await;
        let set_aside = directory.set_aside();
        blocking(config, move || set_aside.discard()).await?;
        directory.note(Standing {
            phase: Phase::Member,
            ..directory.standing().clone()
        })?;
        store.stands(directory.standing().clone());
        store.set_damage(None);
    }
    tracing::info!(node = replica.node(), "joined the cluster");
    Ok(())
}

/// Returns once this node is a voter and knows a leader, and reports why if that takes long.
async fn become_voter(store: &ClusterStore, replica: &Replica) {
    let began = Instant::now();
    let next_line = Mutex::new(began);
    let waiting = |reason: String| {
        if began.elapsed() < JOIN_REPORT_AFTER {
            return;
        }
        let mut next_line = next_line.lock();
        if Instant::now() >= *next_line {
            tracing::warn!(
                node = replica.node(),
                reason,
                "this node is not a voter yet"
            );
            *next_line = Instant::now() + LOG_PERIOD;
        }
        store.wait_for(reason);
    };
    let waiting = &waiting;
    let join = |others: Vec<u64>| async move { replica.join(&others, waiting).await };
    store.members.others.follow(join).await;
    replica
        .wait_for_leader(|leader, _term| leader.is_some())
        .await;
}
