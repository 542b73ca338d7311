//! `mvm-ci cluster status`: every node is asked itself.

use std::{
    collections::BTreeMap,
    io::{self, Write},
    process::ExitCode,
};

use futures_util::future::{join_all, join3};
use mvm_client::{Client, ClientError, ClusterView, HostView, RemoteWorker, ServerUrl};
use serde::Serialize;

use super::workers;
use crate::{
    command_error::CommandResult,
    commands::{
        members::{self, PATIENCE},
        output::{self, Cell, Meaning},
    },
    exit_codes,
};

pub(super) async fn status(client: &Client, json: bool) -> CommandResult<ExitCode> {
    let report = Report::of(ask(client).await?);
    let mut output = io::stdout().lock();
    let written = match json {
        true => output::json_line(&mut output, &report),
        false => report.write(&mut output),
    };
    output::unless_closed(written)?;
    Ok(ExitCode::from(match report.healthy {
        true => 0,
        false => exit_codes::FAILED,
    }))
}

/// What is known of one node.
#[derive(Debug, Serialize)]
struct Node {
    id: u64,
    address: String,
    voter: bool,
    /// Whether it takes no more jobs, if it says that.
    draining: Option<bool>,
    /// Why it cannot run jobs.
    #[serde(skip_serializing_if = "Option::is_none")]
    host_error: Option<String>,
    /// What it says itself.
    status: Option<ClusterView>,
    /// Why it says nothing.
    error: Option<String>,
    /// The remote workers that it knows; the report lists them for all nodes.
    #[serde(skip)]
    workers: Vec<RemoteWorker>,
}

impl Node {
    /// What is wrong with it, and that it is drained.
    fn about(&self) -> String {
        let reason = self.status.as_ref().and_then(|view| view.reason.as_deref());
        let draining = self.draining == Some(true);
        let host = self
            .host_error
            .as_ref()
            .map(|error| format!("cannot run jobs: {error}"));
        let remarks = [
            self.error.as_deref(),
            reason,
            host.as_deref(),
            draining.then_some("takes no more jobs"),
        ];
        remarks.into_iter().flatten().collect::<Vec<_>>().join("; ")
    }
}

/// What a node says itself.
struct Told {
    view: ClusterView,
    host: Option<HostView>,
    workers: Vec<RemoteWorker>,
}

/// Asks one server for the cluster and for its workers.
async fn look(client: &Client, server: ServerUrl) -> Result<Told, ClientError> {
    let node = client.only(server, PATIENCE);
    let (view, host, workers) = join3(node.cluster(), node.host(), node.remote_workers()).await;
    let view = view?;
    // Behind one address there may be several nodes.
    let host = host.ok().filter(|host| host.worker.node == view.node);
    Ok(Told {
        view,
        host,
        workers: workers.unwrap_or_default(),
    })
}

/// Asks the nodes that were named, then those that they name.
async fn ask(client: &Client) -> Result<Vec<Node>, ClientError> {
    // Goes around all servers; one of them must answer, or there is nothing to tell.
    let first = client.cluster().await?;
    // From here on the table tells who does not answer.
    let client = &client.quiet();
    let named = client.servers().iter().cloned();
    let named = join_all(named.map(|server| look(client, server))).await;
    let answered = Told {
        view: first.clone(),
        host: None,
        workers: Vec::new(),
    };
    let mut answers: BTreeMap<u64, Told> = BTreeMap::new();
    for told in named.into_iter().flatten().chain([answered]) {
        answers.entry(told.view.node).or_insert(told);
    }
    let nodes = first.members.into_iter().map(|member| {
        let known = answers.remove(&member.id);
        async move {
            let (told, error) = match known {
                Some(told) => (Some(told), None),
                None => match client.server_of(&member) {
                    Err(error) => (None, Some(error.to_string())),
                    Ok(server) => match look(client, server).await {
                        Ok(told) if told.view.node == member.id => (Some(told), None),
                        Ok(told) => (None, Some(format!("node {} answers there", told.view.node))),
                        Err(error) => (None, Some(error.to_string())),
                    },
                },
            };
            let host = told.as_ref().and_then(|told| told.host.as_ref());
            Node {
                id: member.id,
                address: member.http,
                voter: member.voter,
                draining: host.map(|host| host.worker.draining),
                host_error: host.and_then(|host| host.host_error.clone()),
                workers: told.iter().flat_map(|told| told.workers.clone()).collect(),
                status: told.map(|told| told.view),
                error,
            }
        }
    });
    Ok(join_all(nodes).await)
}

/// The cluster as a whole.
#[derive(Debug, Serialize)]
struct Report {
    healthy: bool,
    /// As those in the newest term have it.
    leader: Option<u64>,
    term: u64,
    last_log_index: u64,
    nodes: Vec<Node>,
    workers: Vec<RemoteWorker>,
}

impl Report {
    fn of(nodes: Vec<Node>) -> Self {
        let views = || nodes.iter().filter_map(|node| node.status.as_ref());
        let term = views().map(|view| view.term).max().unwrap_or(0);
        let leader = views()
            .filter(|view| view.term == term)
            .find_map(|view| view.leader);
        let last_log_index = views().map(|view| view.last_log_index).max().unwrap_or(0);
        let well = |node: &Node| {
            let status = node.status.as_ref();
            node.voter && status.is_some_and(|view| view.quorum && view.leader == leader)
        };
        Self {
            healthy: leader.is_some() && nodes.iter().all(well),
            leader,
            term,
            last_log_index,
            workers: members::latest(nodes.iter().flat_map(|node| node.workers.clone())),
            nodes,
        }
    }

    fn write(&self, to: &mut impl Write) -> io::Result<()> {
        output::table(to, &self.rows())?;
        if !self.workers.is_empty() {
            writeln!(to)?;
            output::table(to, &workers::rows(&self.workers))?;
            writeln!(to)?;
        }
        writeln!(to, "{}", self.sentence())
    }

    fn rows(&self) -> Vec<Vec<Cell>> {
        let titles = [
            "NODE", "ADDRESS", "ROLE", "READY", "TERM", "APPLIED", "LAG", "ABOUT",
        ];
        let mut rows = vec![titles.map(Cell::plain).to_vec()];
        rows.extend(self.nodes.iter().map(|node| self.row(node)));
        rows
    }

    fn row(&self, node: &Node) -> Vec<Cell> {
        let role = match (self.leader == Some(node.id), node.voter) {
            (true, _) => "leader",
            (false, true) => "follower",
            (false, false) => "not joined",
        };
        let head = [node.id.to_string(), node.address.clone(), role.to_owned()];
        let mut row: Vec<_> = head.map(Cell::plain).into();
        match &node.status {
            Some(view) => {
                let ready = match view.quorum {
                    true => Cell::new("yes", Meaning::Good),
                    false => Cell::new("no", Meaning::Bad),
                };
                let lag = self.last_log_index.saturating_sub(view.applied_index);
                let numbers = [view.term, view.applied_index, lag];
                row.push(ready);
                row.extend(numbers.map(|number| Cell::plain(number.to_string())));
            }
            None => {
                row.push(Cell::new("no", Meaning::Bad));
                row.extend(["-", "-", "-"].map(Cell::plain));
            }
        }
        row.push(Cell::plain(node.about()));
        row
    }

    fn sentence(&self) -> String {
        let ready = self.nodes.iter().filter(|node| {
            let status = node.status.as_ref();
            status.is_some_and(|view| view.quorum)
        });
        let word = match self.healthy {
            true => "healthy",
            false => "degraded",
        };
        let leader = match self.leader {
            Some(leader) => format!("node {leader} leads"),
            None => "no node leads".to_owned(),
        };
        format!(
            "{word}: {leader}, {} of {} nodes are ready",
            ready.count(),
            self.nodes.len()
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn view(node: u64, leader: Option<u64>, term: u64, applied_index: u64) -> ClusterView {
        ClusterView {
            node,
            leader,
            term,
            last_log_index: applied_index + 1,
            applied_index,
            quorum: leader.is_some(),
            reason: leader.is_none().then(|| "knows no leader".into()),
            members: Vec::new(),
        }
    }

    fn node(id: u64, status: Option<ClusterView>) -> Node {
        Node {
            id,
            address: format!("n{id}:3020"),
            voter: true,
            draining: status.is_some().then_some(false),
            host_error: None,
            error: status.is_none().then(|| "was lost".into()),
            status,
            workers: Vec::new(),
        }
    }

    #[track_caller]
    fn check(nodes: Vec<Node>, healthy: bool, expected: &str) {
        let report = Report::of(nodes);
        let mut table = Vec::new();
        output::table(&mut table, &report.rows()).unwrap();
        let table = String::from_utf8(table).unwrap();
        assert_eq!(format!("{table}{}\n", report.sentence()), expected);
        assert_eq!(report.healthy, healthy);
    }

    #[test]
    fn all_well() {
        check(
            vec![
                node(1, Some(view(1, Some(2), 3, 9))),
                node(2, Some(view(2, Some(2), 3, 10))),
            ],
            true,
            "\
NODE  ADDRESS  ROLE      READY  TERM  APPLIED  LAG  ABOUT
1     n1:3020  follower  yes    3     9        2
2     n2:3020  leader    yes    3     10       1
healthy: node 2 leads, 2 of 2 nodes are ready
",
        );
    }

    #[test]
    fn a_drained_node_is_told_of() {
        let drained = Node {
            draining: Some(true),
            ..node(1, Some(view(1, Some(1), 3, 9)))
        };
        check(
            vec![drained],
            true,
            "\
NODE  ADDRESS  ROLE    READY  TERM  APPLIED  LAG  ABOUT
1     n1:3020  leader  yes    3     9        1    takes no more jobs
healthy: node 1 leads, 1 of 1 nodes are ready
",
        );
    }

    #[test]
    fn a_node_that_is_cut_off_or_gone_makes_it_degraded() {
        check(
            vec![
                node(1, Some(view(1, Some(2), 3, 9))),
                node(2, Some(view(2, Some(2), 3, 9))),
                node(3, None),
            ],
            false,
            "\
NODE  ADDRESS  ROLE      READY  TERM  APPLIED  LAG  ABOUT
1     n1:3020  follower  yes    3     9        1
2     n2:3020  leader    yes    3     9        1
3     n3:3020  follower  no     -     -        -    was lost
degraded: node 2 leads, 2 of 3 nodes are ready
",
        );
        check(
            vec![
                node(1, Some(view(1, None, 4, 9))),
                node(2, Some(view(2, Some(1), 3, 9))),
            ],
            false,
            "\
NODE  ADDRESS  ROLE      READY  TERM  APPLIED  LAG  ABOUT
1     n1:3020  follower  no     4     9        1    knows no leader
2     n2:3020  follower  yes    3     9        1
degraded: no node leads, 1 of 2 nodes are ready
",
        );
    }

    #[test]
    fn two_leaders_are_not_healthy() {
        let nodes = vec![
            node(1, Some(view(1, Some(1), 3, 9))),
            node(2, Some(view(2, Some(2), 4, 9))),
        ];
        let report = Report::of(nodes);
        assert_eq!((report.healthy, report.leader), (false, Some(2)));
    }
}
