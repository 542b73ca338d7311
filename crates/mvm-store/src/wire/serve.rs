//! Answers to other nodes.

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse};

use super::{Envelope, Progress, Request, Response};
use crate::{
    blocking::aside,
    replica::Replica,
    types::{LogId, Types, Vote},
};

/// What a piece of a copy has, at most; see [`super::fetch`].
const PIECE_BYTES: usize = 256 * 1024;

/// Why a message is turned away unread.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error("{0}")]
pub struct Rejected(String);

impl Replica {
    /// Answers a message of another node.
    #[boxed]
    pub async fn answer(&self, message: Bytes) -> Result<Bytes, Rejected> {
        let away = |reason: String| Rejected(reason);
        let envelope = Envelope::decode(message).map_err(|error| away(error.to_string()))?;
        if envelope.to.is_some_and(|life| life != self.incarnation()) {
            return Err(away(format!(
                "node {} has lost its disk since; the message was for its previous identity",
                self.node()
            )));
        }
        let said = self.say(envelope.from, envelope.asked).await;
        said.map(|said| said.encode()).map_err(away)
    }

    async fn say(&self, from: u64, asked: Request) -> Result<Response, String> {
        let raft = self.raft();
        let stopped = |error: &dyn std::error::Error| format!("the store has stopped: {error}");
        Ok(match asked {
            Request::Append(request) => {
                let appended = raft.append_entries(request).await;
                let appended = appended.map_err(|error| stopped(&error))?;
                if !matches!(appended, AppendEntriesResponse::HigherVote(_)) {
                    self.silence().end();
                }
                Response::Append(appended)
            }
            Request::Vote(request) => {
                let voted = self.vote(from, request).await;
                Response::Vote(voted.map_err(|error| stopped(&error))?)
            }
            Request::Fetch { vote, copy } => {
                let alive = raft.append_entries(sign_of_life(vote)).await;
                match alive.map_err(|error| stopped(&error))? {
                    AppendEntriesResponse::HigherVote(vote) => {
                        Response::Fetch(Progress::Ended(vote))
                    }
                    AppendEntriesResponse::Success
                    | AppendEntriesResponse::PartialSuccess(_)
                    | AppendEntriesResponse::Conflict => {
                        self.silence().end();
                        Response::Fetch(self.fetching().fetch(raft, from, vote, copy))
                    }
                }
            }
            Request::Piece { copy, offset, has } => {
                let kept = self.state().copy_numbered(copy);
                let kept = kept.ok_or_else(|| format!("there is no copy {copy}"))?;
                let is_known =
                    move |piece: &Bytes| has.is_some_and(|has| blake3::hash(piece) == has);
                let unless_known = move |piece| {
                    if is_known(&piece) {
                        Bytes::new()
                    } else {
                        piece
                    }
                };
                let read = aside(move || kept.read(offset, PIECE_BYTES).map(unless_known)).await;
                Response::Piece(read.map_err(|error| error.to_string())?)
            }
            Request::Copy => Response::Copy(self.lend_copy().await?),
            Request::Admit { incarnation } => Response::Done(self.admit(from, incarnation).await),
            Request::Lead => Response::Done(
                raft.trigger()
                    .elect()
                    .await
                    .map_err(|error| stopped(&error)),
            ),
            Request::Digest { index } => {
                let digest = *self.state().digest().borrow();
                Response::Digest(digest.filter(|digest| digest.index == index))
            }
            Request::Renew { index } => {
                self.renew(index);
                Response::Done(Ok(()))
            }
            Request::Same => {
                self.confirm();
                Response::Done(Ok(()))
            }
            Request::Canvass { last } => Response::Done(self.would_elect(from, last).await),
        })
    }
}

/// What tells a node that its leader lives, and nothing else.
pub(crate) const fn sign_of_life(vote: Vote) -> AppendEntriesRequest<Types> {
    AppendEntriesRequest {
        vote,
        prev_log_id: None::<LogId>,
        entries: Vec::new(),
        leader_commit: None,
    }
}
