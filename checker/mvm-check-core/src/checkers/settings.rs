//! The question that is asked of a history: a model, a consistency level, and what else the system guarantees.

use std::fmt;

use serde::Serialize;

use super::custom::CustomChecker;
use crate::operations::Value;

/// What is checked.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Settings {
    /// The data model.
    pub model: DataModel,
    /// The consistency level; one of [`DataModel::levels`].
    pub level: Level,
    /// The first value of each register, string or counter, or the first balances of a bank; `None` if it is not known.
    pub initial: Option<Value>,
    /// The sum of a bank's balances; `None` if it is not known.
    pub total: Option<Value>,
    /// Whether a queue or a stream may deliver an element more than once, and a read of a set may
    /// have one twice.
    pub at_least_once: bool,
    /// Whether a balance may be negative.
    pub may_be_negative: bool,
    /// Whether transactions on registers may read values that were written outside the history.
    pub may_read_unwritten: bool,
    /// Whether a read of a register that returns null means that the value is not known.
    pub ignores_null_reads: bool,
    /// The names of operations that the model does not know, and that do not change the state.
    pub skipped: Vec<String>,
    /// Whether the history is complete. Until then, a missing element may still appear; all else that is found stays true.
    pub has_ended: bool,
    /// Whether a queue or a stream is valid only if Jepsen's checker would accept it too.
    pub(super) follows_jepsen: bool,
    /// The checker of [`DataModel::Custom`].
    pub(super) custom: Option<CustomChecker>,
}

impl Settings {
    /// The strongest guarantees of a model.
    pub const fn new(model: DataModel) -> Settings {
        Settings {
            model,
            level: Level::Linearizable,
            initial: None,
            total: None,
            at_least_once: false,
            may_be_negative: false,
            may_read_unwritten: false,
            ignores_null_reads: false,
            skipped: Vec::new(),
            has_ended: true,
            follows_jepsen: false,
            custom: None,
        }
    }
}

/// Defines an enum with the name that flags, JSON and messages use for each variant.
macro_rules! named {
    ($(#[$doc:meta])* $enum:ident { $($(#[$help:meta])* $variant:ident = $name:literal,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize)]
        #[cfg_attr(feature = "clap", derive(clap::ValueEnum))]
        #[non_exhaustive]
        pub enum $enum {
            $(
                $(#[$help])*
                #[serde(rename = $name)]
                #[cfg_attr(feature = "clap", value(name = $name))]
                $variant,
            )*
        }

        impl $enum {
            pub(super) const ALL: &'static [$enum] = &[$($enum::$variant,)*];
            pub(super) const NAMES: &'static [&'static str] = &[$($name,)*];
        }

        impl fmt::Display for $enum {
            fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                formatter.pad(match self { $($enum::$variant => $name,)* })
            }
        }
    };
}

named! {
    /// The data model of a system.
    DataModel {
        /// Registers with read, write and cas
        Register = "register",
        /// Strings by key with get, put and append
        Kv = "kv",
        /// Transactions that append to lists and read them
        Append = "append",
        /// Transactions that write and read registers
        RwRegister = "rw-register",
        /// A set with add and read
        Set = "set",
        /// A queue with enqueue, dequeue and drain, in any order
        Queue = "queue",
        /// A queue that keeps the order of its elements
        FifoQueue = "fifo-queue",
        /// Leases with acquire and release, and optional fencing tokens
        Lock = "lock",
        /// Locks that are held until they are released
        Mutex = "mutex",
        /// Accounts with transfer and read
        Bank = "bank",
        /// A counter with add and read
        Counter = "counter",
        /// A generator of ids that never repeat
        UniqueIds = "unique-ids",
        /// Ordered streams with send and poll: logs, watches and change feeds
        Stream = "stream",
        /// A generator of integers that only increase: timestamp oracles and sequencers
        IncreasingIds = "increasing-ids",
        /// Your own operations, from a model in Python
        #[cfg_attr(feature = "clap", value(hide = true))]
        Custom = "custom",
    }
}

/// All models.
pub const MODELS: &[DataModel] = DataModel::ALL;
/// Their names.
pub const MODEL_NAMES: &[&str] = DataModel::NAMES;

named! {
    /// A consistency level. No level is stronger than one that comes before it.
    Level {
        /// One order of all operations that respects real time; also strict-serializable
        Linearizable = "linearizable",
        /// One order of all operations that respects the order of each process
        Sequential = "sequential",
        /// One order of all transactions that respects the order of each process
        StrongSessionSerializable = "strong-session-serializable",
        /// One order of all transactions
        Serializable = "serializable",
        /// Snapshots that include all transactions that have ended
        StrongSnapshotIsolation = "strong-snapshot-isolation",
        /// Snapshots that include the earlier transactions of the process
        StrongSessionSnapshotIsolation = "strong-session-snapshot-isolation",
        /// Each transaction reads from a snapshot
        SnapshotIsolation = "snapshot-isolation",
        /// Adya's PL-2.99; without predicates, the same as serializable
        RepeatableRead = "repeatable-read",
        /// Read committed, in the order of each process
        StrongSessionReadCommitted = "strong-session-read-committed",
        /// Transactions read only committed data
        ReadCommitted = "read-committed",
        /// The writes of transactions do not interleave
        ReadUncommitted = "read-uncommitted",
        /// Reads may be stale, except the final ones
        Eventual = "eventual",
    }
}

impl DataModel {
    /// The levels that a history of this model can be checked for.
    pub const fn levels(self) -> &'static [Level] {
        match self {
            DataModel::Register | DataModel::Kv | DataModel::Stream | DataModel::IncreasingIds => {
                &[Level::Linearizable, Level::Sequential]
            }
            DataModel::Append | DataModel::RwRegister => &[
                Level::Linearizable,
                Level::StrongSessionSerializable,
                Level::Serializable,
                Level::StrongSnapshotIsolation,
                Level::StrongSessionSnapshotIsolation,
                Level::SnapshotIsolation,
                Level::RepeatableRead,
                Level::StrongSessionReadCommitted,
                Level::ReadCommitted,
                Level::ReadUncommitted,
            ],
            // For a set, all but the first mean the same.
            DataModel::Set => &[
                Level::Linearizable,
                Level::Serializable,
                Level::SnapshotIsolation,
                Level::ReadCommitted,
                Level::Eventual,
            ],
            DataModel::Bank => &[
                Level::Linearizable,
                Level::Serializable,
                Level::SnapshotIsolation,
            ],
            DataModel::Counter => &[Level::Linearizable, Level::Eventual],
            DataModel::Queue
            | DataModel::FifoQueue
            | DataModel::Lock
            | DataModel::Mutex
            | DataModel::UniqueIds
            | DataModel::Custom => &[Level::Linearizable],
        }
    }
}
