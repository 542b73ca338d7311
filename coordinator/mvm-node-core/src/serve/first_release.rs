//! Takes over the files of the first release (commit e2947e4), and removes them once the nodes agree on what was made of them.

use std::{convert::Infallible, fs, io, path::Path, sync::Arc, time::Duration};

use mvm_store_core::{Options, Replica};

use crate::store::ClusterStore;

/// Between two comparisons of databases that were taken over.
const PROOF_PAUSE: Duration = Duration::from_secs(5);

/// The first release's files in the data directory, but for its backups, which stay. `meta.hql` shows that there are any, so it goes
/// after the databases and before the rest of the log.
const FILES: [&str; 6] = [
    "state_machine/db",
    "state_machine/snapshots",
    "state_machine/lock",
    "state_machine/backups/restore.sqlite",
    "logs/meta.hql",
    "logs",
];

const HAS_RUN_AGAIN: &str = "the first release has run here after the upgrade, so its files and the directory `store` may each have \
    jobs that the other lacks; nothing was changed; to continue with the jobs of the first release, move `store` away on all \
    nodes, and to continue with the others, move `logs` away (docs/operations.md)";

/// Makes a store of the files, or checks that the store which is there was made of them. Blocks.
pub(super) fn take_over(options: &Options, data_dir: &Path) -> Result<(), String> {
    if !options.folder.exists() {
        return mvm_store_core::migrate(options, data_dir).map_err(|error| error.to_string());
    }
    match mvm_store_core::is_migrated(&options.folder, data_dir) {
        Ok(true) => Ok(()),
        Ok(false) => Err(HAS_RUN_AGAIN.into()),
        Err(error) => Err(error.to_string()),
    }
}

/// Moves the files that are still there into the folder of a store that is about to be set aside.
pub(super) fn move_into(store: &Path, data_dir: &Path) -> io::Result<()> {
    if !mvm_store_core::is_hiqlite(data_dir) {
        return Ok(());
    }
    for name in FILES.into_iter().filter(|name| !name.starts_with("logs/")) {
        let place = store.join("first-release").join(name);
        fs::create_dir_all(place.parent().unwrap_or(store))?;
        unless_missing(fs::rename(data_dir.join(name), place))?;
    }
    Ok(())
}

/// Has databases that were taken over compared, and then removes what they were taken from.
pub(super) async fn prove(
    data_dir: &Path,
    store: &Arc<ClusterStore>,
    replica: &Replica,
) -> Infallible {
    if mvm_store_core::is_hiqlite(data_dir) {
        let comparing = async {
            loop {
                tokio::time::sleep(PROOF_PAUSE).await;
                store.compare().await;
            }
        };
        tokio::select! {
            () = replica.confirmed() => {}
            () = comparing => {}
        }
        for name in FILES {
            let path = data_dir.join(name);
            let removed = match path.is_dir() {
                true => fs::remove_dir_all(&path),
                false => fs::remove_file(&path),
            };
            if let Err(error) = unless_missing(removed) {
                tracing::warn!(%error, path = %path.display(), "could not remove a file of the earlier release");
            }
        }
        tracing::info!(
            node = replica.node(),
            "the data of the earlier release was verified and its files removed"
        );
    }
    std::future::pending().await
}

fn unless_missing(done: io::Result<()>) -> io::Result<()> {
    match done {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        done => done,
    }
}
