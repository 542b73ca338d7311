//! The time limits of operations. They are below the engine's, so that a client gives up before it
//! is killed.

use std::time::Duration;

use tokio::time::{Instant, sleep_until, timeout_at};

use super::ClientError;
use crate::protocol::{self, Call};

/// The engine allows 5 s.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(4);
/// The engine allows 10 s.
const SETUP_TIMEOUT: Duration = Duration::from_secs(8);
/// The engine allows 90 s.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(85);
/// The engine allows 30 s by default.
const FAULT_STEP_TIMEOUT: Duration = Duration::from_secs(25);
/// For each request of such a step. etcd gives up on a change after 7 s, and a node after 8 s.
const FAULT_REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// A change that is sent in its last moment would end as `info` needlessly.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// The time by which an operation ends.
#[derive(Clone, Copy)]
pub(super) struct Deadline {
    end: Instant,
    /// The limit of a single request.
    step: Duration,
}

impl Deadline {
    pub(super) fn after(allowed: Duration) -> Deadline {
        Deadline {
            end: Instant::now() + allowed,
            step: allowed,
        }
    }

    /// The deadline of an operation that begins now.
    pub(super) fn of(call: &Call) -> Deadline {
        match call.f.as_str() {
            protocol::OPEN | protocol::SETUP | protocol::WRITE_MARKER | protocol::FIND_MARKER => {
                Deadline::after(SETUP_TIMEOUT)
            }
            "drain" => Deadline {
                step: SETUP_TIMEOUT,
                ..Deadline::after(DRAIN_TIMEOUT)
            },
            protocol::STEP => Deadline {
                step: FAULT_REQUEST_TIMEOUT,
                ..Deadline::after(FAULT_STEP_TIMEOUT)
            },
            _ => Deadline::after(OPERATION_TIMEOUT),
        }
    }

    pub(super) fn has_passed(self) -> bool {
        Instant::now() >= self.end
    }

    /// Sleeps, but not past the deadline.
    pub(super) async fn sleep(self, time: Duration) {
        sleep_until(self.end.min(Instant::now() + time)).await;
    }

    /// Waits for a request. After a timeout its outcome is unknown, and the caller must drop the
    /// connection.
    pub(super) async fn request<T, E: Into<ClientError>>(
        self,
        request: impl Future<Output = Result<T, E>>,
    ) -> Result<T, ClientError> {
        match timeout_at(self.end.min(Instant::now() + self.step), request).await {
            Ok(response) => response.map_err(Into::into),
            Err(_elapsed) => Err(ClientError::Unknown(
                "the server did not respond in time".to_owned(),
            )),
        }
    }

    /// Waits for a connection. Any error is definite, since the operation has not been sent.
    pub(super) async fn connect<T>(
        self,
        connection: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T, ClientError> {
        let step = CONNECT_TIMEOUT.max(self.step / 2);
        let connected = Deadline { step, ..self }.request(connection).await;
        connected.map_err(|error| {
            if matches!(error, ClientError::Unauthorized(_)) {
                error
            } else {
                ClientError::NotDone(format!("could not connect: {error}"))
            }
        })
    }
}
