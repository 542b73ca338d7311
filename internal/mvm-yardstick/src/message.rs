//! The messages between servers, and their encoding. Any of them may be lost, late, reordered or duplicated.

use crate::register::{Operation, Outcome};

/// A server's position in the list of members.
pub(crate) type NodeId = usize;
/// Identifies a request among those of one server, also across its restarts.
pub(crate) type RequestId = u64;

/// An `Append` with this many entries fits into one frame.
pub(crate) const BATCH_MAX: usize = 32;

/// An entry of the replicated log. The first has the index 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) term: u64,
    pub(crate) operation: Operation,
}

/// The index and the term of an entry. The greater position ends the more recent log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Position {
    pub(crate) term: u64,
    pub(crate) index: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Message {
    pub(crate) from: NodeId,
    /// The sender's term; in `PreVoteRequest` and `PreVote`, the term that the candidate would start.
    pub(crate) term: u64,
    pub(crate) body: Body,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Body {
    PreVoteRequest {
        last: Position,
    },
    PreVote,
    VoteRequest {
        last: Position,
    },
    Vote,
    /// Refuses a request from an earlier term, and so reports the current one.
    Outdated,
    /// Also the heartbeat. Responses repeat `round`, which shows the leader that it still led when that round began.
    Append {
        round: u64,
        /// Whether a majority has responded lately. If not, followers may elect another leader.
        has_quorum: bool,
        commit: u64,
        previous: Position,
        entries: Vec<Entry>,
    },
    Appended {
        round: u64,
        matched: u64,
    },
    /// The follower lacks the entry at `previous`, and asks for those after `retry`.
    Rejected {
        round: u64,
        previous: u64,
        retry: u64,
    },
    Forward {
        id: RequestId,
        operation: Operation,
    },
    Response {
        id: RequestId,
        outcome: Outcome,
    },
}

impl Entry {
    pub(crate) fn words(self) -> [u64; 5] {
        let [kind, key, first, second] = self.operation.words();
        [self.term, kind, key, first, second]
    }

    pub(crate) fn from_words(words: &[u64]) -> Option<Entry> {
        let (&term, operation) = words.split_first()?;
        let operation = Operation::from_words(operation)?;
        Some(Entry { term, operation })
    }
}

impl Message {
    pub(crate) fn words(&self) -> Vec<u64> {
        let mut words = vec![self.from as u64, self.term];
        match self.body {
            Body::PreVoteRequest { last } => words.extend([0, last.term, last.index]),
            Body::PreVote => words.push(1),
            Body::VoteRequest { last } => words.extend([2, last.term, last.index]),
            Body::Vote => words.push(3),
            Body::Outdated => words.push(4),
            Body::Append {
                round,
                has_quorum,
                commit,
                previous,
                ref entries,
            } => {
                words.extend([
                    5,
                    round,
                    has_quorum.into(),
                    commit,
                    previous.term,
                    previous.index,
                ]);
                words.extend(entries.iter().flat_map(|entry| entry.words()));
            }
            Body::Appended { round, matched } => words.extend([6, round, matched]),
            Body::Rejected {
                round,
                previous,
                retry,
            } => words.extend([7, round, previous, retry]),
            Body::Forward { id, operation } => {
                words.extend([8, id].iter().chain(&operation.words()))
            }
            Body::Response { id, outcome } => words.extend([9, id].iter().chain(&outcome.words())),
        }
        words
    }

    pub(crate) fn from_words(words: &[u64]) -> Option<Message> {
        let (&[from, term], body) = words.split_first_chunk()?;
        let body = match *body {
            [0, term, index] => Body::PreVoteRequest {
                last: Position { term, index },
            },
            [1] => Body::PreVote,
            [2, term, index] => Body::VoteRequest {
                last: Position { term, index },
            },
            [3] => Body::Vote,
            [4] => Body::Outdated,
            [5, round, has_quorum, commit, term, index, ref entries @ ..] => Body::Append {
                round,
                has_quorum: has_quorum != 0,
                commit,
                previous: Position { term, index },
                entries: entries
                    .chunks(5)
                    .map(Entry::from_words)
                    .collect::<Option<_>>()?,
            },
            [6, round, matched] => Body::Appended { round, matched },
            [7, round, previous, retry] => Body::Rejected {
                round,
                previous,
                retry,
            },
            [8, id, ref operation @ ..] => Body::Forward {
                id,
                operation: Operation::from_words(operation)?,
            },
            [9, id, ref outcome @ ..] => Body::Response {
                id,
                outcome: Outcome::from_words(outcome)?,
            },
            _ => return None,
        };
        let from = from.try_into().ok()?;
        Some(Message { from, term, body })
    }
}
