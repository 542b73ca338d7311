//! Opens the log and the database of a replica, and checks that they belong together.

use std::{io, sync::Arc};

use crate::{
    database::{self, Position},
    disk::Disk,
    log::Log,
    options::Options,
    planted,
    replica::OpenError,
    sometimes,
    state::{self, State},
    types::Vote,
};

/// The files of a replica.
pub(crate) struct Opened {
    pub(crate) log: Log,
    pub(crate) state: Arc<State>,
    /// Whether this node was the leader when it stopped. It must be elected again.
    pub(crate) has_led: bool,
    /// The vote with which a planted bug lets it lead without an election.
    pub(crate) leads_on: Option<Vote>,
}

pub(crate) fn open_files(options: &Options, disk: Arc<dyn Disk>) -> Result<Opened, OpenError> {
    let leads_on = planted::leads_on(options.node, &*disk);
    let mut log = Log::open_used(Arc::clone(&disk), state::exists(&options.folder))?;
    let (state, position) = open_state(options, &log)?;
    state.skip_backups(log.last().map_or(0, |last| last.index));
    let leads_on = leads_on && log.last() <= position.applied;
    let has_led = !leads_on && step_down(&mut log, options.node)?;
    let leads_on = own_vote(&log, options.node);
    // A fetched database replaces a log that ends in an older term. Raft would refuse one that is longer.
    if let Some(applied) = position.applied
        && position.applied > log.last()
    {
        log.purge(applied)?;
    }
    sometimes!(has_led, "store: a leader restarts");
    sometimes!(
        position.applied < log.last(),
        "store: a database is behind its log after a restart"
    );
    planted::opened(options.node, &*disk);
    Ok(Opened {
        log,
        state,
        has_led,
        leads_on,
    })
}

/// Ends the leadership that the vote records, and returns whether there was one.
///
/// A leader sends entries before its own disk has them, and a power loss or a failed sync may have taken those. In the same term
/// its next entries would get the same ids, and followers would acknowledge them without having them. Raft ends the leadership
/// too, but only in memory.
fn step_down(log: &mut Log, node: u64) -> io::Result<bool> {
    let Some(vote) = own_vote(log, node) else {
        return Ok(false);
    };
    log.save_vote(Vote {
        committed: false,
        ..vote
    })?;
    Ok(true)
}

/// The vote, if it makes this node the leader.
fn own_vote(log: &Log, node: u64) -> Option<Vote> {
    log.vote()
        .filter(|vote| vote.committed && vote.leader_id.node_id == node)
}

/// Opens the database, if it goes with the log, and says up to where it is.
fn open_state(options: &Options, log: &Log) -> Result<(Arc<State>, Position), OpenError> {
    let folder = &options.folder;
    if log.purged().is_some() && !state::exists(folder) {
        return Err(OpenError::DatabaseDamaged("it is missing".into()));
    }
    let opened = State::open(folder, &options.backups);
    let (state, position) = opened.map_err(|error| match database::is_broken(&error) {
        true => OpenError::DatabaseDamaged(error.to_string()),
        false => OpenError::Host(error.to_string()),
    })?;
    state::tidy(folder);
    let applied = position.applied.map_or(0, |applied| applied.index);
    if position.applied > log.last() && applied > position.log_from {
        return Err(OpenError::LogDamaged(format!(
            "the log is damaged: it ends before entry {applied}, which the database has"
        )));
    }
    if position.applied < log.purged() {
        return Err(OpenError::DatabaseDamaged(
            "it lacks entries that the log no longer has".into(),
        ));
    }
    match state::noted_damage(folder) {
        Some(detail) => Err(OpenError::DatabaseDamaged(detail)),
        None => Ok((state, position)),
    }
}
