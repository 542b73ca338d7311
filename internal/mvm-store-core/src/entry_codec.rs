//! The binary format of log entries, on disk and in messages.

use bytes::{Buf as _, BufMut as _, Bytes};

use crate::{
    codec::{Malformed, get_log_id, get_membership, put_log_id, put_membership},
    raft_types::{Entry, Payload},
    types::Data,
};

const BLANK: u8 = 0;
const NORMAL: u8 = 1;
const MEMBERSHIP: u8 = 2;

/// An entry takes the rest of what it is read from.
pub(crate) fn put_entry(out: &mut Vec<u8>, entry: &Entry) {
    put_log_id(out, Some(&entry.log_id));
    match &entry.payload {
        Payload::Blank => out.put_u8(BLANK),
        Payload::Normal(Data(data)) => {
            out.put_u8(NORMAL);
            out.put_slice(data);
        }
        Payload::Membership(membership) => {
            out.put_u8(MEMBERSHIP);
            put_membership(out, membership);
        }
    }
}

pub(crate) fn get_entry(mut from: Bytes) -> Result<Entry, Malformed> {
    let log_id = get_log_id(&mut from)?.ok_or(Malformed)?;
    let payload = match from.try_get_u8()? {
        BLANK => Payload::Blank,
        NORMAL => Payload::Normal(Data(from)),
        MEMBERSHIP => Payload::Membership(get_membership(&mut from)?),
        _ => return Err(Malformed),
    };
    Ok(Entry { log_id, payload })
}

/// What an entry takes when written, about.
pub(crate) fn entry_bytes(entry: &Entry) -> usize {
    const REST: usize = 64;
    const MEMBERSHIP_BYTES: usize = 4096;
    match &entry.payload {
        Payload::Blank => REST,
        Payload::Membership(_) => MEMBERSHIP_BYTES,
        Payload::Normal(Data(data)) => REST + data.len(),
    }
}
