//! The client of mvm-ci's job queue. An element is a job, and a dequeue claims and finishes one.

pub(super) mod faults;

use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::sleep;

use super::{
    Client, ClientError,
    deadline::Deadline,
    http::JsonClient,
    leader_finder::{ClusterView, Leader, LeaderFinder, LeaderProbe, PROBE_TIMEOUT},
    text,
};
use crate::protocol::{self, Answer, Call, ClientConfig};

/// A node responds to this without asking the others.
const HEALTH_PATH: &str = "/health";
const ELEMENT: &str = "element";
const MARKER: &str = "workload-marker";
/// Jobs of workers that are gone are redelivered after their lease.
const LEASE_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The highest limit that nodes accept, so that no job fails because its workers were lost.
const LOSSES_MAX: u32 = 100;

pub(super) struct Queue {
    http: JsonClient,
    leader_finder: LeaderFinder<ClusterProbe>,
    /// The deadline of the current operation.
    deadline: Deadline,
    config: ClientConfig,
}

/// The workload's password is the token.
fn node_at(address: &str, config: &ClientConfig) -> JsonClient {
    let mut http = JsonClient::new(address, HEALTH_PATH);
    http.authorization = config
        .password
        .as_ref()
        .map(|token| format!("Bearer {token}"));
    http
}

/// A connection for a node's view of its cluster.
struct ClusterProbe(JsonClient);

impl LeaderProbe for ClusterProbe {
    async fn connect(address: &str, config: &ClientConfig) -> Result<ClusterProbe, ClientError> {
        Ok(ClusterProbe(node_at(address, config)))
    }

    async fn view(&mut self) -> Result<ClusterView, ClientError> {
        let (_, view) = self
            .0
            .send("/cluster", None, Deadline::after(PROBE_TIMEOUT))
            .await?;
        let id = |field: &str| view[field].as_u64().map(|id| id.to_string());
        Ok(ClusterView {
            id: id("node"),
            leader: id("leader").map(Leader::Id),
            term: view["term"].as_u64().unwrap_or(0),
        })
    }
}

impl Client for Queue {
    fn new(config: ClientConfig) -> Queue {
        Queue {
            http: node_at(&config.address, &config),
            leader_finder: LeaderFinder::new(&config),
            deadline: Deadline::after(PROBE_TIMEOUT),
            config,
        }
    }

    async fn call(&mut self, call: &Call, deadline: Deadline) -> Result<Answer, ClientError> {
        self.deadline = deadline;
        match call.f.as_str() {
            // A queue has no keys. The engine reads one to see whether the node serves.
            protocol::OPEN | protocol::READY | "read" => {
                match self.http.send("/ready", None, deadline).await? {
                    (200, _) => Ok(Answer::ok(Value::Null)),
                    (status, _) => Err(ClientError::NotDone(format!(
                        "the node is not ready: {status}"
                    ))),
                }
            }
            // There is nothing to create, but this request needs the token.
            protocol::SETUP => {
                self.ask("/cluster", None).await?;
                Ok(Answer::ok(Value::Null))
            }
            protocol::WRITE_MARKER => self.write_marker(&call.key).await.map(Answer::ok),
            protocol::FIND_MARKER => {
                let path = format!("/api/v1/jobs/{}", text(&call.key));
                match self.http.send(&path, None, deadline).await? {
                    (status @ (200 | 404), _) => Ok(Answer::ok((status == 200).into())),
                    (status, _) => Ok(Answer::fail(format!("the node is not ready: {status}"))),
                }
            }
            protocol::FAULTS => Ok(Answer::ok(faults::declared())),
            protocol::STEP => self.step(text(&call.key), &call.value).await,
            "enqueue" => {
                let job =
                    json!({ "kind": ELEMENT, "payload": call.value, "losses_max": LOSSES_MAX });
                self.ask("/api/v1/jobs", Some(&job)).await?;
                Ok(Answer::ok(Value::Null))
            }
            "dequeue" => Ok(Answer::ok(self.take().await?.unwrap_or_default())),
            "drain" => Ok(Answer::ok(self.drain().await?)),
            protocol::LEADER => Ok(Answer::ok(json!(self.leader_finder.leader().await))),
            _ => Ok(Answer::fail(protocol::UNSUPPORTED)),
        }
    }

    fn node(&self) -> Option<&str> {
        Some(&self.config.node)
    }
}

impl Queue {
    async fn ask(&mut self, path: &str, body: Option<&Value>) -> Result<Value, ClientError> {
        let (status, body) = self.http.send(path, body, self.deadline).await?;
        let why = || {
            format!(
                "{status}: {}",
                body["detail"].as_str().unwrap_or("no reason given")
            )
        };
        match status {
            200..=202 => Ok(body),
            401 | 403 => Err(ClientError::Unauthorized(why())),
            400..500 | 503 | 507 => Err(ClientError::NotDone(why())),
            _ => Err(ClientError::Unknown(why())),
        }
    }

    /// Returns the id of a cancelled job. All attempts with one key share one job, since a drain
    /// would wait for one that an error has left pending.
    async fn write_marker(&mut self, key: &Value) -> Result<Value, ClientError> {
        let key = key.as_str().unwrap_or(MARKER);
        let job = json!({ "kind": MARKER, "payload": {}, "idempotency_key": key });
        let id = self.ask("/api/v1/jobs", Some(&job)).await?["id"].clone();
        let path = format!("/api/v1/jobs/{}", text(&id));
        if self.ask(&path, None).await?["job"]["state"] == "pending" {
            self.ask(&format!("{path}/cancel"), Some(&json!({})))
                .await?;
        }
        Ok(id)
    }

    /// Dequeues an element; `None` if none is ready.
    async fn take(&mut self) -> Result<Option<Value>, ClientError> {
        let worker = format!("client-{}", self.config.client);
        let claim = json!({ "worker": worker, "slots": 1, "kinds": [ELEMENT], "start": true });
        // Without its report, a job that was claimed is redelivered.
        let claimed = self.ask("/api/v1/claims", Some(&claim)).await;
        let claimed = claimed.map_err(ClientError::of_read)?;
        let claim = &claimed["claims"][0];
        let Some(id) = claim["id"].as_str() else {
            return Ok(None);
        };
        let report = json!({ "report": "succeeded", "result": null });
        let report = json!({ "token": claim["token"], "report": report });
        // The element counts as delivered. If this report is lost, it is delivered again.
        let _ = self
            .ask(&format!("/api/v1/jobs/{id}/finish"), Some(&report))
            .await;
        Ok(Some(claim["payload"].clone()))
    }

    /// Dequeues an element, or waits for those that others hold; `None` if the queue is empty.
    async fn take_or_wait(&mut self) -> Result<Option<Option<Value>>, ClientError> {
        if let Some(element) = self.take().await? {
            return Ok(Some(Some(element)));
        }
        let stats = self.ask("/queue/stats", None).await;
        let stats = stats.map_err(ClientError::of_read)?;
        let open =
            ["pending", "claimed", "in_progress"].map(|state| stats["counts"][state].as_u64());
        if open == [Some(0); 3] {
            Ok(None)
        } else {
            sleep(LEASE_POLL_INTERVAL).await;
            Ok(Some(None))
        }
    }

    async fn drain(&mut self) -> Result<Value, ClientError> {
        let mut all = Vec::new();
        while !self.deadline.has_passed() {
            match self.take_or_wait().await {
                Ok(Some(element)) => all.extend(element),
                Ok(None) => return Ok(all.into()),
                Err(error) if all.is_empty() => return Err(error),
                // Only this response has the elements so far. Jobs of a claim without a response
                // are redelivered.
                Err(_) => sleep(LEASE_POLL_INTERVAL).await,
            }
        }
        Err(ClientError::unknown("the queue was not empty in time"))
    }
}

#[cfg(test)]
mod tests {
    use mvm_check_core::checkers::DataModel;

    use super::{
        super::mock::{Mock, Reply, run},
        *,
    };

    #[tokio::test]
    async fn a_drain_continues_if_a_response_is_lost() {
        let element = Reply::with(r#"{"claims":[{"id":"1","token":1,"payload":7}]}"#);
        let mut claims = [element, Reply::Close, Reply::with(r#"{"claims":[]}"#)].into_iter();
        let server = Mock::http(move |path, _| match path {
            "/api/v1/claims" => claims.next().unwrap(),
            _ => Reply::with(r#"{"counts":{"pending":0,"claimed":0,"in_progress":0}}"#),
        })
        .await;
        let mut queue = Queue::new(ClientConfig::at(DataModel::Queue, &[&server.address]));
        assert_eq!(
            run(&mut queue, "drain", Value::Null).await,
            Answer::ok(json!([7]))
        );
    }

    #[tokio::test]
    async fn the_leader_is_found_while_the_own_node_is_paused() {
        let paused = Mock::http(|_, _| Reply::Silence).await;
        let second = Mock::http(|_, _| Reply::with(r#"{"node":2,"leader":3,"term":2}"#)).await;
        let third = Mock::http(|_, _| Reply::with(r#"{"node":3,"leader":3,"term":2}"#)).await;
        let mut queue = Queue::new(ClientConfig::at(
            DataModel::Queue,
            &[&paused.address, &second.address, &third.address],
        ));
        assert_eq!(
            run(&mut queue, "leader", Value::Null).await,
            Answer::ok(json!("n3"))
        );
    }

    #[test]
    fn an_element_is_within_the_limits_of_nodes() {
        let page = include_str!("../../../../docs/api.md");
        let mut rows = page.lines();
        let row = rows.find(|row| row.starts_with("| `losses_max`"));
        let most = format!(", {LOSSES_MAX} at most");
        assert!(row.unwrap().contains(&most), "{row:?} and {LOSSES_MAX}");
    }
}
