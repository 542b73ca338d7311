//! Asks every member of a cluster itself, for what only that node knows.

use std::time::Duration;

use futures_util::future::join_all;
use mvm_client::{Client, ClientError, ClusterView, Member, OptionsError, RemoteWorker};

/// A node that takes longer counts as one that does not answer.
pub(super) const PATIENCE: Duration = Duration::from_secs(5);

/// Workers make contact every 3 s. One that has been silent so long counts as gone.
const SILENCE_MAX_MS: u64 = 15_000;

/// Returns a client for one member: where it gave `cluster`, or else at the address that a ticket or the cluster has.
///
/// `client` must not have been used since it gave `cluster`.
pub(super) fn client_of(
    client: &Client,
    cluster: &ClusterView,
    member: &Member,
    deadline: Duration,
) -> Result<Client, OptionsError> {
    let server = match member.id == cluster.node {
        true => client.answered_last().clone(),
        false => client.server_of(member)?,
    };
    Ok(client.only(server, deadline))
}

/// Asks all members at once. Returns each one's number with its answer, or with why there is none.
pub(super) async fn ask_each<T>(
    client: &Client,
    ask: impl AsyncFn(&Client) -> Result<T, ClientError>,
) -> Result<Vec<(u64, anyhow::Result<T>)>, ClientError> {
    let cluster = client.cluster().await?;
    let client = client.quiet();
    let asked = cluster.members.iter().map(async |member| {
        let answer = async { Ok(ask(&client_of(&client, &cluster, member, PATIENCE)?).await?) };
        (member.id, answer.await)
    });
    Ok(join_all(asked).await)
}

/// Keeps the latest contact of each worker, of what several nodes know, and sorts them by name.
pub(super) fn latest(workers: impl IntoIterator<Item = RemoteWorker>) -> Vec<RemoteWorker> {
    let mut workers: Vec<_> = workers.into_iter().collect();
    workers
        .sort_by(|one, other| (&one.worker, one.silent_ms).cmp(&(&other.worker, other.silent_ms)));
    workers.dedup_by(|later, first| later.worker == first.worker);
    workers
}

/// Whether a worker has made contact lately.
pub(super) const fn is_present(worker: &RemoteWorker) -> bool {
    worker.silent_ms < SILENCE_MAX_MS
}
