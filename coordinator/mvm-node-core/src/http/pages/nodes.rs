//! `GET /nodes`: the members, the workers that this node knows, and the jobs that run anywhere in the cluster.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use axum::{extract::State, response::Response};
use futures_util::future::join_all;
use maud::{Html, html};
use mvm_queue_core::JobState;
use serde::de::IgnoredAny;

use super::{
    layout::{Viewer, badge, or_note, table},
    replica,
    state::Phase,
    summary::Summary,
    text,
};
use crate::{
    http::{App, problem::Problem},
    protocol,
    store::{Exchange, Status, Store},
};

const PEER_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) async fn page<S: Store>(State(app): State<Arc<App<S>>>, viewer: Viewer) -> Response {
    let status = app.store.status().await;
    let running = or_note(running(&app).await);
    let silent = join_all(
        status
            .members
            .iter()
            .map(|member| is_silent(&app, member.id)),
    )
    .await;
    let content = html! {
        div #nodes data-live data-poll-ms="3000" {
            (outage(&status))
            h1 { "Nodes" }
            p.muted {
                "Node " (status.node) @if status.unavailable.is_none() { " has a quorum" }
                ": term " (status.term) ", log " (status.last_log_index) ", applied " (status.applied_index)
            }
            (members(&status, &silent, if app.host.speaks_tls { "https" } else { "http" }))
            h2 { "Workers of this node" }
            @if let Some(error) = app.host.control.host_error() { p.alert { "This node cannot run jobs: " (error) } }
            (workers(&app))
            h2 { "Running in the cluster" }
            (running)
        }
        p.row { @for path in ["/cluster", "/queue/list", "/queue/stats", "/ready"] { a href=(path) { (path) } } }
    };
    viewer.page("Nodes", content)
}

/// A warning if the node has no quorum.
pub(super) fn outage(status: &Status) -> Html {
    html! { @if let Some(cause) = &status.unavailable { p.alert { "This page may be out of date: " (cause) } } }
}

async fn is_silent<S>(app: &App<S>, node: u64) -> bool {
    let Some(peers) = app
        .host
        .artifacts
        .peers
        .as_ref()
        .filter(|_| node != app.node)
    else {
        return false;
    };
    let asking =
        peers.call::<_, IgnoredAny>(node, protocol::STANDING, &(), Instant::now() + PEER_TIMEOUT);
    !matches!(asking.await, Exchange::Answered(_))
}

fn members(status: &Status, silent: &[bool], scheme: &str) -> Html {
    let rows = html! {
        @for (member, is_silent) in status.members.iter().zip(silent) {
            tr {
                td { (member.id) @if member.id == status.node { " (this node)" } @if *is_silent { " " strong { "does not respond" } } }
                td { a href={ (scheme) "://" (member.http) (super::NODES) } { (member.http) } }
                td { @if status.leader == Some(member.id) { "leader" } @else if member.voter { "voter" } @else { "not joined" } }
            }
        }
    };
    table(&["Node", "Address", "Role"], rows)
}

fn workers<S>(app: &App<S>) -> Html {
    let control = &app.host.control;
    let offer = control.offer.get();
    let rows = html! {
        tr {
            td { "node" (app.node) @if control.is_draining() { " " (badge("draining")) } }
            td { (control.busy()) " of " (control.slots()) }
            td.wrap { (text::words(&offer.kinds)) }
            td.wrap { (text::words(&offer.labels)) }
            td.muted { "built in" }
        }
        @for (presence, silent) in app.roster.list(Instant::now()) {
            tr {
                td { (presence.worker) }
                td { (presence.busy) " of " (presence.slots) }
                td.wrap { @if presence.kinds.is_empty() { "any" } @else { (text::words(&presence.kinds)) } }
                td.wrap { (text::words(&presence.labels)) }
                td.muted { (text::duration(silent)) " ago" }
            }
        }
    };
    table(
        &["Worker", "Busy slots", "Kinds", "Labels", "Last contact"],
        rows,
    )
}

async fn running<S: Store>(app: &App<S>) -> Result<Html, Problem> {
    let (started, more_started) = replica::jobs(app, Some(JobState::InProgress), None).await?;
    let (claimed, more_claimed) = replica::jobs(app, Some(JobState::Claimed), None).await?;
    let rows = html! {
        @for job in started.iter().chain(&claimed) {
            tr {
                td { (job.claimed_by.as_deref().unwrap_or_default()) }
                td.wrap { a href=(text::job_href(&job.id)) { (Summary::of(job).name) } }
                td { (Phase::of(job)) }
            }
        }
    };
    Ok(html! {
        @if started.is_empty() && claimed.is_empty() { p.note { "No running jobs found." } } @else { (table(&["Worker", "Job", "State"], rows)) }
        @if more_started.or(more_claimed).is_some() { p.muted { "Older jobs are not shown." } }
    })
}
