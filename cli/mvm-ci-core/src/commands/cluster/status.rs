//! `mvm-ci cluster status`: summarizes the members' reports.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, Write},
    process::ExitCode,
};

use mvm_client::{Client, ClusterView, Member, RemoteWorker};
use serde::Serialize;

use super::{
    reports::{self, MemberResponse},
    workers,
};
use crate::{
    command_error::CommandResult,
    commands::{
        members,
        output::{self, Cell, CellStyle},
    },
    exit_codes,
};

pub(super) async fn status(client: &Client, json: bool) -> CommandResult<ExitCode> {
    let responses = reports::collect(client).await?;
    let mut report = ClusterReport::of(responses.into_iter().map(MemberStatus::new).collect());
    if report.leader.is_some() {
        report.drained_workers = workers::drained(client).await;
    }
    let mut output = io::stdout().lock();
    let written = if json {
        output::json_line(&mut output, &report)
    } else {
        report.write(&mut output)
    };
    output::ignore_broken_pipe(written)?;
    Ok(ExitCode::from(if report.healthy {
        0
    } else {
        exit_codes::FAILED
    }))
}

/// The key of the cluster's name among the differences.
const CLUSTER: &str = "cluster";

/// The status of one member.
#[derive(Debug, Default, Serialize)]
struct MemberStatus {
    id: u64,
    address: String,
    voter: bool,
    /// Whether the node is draining, if known.
    draining: Option<bool>,
    /// The error that prevents the node from running jobs.
    #[serde(skip_serializing_if = "Option::is_none")]
    host_error: Option<String>,
    /// Problems that leave the node ready, such as a forge that refuses its token.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    problems: Vec<String>,
    #[serde(skip)]
    cluster_name: Option<String>,
    #[serde(skip)]
    settings: BTreeMap<String, String>,
    /// The node's own view of the cluster.
    status: Option<ClusterView>,
    /// The reason that `status` is missing.
    error: Option<String>,
    /// The remote workers that it knows; the report lists them for all nodes.
    #[serde(skip)]
    workers: Vec<RemoteWorker>,
}

impl MemberStatus {
    fn new((member, response): (Member, MemberResponse)) -> Self {
        let listed = Self {
            id: member.id,
            address: member.http,
            voter: member.voter,
            ..Self::default()
        };
        match response {
            Ok(response) => Self {
                draining: response.host.as_ref().map(|host| host.worker.draining),
                host_error: response.host.and_then(|host| host.host_error),
                problems: response.problems,
                cluster_name: response.cluster_name,
                settings: response.settings,
                status: Some(response.view),
                workers: response.workers,
                ..listed
            },
            Err(error) => Self {
                error: Some(error),
                ..listed
            },
        }
    }

    /// Returns the ABOUT column: the node's problems, and whether it is draining.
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

/// The status of the whole cluster.
#[derive(Debug, Serialize)]
struct ClusterReport {
    healthy: bool,
    /// The leader according to the nodes with the highest term.
    leader: Option<u64>,
    term: u64,
    last_log_index: u64,
    nodes: Vec<MemberStatus>,
    workers: Vec<RemoteWorker>,
    /// The names that get no jobs, whether or not such a worker is connected.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    drained_workers: BTreeSet<String>,
    /// Each setting in which the nodes differ, with its value on each node.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    differences: BTreeMap<String, BTreeMap<u64, String>>,
}

impl ClusterReport {
    fn of(nodes: Vec<MemberStatus>) -> Self {
        let views = || nodes.iter().filter_map(|node| node.status.as_ref());
        let term = views().map(|view| view.term).max().unwrap_or(0);
        let leader = views()
            .filter(|view| view.term == term)
            .find_map(|view| view.leader);
        let last_log_index = views().map(|view| view.last_log_index).max().unwrap_or(0);
        let is_healthy = |node: &MemberStatus| {
            let status = node.status.as_ref();
            node.voter && status.is_some_and(|view| view.quorum && view.leader == leader)
        };
        let mut differences = BTreeMap::<String, BTreeMap<_, _>>::new();
        for node in &nodes {
            let name = node.cluster_name.clone().map(|it| (CLUSTER.into(), it));
            for (key, value) in node.settings.clone().into_iter().chain(name) {
                differences.entry(key).or_default().insert(node.id, value);
            }
        }
        differences.retain(|_, values| values.values().min() != values.values().max());
        let is_one = !differences.contains_key(CLUSTER);
        Self {
            differences,
            healthy: is_one && leader.is_some() && nodes.iter().all(is_healthy),
            leader,
            term,
            last_log_index,
            drained_workers: BTreeSet::new(),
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
        if !self.drained_workers.is_empty() {
            let names = mvm_text::listed(&self.drained_workers).to_string();
            writeln!(to, "drained workers: {}", output::printable(&names))?;
        }
        // Several nodes usually have the same problem.
        let problems = self.nodes.iter().flat_map(|node| &node.problems);
        for problem in BTreeSet::from_iter(problems) {
            writeln!(to, "problem: {}", output::printable(problem))?;
        }
        for (key, values) in &self.differences {
            let values = values.iter().map(|(id, it)| format!("node {id} has {it}"));
            let text = format!("{key}: {}", Vec::from_iter(values).join(", "));
            writeln!(
                to,
                "problem: the nodes differ in {}",
                output::printable(&text)
            )?;
        }
        writeln!(to, "{}", self.summary())
    }

    fn rows(&self) -> Vec<Vec<Cell>> {
        let titles = [
            "NODE", "ADDRESS", "ROLE", "READY", "TERM", "APPLIED", "LAG", "ABOUT",
        ];
        let mut rows = vec![titles.map(Cell::plain).to_vec()];
        rows.extend(self.nodes.iter().map(|node| self.row(node)));
        rows
    }

    fn row(&self, node: &MemberStatus) -> Vec<Cell> {
        let leads = node
            .status
            .as_ref()
            .is_some_and(|it| it.quorum && it.leader == Some(node.id));
        let role = match (leads || self.leader == Some(node.id), node.voter) {
            (true, _) => "leader",
            (false, true) => "follower",
            (false, false) => "not joined",
        };
        let head = [node.id.to_string(), node.address.clone(), role.to_owned()];
        let mut row: Vec<_> = head.map(Cell::plain).into();
        match &node.status {
            Some(view) => {
                let ready = if view.quorum {
                    Cell::new("yes", CellStyle::Good)
                } else {
                    Cell::new("no", CellStyle::Bad)
                };
                let lag = self.last_log_index.saturating_sub(view.applied_index);
                let numbers = [view.term, view.applied_index, lag];
                row.push(ready);
                row.extend(numbers.map(|number| Cell::plain(number.to_string())));
            }
            None => {
                row.push(Cell::new("no", CellStyle::Bad));
                row.extend(["-", "-", "-"].map(Cell::plain));
            }
        }
        row.push(Cell::plain(node.about()));
        row
    }

    fn summary(&self) -> String {
        let ready = self.nodes.iter().filter(|node| {
            let status = node.status.as_ref();
            status.is_some_and(|view| view.quorum)
        });
        let word = if self.healthy { "healthy" } else { "degraded" };
        let leader = match self.leader {
            _ if self.differences.contains_key(CLUSTER) => "there are several clusters".to_owned(),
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

    fn node(id: u64, status: Option<ClusterView>) -> MemberStatus {
        MemberStatus {
            id,
            address: format!("n{id}:3020"),
            voter: true,
            draining: status.is_some().then_some(false),
            error: status.is_none().then(|| "was lost".into()),
            status,
            ..MemberStatus::default()
        }
    }

    #[track_caller]
    fn check(nodes: Vec<MemberStatus>, healthy: bool, expected: &str) {
        let report = ClusterReport::of(nodes);
        let mut table = Vec::new();
        report.write(&mut table).unwrap();
        let table = String::from_utf8(table).unwrap();
        assert_eq!(table, expected);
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
        let drained = MemberStatus {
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
    fn a_problem_of_several_nodes_is_printed_once() {
        let troubled = |id| MemberStatus {
            problems: vec!["bad\ntoken".to_owned()],
            ..node(id, Some(view(id, Some(1), 3, 9)))
        };
        check(
            vec![troubled(1), troubled(2)],
            true,
            "\
NODE  ADDRESS  ROLE      READY  TERM  APPLIED  LAG  ABOUT
1     n1:3020  leader    yes    3     9        1
2     n2:3020  follower  yes    3     9        1
problem: bad token
healthy: node 1 leads, 2 of 2 nodes are ready
",
        );
    }

    #[test]
    fn settings_and_clusters_that_differ_are_named() {
        let alone = |id: u64| MemberStatus {
            cluster_name: Some(format!("c{id}")),
            settings: [
                ("lease_ms".into(), format!("{id}000")),
                ("tokens".into(), "none".into()),
            ]
            .into(),
            ..node(id, Some(view(id, Some(id), 3, 9)))
        };
        check(
            vec![alone(1), alone(2)],
            false,
            "\
NODE  ADDRESS  ROLE    READY  TERM  APPLIED  LAG  ABOUT
1     n1:3020  leader  yes    3     9        1
2     n2:3020  leader  yes    3     9        1
problem: the nodes differ in cluster: node 1 has c1, node 2 has c2
problem: the nodes differ in lease_ms: node 1 has 1000, node 2 has 2000
degraded: there are several clusters, 2 of 2 nodes are ready
",
        );
    }

    #[test]
    fn two_leaders_are_not_healthy() {
        let nodes = vec![
            node(1, Some(view(1, Some(1), 3, 9))),
            node(2, Some(view(2, Some(2), 4, 9))),
        ];
        let report = ClusterReport::of(nodes);
        assert_eq!((report.healthy, report.leader), (false, Some(2)));
    }
}
