//! Polls Gitea's pull requests. When a request's base is deleted, Gitea gives it another one and
//! sends no event, so the status against the former base would stay.

use serde_json::json;

use super::{Jobs, changes::get, webhook};
use crate::{repository::Repository, store::Store};

pub(super) async fn poll<S: Store>(
    jobs: &Jobs<'_, S>,
    repository: &Repository,
) -> Result<(), String> {
    let route = "pulls?state=open&sort=recentupdate&limit=30".to_owned();
    let listed = get(jobs, repository, route)
        .await
        .map_err(|error| error.to_string())?;
    for request in listed.as_array().into_iter().flatten() {
        let event =
            json!({"action": "opened", "number": request["number"], "pull_request": request});
        for task in webhook::pull_request(&event, repository.url.clone()).unwrap_or_default() {
            if task.push().is_request() && repository.may_have_jobs(task.push()) {
                mvm_push::catch_up(jobs, &task).await?;
            }
        }
    }
    Ok(())
}
