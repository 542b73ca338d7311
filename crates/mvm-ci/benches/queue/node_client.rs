//! A client of a node: a submitter and a worker at once.

use serde::Deserialize;
use serde_json::Value;

use crate::{
    http::Http,
    load::{Client, Steps},
};

/// What jobs carry and what they end with, here and at the peer.
pub(crate) const PAYLOAD: &str = r#"{"commit":"c633108e1f","target":"x86_64-unknown-linux-gnu"}"#;
pub(crate) const RESULT: &str = r#"{"passed":17}"#;

pub(crate) fn payload() -> Value {
    serde_json::from_str(PAYLOAD).unwrap()
}

/// The requests of a worker for each job.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Protocol {
    /// One request finishes a job, and claims and starts the next.
    FinishAndClaim,
    /// One request claims and starts a job, and another finishes it.
    ClaimAndStart,
    /// Claim, start and finish are three requests.
    Separate,
}

/// A connection to a node that works as one worker.
pub(crate) struct NodeClient {
    http: Http,
    offer: String,
    protocol: Protocol,
    held: Option<Claim>,
}

impl NodeClient {
    pub(crate) async fn connect(port: u16, number: usize, protocol: Protocol) -> Self {
        let start = match protocol {
            Protocol::FinishAndClaim | Protocol::ClaimAndStart => r#","start":true"#,
            Protocol::Separate => "",
        };
        Self {
            http: Http::connect(port).await.unwrap(),
            offer: format!(r#"{{"worker":"worker-{number}","kinds":["bench"]{start}}}"#),
            protocol,
            held: None,
        }
    }
}

impl Client for NodeClient {
    async fn live(&mut self, steps: &mut Steps) {
        let submission = format!(r#"{{"kind":"bench","payload":{PAYLOAD}}}"#);
        steps
            .time("submit", self.http.post_text("/api/v1/jobs", submission))
            .await;
        let (step, path, body) = match self.held.take() {
            Some(Claim { id, token }) => (
                "finish and claim",
                format!("/api/v1/jobs/{id}/finish-and-claim"),
                format!(r#"{{{},"offer":{}}}"#, finish_fields(token), self.offer),
            ),
            None => ("claim", "/api/v1/claims".to_owned(), self.offer.clone()),
        };
        let answer = steps.time(step, self.http.post_text(&path, body)).await;
        // Each client has submitted one job more than it claimed, so there is one for each.
        let Claims { claims: [claim] } = serde_json::from_slice(&answer).unwrap();
        if self.protocol == Protocol::Separate {
            let path = format!("/api/v1/jobs/{}/start", claim.id);
            let start = format!(r#"{{"token":{}}}"#, claim.token);
            steps.time("start", self.http.post_text(&path, start)).await;
        }
        self.held = Some(claim);
        if self.protocol != Protocol::FinishAndClaim {
            steps.time("finish", self.wind_up()).await;
        }
    }

    async fn wind_up(&mut self) {
        if let Some(Claim { id, token }) = self.held.take() {
            let path = format!("/api/v1/jobs/{id}/finish");
            let body = format!("{{{}}}", finish_fields(token));
            self.http.post_text(&path, body).await;
        }
    }
}

fn finish_fields(token: u64) -> String {
    format!(r#""token":{token},"report":{{"report":"succeeded","result":{RESULT}}}"#)
}

#[derive(Deserialize)]
struct Claims {
    claims: [Claim; 1],
}

#[derive(Deserialize)]
struct Claim {
    id: String,
    token: u64,
}
