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

/// How a worker starts a job.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Start {
    WithClaim,
    /// By a request of its own.
    Apart,
}

/// A connection to a node that works as one worker.
pub(crate) struct NodeClient {
    http: Http,
    worker: String,
    start: Start,
}

impl NodeClient {
    pub(crate) async fn connect(port: u16, number: usize) -> Self {
        Self {
            http: Http::connect(port).await.unwrap(),
            worker: format!("worker-{number}"),
            start: Start::WithClaim,
        }
    }

    pub(crate) fn starting(self, start: Start) -> Self {
        Self { start, ..self }
    }
}

impl Client for NodeClient {
    async fn live(&mut self, steps: &mut Steps) {
        let submission = format!(r#"{{"kind":"bench","payload":{PAYLOAD}}}"#);
        steps
            .time("submit", self.http.post_text("/api/v1/jobs", submission))
            .await;
        let start = match self.start {
            Start::WithClaim => r#","start":true"#,
            Start::Apart => "",
        };
        let offer = format!(r#"{{"worker":"{}","kinds":["bench"]{start}}}"#, self.worker);
        let answer = steps
            .time("claim", self.http.post_text("/api/v1/claims", offer))
            .await;
        // Each client has submitted one job more than it claimed, so there is one for each.
        let Claims {
            claims: [Claim { id, token }],
        } = serde_json::from_slice(&answer).unwrap();
        if self.start == Start::Apart {
            let path = format!("/api/v1/jobs/{id}/start");
            let start = format!(r#"{{"token":{token}}}"#);
            steps.time("start", self.http.post_text(&path, start)).await;
        }
        let path = format!("/api/v1/jobs/{id}/finish");
        let finish =
            format!(r#"{{"token":{token},"report":{{"report":"succeeded","result":{RESULT}}}}}"#);
        steps
            .time("finish", self.http.post_text(&path, finish))
            .await;
    }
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
