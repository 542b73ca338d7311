//! `GET /pushes`: one row for each push. A job's page has the row of its push too.

use std::sync::Arc;

use axum::{
    extract::{RawQuery, State},
    response::Response,
};
use maud::{Html, html};
use mvm_queue_core::{Job, JobId};
use mvm_text::quoted;

use super::{
    PUSHES,
    filters::{Filters, contains, starts_with},
    forge_links::Target,
    layout::Viewer,
    nodes,
    state::{Phase, chip},
    text,
};
use crate::{
    forge::{Push, PushJobs},
    http::{App, problem::Problem},
    repository::{Forge, Repository},
    store::Store,
};

/// A page ends with the batch that brings it to this many rows.
const PUSHES_SHOWN: usize = 20;
/// Pushes have no index, so a page reads at most this many batches, and then links to the rest.
const READS_MAX: usize = 20;
const NAME_CHARS_SHOWN: usize = 60;
const FILTERS: [&str; 6] = [
    "result",
    "branch",
    "author",
    "message",
    "commit",
    "repository",
];

pub(super) async fn page<S: Store>(
    State(app): State<Arc<App<S>>>,
    viewer: Viewer,
    RawQuery(query): RawQuery,
) -> Response {
    render(&app, &viewer, query.as_deref())
        .await
        .unwrap_or_else(|problem| viewer.error(problem))
}

pub(super) async fn render<S: Store>(
    app: &App<S>,
    viewer: &Viewer,
    query: Option<&str>,
) -> Result<Response, Problem> {
    let filters = Filters::parse(PUSHES, FILTERS, query)?;
    let (result, known) = (&*filters.values[0], Phase::OF_PUSHES.map(Phase::as_str));
    if !result.is_empty() && !known.contains(&result) {
        let (result, known) = (quoted(result), known.join(", "));
        return Err(Problem::bad_request(format!(
            "unknown result {result}; use one of {known}"
        )));
    }
    let status = app.store.status().await;
    let results = results(app, &filters).await;
    let content = html! {
        h1 { "Pushes" }
        (filters.form(&Phase::OF_PUSHES.map(|phase| (phase.as_str(), phase))))
        div #pushes data-live data-poll-ms="3000" {
            (nodes::outage(&status))
            (results.unwrap_or_else(|problem| html! { p.note { (problem) } }))
        }
    };
    Ok(viewer.page("Pushes", content))
}

async fn results<S: Store>(app: &App<S>, filters: &Filters) -> Result<Html, String> {
    let repositories = app.host.repositories.get();
    let (mut rows, mut next) = (Vec::new(), filters.after);
    for _ in 0..READS_MAX {
        // A local read does not wait.
        tokio::task::yield_now().await;
        let (mut pushes, older) = mvm_push::recent_pushes(&app.jobs().local(), next).await?;
        pushes.retain(|push| admits(filters, push));
        rows.extend(pushes.iter().map(|push| row(&repositories, push, None)));
        next = older;
        if next.is_none() || rows.len() >= PUSHES_SHOWN {
            break;
        }
    }
    let list = html! { div.card data-list { @for row in &rows { (row) } } };
    Ok(filters.page("pushes", (!rows.is_empty()).then_some(list), next))
}

fn admits(filters: &Filters, found: &PushJobs) -> bool {
    let [result, branch, author, message, commit, repository] = &filters.values;
    let push = &found.push;
    (result.is_empty() || result == Phase::of_push(found).as_str())
        && (branch.is_empty() || *branch == push.branch)
        && contains(push.author.as_deref().unwrap_or_default(), author)
        && contains(subject(push).unwrap_or_default(), message)
        && starts_with(&push.revision, commit)
        && contains(push.repository.identity(), repository)
}

/// On the page of the job `current`, the row has no result, which could be taken for the job's.
pub(super) fn row(repositories: &[Repository], found: &PushJobs, current: Option<&JobId>) -> Html {
    let push = &found.push;
    let repository = Repository::find(repositories, &push.repository).ok();
    // A repository that is no longer configured has no links.
    let href = |target: Target<'_>| {
        repository.map(|it| format!("{}/{}{}", it.forge_url, it.path, target.path(it.forge)))
    };
    let short = push.revision.get(..10).unwrap_or(&push.revision);
    let reference = html! { bdi { (text::cut(&push.branch, NAME_CHARS_SHOWN)) } };
    let request = match repository.is_some_and(|it| it.forge == Forge::GitLab) {
        true => "merge request !",
        false => "pull request #",
    };
    html! {
        article.push id=(found.id) {
            @if current.is_none() { div.result { (Phase::of_push(found)) } }
            div.subject { bdi { (subject(push).unwrap_or(&format!("Commit {short}"))) } }
            small.age { (text::ago(found.created_at_ms)) }
            div.origin {
                a href=[href(Target::Repository)] {
                    (repository.map_or(push.repository.identity(), |it| &it.path))
                }
                @if push.tag {
                    span { "tag " a.reference href=[href(Target::Tag(&push.branch))] { (reference) } }
                } @else if !push.fork {
                    a.reference href=[href(Target::Branch(&push.branch))] { (reference) }
                }
                @if let Some(number) = pull_request(push) {
                    span {
                        a href=[href(Target::PullRequest(number))] { (request) (number) }
                        @if push.fork { " from a fork" }
                        @if let Some(base) = &push.base {
                            " into " bdi { (text::cut(&base.branch, NAME_CHARS_SHOWN)) }
                        }
                    }
                }
                @if let Some(line) = &push.schedule { span { "schedule " code { (line) } } }
                a.commit href=[href(Target::Commit(&push.revision))] { (short) }
                @if let Some(author) = &push.author {
                    span { "by " bdi { (text::cut(author, NAME_CHARS_SHOWN)) } }
                }
            }
            div.chips {
                @for job in &found.jobs { (chip(job, name(job), current == Some(&job.id))) }
                @if let Some(problem) = &found.problem {
                    a.error href=(text::job_href(&found.id)) { (problem) }
                }
            }
        }
    }
}

/// Links to jobs of other pushes.
pub(super) fn chips(jobs: &[Job]) -> Html {
    html! {
        @for job in jobs {
            @let commit = job.spec.payload["revision"].as_str().unwrap_or_default();
            (chip(job, &format!("{} of {commit:.10}", name(job)), false))
        }
    }
}

pub(super) fn name(job: &Job) -> &str {
    job.spec.payload["name"].as_str().unwrap_or(&job.spec.kind)
}

fn subject(push: &Push) -> Option<&str> {
    push.message.as_ref()?.trim().lines().next()
}

/// Release b3ee9370 stored a fork's number only in the name of its branch.
fn pull_request(push: &Push) -> Option<u64> {
    let of_fork = push.branch.strip_prefix("pull/").filter(|_| push.fork);
    push.pull_request.or_else(|| of_fork?.parse().ok())
}
