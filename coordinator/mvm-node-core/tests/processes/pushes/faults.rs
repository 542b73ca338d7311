//! Lost webhooks, refused posts, rate limits, and jobs that cannot start.

use std::{io::Write as _, net::TcpStream};

use super::*;

impl Team {
    pub(super) fn until(&self, what: &str, holds: impl Fn(&Forge) -> bool) {
        wait(what, || {
            let forge = self.forge.lock().unwrap();
            holds(&forge)
                .then_some(())
                .ok_or(format!("{:?}", forge.statuses))
        });
    }

    /// Waits until the latest status of a job name has this state, and returns its description.
    pub(super) fn described(&self, name: &str, state: &str) -> String {
        wait(state, || {
            let statuses = &self.forge.lock().unwrap().statuses;
            let latest = statuses
                .iter()
                .rfind(|(_, it)| it["context"] == format!("mvm-ci/{name}"));
            let latest = latest.filter(|(_, it)| it["state"] == state);
            latest
                .map(|(_, it)| it["description"].to_string())
                .ok_or(format!("{statuses:?}"))
        })
    }

    pub(super) fn all_jobs(&self) -> Vec<Value> {
        serde_json::from_value(
            self.ask("GET", "jobs?order=newest_first&limit=500", "")
                .json()["jobs"]
                .take(),
        )
        .unwrap()
    }

    pub(super) fn until_job(&self, what: &str, fits: impl Fn(&Value) -> bool) {
        wait(what, || {
            let jobs = self.all_jobs();
            jobs.iter().position(&fits).ok_or(format!("{jobs:?}"))
        });
    }

    pub(super) fn until_problem(&self, part: &str) {
        wait(part, || {
            let problems = self.ask("GET", "members/1", "").json()["problems"].to_string();
            problems.find(part).ok_or(problems)
        });
    }

    pub(super) fn claim(&self, mut offer: Value) {
        offer["worker"] = json!("w");
        wait("a job is claimed", || {
            let answer = self.post("claims", &offer);
            answer.json()["claims"]
                .get(0)
                .map(drop)
                .ok_or(answer.text())
        });
    }

    pub(super) fn end(&self, job: &str, report: &Value) {
        self.post(
            &format!("jobs/{job}/finish"),
            &json!({ "token": 1, "report": report }),
        );
    }

    fn kill_leader(&mut self) {
        let leader = self.cluster.leader();
        self.cluster.kill(leader);
        self.node = 1 + leader % 3;
    }
}

fn request_of_branch(branch: &str, head: &str) -> String {
    let mut event: Value = serde_json::from_str(&pull_request(head)).unwrap();
    event["pull_request"]["head"]["repo"]["id"] = json!(1);
    event["pull_request"]["head"]["ref"] = json!(branch);
    event.to_string()
}

#[test]
fn success_waits_until_every_job_of_the_push_has_a_status() {
    let team = Team::start(1);
    team.forge.lock().unwrap().refused_name = Some("mvm-ci/deploy");
    let test = team.push("release", "0", "a");
    team.described("test", "pending");
    team.claim(json!({ "start": true }));
    team.end(&test, &success());
    team.until_job("the report of the end has run", |job| {
        job["dependencies"][0] == test && job["state"] == "completed"
    });
    team.described("test", "pending");
    team.until_problem("502 Bad Gateway");
    team.forge.lock().unwrap().refused_name = None;
    team.described("test", "success");
    team.until_problem("[]");
}

#[test]
fn a_job_that_cannot_start_is_an_error_with_its_reason_and_stops_no_other() {
    let team = Team::start(1);
    fs::remove_file(team.cluster.directory().join("key")).unwrap();
    let test = team.push("release", "0", "a");
    assert!(team.described("deploy", "error").contains("secrets.KEY"));
    team.finish(&test, &success());
    team.described("test", "success");

    let test = team.push("main", "0", "b");
    team.claim(json!({}));
    team.end(
        &test,
        &json!({ "report": "failed", "error": "no such image", "permanent": true }),
    );
    assert!(
        team.described("test", "error")
            .contains("not started: no such image")
    );
}

#[test]
fn a_size_without_a_host_is_an_error_until_the_job_starts() {
    let job = |size| {
        format!(
            "\n[[repository.job]]\nname = '{size}'\nimage = 'a'\ncommand = 'true'\nsize = '{size}'"
        )
    };
    let mut team = Team::with(3, &format!("{UNPOLLED}{}{}", job("big"), job("huge")));
    team.node = 1 + team.cluster.leader() % 3;
    let contact = json!({ "worker": "w", "slots": 1, "busy": 1, "labels": ["size:big"], "kinds": ["machine"], "wait": false });
    assert_eq!(team.post("workers", &contact).status, 200);
    team.push("main", "0", "a");
    assert!(
        team.described("huge", "error")
            .contains("no host has size:huge")
    );
    team.claim(json!({ "slots": 9, "labels": ["size:huge"] }));
    team.described("huge", "pending");
    team.described("big", "pending");
}

#[test]
fn a_new_leader_finds_a_lost_push_and_a_lost_deletion() {
    let mut team = Team::with(3, POLLED);
    team.until("the first poll has ended", |forge| forge.lists > 1);
    team.kill_leader();
    team.move_branch("main", "a");
    let job = team.status("a", "pending");
    assert_eq!(team.push("main", "0", "a"), job, "the webhook is only late");
    team.forge.lock().unwrap().heads.remove("main");
    team.status("a", "error");
    let jobs = team.all_jobs();
    assert_eq!(
        jobs.iter().filter(|job| job["kind"] == "machine").count(),
        1,
        "{jobs:?}"
    );
}

#[test]
fn a_rate_limit_holds_for_all_nodes_across_a_failover() {
    let mut team = Team::start(3);
    team.forge.lock().unwrap().retry_after = Some("3600");
    let postponed = |team: &Team, branch: &str| {
        let job = team.push(branch, "0", "a");
        team.until_job("the report is postponed", |task| {
            task["payload"]["job"] == job && task["waits_for"] == "run_after"
        });
    };
    postponed(&team, "main");
    team.kill_leader();
    for branch in ["b", "c", "d"] {
        postponed(&team, branch);
    }
    assert_eq!(team.forge.lock().unwrap().refused, 1);
}

#[test]
fn postponed_statuses_arrive_after_the_pause() {
    let team = Team::start(1);
    team.forge.lock().unwrap().retry_after = Some("1");
    let test = team.push("release", "0", "a");
    team.claim(json!({ "start": true }));
    team.end(&test, &success());
    team.until("a post is refused", |forge| forge.refused > 0);
    team.forge.lock().unwrap().retry_after = None;
    team.described("test", "success");
    team.described("deploy", "pending");
}

#[test]
fn a_pull_request_starts_the_jobs_of_its_branch_only_if_it_has_none() {
    let team = Team::start(1);
    team.move_branch("main", "a");
    assert!(
        team.deliver(&request_of_branch("main", "c")).is_empty(),
        "not the head"
    );
    let jobs = team.deliver(&request_of_branch("main", "a"));
    assert_eq!(jobs, [team.push("main", "0", "a")]);
    let job = team.push("main", "a", "b");
    assert_eq!(team.deliver(&request_of_branch("main", "b")), [job]);
}

#[test]
fn deleting_a_branch_or_closing_a_pull_request_cancels_its_jobs() {
    let team = Team::start(1);
    let job = team.push("main", "0", "a");
    team.deliver(&push("main", "c", "0"));
    assert_eq!(team.job(&job)["state"], "pending", "an earlier deletion");
    team.forge.lock().unwrap().heads.clear();
    team.deliver(&push("main", "a", "0"));
    assert_eq!(team.job(&job)["error"], "the branch was deleted");
    team.deliver(&pull_request("b"));
    team.deliver(&pull_request("b").replace("opened", "closed"));
    team.status("b", "error");
    team.deliver(&pull_request("b").replace("opened", "reopened"));
    team.status("b", "pending");
}

#[test]
fn a_bad_token_and_a_rename_are_problems_until_they_are_repaired() {
    let team = Team::start(1);
    let token = team.cluster.directory().join("token");
    let check_metric = |count: usize| {
        let metrics = team.call("GET", "/metrics", "").text();
        let sample = format!("\nmvm_ci_forge_problems {count}\n");
        assert!(metrics.contains(&sample), "{metrics}");
    };
    fs::write(&token, "expired").unwrap();
    team.until_problem("401 Unauthorized");
    let renamed = push("main", "0", "a").replace("team/app", "team/new");
    assert_eq!(team.send("hush", &renamed).status, 200);
    team.until_problem("team/new");
    check_metric(2);
    fs::write(&token, "the-token").unwrap();
    team.until_problem("[]");
    check_metric(0);
}

#[test]
fn gitlab_shows_that_a_job_runs() {
    let team = Team::with(1, &POLLED.replace("github", "gitlab"));
    team.until("the first poll has its list", |forge| forge.lists > 0);
    team.move_branch("main", "a");
    team.status("a", "pending");
    team.claim(json!({ "start": true }));
    team.status("a", "running");
}

#[test]
fn a_large_push_starts_its_jobs_while_other_uploads_stall() {
    let team = Team::start(1);
    let body = push("main", "0", "a") + &" ".repeat(6 << 20);
    let upload = request("POST", "/api/v1/webhooks", &[], body.as_bytes());
    // If each waited for its turn and its timeout, they would outlast the test's timeout.
    let _stalled = [(); 20].map(|()| {
        let mut stream = TcpStream::connect(team.cluster.address(1)).unwrap();
        stream.write_all(&upload[..1_000]).unwrap();
        stream
    });
    assert_eq!(team.deliver(&body).len(), 1);
}

#[test]
fn a_used_up_quota_is_a_problem_and_does_not_pause_another_token() {
    let team = Team::start(1);
    let token = team.cluster.directory().join("token");
    fs::write(&token, "used-up").unwrap();
    team.push("main", "0", "a");
    team.until_problem("after the pause");
    fs::write(&token, "the-token").unwrap();
    team.push("other", "0", "b");
    team.status("b", "pending");
}
