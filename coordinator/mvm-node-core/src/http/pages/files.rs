//! The artifacts on a job's page, and `GET /jobs/{id}/report`.

use std::sync::Arc;

use axum::{
    extract::State,
    response::{IntoResponse, Redirect, Response},
};
use maud::{Html, html};
use mvm_api_core::Artifact;
use mvm_queue_core::{Attempt, JobId, RawJob};

use super::{layout::Viewer, replica, summary::Summary, text};
use crate::{
    consensus::Barrier,
    http::{App, artifacts, parts::catch_up, problem::Problem, store_calls::NamedJob},
    store::Store,
};

/// A longer list starts folded.
const UNFOLDED_MAX: usize = 20;

/// Leads to the report's own address, where its relative links work, or else to the job's page.
pub(super) async fn report<S: Store>(
    State(app): State<Arc<App<S>>>,
    viewer: Viewer,
    NamedJob(id): NamedJob,
) -> Response {
    let mut job = replica::job(&app, &id).await;
    if job.as_ref().is_ok_and(|job| !job.state.is_finished()) {
        // The forge may know of the job's end before this replica does.
        let _ = catch_up(&*app.store, Barrier::Linearizable).await;
        job = replica::job(&app, &id).await;
    }
    match job {
        Ok(job) => {
            let href = report_href(&app, &job).await;
            Redirect::to(&href.unwrap_or_else(|| text::job_href(&id))).into_response()
        }
        Err(problem) => viewer.error(problem),
    }
}

/// Errors are left to the job's page, which shows them.
async fn report_href<S: Store>(app: &App<S>, job: &RawJob) -> Option<String> {
    let path = Summary::of(job)
        .report
        .filter(|_| job.state.is_finished())?;
    let attempt = replica::attempts(app, &job.id, job.token.0)
        .await
        .ok()?
        .pop()?;
    let files = artifacts::list(app, &job.id, &attempt).await.ok()?;
    Some(artifacts::href(
        &job.id,
        attempt.token,
        &find(&files, &path)?.path,
    ))
}

fn find<'a>(files: &'a [Artifact], path: &str) -> Option<&'a Artifact> {
    let parts = path.split('/').filter(|part| !matches!(*part, "" | "."));
    files
        .iter()
        .find(|file| file.path.split('/').eq(parts.clone()))
}

pub(super) async fn list<S: Store>(
    app: &App<S>,
    job: &JobId,
    attempt: &Attempt,
    report: Option<&str>,
) -> Result<Html, Problem> {
    let files = artifacts::list(app, job, attempt).await?;
    let link = |file: &Artifact| {
        html! { a href=(artifacts::href(job, attempt.token, &file.path)) { (file.path) } }
    };
    Ok(html! {
        @if let Some(path) = report {
            p #report .note {
                @if let Some(file) = find(&files, path) {
                    strong { "Report: " } (link(file))
                } @else {
                    "The report " code { (path) } " was not kept, or it has expired."
                }
            }
        }
        details #artifacts open[files.len() <= UNFOLDED_MAX] {
            summary { "Artifacts (" (files.len()) ")" }
            @if files.is_empty() { p.note { "The attempt kept no files, or they have expired." } }
            ul {
                @for file in &files { li { (link(file)) " " small { (text::size(file.bytes)) } } }
            }
        }
    })
}
