//! Jobs a second and the latency of each step, of the nodes and of PostgreSQL.

use crate::{
    load::{self, Load},
    node_client::{NodeClient, Protocol},
    nodes::Nodes,
    postgres::Postgres,
    print::{millis, print, say},
};

const CLIENTS: [usize; 3] = [1, 16, 64];
/// The two sides take turns, because a shared host changes its speed by a fifth within seconds.
const TURNS: usize = 4;

const ALONE: &str = "one PostgreSQL";
const REPLICATED: &str = "PostgreSQL with two standbys";

pub(crate) async fn measure(nodes: &Nodes) {
    let (leader, followers) = nodes.roles().await;
    let mut postgres = Postgres::start().await;
    eprintln!("peer: PostgreSQL {}", postgres.version().await);
    let mut alone = Vec::new();
    for clients in CLIENTS {
        let load = run_postgres(&mut postgres, clients).await;
        print_load("PostgreSQL", clients, &load);
        alone.push(load.rate());
    }
    postgres.replicate().await;
    for (clients, alone) in CLIENTS.into_iter().zip(alone) {
        let (ours, theirs) = take_turns(leader.port, &mut postgres, clients).await;
        print_load("nodes", clients, &ours);
        print_load(REPLICATED, clients, &theirs);
        let to = |peer: &str| format!("jobs, three nodes to {peer}, {}", say(clients));
        print(&to(ALONE), "x", ours.rate() / alone);
        let ratio = ours.rate() / theirs.rate();
        print(&to(REPLICATED), "x", ratio);
    }
    postgres.stop().await;
    for clients in CLIENTS {
        let load = run_nodes(followers[0].port, clients).await;
        let what = format!("nodes, {} at a follower: jobs", say(clients));
        print(&what, "1/s", load.rate());
    }
}

/// The loads of the nodes and of the peer. Each goes first as often as the other.
async fn take_turns(port: u16, postgres: &mut Postgres, clients: usize) -> (Load, Load) {
    let (mut ours, mut theirs) = (Load::default(), Load::default());
    for turn in 0..TURNS {
        for is_ours in [turn % 2 == 0, turn % 2 == 1] {
            match is_ours {
                true => ours.add(run_nodes(port, clients).await),
                false => theirs.add(run_postgres(postgres, clients).await),
            }
        }
    }
    (ours, theirs)
}

async fn run_nodes(port: u16, clients: usize) -> Load {
    let mut connected = Vec::new();
    for number in 0..clients {
        connected.push(NodeClient::connect(port, number, Protocol::FinishAndClaim).await);
    }
    load::run(connected).await
}

async fn run_postgres(postgres: &mut Postgres, clients: usize) -> Load {
    let mut connected = Vec::new();
    for _ in 0..clients {
        connected.push(postgres.connect().await);
    }
    load::run(connected).await
}

fn print_load(name: &str, clients: usize, load: &Load) {
    let what = format!("{name}, {}", say(clients));
    print(&format!("{what}: jobs"), "1/s", load.rate());
    for (step, sorted) in load.steps() {
        print(&format!("{what}: {step}, p50"), "ms", millis(sorted.at(50)));
        print(&format!("{what}: {step}, p99"), "ms", millis(sorted.at(99)));
    }
}
