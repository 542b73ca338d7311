//! `GET /jobs`: the list of jobs, with filters. `GET /` shows it or the pushes.

use std::sync::Arc;

use axum::{
    extract::{RawQuery, State},
    response::Response,
};
use maud::{Html, html};
use mvm_queue_core::{Cursor, JobState, RawJob};

use super::{
    JOBS,
    filters::{Filters, contains, starts_with},
    layout::{Viewer, or_note, table},
    nodes, pushes, replica,
    state::Phase,
    summary::Summary,
    text,
};
use crate::{
    TASK_KIND,
    http::{App, problem::Problem, redact, store_calls::parse_state},
    store::Store,
};

const JOBS_SHOWN: usize = 50;
/// Payloads have no index, so a page reads at most this many batches, and then links to the rest.
const READS_MAX: usize = 20;
const PAYLOAD_CHARS_SHOWN: usize = 120;
const FILTERS: [&str; 6] = ["state", "name", "branch", "commit", "repository", "kind"];

/// Released addresses of the list of jobs are `/` with its parameters.
pub(in crate::http) async fn home<S: Store>(
    State(app): State<Arc<App<S>>>,
    viewer: Viewer,
    RawQuery(query): RawQuery,
) -> Response {
    let is_bare = Filters::parse(JOBS, FILTERS, query.as_deref())
        .is_ok_and(|filters| !filters.are_set() && filters.after.is_none());
    let page = match viewer.sees_pushes && is_bare {
        true => pushes::render(&app, &viewer, query.as_deref()).await,
        false => render(&app, &viewer, query.as_deref()).await,
    };
    page.unwrap_or_else(|problem| viewer.error(problem))
}

pub(super) async fn page<S: Store>(
    State(app): State<Arc<App<S>>>,
    viewer: Viewer,
    RawQuery(query): RawQuery,
) -> Response {
    render(&app, &viewer, query.as_deref())
        .await
        .unwrap_or_else(|problem| viewer.error(problem))
}

async fn render<S: Store>(
    app: &App<S>,
    viewer: &Viewer,
    query: Option<&str>,
) -> Result<Response, Problem> {
    let filters = Filters::parse(JOBS, FILTERS, query)?;
    let state = match &*filters.values[0] {
        "" => None,
        state => Some(parse_state(state)?),
    };
    let status = app.store.status().await;
    let results = or_note(results(app, &filters, state).await);
    let content = html! {
        h1 { "Jobs" }
        (filters.form(&JobState::ALL.map(|state| (state.as_str(), Phase::from(state)))))
        div #jobs data-live data-poll-ms="3000" { (nodes::outage(&status)) (results) }
    };
    Ok(viewer.page("Jobs", content))
}

/// The store has applied the state already.
fn admits(filters: &Filters, job: &RawJob, summary: &Summary) -> bool {
    let [_, name, branch, commit, repository, kind] = &filters.values;
    let is_routine = job.spec.kind == TASK_KIND && job.error.is_none();
    (*kind == job.spec.kind || kind.is_empty() && !is_routine)
        && (branch.is_empty() || *branch == summary.branch)
        && starts_with(&summary.commit, commit)
        && contains(&summary.name, name)
        && contains(&summary.repository, repository)
}

async fn results<S: Store>(
    app: &App<S>,
    filters: &Filters,
    state: Option<JobState>,
) -> Result<Html, Problem> {
    let (rows, next) = search(app, filters, state).await?;
    let columns = ["State", "Job", "Branch", "Commit", "Duration", "Created"];
    let list = table(&columns, html! { @for row in &rows { (row) } });
    Ok(filters.page("jobs", (!rows.is_empty()).then_some(list), next))
}

/// Returns the rows of a page, and the cursor of the next.
async fn search<S: Store>(
    app: &App<S>,
    filters: &Filters,
    state: Option<JobState>,
) -> Result<(Vec<Html>, Option<Cursor>), Problem> {
    let (mut rows, mut after) = (Vec::new(), filters.after);
    for _ in 0..READS_MAX {
        let (mut jobs, mut next) = replica::jobs(app, state, after).await?;
        let last = (1..)
            .zip(&jobs)
            .filter(|(_, job)| admits(filters, job, &Summary::of(job)))
            .nth(JOBS_SHOWN - rows.len() - 1);
        if let Some((needed, _)) = last {
            // Only the end of a batch has a cursor.
            (jobs, next) = replica::first_jobs(app, state, after, needed).await?;
        }
        for job in jobs {
            let summary = Summary::of(&job);
            if admits(filters, &job, &summary) {
                rows.push(row(app, &job, &summary).await?);
            }
        }
        after = next;
        if after.is_none() || rows.len() >= JOBS_SHOWN {
            break;
        }
    }
    Ok((rows, after))
}

async fn row<S: Store>(app: &App<S>, job: &RawJob, summary: &Summary) -> Result<Html, Problem> {
    let attempt = replica::attempts(app, &job.id, job.token.0).await?.pop();
    Ok(html! {
        tr {
            td { (Phase::of(job)) }
            td.job {
                a.name href=(text::job_href(&job.id)) title=(job.id) { (summary.name) }
                small {
                    @if summary.repository.is_empty() {
                        (text::cut(redact::shown(&job.spec).payload.text(), PAYLOAD_CHARS_SHOWN))
                    } @else {
                        (summary.repository_link())
                    }
                }
            }
            td.wrap { (summary.branch_link()) }
            td { (summary.commit_link()) }
            td { @if let Some(attempt) = &attempt { (text::run_time(attempt)) } }
            td.muted { (text::ago(job.created_at_ms)) }
        }
    })
}

#[cfg(test)]
mod tests {
    use mvm_queue_core::{Change, Command, JobId, JobSpec, RequestId, UnixMillis};

    use super::*;
    use crate::store::MemoryStore;

    #[tokio::test]
    async fn tasks_of_pushes_are_listed_if_they_failed_or_are_asked_for() {
        let app = App::new(Arc::new(MemoryStore::new()), 1, "secret");
        let id = JobId("task".into());
        let spec = Box::new(JobSpec::new(TASK_KIND, serde_json::Value::Null));
        let change = Change::Submit {
            job: id.clone(),
            submitted_on: 1,
            spec,
            tick: None,
        };
        app.store.apply(&Command {
            request: RequestId("r".into()),
            at: UnixMillis(0),
            change,
        });
        let mut job = replica::job(&app, &id).await.unwrap();
        for (state, error, kind, is_listed) in [
            (JobState::Completed, None, "", false),
            (JobState::Completed, None, TASK_KIND, true),
            (JobState::Pending, Some("502"), "", true),
            (JobState::Dead, Some("502"), "", true),
        ] {
            (job.state, job.error) = (state, error.map(String::from));
            let filters = Filters::parse(JOBS, FILTERS, Some(&format!("kind={kind}"))).unwrap();
            assert_eq!(
                admits(&filters, &job, &Summary::of(&job)),
                is_listed,
                "{state} {kind}"
            );
        }
    }
}
