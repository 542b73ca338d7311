//! Flags of `mvm-ci cluster`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use mvm_node_core::config::Member;

use super::node::NodeArgs;
use crate::exit_codes::NODE_EXIT_CODES;

/// Arguments of `mvm-ci cluster`.
#[derive(Debug, Args)]
#[command(after_help = super::codes(NODE_EXIT_CODES))]
pub struct ClusterArgs {
    /// Connection settings.
    #[command(flatten)]
    pub node: NodeArgs,
    /// The subcommand to run.
    #[command(subcommand)]
    pub command: ClusterCommand,
}

/// Subcommands of `mvm-ci cluster`.
#[derive(Debug, Subcommand)]
pub enum ClusterCommand {
    /// Shows each node's readiness and replication lag, the leader, and the workers
    Status,
    /// Stops a node from taking jobs; its running jobs finish
    Drain(DrainArgs),
    /// Lets a node take jobs again
    Resume(OneNodeArgs),
    /// Stops giving jobs to a remote worker, even after restarts; its running jobs finish
    DrainWorker {
        /// Worker name, as in `cluster status`
        name: String,
        /// Waits until the worker holds no jobs
        #[arg(long)]
        wait: bool,
    },
    /// Gives jobs to a drained worker again
    ResumeWorker {
        /// Worker name, as in `cluster status`
        name: String,
    },
    /// Adds a node, and waits until it votes
    Add(MemberArgs),
    /// Removes a node, whether it runs or not
    Remove(OneNodeArgs),
    /// Gives the ID of a stopped node to a new host, and waits until it votes
    Replace(MemberArgs),
    /// Makes another node the leader
    TransferLeadership {
        /// Node ID [default: a follower that is up to date]
        #[arg(value_name = "NODE")]
        node: Option<u64>,
    },
    /// Backs up the queue
    #[command(subcommand)]
    Backup(BackupCommand),
    /// Prints the ticket with which clients and workers reach the nodes peer to peer
    Ticket,
}

/// Names a node and its address.
#[derive(Debug, Args)]
pub struct MemberArgs {
    /// Node ID and host, as in `serve --members`; with other ports, ID=HOST:HTTP:RAFT:STORE
    #[arg(value_name = "ID=HOST")]
    pub member: Member,
}

/// Names one node.
#[derive(Debug, Args)]
pub struct OneNodeArgs {
    /// Node ID
    #[arg(value_name = "NODE")]
    pub node: u64,
}

/// Flags of `mvm-ci cluster drain`.
#[derive(Debug, Args)]
pub struct DrainArgs {
    /// The node to drain.
    #[command(flatten)]
    pub node: OneNodeArgs,
    /// Waits until the node runs no jobs
    #[arg(long)]
    pub wait: bool,
}

/// Subcommands of `mvm-ci cluster backup`.
#[derive(Debug, Subcommand)]
pub enum BackupCommand {
    /// Lists the backups of the responding node, the newest first
    List,
    /// Creates a backup on every node, and prints its name
    Now,
    /// Downloads a backup from a node that has it, and prints the file name
    Fetch(FetchArgs),
}

/// Flags of `mvm-ci cluster backup fetch`.
#[derive(Debug, Args)]
pub struct FetchArgs {
    /// Backup name [default: the newest]
    pub name: Option<String>,
    /// File for the backup, which must not exist yet [default: its name, in the current directory]
    #[arg(short, long, value_name = "FILE")]
    pub output: Option<PathBuf>,
}
