//! The models and consistency levels that a history is checked against, with the names that flags,
//! topology files and messages use.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::operations::Function;

/// The data model of a system.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "clap", derive(clap::ValueEnum))]
pub enum Model {
    /// Registers with read, write and cas; nil at first
    Register,
    /// Strings by key with get, put and append; empty at first
    Kv,
    /// A set with add and read
    Set,
    /// A queue with enqueue, dequeue and drain
    Queue,
    /// Locks with acquire and release, and optional fencing tokens
    Lock,
    /// Accounts with transfer and read
    Bank,
    /// Transactions (txn) that append to lists and read them
    Append,
}

impl Model {
    /// The weakest level that a history of this model can be checked for.
    pub const fn weakest(self) -> Consistency {
        match self {
            Model::Append | Model::Set => Consistency::ReadCommitted,
            Model::Bank => Consistency::SnapshotIsolation,
            Model::Register | Model::Kv | Model::Queue | Model::Lock => {
                Consistency::StrictSerializable
            }
        }
    }

    pub(super) const fn functions(self) -> &'static [Function] {
        match self {
            Model::Register => &[Function::Read, Function::Write, Function::Cas],
            Model::Kv => &[Function::Get, Function::Put, Function::Append],
            Model::Set => &[Function::Add, Function::Read],
            Model::Queue => &[Function::Enqueue, Function::Dequeue, Function::Drain],
            Model::Lock => &[Function::Acquire, Function::Release],
            Model::Bank => &[Function::Transfer, Function::Read],
            Model::Append => &[Function::Txn],
        }
    }
}

impl fmt::Display for Model {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(match self {
            Model::Register => "register",
            Model::Kv => "kv",
            Model::Set => "set",
            Model::Queue => "queue",
            Model::Lock => "lock",
            Model::Bank => "bank",
            Model::Append => "append",
        })
    }
}

// Every model but `Kv`, which only recorded histories have.
/// The workload that clients run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "clap", derive(clap::ValueEnum))]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum WorkloadKind {
    /// Values by key: read, write, compare-and-set.
    Register,
    /// Sets to which elements are added.
    Set,
    /// Lists by key, in transactions that append and read.
    Append,
    /// Accounts between which money moves.
    Bank,
    /// A queue whose elements come out once.
    Queue,
    /// Locks that one client holds at a time.
    Lock,
}

impl From<WorkloadKind> for Model {
    fn from(kind: WorkloadKind) -> Model {
        match kind {
            WorkloadKind::Register => Model::Register,
            WorkloadKind::Set => Model::Set,
            WorkloadKind::Append => Model::Append,
            WorkloadKind::Bank => Model::Bank,
            WorkloadKind::Queue => Model::Queue,
            WorkloadKind::Lock => Model::Lock,
        }
    }
}

impl fmt::Display for WorkloadKind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        Model::from(*self).fmt(formatter)
    }
}

/// Another name of [`ConsistencyLevel::Linearizable`].
#[cfg(any(feature = "clap", feature = "schemars"))]
const STRICT_SERIALIZABLE: &str = "strict-serializable";

/// The consistency level that a system guarantees, from the strongest to the weakest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "clap", derive(clap::ValueEnum))]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema), schemars(transform = add_alias))]
#[serde(rename_all = "kebab-case")]
pub enum ConsistencyLevel {
    /// One order of all operations that respects real time; also strict-serializable.
    #[default]
    #[serde(alias = "strict-serializable")]
    #[cfg_attr(feature = "clap", value(alias = STRICT_SERIALIZABLE))]
    Linearizable,
    /// One order of all transactions.
    Serializable,
    /// Each transaction reads from a snapshot.
    SnapshotIsolation,
    /// Transactions read only committed data.
    ReadCommitted,
}

impl fmt::Display for ConsistencyLevel {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(match self {
            ConsistencyLevel::Linearizable => "linearizable",
            ConsistencyLevel::Serializable => "serializable",
            ConsistencyLevel::SnapshotIsolation => "snapshot-isolation",
            ConsistencyLevel::ReadCommitted => "read-committed",
        })
    }
}

/// Schemas leave out serde's aliases, and an editor would mark this one as a mistake.
#[cfg(feature = "schemars")]
fn add_alias(schema: &mut schemars::Schema) {
    if let Some(serde_json::Value::Array(names)) = schema.get_mut("oneOf") {
        let description = format!("The same as {}.", ConsistencyLevel::Linearizable);
        let alias = serde_json::json!({ "description": description, "type": "string", "const": STRICT_SERIALIZABLE });
        names.insert(1, alias);
    }
}

/// A [`ConsistencyLevel`] as the checkers take it: ordered from the strongest to the weakest, and
/// with the name that transactions have for the strongest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Consistency {
    /// One order of all operations explains what was seen, and keeps to real time. For single
    /// objects: linearizable.
    StrictSerializable,
    /// One order of all transactions explains what was seen.
    Serializable,
    /// Each transaction reads from a snapshot, and none overwrites what it did not see.
    SnapshotIsolation,
    /// Transactions read only what was committed.
    ReadCommitted,
}

impl From<ConsistencyLevel> for Consistency {
    fn from(level: ConsistencyLevel) -> Consistency {
        match level {
            ConsistencyLevel::Linearizable => Consistency::StrictSerializable,
            ConsistencyLevel::Serializable => Consistency::Serializable,
            ConsistencyLevel::SnapshotIsolation => Consistency::SnapshotIsolation,
            ConsistencyLevel::ReadCommitted => Consistency::ReadCommitted,
        }
    }
}
