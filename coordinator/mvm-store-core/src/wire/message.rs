//! The messages between replicas, and their encoding.

use bytes::{Buf as _, BufMut as _, Bytes};
use openraft::raft::{AppendEntriesRequest, VoteRequest, VoteResponse};

use crate::{
    codec::{
        Malformed, get_bytes, get_log_id, get_text, get_vote, length, put_bytes, put_log_id,
        put_vote,
    },
    database::CopyInfo,
    entry_codec::{get_entry, put_entry},
    raft_types::RaftTypes,
    state::Digest,
    types::{Incarnation, LogId, Vote},
    wire::{ChangeOutcome, MemberChange},
};

/// A message with its sender, and the data directory that it is for.
#[derive(Debug)]
pub(crate) struct Envelope {
    pub(crate) from: u64,
    /// `None` accepts any incarnation.
    pub(crate) to: Option<Incarnation>,
    pub(crate) asked: Request,
}

/// A request from one node to another.
#[derive(Debug)]
pub(crate) enum Request {
    /// Append entries.
    Append(AppendEntriesRequest<RaftTypes>),
    /// Vote for the sender, which has this incarnation. Release a8cd51e omits it.
    Vote(VoteRequest<RaftTypes>, Option<Incarnation>),
    /// Fetch a copy of the sender's database, and report the progress.
    Fetch { vote: Vote, copy: CopyInfo },
    /// Return a piece of the receiver's copy, or nothing if its hash equals `has`.
    Piece {
        copy: u64,
        offset: u64,
        has: Option<[u8; 32]>,
    },
    /// Offer a copy of the receiver's database that includes this entry. Release a8cd51e neither
    /// sends nor reads it.
    Copy { with: Option<LogId> },
    /// Make the sender, which has this incarnation, a member. Only a leader can.
    Admit { incarnation: Incarnation },
    /// Return the version that the receiver understands. Release b3ee9370 rejects it.
    Version,
    /// Change the members. Only a leader can. Release b3ee9370 rejects it.
    Change(MemberChange),
    /// Take over the leadership.
    Lead,
    /// Report the free space of the receiver's disk. Release b3ee9370 rejects it.
    Room,
    /// Return the digest of the database after an entry.
    Digest { index: u64 },
    /// Fetch the database again, because it differs from the others.
    Renew { index: u64 },
    /// The receiver's database matched the majority's.
    Same,
    /// Whether it would elect the sender, whose log ends there.
    Canvass {
        last: Option<LogId>,
        incarnation: Option<Incarnation>,
    },
    /// Whether the sender, which has this incarnation, is still a member. Only a leader with a
    /// majority answers.
    Member { incarnation: Incarnation },
    /// Compare the databases, because the sender's reads fail. Only a leader can.
    Compare,
}

/// The progress of fetching a copy.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum Progress {
    Under(u64),
    /// The copy was installed, or refused because of a later vote. Holds the receiver's vote.
    Ended(Vote),
    Failed(String),
}

/// The response to [`Request::Append`]. Unlike openraft's, it names no entries of the request.
#[derive(Debug, PartialEq)]
pub(crate) enum AppendEntriesResponse {
    Success,
    /// The receiver has the entries up to this one.
    PartialSuccess(Option<LogId>),
    /// The receiver lacks the entry before those of the request.
    Conflict,
    HigherVote(Vote),
}

/// The response to a [`Request`].
#[derive(Debug, PartialEq)]
pub(crate) enum Response {
    Append(AppendEntriesResponse),
    Vote(VoteResponse<RaftTypes>),
    Fetch(Progress),
    Piece(Bytes),
    Copy(CopyInfo),
    /// The free space in bytes.
    Room(u64),
    Version(u32),
    Change(ChangeOutcome),
    /// Success, or the reason for the failure.
    Done(Result<(), String>),
    Digest(Option<Digest>),
}

const APPEND: u8 = 1;
const VOTE: u8 = 2;
const FETCH: u8 = 3;
const PIECE: u8 = 4;
const COPY: u8 = 5;
const ADMIT: u8 = 6;
const LEAD: u8 = 7;
const DIGEST: u8 = 8;
const RENEW: u8 = 9;
const SAME: u8 = 10;
const CANVASS: u8 = 11;
const MEMBER: u8 = 12;
const COMPARE: u8 = 13;
const ROOM: u8 = 32;
const VERSION: u8 = 14;
const CHANGE: u8 = 15;

impl Envelope {
    pub(crate) fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        out.put_u64_le(self.from);
        out.put_u8(u8::from(self.to.is_some()));
        out.put_u64_le(self.to.unwrap_or_default().0);
        match &self.asked {
            Request::Append(request) => {
                out.put_u8(APPEND);
                put_append(&mut out, request);
            }
            Request::Vote(request, incarnation) => {
                out.put_u8(VOTE);
                put_vote(&mut out, &request.vote);
                put_log_id(&mut out, request.last_log_id.as_ref());
                put_sender(&mut out, *incarnation);
            }
            Request::Fetch { vote, copy } => {
                out.put_u8(FETCH);
                put_vote(&mut out, vote);
                put_copy(&mut out, copy);
            }
            Request::Piece { copy, offset, has } => {
                out.put_u8(PIECE);
                out.put_u64_le(*copy);
                out.put_u64_le(*offset);
                out.put_slice(has.as_ref().map_or(&[], |hash| hash));
            }
            Request::Copy { with } => {
                out.put_u8(COPY);
                put_log_id(&mut out, with.as_ref());
            }
            Request::Admit { incarnation } => {
                out.put_u8(ADMIT);
                out.put_u64_le(incarnation.0);
            }
            Request::Version => out.put_u8(VERSION),
            Request::Change(change) => {
                out.put_u8(CHANGE);
                change.put(&mut out);
            }
            Request::Lead => out.put_u8(LEAD),
            Request::Room => out.put_u8(ROOM),
            Request::Digest { index } => {
                out.put_u8(DIGEST);
                out.put_u64_le(*index);
            }
            Request::Renew { index } => {
                out.put_u8(RENEW);
                out.put_u64_le(*index);
            }
            Request::Same => out.put_u8(SAME),
            Request::Canvass { last, incarnation } => {
                out.put_u8(CANVASS);
                put_log_id(&mut out, last.as_ref());
                put_sender(&mut out, *incarnation);
            }
            Request::Member { incarnation } => {
                out.put_u8(MEMBER);
                out.put_u64_le(incarnation.0);
            }
            Request::Compare => out.put_u8(COMPARE),
        }
        Bytes::from(out)
    }

    pub(crate) fn decode(mut from: Bytes) -> Result<Self, Malformed> {
        let sender = from.try_get_u64_le()?;
        let is_for_one = from.try_get_u8()? == 1;
        let incarnation = Incarnation(from.try_get_u64_le()?);
        let asked = match from.try_get_u8()? {
            APPEND => Request::Append(get_append(&mut from)?),
            VOTE => Request::Vote(
                VoteRequest::new(get_vote(&mut from)?, get_log_id(&mut from)?),
                get_sender(&mut from),
            ),
            FETCH => Request::Fetch {
                vote: get_vote(&mut from)?,
                copy: get_copy(&mut from)?,
            },
            PIECE => Request::Piece {
                copy: from.try_get_u64_le()?,
                offset: from.try_get_u64_le()?,
                has: from.first_chunk().copied(),
            },
            COPY => Request::Copy {
                with: get_log_id(&mut from).unwrap_or_default(),
            },
            ADMIT => Request::Admit {
                incarnation: Incarnation(from.try_get_u64_le()?),
            },
            VERSION => Request::Version,
            CHANGE => Request::Change(MemberChange::get(&mut from)?),
            LEAD => Request::Lead,
            ROOM => Request::Room,
            DIGEST => Request::Digest {
                index: from.try_get_u64_le()?,
            },
            RENEW => Request::Renew {
                index: from.try_get_u64_le()?,
            },
            SAME => Request::Same,
            CANVASS => Request::Canvass {
                last: get_log_id(&mut from)?,
                incarnation: get_sender(&mut from),
            },
            MEMBER => Request::Member {
                incarnation: Incarnation(from.try_get_u64_le()?),
            },
            COMPARE => Request::Compare,
            _ => return Err(Malformed),
        };
        Ok(Self {
            from: sender,
            to: is_for_one.then_some(incarnation),
            asked,
        })
    }
}

/// It comes last, where release a8cd51e ignores it.
fn put_sender(out: &mut Vec<u8>, incarnation: Option<Incarnation>) {
    if let Some(Incarnation(number)) = incarnation {
        out.put_u64_le(number);
    }
}

fn get_sender(from: &mut Bytes) -> Option<Incarnation> {
    from.try_get_u64_le().ok().map(Incarnation)
}

fn put_append(out: &mut Vec<u8>, request: &AppendEntriesRequest<RaftTypes>) {
    put_vote(out, &request.vote);
    put_log_id(out, request.prev_log_id.as_ref());
    put_log_id(out, request.leader_commit.as_ref());
    out.put_u32_le(length(request.entries.len()));
    for entry in &request.entries {
        let start = out.len();
        out.put_u32_le(0);
        put_entry(out, entry);
        let bytes = length(out.len() - start - 4);
        (&mut out[start..start + 4]).put_u32_le(bytes);
    }
}

fn get_append(from: &mut Bytes) -> Result<AppendEntriesRequest<RaftTypes>, Malformed> {
    let vote = get_vote(from)?;
    let prev_log_id = get_log_id(from)?;
    let leader_commit = get_log_id(from)?;
    let mut entries = Vec::new();
    for _ in 0..from.try_get_u32_le()? {
        entries.push(get_entry(get_bytes(from)?)?);
    }
    Ok(AppendEntriesRequest {
        vote,
        prev_log_id,
        entries,
        leader_commit,
    })
}

fn put_copy(out: &mut Vec<u8>, copy: &CopyInfo) {
    out.put_u64_le(copy.number);
    out.put_u64_le(copy.bytes);
    out.put_slice(&copy.hash);
}

fn get_copy(from: &mut Bytes) -> Result<CopyInfo, Malformed> {
    Ok(CopyInfo {
        number: from.try_get_u64_le()?,
        bytes: from.try_get_u64_le()?,
        hash: get_hash(from)?,
    })
}

fn get_hash(from: &mut Bytes) -> Result<[u8; 32], Malformed> {
    let mut hash = [0; 32];
    from.try_copy_to_slice(&mut hash)?;
    Ok(hash)
}

impl Response {
    pub(crate) fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        match self {
            Self::Append(response) => {
                out.put_u8(APPEND);
                match response {
                    AppendEntriesResponse::Success => out.put_u8(0),
                    AppendEntriesResponse::PartialSuccess(upto) => {
                        out.put_u8(1);
                        put_log_id(&mut out, upto.as_ref());
                    }
                    AppendEntriesResponse::Conflict => out.put_u8(2),
                    AppendEntriesResponse::HigherVote(vote) => {
                        out.put_u8(3);
                        put_vote(&mut out, vote);
                    }
                }
            }
            Self::Vote(response) => {
                out.put_u8(VOTE);
                put_vote(&mut out, &response.vote);
                out.put_u8(u8::from(response.vote_granted));
                put_log_id(&mut out, response.last_log_id.as_ref());
            }
            Self::Fetch(progress) => {
                out.put_u8(FETCH);
                match progress {
                    Progress::Under(bytes) => {
                        out.put_u8(0);
                        out.put_u64_le(*bytes);
                    }
                    Progress::Ended(vote) => {
                        out.put_u8(1);
                        put_vote(&mut out, vote);
                    }
                    Progress::Failed(detail) => {
                        out.put_u8(2);
                        put_bytes(&mut out, detail.as_bytes());
                    }
                }
            }
            Self::Version(version) => {
                out.put_u8(VERSION);
                out.put_u32_le(*version);
            }
            Self::Change(outcome) => {
                out.put_u8(CHANGE);
                outcome.put(&mut out);
            }
            Self::Piece(bytes) => {
                out.put_u8(PIECE);
                out.put_slice(bytes);
            }
            Self::Room(free_bytes) => {
                out.put_u8(ROOM);
                out.put_u64_le(*free_bytes);
            }
            Self::Copy(copy) => {
                out.put_u8(COPY);
                put_copy(&mut out, copy);
            }
            Self::Done(done) => {
                out.put_u8(LEAD);
                out.put_u8(u8::from(done.is_ok()));
                let detail = done.as_ref().err().map_or("", String::as_str);
                put_bytes(&mut out, detail.as_bytes());
            }
            Self::Digest(digest) => {
                out.put_u8(DIGEST);
                out.put_u8(u8::from(digest.is_some()));
                if let Some(Digest { index, hash }) = digest {
                    out.put_u64_le(*index);
                    out.put_slice(hash);
                }
            }
        }
        Bytes::from(out)
    }

    pub(crate) fn decode(mut from: Bytes) -> Result<Self, Malformed> {
        match from.try_get_u8()? {
            APPEND => Ok(Self::Append(match from.try_get_u8()? {
                0 => AppendEntriesResponse::Success,
                1 => AppendEntriesResponse::PartialSuccess(get_log_id(&mut from)?),
                2 => AppendEntriesResponse::Conflict,
                3 => AppendEntriesResponse::HigherVote(get_vote(&mut from)?),
                _ => return Err(Malformed),
            })),
            VOTE => Ok(Self::Vote(VoteResponse {
                vote: get_vote(&mut from)?,
                vote_granted: from.try_get_u8()? == 1,
                last_log_id: get_log_id(&mut from)?,
            })),
            FETCH => Ok(Self::Fetch(match from.try_get_u8()? {
                0 => Progress::Under(from.try_get_u64_le()?),
                1 => Progress::Ended(get_vote(&mut from)?),
                2 => Progress::Failed(get_text(&mut from)?),
                _ => return Err(Malformed),
            })),
            VERSION => Ok(Self::Version(from.try_get_u32_le()?)),
            CHANGE => Ok(Self::Change(ChangeOutcome::get(&mut from)?)),
            PIECE => Ok(Self::Piece(from)),
            ROOM => Ok(Self::Room(from.try_get_u64_le()?)),
            COPY => Ok(Self::Copy(get_copy(&mut from)?)),
            LEAD => {
                let is_done = from.try_get_u8()? == 1;
                let detail = get_text(&mut from)?;
                Ok(Self::Done(if is_done { Ok(()) } else { Err(detail) }))
            }
            DIGEST => Ok(Self::Digest(match from.try_get_u8()? {
                0 => None,
                _ => Some(Digest {
                    index: from.try_get_u64_le()?,
                    hash: get_hash(&mut from)?,
                }),
            })),
            _ => Err(Malformed),
        }
    }
}

/// Returns an append without entries, which serves as a heartbeat.
pub(crate) const fn heartbeat_request(vote: Vote) -> AppendEntriesRequest<RaftTypes> {
    AppendEntriesRequest {
        vote,
        prev_log_id: None::<LogId>,
        entries: Vec::new(),
        leader_commit: None,
    }
}
