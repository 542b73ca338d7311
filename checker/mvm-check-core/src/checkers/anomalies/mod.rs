//! What checkers find, as values. [`super::text`] puts them into words.

mod collection;
mod custom;
mod lock;
mod register;
mod stream;
mod sum;
mod transaction;

use serde::Serialize;

pub(super) use self::collection::*;
pub(super) use self::custom::*;
pub(super) use self::lock::*;
pub(super) use self::register::*;
pub(super) use self::stream::*;
pub(super) use self::sum::*;
pub(super) use self::transaction::*;
use crate::operations::{Operation, Source, Value};

/// Something that no correct system does, and the operations that show it.
#[derive(Clone, Debug)]
pub(super) struct Anomaly {
    pub(super) detail: Detail,
    /// Nil if there is only one object, or if the anomaly spans several.
    pub(super) key: Value,
    /// In the order in which they are shown. The detail refers to them by their places here.
    pub(super) operations: Vec<Witness>,
    /// Other operations on the same key at about the same time, for the picture.
    pub(super) context: Vec<Witness>,
}

/// An operation, and where it stands in its file.
#[derive(Clone, Debug)]
pub(super) struct Witness {
    pub(super) operation: Operation,
    pub(super) source: Source,
    /// Whether only a user's checker knows what it does, whatever its name is.
    pub(super) is_custom: bool,
}

/// The kind of an anomaly, with the facts that its operations do not state.
#[derive(Clone, Debug, Serialize)]
#[serde(untagged)]
pub(super) enum Detail {
    Register(RegisterAnomaly),
    Collection(CollectionAnomaly),
    Lock(LockAnomaly),
    Stream(StreamAnomaly),
    Sum(SumAnomaly),
    Transaction(TransactionAnomaly),
    Custom(CustomAnomaly),
}

impl From<CustomAnomaly> for Detail {
    fn from(anomaly: CustomAnomaly) -> Detail {
        Detail::Custom(anomaly)
    }
}

impl From<RegisterAnomaly> for Detail {
    fn from(anomaly: RegisterAnomaly) -> Detail {
        Detail::Register(anomaly)
    }
}

impl From<CollectionAnomaly> for Detail {
    fn from(anomaly: CollectionAnomaly) -> Detail {
        Detail::Collection(anomaly)
    }
}

impl From<LockAnomaly> for Detail {
    fn from(anomaly: LockAnomaly) -> Detail {
        Detail::Lock(anomaly)
    }
}

impl From<StreamAnomaly> for Detail {
    fn from(anomaly: StreamAnomaly) -> Detail {
        Detail::Stream(anomaly)
    }
}

impl From<SumAnomaly> for Detail {
    fn from(anomaly: SumAnomaly) -> Detail {
        Detail::Sum(anomaly)
    }
}

impl From<TransactionAnomaly> for Detail {
    fn from(anomaly: TransactionAnomaly) -> Detail {
        Detail::Transaction(anomaly)
    }
}
