//! Passes changes of the members on to the data directory and to the port for nodes.

use std::{future::pending, sync::Arc, time::Duration};

use crate::{config::Member, join::RecordFile, store::ClusterStore, tls::ServerTls};

/// The pause after the record could not be saved.
const RETRY_PAUSE: Duration = Duration::from_secs(10);

/// Runs until dropped.
pub(super) async fn follow(
    store: Arc<ClusterStore>,
    file: RecordFile,
    tls: Option<Arc<ServerTls>>,
) {
    let accepting = store.members.all.follow(|members: Vec<Member>| {
        if let Some(tls) = &tls {
            let hosts = members.into_iter().map(|member| member.host);
            tls.set_member_hosts(hosts.filter(|host| !host.is_empty()).collect());
        }
        pending::<()>()
    });
    let keep_saved = || async {
        while !save(&store, &file).await {
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        pending::<()>().await;
    };
    let saving = store.members.committed.follow(|_| keep_saved());
    let succeeding = store.succession.follow(|_| keep_saved());
    // A node that has lost its record refuses the members that were added, before it sees any of
    // their messages. It still must not found a second cluster.
    let noticing = async {
        if let Some(tls) = &tls {
            tls.wait_for_unlisted_host().await;
            store.note_contact();
        }
    };
    tokio::join!(
        store.follow_members(),
        accepting,
        saving,
        succeeding,
        noticing
    );
}

/// Saves the committed record and the succession, and returns whether that succeeded.
async fn save(store: &ClusterStore, file: &RecordFile) -> bool {
    let (committed, file) = (store.members.committed.get(), file.clone());
    let succession = store.succession.get();
    let saving = tokio::task::spawn_blocking(move || {
        let saved = file.save(committed.cluster.as_deref(), &committed.record);
        let saved = saved.and(succession.map_or(Ok(()), |it| file.save_succession(&it)));
        saved.inspect_err(|error| tracing::warn!(%error, "could not save the list of members"))
    });
    matches!(saving.await, Ok(Ok(())))
}
