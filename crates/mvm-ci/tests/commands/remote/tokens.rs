//! What a worker's token allows.

use mvm_client::{Client, ClientError, Offer, Options, Token};
use mvm_queue_core::{FencingToken, JobId, Report, Stream};

use super::team::Team;

#[tokio::test]
async fn a_token_that_is_limited_to_labels_reaches_no_other_job() {
    let team = Team::start(1, "");
    let limited = team.token("guest", &["--scope", "worker", "--label", "test"]);
    let refusal = "the token guest does not allow the label deploy; it is limited to test";
    team.worker_as(&limited, "greedy", &["--label", "test,deploy"])
        .check_exit(5, refusal);

    let deploy = team.submit(
        &format!("echo began; {}", team.gate("tried")),
        &["--label", "deploy"],
    );
    let _guest = team.worker_as(&limited, "guest", &["--label", "test"]);
    team.submit("true", &["--label", "test", "--wait"]);
    assert!(team.wait_for(&deploy, "pending").is_empty());

    // A program of one's own gets no further than `mvm-ci worker`.
    let mut options = Options::new(vec![team.server.parse().unwrap()]);
    options.token = Some(Token::new(&limited).unwrap());
    let client = Client::new(options).unwrap();
    let check = |answer: Result<(), ClientError>| {
        let error = answer.unwrap_err().to_string();
        assert!(error.contains(refusal), "{error}");
    };
    let offer = Offer {
        worker: "guest".into(),
        slots: 1,
        labels: ["deploy".into()].into(),
        kinds: [].into(),
    };
    check(client.claim(&offer).await.map(drop));

    let _trusted = team.worker("trusted", &["--label", "deploy"]);
    team.wait_for_output(&deploy, "began\n");
    let (job, attempt) = (JobId(deploy.clone()), FencingToken(1));
    check(client.start(&job, attempt).await.map(drop));
    check(client.renew(&job, attempt).await.map(drop));
    check(
        client
            .append_log(&job, attempt, 1, Stream::Stdout, b"forged")
            .await,
    );
    check(client.finish(&job, attempt, &Report::Lost).await.map(drop));
    team.open("tried");
    assert_eq!(team.wait_for(&deploy, "completed"), ["trusted succeeded"]);
}

#[tokio::test]
async fn a_client_cannot_use_up_the_keys_of_a_nodes_own_worker() {
    let team = Team::start(1, "slots = 1");
    let job = team.submit(&team.gate("used"), &[]);
    let http = mvm_client::http_client(&Options::new(Vec::new())).unwrap();
    let claim = http
        .post(format!("{}/api/v1/claims", team.server))
        .bearer_auth(&team.admin);
    let claim = claim
        .header("idempotency-key", format!("{job}-1-finish"))
        .header("content-type", "application/json");
    let answer = claim
        .body(r#"{"worker": "w", "kinds": ["none"]}"#)
        .send()
        .await;
    assert_eq!(answer.unwrap().status(), 200);
    team.open("used");
    assert_eq!(team.wait_for(&job, "completed"), ["node1 succeeded"]);
}

#[test]
fn a_worker_says_what_is_wrong_with_its_token() {
    let team = Team::start(1, "");
    team.worker_as("", "none", &[])
        .check_exit(5, "the request has no token");
    let reader = team.token("reader", &["--scope", "read"]);
    team.worker_as(&reader, "reader", &[])
        .check_exit(5, "lacks the scope worker");
    let brief = team.token("brief", &["--scope", "worker", "--expires", "2s"]);
    team.worker_as(&brief, "brief", &[])
        .check_exit(5, "expired");

    let (code, _, error) = team.run(&["token", "new", "x", "--scope", "submit", "--label", "test"]);
    assert!(
        code == 2 && error.contains("only tokens that have the scope worker"),
        "{error}"
    );
}
