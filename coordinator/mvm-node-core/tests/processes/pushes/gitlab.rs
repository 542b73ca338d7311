//! The pipelines that get a status on GitLab.

use super::*;

const PROJECT: &str = "/api/v4/projects/team%2Fapp";

impl Team {
    fn on_gitlab() -> Team {
        Team::with(1, &UNPOLLED.replace("github", "gitlab"))
    }

    fn serve(&self, path: String, answer: Value) {
        self.forge.lock().unwrap().resources.insert(path, answer);
    }

    /// Returns the job that an event starts, once its first status is posted.
    fn hook(&self, event: &str, body: &str) -> String {
        let headers = [("x-gitlab-event", event), ("x-gitlab-token", "hush")];
        let answer = self.call_with("POST", "/api/v1/webhooks", &headers, body);
        self.settle();
        let task = self.job(answer.json()["task"].as_str().unwrap());
        task["result"]["jobs"][0].as_str().unwrap().to_owned()
    }
}

#[test]
fn a_result_reaches_the_first_pipeline_and_those_of_merge_requests() {
    let team = Team::on_gitlab();
    team.move_branch("main", "a");
    let job = team.hook("Push Hook", &push("main", "0", "a"));
    // Commit c is a merged result of a, and b and d belong to another push.
    let heads = [
        (2, "a", "head"),
        (3, "b", "head"),
        (4, "c", "merge"),
        (5, "d", "merge"),
    ];
    for (id, digit, kind) in heads {
        let name = format!("refs/merge-requests/{id}/{kind}");
        let head = json!({ "id": id, "sha": digit.repeat(40), "ref": name });
        team.serve(
            format!("{PROJECT}/merge_requests/{id}"),
            json!({ "head_pipeline": head }),
        );
    }
    team.serve(
        format!("{PROJECT}/merge_requests"),
        json!(heads.map(|it| json!({ "iid": it.0 }))),
    );
    team.serve(
        format!("{PROJECT}/repository/commits/{}", "c".repeat(40)),
        json!({ "parent_ids": ["f".repeat(40), "a".repeat(40)] }),
    );
    team.finish(&job, &success());
    team.settle();
    let statuses = team.forge.lock().unwrap().statuses.clone();
    let results = statuses.iter().filter(|(_, it)| it["state"] == "success");
    assert_eq!(
        Value::from_iter(results.map(|(sha, it)| json!([it["pipeline_id"], sha[..1], it["ref"]]))),
        json!([
            [1, "a", "main"],
            [2, "a", "refs/merge-requests/2/head"],
            [4, "c", "refs/merge-requests/4/merge"]
        ])
    );
}

#[test]
fn the_result_of_a_fork_goes_to_its_project_or_else_into_a_comment() {
    let team = Team::on_gitlab();
    let sha = "a".repeat(40);
    for (id, accepting, expected) in [
        (
            2,
            format!("/api/v4/projects/2/statuses/{sha}"),
            "\"success\"",
        ),
        (3, format!("{PROJECT}/merge_requests/3/notes"), "[success]"),
    ] {
        let request = json!({
            "action": "open", "iid": id, "last_commit": { "id": sha }, "sha": sha,
            "source_branch": "fix", "source_project_id": id, "target_project_id": 1,
        });
        let project = json!({ "path_with_namespace": "team/app" });
        let event = json!({ "project": project, "object_attributes": request });
        team.serve(format!("{PROJECT}/merge_requests/{id}"), request);
        team.serve(accepting.clone(), json!([]));
        let job = team.hook("Merge Request Hook", &event.to_string());
        team.finish(&job, &success());
        team.settle();
        let posted = team.forge.lock().unwrap().resources[&accepting].to_string();
        assert_eq!(posted.matches(expected).count(), 1, "{posted}");
    }
}
