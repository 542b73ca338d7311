//! How hiqlite 0.15 wrote its entries: bincode with fixed numbers, the variants of each type counted in their order.

use std::{borrow::Cow, collections::BTreeSet};

use bytes::{Buf as _, Bytes};
use mvm_queue_core::sql::{Statement, Value};

use crate::{
    codec::Malformed,
    database::Position,
    raft_types::{Entry, Payload},
    types::{LogId, Membership, StoredMembership, Vote, log_id},
    write::Work,
};

/// Bytes of that kind.
pub(super) struct HiqliteBytes(pub(super) Bytes);

impl HiqliteBytes {
    fn number(&mut self) -> Result<u64, Malformed> {
        Ok(self.0.try_get_u64_le()?)
    }

    fn variant(&mut self) -> Result<u32, Malformed> {
        Ok(self.0.try_get_u32_le()?)
    }

    fn is_some(&mut self) -> Result<bool, Malformed> {
        match self.0.try_get_u8()? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(Malformed),
        }
    }

    fn bytes(&mut self) -> Result<Bytes, Malformed> {
        let length = usize::try_from(self.number()?).map_err(|_| Malformed)?;
        match self.0.len() >= length {
            true => Ok(self.0.split_to(length)),
            false => Err(Malformed),
        }
    }

    fn text(&mut self) -> Result<String, Malformed> {
        String::from_utf8(self.bytes()?.into()).map_err(|_| Malformed)
    }

    pub(super) fn log_id(&mut self) -> Result<LogId, Malformed> {
        Ok(log_id(self.number()?, self.number()?, self.number()?))
    }

    pub(super) fn vote(&mut self) -> Result<Vote, Malformed> {
        let vote = Vote::new(self.number()?, self.number()?);
        let committed = self.is_some()?;
        Ok(Vote { committed, ..vote })
    }

    fn maybe_log_id(&mut self) -> Result<Option<LogId>, Malformed> {
        match self.is_some()? {
            true => self.log_id().map(Some),
            false => Ok(None),
        }
    }

    fn membership(&mut self) -> Result<Membership, Malformed> {
        let mut configs = Vec::new();
        for _ in 0..self.number()? {
            let mut voters = BTreeSet::new();
            for _ in 0..self.number()? {
                voters.insert(self.number()?);
            }
            configs.push(voters);
        }
        let mut nodes = Vec::new();
        for _ in 0..self.number()? {
            let node = self.number()?;
            let _same = self.number()?;
            // Where they are is configured.
            let _addresses = (self.bytes()?, self.bytes()?);
            nodes.push(node);
        }
        Ok(Membership::new_with_defaults(configs, nodes))
    }

    /// What the database noted of itself.
    pub(super) fn position(&mut self) -> Result<Position, Malformed> {
        Ok(Position {
            applied: self.maybe_log_id()?,
            membership: StoredMembership::new(self.maybe_log_id()?, self.membership()?),
            log_from: 0,
        })
    }

    pub(super) fn entry(mut self) -> Result<Entry, Malformed> {
        let log_id = self.log_id()?;
        let payload = match self.variant()? {
            0 => Payload::Blank,
            1 => self.change()?,
            2 => Payload::Membership(self.membership()?),
            _ => return Err(Malformed),
        };
        Ok(Entry { log_id, payload })
    }

    fn change(&mut self) -> Result<Payload, Malformed> {
        let statements = match self.variant()? {
            0 | 1 => vec![self.statement()?],
            2 => {
                let mut statements = Vec::new();
                for _ in 0..self.number()? {
                    statements.push(self.statement()?);
                }
                statements
            }
            // A backup and a measurement of time, which change nothing.
            5 | 6 => return Ok(Payload::Blank),
            // No node wrote the others.
            _ => return Err(Malformed),
        };
        let work = Work::Write {
            question: 0,
            statements,
        };
        Ok(Payload::Normal(work.encode()))
    }

    fn statement(&mut self) -> Result<Statement, Malformed> {
        let sql = Cow::Owned(self.text()?);
        let mut parameters = Vec::new();
        for _ in 0..self.number()? {
            parameters.push(match self.variant()? {
                0 => Value::Null,
                1 => Value::Integer(self.0.try_get_i64_le()?),
                3 => Value::Text(self.text()?),
                4 => Value::Blob(self.bytes()?.into()),
                _ => return Err(Malformed),
            });
        }
        Ok(Statement { sql, parameters })
    }
}
