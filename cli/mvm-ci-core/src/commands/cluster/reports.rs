//! Collects the report of every member for `mvm-ci cluster status`.
//!
//! The members' addresses need not work for a client, so each member is also asked through a node
//! that has responded.

use std::{
    collections::{BTreeMap, BTreeSet},
    pin::pin,
};

use futures_util::future::{Either, join, join_all, select};
use mvm_client::{
    Cause, Client, ClientError, ClusterView, HostView, Member, MemberReport, RemoteWorker,
};

use crate::commands::members::MEMBER_TIMEOUT;

/// A node's state, as far as its release reports it.
pub(super) struct NodeResponse {
    pub(super) view: ClusterView,
    pub(super) host: Option<HostView>,
    pub(super) workers: Vec<RemoteWorker>,
    pub(super) problems: Vec<String>,
    pub(super) settings: BTreeMap<String, String>,
    pub(super) cluster_name: Option<String>,
    repositories: Option<Vec<String>>,
}

impl From<MemberReport> for NodeResponse {
    fn from(report: MemberReport) -> Self {
        Self {
            view: report.cluster.into(),
            host: Some(report.host),
            workers: report.workers,
            problems: report.problems,
            settings: report.settings,
            cluster_name: report.cluster_name,
            repositories: Some(report.repositories),
        }
    }
}

impl From<ClusterView> for NodeResponse {
    fn from(view: ClusterView) -> Self {
        Self {
            view,
            host: None,
            workers: Vec::new(),
            problems: Vec::new(),
            settings: BTreeMap::new(),
            cluster_name: None,
            repositories: None,
        }
    }
}

/// A member's response, or the reason why there is none.
pub(super) type MemberResponse = Result<NodeResponse, String>;

/// Queries the servers on the command line, then the remaining members.
pub(super) async fn collect(client: &Client) -> Result<Vec<(Member, MemberResponse)>, ClientError> {
    // This fails over between the servers. At least one must respond to provide the member list.
    let first = client.cluster().await?;
    // The table reports unreachable nodes, so suppress the client's own notices.
    let client = &client.quiet();
    let mut relay = (freshness(&first), client.answered_last().clone());
    let mut responses = BTreeMap::from([(first.node, Ok(NodeResponse::from(first)))]);
    let named = client.servers().iter().map(async |server| {
        (
            server,
            query_node(&client.only(server.clone(), MEMBER_TIMEOUT)).await,
        )
    });
    for (server, response) in join_all(named).await {
        let Ok(response) = response else { continue };
        if freshness(&response.view) > relay.0 {
            relay = (freshness(&response.view), server.clone());
        }
        responses.insert(response.view.node, Ok(response));
    }
    let relay = &client.only(relay.1, MEMBER_TIMEOUT);
    let mut members = Vec::new();
    // A node that lags or was removed has an old list, whose members have the current one.
    for _ in 0..2 {
        let views = responses.values().flatten().map(|response| &response.view);
        if let Some(view) = views.max_by_key(|view| freshness(view)) {
            members.clone_from(&view.members);
        }
        let missing = members
            .iter()
            .filter(|member| !responses.contains_key(&member.id));
        let asked =
            missing.map(async |member| (member.id, query_member(client, relay, member).await));
        let found = join_all(asked).await;
        responses.extend(found);
    }
    let with_response = |member: Member| {
        responses
            .remove(&member.id)
            .map(|response| (member, response))
    };
    let mut all = Vec::from_iter(members.into_iter().filter_map(with_response));
    compare_repositories(all.iter_mut().flat_map(|(_, response)| response).collect());
    Ok(all)
}

/// A node cannot know that it lacks a repository. While it leads, no push to that one is handled.
fn compare_repositories(nodes: Vec<&mut NodeResponse>) {
    let lists = nodes.iter().filter_map(|node| node.repositories.clone());
    let urls = BTreeSet::from_iter(lists.flatten());
    for node in nodes {
        let Some(own) = &node.repositories else {
            continue;
        };
        for url in urls.iter().filter(|url| !own.contains(url)) {
            node.problems.push(format!(
                "node {} has no [[repository]] for {url}; all nodes need the same ones",
                node.view.node
            ));
        }
    }
}

/// Orders views so that the leader's is the greatest.
fn freshness(view: &ClusterView) -> (bool, u64, bool, u64) {
    (
        view.quorum,
        view.term,
        view.leader == Some(view.node),
        view.applied_index,
    )
}

/// Asks a member directly and through `relay`, and returns the first response.
async fn query_member(client: &Client, relay: &Client, member: &Member) -> MemberResponse {
    let id = member.id;
    if member.http.is_empty() {
        return Err(format!(
            "has no known address; if it is gone, run `mvm-ci cluster remove {id}`"
        ));
    }
    let direct = pin!(async {
        let server = client
            .server_of(member)
            .map_err(|error| error.to_string())?;
        match query_node(&client.only(server, MEMBER_TIMEOUT)).await {
            Ok(response) if response.view.node == id => Ok(response),
            Ok(response) => Err(format!("node {} answers there", response.view.node)),
            Err(error) => Err(error.to_string()),
        }
    });
    let (direct, relayed) = match select(direct, pin!(relay.member_report(id))).await {
        Either::Left((Ok(response), _)) => return Ok(response),
        Either::Right((Ok(report), _)) => return Ok(report.into()),
        Either::Left((direct, relayed)) => (direct, relayed.await),
        Either::Right((relayed, direct)) => (direct.await, relayed),
    };
    match relayed {
        Ok(report) => Ok(report.into()),
        // The client's own failure may have a cause that is unrelated to the node.
        Err(error) => direct.map_err(|own| cause_at_relay(&error).unwrap_or(own)),
    }
}

fn cause_at_relay(error: &ClientError) -> Option<String> {
    if let ClientError::Unreachable { causes, .. } = error
        && let Cause::Unavailable(problem) = &causes.first()?.cause
    {
        return Some(problem.detail.clone());
    }
    None
}

/// Asks one server for its own state.
async fn query_node(node: &Client) -> Result<NodeResponse, ClientError> {
    let view = node.cluster().await?;
    if let Ok(report) = node.member_report(view.node).await {
        return Ok(report.into());
    }
    // Release b3ee9370 has no reports.
    let (host, workers) = join(node.host(), node.remote_workers()).await;
    Ok(NodeResponse {
        // Behind one address there may be several nodes.
        host: host.ok().filter(|host| host.worker.node == view.node),
        workers: workers.unwrap_or_default(),
        ..view.into()
    })
}
