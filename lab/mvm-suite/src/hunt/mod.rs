//! The results of hunts: episodes add up to a [`HuntResult`], which a shard saves and a merge adds
//! up. The command line runs the episodes, and prints.

mod episode;
mod evidence;
pub mod explain;
mod merge;
mod result;
mod shard;

pub use self::{
    episode::Episode,
    evidence::HuntScope,
    merge::{Shards, Sum},
    result::HuntResult,
    shard::{Hashes, Position, SHARDS_MAX, ShardRecord, TestRecord},
};
