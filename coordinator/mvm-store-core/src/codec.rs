//! The binary format of votes, log ids and memberships, on disk and in messages. Integers are
//! fixed-width and little-endian.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bytes::{Buf as _, BufMut as _, Bytes, TryGetError};

use crate::{
    record::{Address, Listing, Record, Stage, VERSION},
    types::{Incarnation, LogId, Membership, StoredMembership, Vote, log_id, record_of, seats},
};

/// Begins a membership that has a record. Older releases read it as the number of voter sets, and
/// reject the membership as truncated.
const RECORD_MARK: [u8; 4] = [0xff; 4];

/// The input is truncated or not in this format.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[error("the data is not in this version's format")]
pub(crate) struct Malformed;

impl From<TryGetError> for Malformed {
    fn from(_too_short: TryGetError) -> Self {
        Self
    }
}

/// Converts a length for encoding. No value in this crate is large enough to saturate it.
pub(crate) fn length(bytes: usize) -> u32 {
    u32::try_from(bytes).unwrap_or(u32::MAX)
}

pub(crate) fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    out.put_u32_le(length(bytes.len()));
    out.put_slice(bytes);
}

pub(crate) fn get_bytes(from: &mut Bytes) -> Result<Bytes, Malformed> {
    let length = from.try_get_u32_le()? as usize;
    if from.len() >= length {
        Ok(from.split_to(length))
    } else {
        Err(Malformed)
    }
}

pub(crate) fn get_text(from: &mut Bytes) -> Result<String, Malformed> {
    String::from_utf8(get_bytes(from)?.into()).map_err(|_| Malformed)
}

pub(crate) fn put_vote(out: &mut Vec<u8>, vote: &Vote) {
    out.put_u64_le(vote.leader_id.term);
    out.put_u64_le(vote.leader_id.node_id);
    out.put_u8(u8::from(vote.committed));
}

pub(crate) fn get_vote(from: &mut Bytes) -> Result<Vote, Malformed> {
    let vote = Vote::new(from.try_get_u64_le()?, from.try_get_u64_le()?);
    let committed = match from.try_get_u8()? {
        0 => false,
        1 => true,
        _ => return Err(Malformed),
    };
    Ok(Vote { committed, ..vote })
}

pub(crate) fn put_log_id(out: &mut Vec<u8>, id: Option<&LogId>) {
    out.put_u8(u8::from(id.is_some()));
    if let Some(id) = id {
        out.put_u64_le(id.leader_id.term);
        out.put_u64_le(id.leader_id.node_id);
        out.put_u64_le(id.index);
    }
}

pub(crate) fn get_log_id(from: &mut Bytes) -> Result<Option<LogId>, Malformed> {
    match from.try_get_u8()? {
        0 => Ok(None),
        1 => {
            let (term, leader) = (from.try_get_u64_le()?, from.try_get_u64_le()?);
            Ok(Some(log_id(term, leader, from.try_get_u64_le()?)))
        }
        _ => Err(Malformed),
    }
}

pub(crate) fn put_membership(out: &mut Vec<u8>, membership: &Membership) {
    let record = record_of(membership);
    if record.revision > 0 {
        out.put_slice(&RECORD_MARK);
        put_record(out, &record);
    }
    let configs = membership.get_joint_config();
    out.put_u32_le(length(configs.len()));
    for voters in configs {
        out.put_u32_le(length(voters.len()));
        voters.iter().for_each(|voter| out.put_u64_le(*voter));
    }
    out.put_u32_le(length(membership.nodes().count()));
    for (node, seat) in membership.nodes() {
        out.put_u64_le(*node);
        out.put_u64_le(seat.incarnation.0);
    }
}

pub(crate) fn get_membership(from: &mut Bytes) -> Result<Membership, Malformed> {
    let mut record = Record::default();
    if from.starts_with(&RECORD_MARK) {
        from.advance(RECORD_MARK.len());
        record = get_record(from)?;
    }
    let mut configs = Vec::new();
    for _ in 0..from.try_get_u32_le()? {
        let mut voters = BTreeSet::new();
        for _ in 0..from.try_get_u32_le()? {
            voters.insert(from.try_get_u64_le()?);
        }
        configs.push(voters);
    }
    let mut nodes = BTreeMap::new();
    for _ in 0..from.try_get_u32_le()? {
        nodes.insert(from.try_get_u64_le()?, Incarnation(from.try_get_u64_le()?));
    }
    Membership::new(configs, seats(nodes, &Arc::new(record))).map_err(|_unknown_voter| Malformed)
}

fn put_record(out: &mut Vec<u8>, record: &Record) {
    out.put_u32_le(record.version);
    out.put_u64_le(record.revision);
    out.put_u32_le(length(record.listings.len()));
    for (node, listing) in &record.listings {
        out.put_u64_le(*node);
        put_address(out, &listing.address);
        out.put_u8(match listing.stage {
            Stage::Joining => 0,
            Stage::Member => 1,
            Stage::Leaving => 2,
            Stage::Removed => 3,
        });
        out.put_u8(u8::from(listing.is_pinned));
    }
}

fn get_record(from: &mut Bytes) -> Result<Record, Malformed> {
    let (version, revision) = (from.try_get_u32_le()?, from.try_get_u64_le()?);
    if version > VERSION {
        return Err(Malformed);
    }
    let mut listings = BTreeMap::new();
    for _ in 0..from.try_get_u32_le()? {
        let node = from.try_get_u64_le()?;
        let listing = Listing {
            address: get_address(from)?,
            stage: match from.try_get_u8()? {
                0 => Stage::Joining,
                1 => Stage::Member,
                2 => Stage::Leaving,
                3 => Stage::Removed,
                _ => return Err(Malformed),
            },
            is_pinned: from.try_get_u8()? == 1,
        };
        listings.insert(node, listing);
    }
    Ok(Record {
        revision,
        version,
        listings,
    })
}

pub(crate) fn put_address(out: &mut Vec<u8>, address: &Address) {
    put_bytes(out, address.host.as_bytes());
    out.put_u16_le(address.http_port);
    out.put_u16_le(address.raft_port);
}

pub(crate) fn get_address(from: &mut Bytes) -> Result<Address, Malformed> {
    Ok(Address {
        host: get_text(from)?,
        http_port: from.try_get_u16_le()?,
        raft_port: from.try_get_u16_le()?,
    })
}

pub(crate) fn put_stored_membership(out: &mut Vec<u8>, stored: &StoredMembership) {
    put_log_id(out, stored.log_id().as_ref());
    put_membership(out, stored.membership());
}

pub(crate) fn get_stored_membership(from: &mut Bytes) -> Result<StoredMembership, Malformed> {
    Ok(StoredMembership::new(
        get_log_id(from)?,
        get_membership(from)?,
    ))
}
