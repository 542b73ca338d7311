//! Chooses the pipelines that get a status on GitLab.
//!
//! A merge request shows only its head pipeline. A pipeline runs until each of its statuses has
//! ended, so a replicated record has the pipelines of each unfinished status.

use std::collections::BTreeSet;

use mvm_push::{Check, Push, World as _};
use mvm_queue_core::{Change, push_key};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::header::CONTENT_TYPE;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::{
    forge::{
        Jobs,
        http::{self, RequestError},
        rate_limit::Traffic,
    },
    repository::Repository,
    store::Store,
};

const RECORDS: &str = "forge/pipelines";
/// A merge request's description alone may have 1 MiB.
const BODY_BYTES_MAX: usize = 8 << 20;

/// GitLab finds a pipeline only if all of these match.
#[derive(Clone, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
struct Pipeline {
    /// `None` selects the ref's newest pipeline, or creates one.
    id: Option<u64>,
    sha: String,
    r#ref: String,
    /// The id of its project, if that is not the repository.
    fork: Option<u64>,
}

pub(super) struct Project<'a, S> {
    pub(super) jobs: &'a Jobs<'a, S>,
    pub(super) repository: &'a Repository,
}

impl<S: Store> Project<'_, S> {
    pub(super) async fn post(&self, check: &Check, status: &Value) -> Result<(), RequestError> {
        let Push {
            revision,
            branch,
            repository,
            ..
        } = &check.push;
        let key = push_key(&[repository.identity(), revision, branch, &check.name]);
        let record = self.jobs.world().record(RECORDS, &key).await?;
        let mut open: BTreeSet<Pipeline> = record
            .and_then(|it| serde_json::from_str(&it).ok())
            .unwrap_or_default();
        // If the queue refuses the record, the status is still posted.
        let keep = |value| {
            self.jobs.propose(Change::SetRecord {
                set: RECORDS.into(),
                key: key.clone(),
                value,
            })
        };
        let heads = self.heads(&check.push).await?;
        let chosen = &open | &heads.iter().map(|(_, head)| head.clone()).collect();
        let of_ref = Pipeline {
            id: None,
            sha: revision.clone(),
            r#ref: branch.clone(),
            fork: None,
        };
        let (mut is_posted, has_ended) = (false, has_ended(status));
        for pipeline in chosen.iter().map(Some).chain([None]) {
            let posted = match pipeline {
                Some(pipeline) => unless_denied(self.post_to(pipeline, status).await)?,
                None if is_posted => break,
                None => Some(self.post_to(&of_ref, status).await?),
            };
            if let Some(posted) = posted {
                is_posted = true;
                if !has_ended && open.insert(posted) {
                    keep(Some(json!(open).to_string())).await.map(drop)?;
                }
            } else if has_ended
                && let Some((request, _)) = heads.iter().find(|it| Some(&it.1) == pipeline)
            {
                self.comment(request, check, status).await?;
            }
        }
        if has_ended && !open.is_empty() {
            keep(None).await.map(drop)?;
        }
        Ok(())
    }

    /// Returns the routes of the commit's merge requests, each with the pipeline that it shows.
    async fn heads(&self, push: &Push) -> Result<Vec<(String, Pipeline)>, RequestError> {
        let mut numbers = Vec::from_iter(push.pull_request.filter(|_| push.fork));
        if !push.fork && !push.tag {
            let branch = utf8_percent_encode(&push.branch, NON_ALPHANUMERIC);
            let route = format!("merge_requests?state=opened&per_page=100&source_branch={branch}");
            let listed = self.get(&route).await?;
            for request in listed.as_array().into_iter().flatten() {
                let is_own = request["source_project_id"] == request["target_project_id"];
                numbers.extend(request["iid"].as_u64().filter(|_| is_own));
            }
        }
        let mut heads = Vec::new();
        for number in numbers {
            let route = format!("merge_requests/{number}");
            let request = self.get(&route).await?;
            let fork = |id: &Value| {
                id.as_u64()
                    .filter(|_| push.fork && *id != request["target_project_id"])
            };
            if let Ok(mut head) = Pipeline::deserialize(&request["head_pipeline"])
                && self.is_for(&head, &push.revision).await?
            {
                head.fork = fork(&request["head_pipeline"]["project_id"]);
                heads.push((route, head));
            } else if let fork @ Some(_) = fork(&request["source_project_id"])
                && let Some(branch) = request["source_branch"].as_str()
                && request["sha"] == push.revision
            {
                let head = Pipeline {
                    id: None,
                    sha: push.revision.clone(),
                    r#ref: branch.into(),
                    fork,
                };
                heads.push((route, head));
            }
        }
        Ok(heads)
    }

    /// A head pipeline may be that of another push, and may run for a merged result.
    async fn is_for(&self, head: &Pipeline, commit: &str) -> Result<bool, RequestError> {
        let route = format!("repository/commits/{}?stats=false", head.sha);
        let is_merged = head.r#ref.starts_with("refs/") && head.r#ref.ends_with("/merge");
        Ok(head.sha == commit || (is_merged && self.get(&route).await?["parent_ids"][1] == commit))
    }

    /// Returns the pipeline with its id.
    async fn post_to(&self, pipeline: &Pipeline, status: &Value) -> Result<Pipeline, RequestError> {
        let (mut pipeline, mut body) = (pipeline.clone(), status.clone());
        body["ref"] = json!(pipeline.r#ref);
        if let Some(id) = pipeline.id {
            body["pipeline_id"] = json!(id);
        }
        let route = format!("statuses/{}", pipeline.sha);
        match self.send(pipeline.fork, &route, Some(body)).await {
            // GitLab refuses to repeat these states, and to go back from running to pending.
            Err(RequestError::Refused { message, .. })
                if !has_ended(status) && message.contains("Cannot transition status") => {}
            answer => pipeline.id = answer?["pipeline_id"].as_u64().or(pipeline.id),
        }
        Ok(pipeline)
    }

    /// Reports a result once, to a merge request whose pipeline the token may not change.
    async fn comment(
        &self,
        request: &str,
        check: &Check,
        status: &Value,
    ) -> Result<(), RequestError> {
        // A fork chooses the name. Outside a code span, it could be a quick action like `/merge`.
        let name = check
            .name
            .replace(|it: char| it == '`' || it.is_control(), " ");
        let [state, link] =
            ["state", "target_url"].map(|key| status[key].as_str().unwrap_or_default());
        let text = format!(
            "`mvm-ci/{name}` for {}: [{state}]({link})",
            check.push.revision
        );
        let route = format!("{request}/notes");
        let notes = self.get(&format!("{route}?per_page=100")).await?;
        if notes
            .as_array()
            .is_none_or(|all| all.iter().all(|it| it["body"] != text))
        {
            unless_denied(self.send(None, &route, Some(json!({ "body": text }))).await)?;
        }
        Ok(())
    }

    async fn get(&self, route: &str) -> Result<Value, RequestError> {
        unless_denied(self.send(None, route, None).await).map(Option::unwrap_or_default)
    }

    async fn send(
        &self,
        fork: Option<u64>,
        route: &str,
        body: Option<Value>,
    ) -> Result<Value, RequestError> {
        let url = match fork {
            Some(id) => format!("{}/projects/{id}/{route}", self.repository.api_url),
            None => format!("{}/{route}", self.repository.project_url()),
        };
        let traffic = body.as_ref().map_or(Traffic::Read, |_| Traffic::Write);
        let sent = http::send(self.jobs, self.repository, traffic, |client| match body {
            Some(body) => client
                .post(url)
                .header(CONTENT_TYPE, "application/json")
                .body(body.to_string()),
            None => client.get(url),
        });
        let body = http::read_until(&mut sent.await?, |it| it.len() >= BODY_BYTES_MAX).await?;
        Ok(serde_json::from_slice(&body).unwrap_or_default())
    }
}

fn has_ended(status: &Value) -> bool {
    status["state"] != "pending" && status["state"] != "running"
}

/// Returns `None` for a refusal that a retry would not change. A full pipeline answers 422.
fn unless_denied<T>(result: Result<T, RequestError>) -> Result<Option<T>, RequestError> {
    match result {
        Err(RequestError::Refused { status, .. }) if matches!(status.as_u16(), 403 | 404 | 422) => {
            Ok(None)
        }
        other => other.map(Some),
    }
}
