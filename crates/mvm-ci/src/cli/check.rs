//! Words of `mvm-ci check`.

use std::{path::PathBuf, time::Duration};

use clap::{Args, ValueEnum};

use crate::exit_codes::CHECK_EXIT_CODES;

/// Flags of `mvm-ci check`.
#[derive(Debug, Args)]
#[command(after_help = super::codes(CHECK_EXIT_CODES))]
pub struct CheckArgs {
    /// The history: JSON lines, Jepsen's EDN or its log, also compressed by gzip; - for standard input
    pub history: PathBuf,
    /// The model to check the history against
    #[arg(long)]
    pub model: ModelArg,
    /// What the system promises; append and set take every level, bank all but read-committed, the others only linearizable
    #[arg(long, default_value = "linearizable", value_name = "PROMISE")]
    pub consistency: ConsistencyArg,
    /// Lets a queue deliver an element more than once
    #[arg(long)]
    pub at_least_once: bool,
    /// Allows negative balances
    #[arg(long)]
    pub allow_negative: bool,
    /// How long the check may take; then the verdict is unknown
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = super::lifetime)]
    pub limit: Duration,
    /// Writes the verdict to standard output as JSON
    #[arg(long)]
    pub json: bool,
}

/// What a system can be.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum ModelArg {
    /// Registers: read, write, cas
    Register,
    /// Texts by key: get, put, append
    Kv,
    /// A set: add, read
    Set,
    /// A queue: enqueue, dequeue, drain
    Queue,
    /// Locks: acquire, release
    Lock,
    /// Accounts: transfer, read
    Bank,
    /// Transactions on lists: txn
    Append,
}

/// What a system can promise.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum ConsistencyArg {
    /// One order in real time; for transactions, strict serializability
    #[value(alias = "strict-serializable")]
    Linearizable,
    /// One order
    Serializable,
    /// Reads from a snapshot
    SnapshotIsolation,
    /// Reads of committed data
    ReadCommitted,
}
