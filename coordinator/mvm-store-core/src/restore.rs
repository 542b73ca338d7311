//! A new cluster that begins with the contents of a backup.

use std::{collections::BTreeMap, fs, io, path::Path, sync::Arc};

use rusqlite::Connection;

use crate::{
    database::{Position, create_private},
    disk::Folder,
    hiqlite::ImportError,
    log::{LOG_FOLDER, Log},
    options::Options,
    record::{Addresses, Listing, Record, Stage, VERSION},
    state::first_path,
    types::{Incarnation, Membership, StoredMembership, Vote, log_id, seats},
};

/// Makes the store of the node that founds it, with a backup as its database. The others have nothing, and get it from this
/// node: its log begins behind a first entry, which stands for all that the backup has.
pub fn restore(
    options: &Options,
    backup: &Path,
    members: &BTreeMap<u64, Incarnation>,
) -> Result<(), ImportError> {
    restore_with(options, backup, members, Record::default())
}

/// Like [`restore`], with this node as the only voter. The other `members` may join later.
pub fn restore_alone(
    options: &Options,
    backup: &Path,
    members: Addresses,
) -> Result<(), ImportError> {
    let listings = members.into_iter().map(|(node, address)| {
        let mut listing = Listing::configured(address);
        if node != options.node {
            listing.stage = Stage::Joining;
        }
        (node, listing)
    });
    let record = Record {
        revision: 1,
        version: VERSION,
        listings: listings.collect(),
    };
    let own = BTreeMap::from([(options.node, options.incarnation)]);
    restore_with(options, backup, &own, record)
}

/// Returns the data directories of the cluster that made a backup.
pub fn members_of_backup(backup: &Connection) -> Vec<Incarnation> {
    // The first release has no position, and all its directories have the default number.
    let Ok(Position { membership, .. }) = Position::look(backup) else {
        return vec![Incarnation::default()];
    };
    let directories = membership.nodes().map(|(_, seat)| seat.incarnation);
    directories.collect()
}

fn restore_with(
    options: &Options,
    backup: &Path,
    members: &BTreeMap<u64, Incarnation>,
    record: Record,
) -> Result<(), ImportError> {
    fs::create_dir_all(&options.folder)?;
    let first = log_id(1, options.node, 1);
    let seats = seats(members.clone(), &Arc::new(record));
    let position = Position {
        applied: Some(first),
        membership: StoredMembership::new(Some(first), Membership::from(seats)),
        log_from: first.index,
    };
    let path = first_path(&options.folder);
    // Without its mode: often nobody may write to a backup.
    io::copy(&mut fs::File::open(backup)?, &mut create_private(&path)?)?;
    let connection = Connection::open(&path)?;
    connection.execute_batch(crate::hiqlite::CLEAN)?;
    Position::read(&connection).or_else(|_| {
        // Of another cluster, and of no interest.
        connection.execute_batch("DELETE FROM _position")?;
        Position::read(&connection)
    })?;
    position.write(&connection)?;
    connection.close().map_err(|(_connection, error)| error)?;
    fs::File::open(&path)?.sync_all()?;
    let mut log = Log::open(Arc::new(Folder::open(&options.folder.join(LOG_FOLDER))?))?;
    log.save_vote(Vote::new(1, options.node))?;
    log.purge(first)?;
    fs::File::open(&options.folder)?.sync_all()?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::{os::unix::fs::PermissionsExt as _, time::Duration};

    use super::*;

    #[test]
    fn a_node_can_write_to_what_was_a_read_only_backup() {
        let directory = tempfile::tempdir().unwrap();
        let backup = directory.path().join("backup.sqlite");
        let connection = Connection::open(&backup).unwrap();
        connection
            .execute_batch("CREATE TABLE jobs (id TEXT)")
            .unwrap();
        fs::set_permissions(&backup, fs::Permissions::from_mode(0o400)).unwrap();
        let options = Options {
            node: 1,
            incarnation: Incarnation(1),
            folder: directory.path().join("store"),
            backups: directory.path().to_owned(),
            heartbeat: Duration::from_millis(100),
            election_min: Duration::from_millis(400),
            election_max: Duration::from_millis(800),
        };
        let members = BTreeMap::from([(options.node, options.incarnation)]);
        restore(&options, &backup, &members).unwrap();
        let database = fs::metadata(first_path(&options.folder)).unwrap();
        // Root, as whom tests may run, can write to any file.
        assert!(!database.permissions().readonly());
    }
}
