//! Getting the database anew from any other node, before this one takes part.
//!
//! Raft sends a copy only to a node that lacks entries. One whose log is whole and whose database is not has to ask.

use async_recursion::async_recursion as boxed;
use std::{
    sync::{Arc, atomic::AtomicU64},
    time::Duration,
};

use crate::{
    blocking::aside,
    disk::{Disk, Folder},
    log::Log,
    replica::{LOG, Options},
    state::{self, settle},
    wire::{Envelope, Request, Response, Wire, ask, download},
};

/// The other node first copies its database.
const COPY_TIMEOUT: Duration = Duration::from_secs(600);

/// Gets the database from the first of these nodes that has one which goes with this node's log.
#[boxed]
pub async fn rebuild(
    options: &Options,
    wire: &Arc<dyn Wire>,
    others: &[u64],
) -> Result<(), String> {
    let folder = options.folder.join(LOG);
    let disk = aside(move || Folder::open(&folder)).await;
    let disk = Arc::new(disk.map_err(|error| error.to_string())?);
    rebuild_on(options, wire, others, disk).await
}

/// The same, with the log on another disk.
pub(crate) async fn rebuild_on(
    options: &Options,
    wire: &Arc<dyn Wire>,
    others: &[u64],
    disk: Arc<dyn Disk>,
) -> Result<(), String> {
    let mut reasons = Vec::new();
    for other in others {
        match rebuild_from(options, wire, *other, Arc::clone(&disk)).await {
            Ok(()) => {
                tracing::info!(
                    node = options.node,
                    from = other,
                    "fetched the database from another node"
                );
                return Ok(());
            }
            Err(reason) => reasons.push(format!("node {other}: {reason}")),
        }
    }
    match reasons.is_empty() {
        true => Err("there is no other node that has it; restore a backup".into()),
        false => Err(reasons.join("; ")),
    }
}

async fn rebuild_from(
    options: &Options,
    wire: &Arc<dyn Wire>,
    other: u64,
    disk: Arc<dyn Disk>,
) -> Result<(), String> {
    let envelope = Envelope {
        from: options.node,
        to: None,
        asked: Request::Copy,
    };
    let copy = match ask(wire, other, envelope, COPY_TIMEOUT).await {
        Ok(Response::Copy(copy)) => copy,
        Ok(_) => return Err("it answered something else".into()),
        Err(error) => return Err(error.to_string()),
    };
    let folder = options.folder.clone();
    let path = download(
        wire,
        options.node,
        other,
        &copy,
        &folder,
        &AtomicU64::new(0),
    )
    .await?;
    let placed = aside(move || {
        let position = settle(&path).map_err(|error| error.to_string())?;
        let log = Log::open(disk).map_err(|error| error.to_string())?;
        if position.applied < log.purged() {
            return Err("its database lacks entries that this node's log no longer has".into());
        }
        state::place(&folder, &path).map_err(|error| error.to_string())?;
        state::tidy(&folder);
        Ok(())
    });
    placed.await
}
