//! Handles requests from other nodes.

use std::io;

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use openraft::raft::{AppendEntriesRequest, AppendError};

use crate::{
    blocking::aside,
    raft_types::{RaftError, RaftTypes},
    record::VERSION,
    replica::Replica,
    wire::{
        AppendEntriesResponse, Envelope, PIECE_BYTES, Progress, Request, Response,
        heartbeat_request,
    },
};

/// A message was rejected without being processed.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error("{0}")]
pub struct Rejected(String);

impl Replica {
    /// Answers a message of another node.
    #[boxed]
    pub async fn answer(&self, message: Bytes) -> Result<Bytes, Rejected> {
        let envelope = Envelope::decode(message).map_err(|error| Rejected(error.to_string()))?;
        if envelope
            .to
            .is_some_and(|incarnation| incarnation != self.incarnation())
        {
            return Err(Rejected(format!(
                "node {} has lost its disk since; the message was for its previous identity",
                self.node()
            )));
        }
        let response = self.dispatch(envelope.from, envelope.asked).await;
        response.map(|response| response.encode()).map_err(Rejected)
    }

    async fn dispatch(&self, from: u64, request: Request) -> Result<Response, String> {
        let raft = self.raft();
        let stopped = |error: &dyn std::error::Error| format!("the store has stopped: {error}");
        Ok(match request {
            Request::Append(request) => {
                if let Some(index) = self.backlog().end(&request) {
                    self.state().skip_backups(index);
                }
                if !request.entries.is_empty() {
                    self.wait_for_database().await;
                }
                let appended = self.append(request).await;
                let appended = appended.map_err(|error| stopped(&error))?;
                if !matches!(appended, AppendEntriesResponse::HigherVote(_)) {
                    self.silence().end();
                }
                Response::Append(appended)
            }
            Request::Vote(request, incarnation) => {
                self.check_candidate(from, incarnation, request.last_log_id)
                    .await?;
                let voted = self.vote(from, request).await;
                Response::Vote(voted.map_err(|error| stopped(&error))?)
            }
            Request::Fetch { vote, copy } => {
                let alive = self.append(heartbeat_request(vote)).await;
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
                Response::Piece(self.piece(copy, offset, has).await?)
            }
            Request::Copy { with } => Response::Copy(self.lend_copy(with).await?),
            Request::Admit { incarnation } => {
                self.note_request(from, Some(incarnation));
                Response::Done(self.admit(from, incarnation).await)
            }
            Request::Version => Response::Version(VERSION),
            Request::Change(change) => Response::Change(self.lead_change(change).await),
            Request::Lead if !self.has_vote() => Response::Done(Err("it is not a voter".into())),
            Request::Lead => Response::Done(
                raft.trigger()
                    .elect(false)
                    .await
                    .map_err(|error| stopped(&error)),
            ),
            Request::Room => Response::Room(self.log().free_bytes().await),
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
            Request::Canvass { last, incarnation } => {
                // A node without entries is no member yet.
                if last.is_some() {
                    self.note_request(from, incarnation);
                }
                self.check_candidate(from, incarnation, last).await?;
                Response::Done(self.would_elect(from, last).await)
            }
            Request::Member { incarnation } => {
                self.note_request(from, Some(incarnation));
                Response::Done(if self.has_member(from, incarnation).await? {
                    Ok(())
                } else {
                    Err("it was removed or replaced".into())
                })
            }
            Request::Compare => Response::Done(self.compare_soon(from)),
        })
    }

    async fn append(
        &self,
        request: AppendEntriesRequest<RaftTypes>,
    ) -> Result<AppendEntriesResponse, RaftError> {
        // Raft takes appends only from leaders. This one is a `lead::promise`.
        if !request.vote.committed {
            return Ok(match self.adopt(request.vote).await? {
                held if held == request.vote => AppendEntriesResponse::Conflict,
                held => AppendEntriesResponse::HigherVote(held),
            });
        }
        Ok(match self.raft().append_entries(request).await? {
            Ok(_last) => AppendEntriesResponse::Success,
            Err(AppendError::Conflict { .. }) => AppendEntriesResponse::Conflict,
            Err(AppendError::HigherVote(vote)) => AppendEntriesResponse::HigherVote(vote),
        })
    }

    /// Reads a piece of a copy. Returns an empty piece if the requester already `has` its hash.
    async fn piece(&self, copy: u64, offset: u64, has: Option<[u8; 32]>) -> Result<Bytes, String> {
        let kept = self.state().copy_numbered(copy);
        let kept = kept.ok_or_else(|| format!("there is no copy {copy}"))?;
        self.loan().extend(copy);
        // Allocated on the thread that frees it. mimalloc takes back what another thread has freed
        // only after many further allocations, which the threads for blocking work do not make:
        // they kept most of the copy in memory.
        let mut piece = vec![0; PIECE_BYTES as usize];
        let reading = aside(move || {
            kept.read(offset, &mut piece)?;
            if has.is_some_and(|has| blake3::hash(&piece) == has) {
                piece.clear();
            }
            Ok(Bytes::from(piece))
        });
        reading.await.map_err(|error: io::Error| error.to_string())
    }
}
