//! The requests of this server's own clients. Each goes to the leader at most once, and ends with its response or a timeout.

use std::time::Duration;

use super::{Raft, Role};
use crate::message::{Body, RequestId};
use crate::register::{Operation, Outcome};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Request {
    deadline: Duration,
    /// The operation, until a leader is known.
    unsent: Option<Operation>,
}

impl Raft {
    pub(super) fn accept(&mut self, id: RequestId, operation: Operation) {
        if operation == Operation::Status {
            let term = self.leading_term().map(|term| term as i64);
            return self.output.responses.push((id, Outcome::Ok(term)));
        }
        let deadline = self.now.monotonic + REQUEST_TIMEOUT;
        self.requests.insert(
            id,
            Request {
                deadline,
                unsent: Some(operation),
            },
        );
    }

    pub(super) fn complete(&mut self, id: RequestId, outcome: Outcome) {
        if self.requests.remove(&id).is_some() {
            self.output.responses.push((id, outcome));
        }
    }

    pub(super) fn dispatch_requests(&mut self) {
        self.expire_requests();
        let leader = match self.role {
            Role::Leader(_) => self.id,
            Role::Follower {
                leader: Some(leader),
            } => leader,
            Role::Follower { leader: None }
            | Role::PreCandidate { .. }
            | Role::Candidate { .. } => return,
        };
        let unsent = self
            .requests
            .iter_mut()
            .filter_map(|(&id, request)| Some((id, request.unsent.take()?)));
        for (id, operation) in unsent.collect::<Vec<_>>() {
            self.send(leader, Body::Forward { id, operation });
        }
    }

    fn expire_requests(&mut self) {
        let now = self.now.monotonic;
        for (id, request) in self
            .requests
            .extract_if(.., |_, request| now >= request.deadline)
        {
            let outcome = match request.unsent {
                Some(_) => Outcome::NoLeader,
                None => Outcome::TimedOut,
            };
            self.output.responses.push((id, outcome));
        }
    }
}
