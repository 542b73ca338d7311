//! Clients and workers that have only a ticket.

use mvm_p2p::{NodeAddress, Ticket};
use rustix::process::Signal;

use super::team::Team;
use crate::ports::free_ports;

const P2P: &str = "p2p = true\np2p_listen = '127.0.0.1:{port}'\n";

fn start(count: usize, settings: &str) -> Team {
    let mut team = Team::start(count, &[P2P, settings].concat());
    team.server = team.succeed(&["cluster", "ticket"]);
    team
}

fn nodes_of(team: &Team) -> Vec<NodeAddress> {
    team.server.parse::<Ticket>().unwrap().nodes().to_vec()
}

#[track_caller]
fn check_failure(team: &Team, code: i32, text: &str) {
    let found = team.run(&["job", "--timeout", "5s", "submit", "--", "true"]);
    assert!(found.0 == code && found.2.contains(text), "{found:?}");
}

#[cfg_attr(feature = "p2p", test)]
fn every_command_takes_a_ticket() {
    let team = start(3, "slots = 1\n");
    assert_eq!(nodes_of(&team).len(), 3);
    assert_eq!(
        team.succeed(&["job", "submit", "--follow", "--", "echo", "hello"]),
        "hello"
    );
    let long = team.submit("head -c 1000000 /dev/zero | tr '\\0' x", &["--wait"]);
    assert_eq!(
        team.succeed(&["job", "logs", "--full", &long]).len(),
        1_000_000
    );
    std::fs::write(team.path("token"), &team.admin).unwrap();
    team.wait_until_healthy();
    for command in [
        "schedule add nightly --cron @daily -- true",
        "cluster drain 3 --wait",
        "cluster resume 3",
        "cluster backup now",
        "cluster backup fetch",
        &format!("flow list --token-file token --server {}", team.server),
    ] {
        team.succeed(&Vec::from_iter(command.split(' ')));
    }
    assert_eq!(team.succeed(&["cluster", "ticket"]), team.server);
}

#[cfg_attr(feature = "p2p", test)]
fn a_job_survives_its_node_and_the_ticket_survives_a_restart() {
    let mut team = start(3, "");
    let _worker = team.worker("garage", &[]);
    let killed = team.check_that_a_job_survives_its_node("garage");
    team.nodes[killed] = team.node(killed);
    team.wait_until_healthy();
}

#[cfg_attr(feature = "p2p", test)]
fn a_peer_needs_a_token_and_has_the_limits_of_another_host() {
    let team = start(1, "rate_limit_per_s = 1\n");
    let (code, _, error) = team.run_as("", &["job", "list"]);
    assert!(
        code == 5 && error.contains("the request has no token"),
        "{error}"
    );

    let mut options = mvm_client::Options::new(vec![team.server.parse().unwrap()]);
    options.token = Some(mvm_client::Token::new(&team.admin).unwrap());
    let transport = mvm_client::Transport::new(&options, mvm_p2p::Interface::Queue).unwrap();
    let server = &options.servers[0];
    let is_limited = tokio::runtime::Runtime::new().unwrap().block_on(async {
        for _ in 0..200 {
            let request = transport.request(reqwest::Method::GET, server.at(&["cluster"], &[]));
            if transport.send(server, request).await.unwrap().status() == 429 {
                return true;
            }
        }
        false
    });
    assert!(is_limited);

    let open = Team::prepare(1, &[P2P, "auth = 'none'"].concat());
    open.node(0).check_exit(2, "tokens");
}

#[cfg_attr(feature = "p2p", test)]
fn a_ticket_from_an_email_works_and_a_wrong_one_is_explained() {
    let (mut team, other) = (start(1, ""), start(1, ""));
    let (ticket, own) = (team.server.clone(), nodes_of(&team).remove(0));

    team.server = format!("> {}\r\n> {} \r\n", &ticket[..40], &ticket[40..]);
    team.succeed(&["job", "list"]);

    team.server = ticket[..ticket.len() - 5].to_owned();
    check_failure(&team, 2, "the ticket is cut off");

    team.server = other.server.clone();
    check_failure(&team, 5, "token");
    team.worker_as(&team.admin, "stray", &[])
        .check_exit(5, "a token of this cluster");

    // As with two hosts that have the same private address. The other node must answer first.
    let addresses = [nodes_of(&other).remove(0).addresses, own.addresses.clone()].concat();
    team.server = Ticket::from(NodeAddress {
        addresses,
        ..own.clone()
    })
    .to_string();
    team.nodes[0].signal(Signal::STOP);
    check_failure(&team, 4, "no answer at");
    team.nodes[0].signal(Signal::CONT);
    team.succeed(&["job", "list"]);

    // The other cluster once had this address.
    let public_key = nodes_of(&other)[0].public_key;
    team.server = Ticket::from(NodeAddress { public_key, ..own }).to_string();
    check_failure(&team, 4, "the ticket belongs to another cluster");
}

#[cfg_attr(feature = "p2p", test)]
fn a_relay_that_is_down_is_named_and_a_direct_path_does_without_it() {
    let relay = format!("http://127.0.0.1:{}", free_ports(1)[0]);
    let team = start(1, &format!("p2p_relay = '{relay}'"));
    team.nodes[0].wait_for_log("could not connect to the relay");
    let token = team.token("garage", &["--scope", "worker"]);

    team.nodes[0].signal(Signal::STOP);
    let cause = format!("it is down or has no direct path, and the relay {relay} is unreachable");
    check_failure(&team, 4, &cause);
    let worker = team.worker_as(&token, "garage", &[]);
    worker.wait_for_log(&cause);

    team.nodes[0].signal(Signal::CONT);
    team.submit("true", &["--wait"]);
}

#[cfg_attr(feature = "p2p", test)]
fn a_worker_fetches_inputs() {
    super::inputs::check_waiting(P2P, |team| team.succeed(&["cluster", "ticket"]));
}
