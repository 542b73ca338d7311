//! The parts of etcd's requests and responses, which are the same in releases 3.4 to 3.6.

use super::protobuf::{Message, bytes, integer};
use crate::clients::ClientError;

pub(super) const STATUS: &str = "Maintenance/Status";

/// Field numbers of etcd's `rpc.proto` and `kv.proto`.
pub(super) mod field {
    pub(crate) const KEY: u64 = 1;
    pub(crate) const RANGE_END: u64 = 2;
    pub(crate) const HEADER: u64 = 1;
    pub(crate) const HEADER_MEMBER: u64 = 2;
    pub(crate) const HEADER_REVISION: u64 = 3;
    pub(crate) const PAIR_MOD_REVISION: u64 = 3;
    pub(crate) const PAIR_VALUE: u64 = 5;
    pub(crate) const RANGE_REVISION: u64 = 4;
    pub(crate) const RANGE_SERIALIZABLE: u64 = 7;
    pub(crate) const RANGE_COUNT_ONLY: u64 = 9;
    pub(crate) const RANGE_PAIRS: u64 = 2;
    pub(crate) const RANGE_COUNT: u64 = 4;
    pub(crate) const PUT_VALUE: u64 = 2;
    pub(crate) const PUT_LEASE: u64 = 3;
    pub(crate) const DELETE_COUNT: u64 = 2;
    pub(crate) const COMPARE_TARGET: u64 = 2;
    pub(crate) const COMPARE_KEY: u64 = 3;
    pub(crate) const COMPARE_CREATED: u64 = 5;
    pub(crate) const COMPARE_MODIFIED: u64 = 6;
    pub(crate) const COMPARE_VALUE: u64 = 7;
    pub(crate) const TXN_COMPARE: u64 = 1;
    pub(crate) const TXN_SUCCESS: u64 = 2;
    pub(crate) const TXN_FAILURE: u64 = 3;
    pub(crate) const TXN_SUCCEEDED: u64 = 2;
    pub(crate) const TXN_RESPONSES: u64 = 3;
    pub(crate) const OPERATION_RANGE: u64 = 1;
    pub(crate) const OPERATION_PUT: u64 = 2;
    pub(crate) const OPERATION_DELETE: u64 = 3;
    pub(crate) const LEASE_SECONDS: u64 = 1;
    pub(crate) const LEASE_ID: u64 = 2;
    pub(crate) const STATUS_LEADER: u64 = 4;
    pub(crate) const STATUS_TERM: u64 = 6;
    pub(crate) const LOGIN_NAME: u64 = 1;
    pub(crate) const LOGIN_PASSWORD: u64 = 2;
    pub(crate) const LOGIN_TOKEN: u64 = 2;
    pub(crate) const COMPACT_REVISION: u64 = 1;
    pub(crate) const COMPACT_PHYSICAL: u64 = 2;
    pub(crate) const MEMBER_ID: u64 = 1;
    pub(crate) const MEMBER_PEER_URLS: u64 = 3;
    pub(crate) const MEMBER_IS_LEARNER: u64 = 5;
    pub(crate) const LIST_MEMBERS: u64 = 2;
    pub(crate) const ADD_PEER_URLS: u64 = 1;
    pub(crate) const ADD_IS_LEARNER: u64 = 2;
    pub(crate) const ADD_MEMBERS: u64 = 3;
    pub(crate) const REQUEST_CREATE: u64 = 1;
    pub(crate) const REQUEST_PROGRESS: u64 = 3;
    pub(crate) const CREATE_START_REVISION: u64 = 3;
    pub(crate) const CREATE_PROGRESS_NOTIFY: u64 = 4;
    pub(crate) const WATCH_CREATED: u64 = 3;
    pub(crate) const WATCH_CANCELED: u64 = 4;
    pub(crate) const WATCH_COMPACT_REVISION: u64 = 5;
    pub(crate) const WATCH_CANCEL_REASON: u64 = 6;
    pub(crate) const WATCH_EVENTS: u64 = 11;
    pub(crate) const EVENT_IS_DELETE: u64 = 1;
    pub(crate) const EVENT_PAIR: u64 = 2;
}

/// Selects a key for a read or a deletion.
pub(super) fn one(key: &str) -> Vec<u8> {
    bytes(field::KEY, key)
}

/// Selects the keys that begin with `name/`. The character after the slash is `0`.
pub(super) fn below(name: &str) -> Vec<u8> {
    let end = bytes(field::RANGE_END, format!("{name}0"));
    [one(&format!("{name}/")), end].concat()
}

/// A read that asks no other server.
pub(super) fn local(keys: Vec<u8>) -> Vec<u8> {
    [keys, integer(field::RANGE_SERIALIZABLE, 1)].concat()
}

pub(super) fn put(key: &str, value: impl ToString) -> Vec<u8> {
    [one(key), bytes(field::PUT_VALUE, value.to_string())].concat()
}

/// An operation that a transaction applies if all its conditions hold.
pub(super) fn then(operation: u64, request: Vec<u8>) -> Vec<u8> {
    bytes(field::TXN_SUCCESS, bytes(operation, request))
}

pub(super) fn then_put(key: &str, value: impl ToString) -> Vec<u8> {
    then(field::OPERATION_PUT, put(key, value))
}

/// A condition of a transaction. Both revisions of a missing key are 0.
pub(super) enum Condition {
    Created(u64),
    Modified(u64),
    Value(String),
}

impl Condition {
    pub(super) fn on(self, key: &str) -> Vec<u8> {
        let (target, operand) = match self {
            Condition::Created(revision) => (1, integer(field::COMPARE_CREATED, revision)),
            Condition::Modified(revision) => (2, integer(field::COMPARE_MODIFIED, revision)),
            Condition::Value(value) => (3, bytes(field::COMPARE_VALUE, value)),
        };
        let target = integer(field::COMPARE_TARGET, target);
        let compare = [target, bytes(field::COMPARE_KEY, key), operand];
        bytes(field::TXN_COMPARE, compare.concat())
    }
}

pub(super) fn revision(response: &Message) -> Result<u64, ClientError> {
    let header = response.message(field::HEADER)?;
    Ok(header.integer(field::HEADER_REVISION))
}
