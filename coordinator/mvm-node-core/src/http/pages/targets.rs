//! `GET /targets`: the commit that each target of deployments has.

use std::sync::Arc;

use axum::{extract::State, response::Response};
use maud::{Html, html};
use mvm_push::{Deployed, Deployment, World};
use mvm_queue_core::{JobState, Lookup, is_deployment};

use super::{
    layout::{Viewer, table},
    nodes, pushes,
    state::Phase,
    text,
};
use crate::{http::App, repository::Repository, store::Store};

pub(super) async fn page<S: Store>(State(app): State<Arc<App<S>>>, viewer: Viewer) -> Response {
    let status = app.store.status().await;
    let targets = targets(&app.jobs().local(), &app.host.repositories.get()).await;
    let content = html! {
        h1 { "Targets" }
        div #targets data-live data-poll-ms="3000" {
            (nodes::outage(&status))
            (targets.unwrap_or_else(|problem| html! { p.note { (problem) } }))
        }
    };
    viewer.page("Targets", content)
}

async fn targets(world: &dyn World, repositories: &[Repository]) -> Result<Html, String> {
    let mut begun = world.find(Lookup::State(JobState::InProgress)).await?;
    begun.retain(|job| is_deployment(&job.spec));
    Ok(html! {
        @if !begun.is_empty() { p.note.row { "Being deployed:" (pushes::chips(&begun)) } }
        @for repository in repositories {
            h2 { (repository.path) }
            @let targets = mvm_push::deployed(world, &repository.url).await?;
            @if targets.is_empty() {
                p.note { "No deployment is recorded yet." }
            } @else {
                (table(&["Target", "Deployed commit"], html! { @for it in &targets { (row(it)) } }))
            }
        }
    })
}

fn row(target: &Deployed) -> Html {
    let phase = target.last.state.map_or(Phase::Unknown, Phase::from);
    html! {
        tr {
            td.name.wrap { bdi { (target.target.as_ref().unwrap_or(&target.last.name)) } }
            td.wrap {
                @if phase != Phase::Passed {
                    p.alert { (phase) " " (commit(&target.last)) ". It may be partly deployed." }
                }
                @if let Some(passed) = &target.passed { (Phase::Passed) " " (commit(passed)) }
            }
        }
    }
}

fn commit(deployment: &Deployment) -> Html {
    let push = &deployment.push;
    html! {
        a.commit href=(text::job_href(&deployment.job)) { (format!("{:.10}", push.revision)) } " "
        bdi.reference { (push.branch) } " "
        bdi { (push.message.as_deref().unwrap_or_default()) } " "
        @if let Some(user) = &deployment.started_by { small { "started by " bdi { (user) } } " " }
        small { (text::ago(deployment.ended_at_ms)) }
    }
}
