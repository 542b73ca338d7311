//! The routes that change the members of the cluster, and relay their reports.
//!
//! [`mvm_store_core`] decides whether a change is safe.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use axum::{
    body::Body,
    extract::State,
    http::{HeaderMap, StatusCode},
};
use mvm_api_core::{ChangeMembers, ChangeProgress, MemberReport};
use mvm_store_core::{Address, ChangeOutcome, MemberChange};

use super::{
    App, body, cluster, host, problem::Problem, sorted_json::Sorted, store_calls::Named, work,
};
use crate::{
    config::Member,
    protocol,
    store::{Exchange, Store},
};

/// Allows for the member's own check of its leader.
const REPORT_TIMEOUT: Duration = Duration::from_secs(3);

/// `POST /api/v1/members`
pub(super) async fn change<S: Store>(
    State(app): State<Arc<App<S>>>,
    headers: HeaderMap,
    body: Body,
) -> Result<(StatusCode, Sorted<ChangeProgress>), Problem> {
    let change = parse(&body::json(&headers, body).await?).map_err(Problem::bad_request)?;
    let (status, pending) = match change_with_files(&app, change).await {
        ChangeOutcome::Done => (StatusCode::OK, None),
        ChangeOutcome::Pending(reason) => (StatusCode::ACCEPTED, Some(reason)),
        ChangeOutcome::Refused(reason) => return Err(Problem::change_refused(reason)),
        ChangeOutcome::Unavailable(reason) => return Err(Problem::not_applied(reason)),
    };
    Ok((status, Sorted(ChangeProgress { pending })))
}

/// Makes a change. A live node that is to leave hands its files over first.
async fn change_with_files<S: Store>(app: &App<S>, change: MemberChange) -> ChangeOutcome {
    let members = app.store.status().await.members;
    if let MemberChange::Remove(node) | MemberChange::Replace(node, _) = change
        && members.iter().any(|it| it.id == node)
        && !app.host.artifacts.is_up(node).await
    {
        return match app.host.artifacts.give_up(&*app.store, node).await {
            Some(obstacle) => obstacle,
            None => app.store.change_members(change).await,
        };
    }
    match change {
        MemberChange::Remove(node) => match hand_over(app, node).await {
            Some(obstacle) => obstacle,
            None => app.store.change_members(change).await,
        },
        // The refusal asks to stop the old host, which must then be safe.
        MemberChange::Replace(node, _) => match app.store.change_members(change).await {
            refusal @ ChangeOutcome::Refused(_) => hand_over(app, node).await.unwrap_or(refusal),
            outcome => outcome,
        },
        _ => app.store.change_members(change).await,
    }
}

/// Returns the reason why a node's files do not let it leave yet.
async fn hand_over<S: Store>(app: &App<S>, node: u64) -> Option<ChangeOutcome> {
    let members = app.store.status().await.members;
    let voters = members.iter().filter(|it| it.voter).map(|it| it.id);
    let (leaving, heirs): (Vec<_>, Vec<_>) = voters.partition(|id| *id == node);
    if leaving.is_empty() || heirs.is_empty() {
        return None;
    }
    let handing_over = app.host.artifacts.hand_over(&*app.store, node, heirs);
    Some(match handing_over.await {
        Ok(true) => return None,
        Ok(false) => ChangeOutcome::Pending(format!("node {node} is handing over its artifacts")),
        Err(why) => ChangeOutcome::Refused(format!(
            "node {node} could not hand over its artifacts and long output: {why}; fix that, or \
             give them up: stop the node, or empty its artifacts/ and outputs/"
        )),
    })
}

fn parse(request: &ChangeMembers) -> Result<MemberChange, &'static str> {
    Ok(match (&*request.action, request.node, &request.address) {
        ("add", Some(node), Some(text)) => MemberChange::Add(node, address(node, text)?),
        ("replace", Some(node), Some(text)) => MemberChange::Replace(node, address(node, text)?),
        ("remove", Some(node), None) => MemberChange::Remove(node),
        ("transfer_leadership", node, None) => MemberChange::TransferLeadership(node),
        ("add" | "replace", ..) => return Err("this action needs a node and an address"),
        ("remove", ..) => return Err("this action needs a node, and takes no address"),
        ("transfer_leadership", ..) => return Err("this action takes no address"),
        _ => return Err("the action must be add, remove, replace or transfer_leadership"),
    })
}

fn address(node: u64, text: &str) -> Result<Address, &'static str> {
    let member = format!("{node}={text}").parse::<Member>();
    let member = member.map_err(|_| "the address must be HOST or HOST:HTTP:RAFT:STORE")?;
    Ok(Address {
        host: member.host,
        http_port: member.http_port,
        raft_port: member.raft_port,
    })
}

/// `GET /api/v1/members/{node}`: for clients that do not reach every node themselves.
pub(super) async fn report<S: Store>(
    State(app): State<Arc<App<S>>>,
    Named(node): Named<u64>,
) -> Result<Sorted<MemberReport>, Problem> {
    if node == app.node {
        return Ok(Sorted(own_report(&app).await));
    }
    let members = app.store.status().await.members;
    let is_member = members.iter().any(|member| member.id == node);
    let Some(peers) = app.host.artifacts.peers.as_ref().filter(|_| is_member) else {
        return Err(Problem::not_found(format!(
            "the cluster has no node {node}"
        )));
    };
    let give_up_at = Instant::now() + REPORT_TIMEOUT;
    let asking = peers.call::<_, MemberReport>(node, protocol::REPORT, &(), give_up_at);
    let cause = match asking.await {
        Exchange::Answered(report) if report.cluster.node == node => return Ok(Sorted(report)),
        Exchange::Answered(report) => format!("node {} answers there", report.cluster.node),
        Exchange::NotSent { detail } => detail,
        Exchange::Lost => "no answer".to_owned(),
    };
    let detail = format!("node {} gets no report from node {node}: {cause}", app.node);
    Err(Problem::not_applied(detail))
}

pub(super) async fn own_report<S: Store>(app: &Arc<App<S>>) -> MemberReport {
    let state = || State(Arc::clone(app));
    let mut report = MemberReport::new(
        cluster::cluster(state()).await.0,
        host::node(state()).await.0,
    );
    report.workers = work::workers(state()).await.0.workers;
    report.problems = app.host.forges.health.problems();
    let tokens = app.guard.tokens.as_ref().map(|it| it.digest());
    report.settings = [("tokens".into(), tokens.unwrap_or_else(|| "none".into()))].into();
    app.store.complete_report(&mut report);
    if app.store.metrics().config.reload_failed.get() != 0 {
        report.problems.push(format!(
            "node {} could not reload its configuration, tokens or certificates; see its log",
            report.host.worker.node
        ));
    }
    for repository in app.host.repositories.get().iter() {
        report
            .repositories
            .push(repository.url.identity().to_owned());
    }
    report
}
