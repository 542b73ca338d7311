//! Enums of release a8cd51e that are now defined in another crate, used by their old paths.
//!
//! `cargo semver-checks` does not follow such a re-export and reports it as missing, so this file checks them instead.

use clap::ValueEnum;
use mvm_ci::cli::{ConsistencyArg, ModelArg, WorkloadArg};
use mvm_lab::{
    PowerLoss,
    topology::{FaultKind, Promise, WorkloadKind},
};

/// Matches on an enum without a wildcard, and compares the name of each variant in a file or a flag.
macro_rules! check {
    ($name:expr, $enum:ident: $($variant:ident = $word:literal),*) => {
        for value in [$($enum::$variant),*] {
            let expected = match value { $($enum::$variant => $word),* };
            assert_eq!($name(value), expected);
        }
    };
}

fn in_files(value: impl serde::Serialize + serde::de::DeserializeOwned) -> serde_json::Value {
    serde_json::to_value(value).unwrap()
}

fn in_flags(value: impl ValueEnum) -> String {
    value.to_possible_value().unwrap().get_name().to_owned()
}

#[test]
fn moved_enums_keep_their_paths_variants_and_names() {
    check!(in_files, PowerLoss: Draw = "draw", Keep = "keep", Drop = "drop", Prefix = "prefix");
    check!(in_files, FaultKind: Partition = "partition", Pause = "pause", Power = "power", Clock = "clock", Crash = "crash");
    check!(in_files, WorkloadKind: Register = "register", Set = "set", Append = "append", Bank = "bank", Queue = "queue", Lock = "lock");
    check!(in_flags, WorkloadArg: Register = "register", Set = "set", Append = "append", Bank = "bank", Queue = "queue", Lock = "lock");
    check!(in_flags, ModelArg: Register = "register", Kv = "kv", Set = "set", Queue = "queue", Lock = "lock", Bank = "bank", Append = "append");
    check!(in_files, Promise: Linearizable = "linearizable", Serializable = "serializable", SnapshotIsolation = "snapshot-isolation", ReadCommitted = "read-committed");
    check!(in_flags, ConsistencyArg: Linearizable = "linearizable", Serializable = "serializable", SnapshotIsolation = "snapshot-isolation", ReadCommitted = "read-committed");
}
