//! Pull requests, schedules and manual starts, through webhooks and the API.

use mvm_node_core::auth::{NewGrant, Scope, Token, append_entry};

use super::*;

fn request(action: &str, head: &str, base: &str) -> String {
    let side = |name: &str, digit: &str| json!({ "ref": name, "sha": digit.repeat(40), "repo": { "id": 1 } });
    let request = json!({ "head": side("topic", head), "base": side(base, "1") });
    let changes = json!({ "base": {} });
    json!({ "action": action, "number": 7, "pull_request": request, "changes": changes, "repository": { "full_name": "team/app" } }).to_string()
}

#[test]
fn a_request_has_its_base_in_variables_and_not_its_secrets() {
    let keys = "branches = ['main']\npull_requests = ['main']\nsecrets.KEY = 'key'";
    let team = team(UNPOLLED, &[("review", keys)]);
    team.move_branch("topic", "2");
    assert_eq!(
        team.send("hush", &request("opened", "2", "other")).status,
        200
    );
    team.deliver(&request("edited", "2", "main"));
    let [claim] = team.take(["review 2"]);
    let variables = json!({
        "MVM_CI_PULL_REQUEST": "7",
        "MVM_CI_BASE_BRANCH": "main",
        "MVM_CI_BASE_COMMIT": "1".repeat(40),
    });
    assert_eq!(claim["payload"]["environment"], variables);
    assert!(claim["payload"]["secret_environment"].is_null(), "{claim}");
    team.deliver(&request("closed", "2", "main"));
    assert_eq!(team.job(id(&claim))["cancel_requested"], true);
}

#[test]
fn a_request_leaves_the_error_of_a_jobs_file() {
    let keys = "branches = []\npull_requests = ['main']";
    let team = team(&format!("{UNPOLLED}\n{FILE}"), &[("review", keys)]);
    team.commit("2", Some("no TOML"));
    team.push("topic", "0", "2");
    team.link("ci/jobs.toml", "2", "error");
    team.deliver(&request("opened", "2", "main"));
    team.run("review 2", &success());
    team.link("ci/jobs.toml", "2", "error");
}

#[test]
fn a_schedule_runs_on_the_head_and_outlasts_a_push() {
    let keys = "branches = ['main']\nschedule = '* * * * * *'";
    let team = team(POLLED, &[("nightly", keys)]);
    team.move_branch("main", "1");
    let [first] = team.take(["nightly 1"]);
    team.move_branch("main", "2");
    team.await_poll();
    team.take([]);
    team.close(&first, &success());
    assert_eq!(team.status("1", "success"), id(&first));
    team.take(["nightly 2"]);
    team.shows("/pushes", &["schedule <code>* * * * * *"]);
}

#[test]
fn only_a_named_token_starts_a_manual_job() {
    let keys = format!("{UNPOLLED}\nallow = [{{ branches = ['main'], starters = ['alice'] }}]");
    let jobs = [
        ("ship", "manual = true\ndeployment = true"),
        ("then", "needs = ['ship']\ndeployment = true"),
    ];
    let mut team = team(&keys, &jobs);
    let job = team.push("main", "0", "1");
    assert_eq!(team.link("ship", "1", "pending"), job);
    team.take([]);
    team.shows(&format!("/jobs/{job}"), &[">Start<"]);

    let file = team.cluster.directory().join("tokens.toml");
    let all = [
        ("root", Scope::Admin),
        ("alice", Scope::Submit),
        ("bob", Scope::Submit),
    ];
    let [admin, alice, bob] = all.map(|(name, scope)| {
        let token = Token::generate().unwrap();
        let grant = NewGrant {
            name: name.into(),
            scopes: vec![scope],
            hash: token.hash(),
            labels: None,
            created_at: jiff::Timestamp::UNIX_EPOCH,
            expires_at: None,
        };
        append_entry(&file, &grant.entry()).unwrap();
        token
    });
    team.cluster.set("MVM_CI_TOKENS", file);
    team.reconfigure("none", "none");
    let start = |token: &Token| {
        fs::write(team.cluster.data_dir(1).join("local.token"), token.expose()).unwrap();
        team.rerun(&job, true).status
    };
    assert_eq!([start(&bob), start(&alice), start(&admin)], [403, 201, 201]);
    let claim = team.run("ship 1", &success());
    team.shows(&format!("/jobs/{}", id(&claim)), &["Started by", "alice"]);
    team.shows("/targets", &["started by <bdi>alice"]);
    let follower = team.run("then 1", &success());
    assert_eq!(start(&bob), 403);
    assert_eq!(team.rerun(id(&follower), true).status, 403);
}
