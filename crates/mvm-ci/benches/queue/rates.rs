//! Jobs a second and the latency of each step, of the nodes and of PostgreSQL.

use crate::{
    load::{self, Load},
    node_client::NodeClient,
    nodes::Nodes,
    postgres::Postgres,
    print::{millis, print, print_at_least, say},
};

const CLIENTS: [usize; 3] = [1, 16, GOAL_CLIENTS];
/// The goals are for so many clients.
const GOAL_CLIENTS: usize = 64;
/// With these, the two sides are measured so often, in turn: a shared host changes its speed by a fifth within seconds.
const GOAL_TURNS: usize = 4;
/// What hiqlite's own client reached with 64 writers here, one command an entry.
const UNBATCHED_WRITES: f64 = 1_300.0;
const WRITES_PER_JOB: f64 = 3.0;

const ALONE: &str = "one PostgreSQL";
const REPLICATED: &str = "PostgreSQL with two standbys";

pub(crate) async fn measure(nodes: &Nodes) {
    let (leader, followers) = nodes.roles().await;
    let ports = [leader.port, followers[0].port, followers[1].port];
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
        let (ours, theirs) = take_turns(&ports, &mut postgres, clients).await;
        print_load("nodes", clients, &ours);
        let writes = format!("nodes, {}: writes", say(clients));
        let rate = ours.rate() * WRITES_PER_JOB;
        print_goal(clients, &writes, "1/s", rate, UNBATCHED_WRITES);
        print_load(REPLICATED, clients, &theirs);
        let to = |peer: &str| format!("jobs, three nodes to {peer}, {}", say(clients));
        print(&to(ALONE), "x", ours.rate() / alone);
        let ratio = ours.rate() / theirs.rate();
        print_goal(clients, &to(REPLICATED), "x", ratio, 1.0);
    }
    postgres.stop().await;
    for clients in CLIENTS {
        let load = run_nodes(&ports[1..2], clients).await;
        let what = format!("nodes, {} at a follower: jobs", say(clients));
        print(&what, "1/s", load.rate());
    }
}

/// The loads of the nodes and of the peer. Each goes first as often as the other.
async fn take_turns(ports: &[u16], postgres: &mut Postgres, clients: usize) -> (Load, Load) {
    let turns = match clients {
        GOAL_CLIENTS => GOAL_TURNS,
        _ => 1,
    };
    let (mut ours, mut theirs) = (Load::default(), Load::default());
    for turn in 0..turns {
        for is_ours in [turn % 2 == 0, turn % 2 == 1] {
            match is_ours {
                true => ours.add(run_nodes(ports, clients).await),
                false => theirs.add(run_postgres(postgres, clients).await),
            }
        }
    }
    (ours, theirs)
}

async fn run_nodes(ports: &[u16], clients: usize) -> Load {
    let mut connected = Vec::new();
    for number in 0..clients {
        connected.push(NodeClient::connect(ports[number % ports.len()], number).await);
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

/// Prints a value, with its goal if there is one for so many clients.
fn print_goal(clients: usize, name: &str, unit: &str, value: f64, at_least: f64) {
    match clients {
        GOAL_CLIENTS => print_at_least(name, unit, value, at_least),
        _ => print(name, unit, value),
    }
}
