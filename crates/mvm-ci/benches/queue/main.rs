//! The queue of three real nodes beside PostgreSQL, alone and replicated: jobs per second and the latency of each step, what a long queue
//! costs, memory, and how long nodes take to form, restart, stop and replace their leader.
//!
//! Prints one line of JSON per measurement; `cargo xtask bench queue` repeats it and prints the medians. The
//! processors are shared by the nodes, or the peer, and the clients that load them.
//!
//! # Method
//!
//! - The nodes are `mvm-ci serve` in its default configuration, so an acknowledged write is synced to the disks of two
//!   of them, here one disk: data is in `/var/tmp`, which is no memory file system. They talk over loopback.
//! - A client is one TCP connection to the leader, and a closed loop of two replicated writes: it
//!   submits a job, and then finishes the job that it holds and claims and starts the next (any).
//! - The peer is PostgreSQL with `fsync` and `synchronous_commit`, and else as Debian ships it. Its
//!   clients speak its own protocol over TCP to the primary. Its jobs carry the same payload and
//!   take two prepared statements as well: an `INSERT`, and one for finish and claim, with
//!   `FOR UPDATE SKIP LOCKED`. It is measured alone, and then with two synchronous standbys, one of
//!   which must have a commit on its disk: what a majority of three nodes promises.
//! - Neither side logs a line for each change.
//! - `--rates` ends the program after the comparison with PostgreSQL.
//! - Clients of both sides send JSON as text, and read only the job's id and token from the answers.
//! - The nodes and the replicated peer take turns: one is idle while the other is measured.
//! - `MVM_BENCH_RELEASED=PATH` names the program of the first release, which is then measured too.
//! - A rate counts the jobs that ended within the window; the first moments are left out.
//! - The long queue is filled over HTTP, by many clients that only submit, with jobs that go before all others and
//!   that the claiming worker may not take. One client then measures, each claim a job of its own.
//!   Up to 100,000 jobs, or with `--large` up to a million. What a claim costs the database alone, in more cases, is
//!   measured by the bench `claim` of `mvm-queue-core`.
//! - Memory is the resident set of each node's process, mapped files included, and the part of it that is its own.

// The lines are this program's output, and a measurement that cannot be made ends it.
#![allow(clippy::print_stdout, clippy::print_stderr, clippy::unwrap_used)]

#[path = "../shared/http.rs"]
mod http;
#[path = "../shared/load.rs"]
mod load;
mod long;
mod node_client;
#[path = "../shared/nodes.rs"]
mod nodes;
mod postgres;
#[path = "../shared/print.rs"]
mod print;
#[path = "../shared/processes.rs"]
mod processes;
mod rates;
mod released;
mod restart;

use std::time::Instant;

use nodes::Nodes;
use print::print_at_most;

fn main() {
    let has_flag = |flag: &str| std::env::args().any(|argument| argument == flag);
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .unwrap();
    runtime.block_on(async {
        released::measure().await;
        let start = Instant::now();
        let mut nodes = Nodes::form().await;
        print_at_most("three nodes form", "s", start.elapsed().as_secs_f64(), 1.5);
        rates::measure(&nodes).await;
        if has_flag("--rates") {
            return;
        }
        long::measure(&nodes, has_flag("--large")).await;
        restart::measure(&mut nodes).await;
    });
}
