//! Types of release a8cd51e that are now defined in another crate, used by their old paths.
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

/// Names every field of a struct, and requires the traits that it was released with.
macro_rules! fields {
    ($struct:ident { $($field:ident),* } $(, $trait:path)*) => {
        const _: fn(mvm_client::$struct) = |mvm_client::$struct { $($field),* }| {
            fn has_traits<T: Clone + std::fmt::Debug + PartialEq + serde::de::DeserializeOwned $(+ $trait)*>(_: T) {}
            has_traits(mvm_client::$struct { $($field),* });
        };
    };
}

fields! { BackupView { name, created_at_ms, bytes }, Eq, serde::Serialize }
fields! { BackupsView { node, backups }, Eq, serde::Serialize }
fields! { Changed { id, state }, Eq, serde::Serialize }
fields! { Chunk { number, stream, at_ms, text }, Eq, serde::Serialize }
fields! { Claimed { id, token, submitted_on, spec } }
fields! { Prospect { ready, lease_ms }, Copy, Eq }
fields! { RemoteWorker { worker, node, slots, busy, labels, kinds, silent_ms }, Eq, serde::Serialize }
fields! { Renewed { renewals, cancel, pause }, Copy, Eq }
fields! { ScheduleSet { name, revision, next_ms }, Eq, serde::Serialize }
fields! { Stats { counts, total }, Eq, serde::Serialize }
fields! { WorkerView { node, slots, busy, workflows, draining, labels, kinds }, Eq, serde::Serialize }
