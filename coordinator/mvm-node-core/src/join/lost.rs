//! Finds out that so many nodes have lost their data that the cluster cannot continue by itself, and says so on every node.

use std::{collections::BTreeMap, convert::Infallible, sync::Arc, time::Duration};

use mvm_store_core::Incarnation;
use tokio::time::{Instant, sleep};

use super::{LOG_PERIOD, introductions};
use crate::{
    protocol::{Condition, Data, Introduction, Phase, Standing},
    store::{ClusterStore, Store as _},
};

/// Between two rounds of questions, while this node has no leader.
const PAUSE: Duration = Duration::from_secs(1);

/// Runs until dropped. A node that `restores` a backup is silent until it has begun: its reason to wait says more.
pub(crate) async fn report_lost_majority(store: &Arc<ClusterStore>, restores: bool) -> Infallible {
    while restores && store.standing().phase == Phase::New {
        sleep(PAUSE).await;
    }
    let mut was_lost = false;
    let mut logged: Option<Instant> = None;
    let mut pause = PAUSE;
    loop {
        sleep(pause).await;
        let began = Instant::now();
        let lost = match store.misses_leader() && !store.is_removed() {
            true => diagnose(&ask_all(store).await),
            false => None,
        };
        pause = store.round_pause(PAUSE, began.elapsed());
        // The answers of one round are not of one moment, so it takes two.
        let was_lost = std::mem::replace(&mut was_lost, lost.is_some());
        let lost = lost.filter(|_| was_lost);
        if let Some(reason) = &lost
            && logged.is_none_or(|logged| logged.elapsed() >= LOG_PERIOD)
        {
            tracing::error!(node = store.standing().node, "{reason}");
            logged = Some(Instant::now());
        }
        store.set_lost(lost);
    }
}

/// All members in the order of their numbers, this node included, with their answers.
async fn ask_all(store: &Arc<ClusterStore>) -> Vec<(u64, Option<Introduction>)> {
    let own = store.introduction();
    let mut all = vec![(own.standing.node, Some(own))];
    for (peer, answer) in introductions(store).await {
        all.push((peer, answer.ok().filter(|it| it.standing.node == peer)));
    }
    all.sort_by_key(|(node, _)| *node);
    all
}

/// A node that has answered.
struct Member {
    standing: Standing,
    condition: Condition,
}

impl Member {
    fn directory(&self) -> (u64, Incarnation) {
        (self.standing.node, self.standing.incarnation())
    }

    /// Whether this node's data directory is a voter in the membership that `other` knows.
    fn votes_for(&self, other: &Self) -> bool {
        let mut voters = other.condition.electorates.iter().flatten();
        voters.any(|voter| *voter == self.directory())
    }

    /// Whether this node could win an election once all nodes are back.
    fn can_be_elected(&self, answers: &BTreeMap<u64, Self>) -> bool {
        let may_vote = |voter: &&(u64, Incarnation)| {
            answers.get(&voter.0).is_none_or(|other| {
                other.directory() == **voter && other.condition.reach <= self.condition.reach
            })
        };
        let mut electorates = self.condition.electorates.iter();
        electorates.all(|voters| 2 * voters.iter().filter(may_vote).count() > voters.len())
    }
}

/// The report for the operator if the cluster is lost. A node that does not answer may be intact.
fn diagnose(members: &[(u64, Option<Introduction>)]) -> Option<String> {
    let member = |answer: &Introduction| Member {
        standing: answer.standing.clone(),
        condition: answer.condition(),
    };
    let answers: BTreeMap<u64, Member> = members
        .iter()
        .filter_map(|(node, answer)| Some((*node, member(answer.as_ref()?))))
        .collect();
    if !is_lost(members.len(), &answers) {
        return None;
    }
    // Of equals an intact one, and then the first.
    let newest = answers.values().rev().max_by_key(|member| {
        (
            member.condition.reach,
            member.condition.data == Data::Intact,
        )
    });
    let newest = newest.filter(|member| member.condition.reach.is_some());
    let mut parts: Vec<String> = members
        .iter()
        .map(|(node, _)| format!("node {node} {}", describe(answers.get(node), newest)))
        .collect();
    let is_known = answers
        .values()
        .all(|member| member.condition.data != Data::Checking);
    if let Some(newest) = newest.filter(|_| is_known) {
        parts.push(format!(
            "the newest known data is on node {}",
            newest.standing.node
        ));
    }
    Some(format!(
        "no majority of the nodes has intact data, so the cluster cannot continue by itself: {}; \
         delete nothing, and follow \"A majority is damaged\" in docs/operations.md",
        parts.join("; ")
    ))
}

fn is_lost(size: usize, answers: &BTreeMap<u64, Member>) -> bool {
    // The cluster runs, perhaps on hosts that this node does not list.
    if answers.values().any(|it| it.condition.leader.is_some()) {
        return false;
    }
    let count = |data: Data| {
        answers
            .values()
            .filter(|it| it.condition.data == data)
            .count()
    };
    let without_store = count(Data::Checking) + count(Data::SetAside) + count(Data::StoreMissing);
    let has_existed = without_store > 0
        || answers
            .values()
            .any(|member| member.standing.phase == Phase::Member);
    let without_log = without_store + count(Data::Missing);
    let has_no_majority = 2 * (size - without_log) <= size;
    let has_no_database = without_log + count(Data::DatabaseDamaged) == size;
    // Intact directories are no help if they are not the voters', as those that were replaced or have not finished joining.
    let hides_membership = |member: &Member| {
        member.standing.phase == Phase::Member && member.condition.electorates.is_empty()
    };
    let candidates: Vec<&Member> = answers.values().filter(|it| it.votes_for(it)).collect();
    let has_no_candidate = !candidates.is_empty()
        && !answers.values().any(hides_membership)
        && !candidates
            .iter()
            .any(|member| member.can_be_elected(answers));
    has_existed && (has_no_majority || has_no_database || has_no_candidate)
}

fn describe(member: Option<&Member>, newest: Option<&Member>) -> String {
    let Some(member) = member else {
        return "does not answer".into();
    };
    let is_no_voter =
        |newest: &Member| !newest.condition.electorates.is_empty() && !member.votes_for(newest);
    let state = match member.condition.data {
        Data::Intact if member.standing.phase == Phase::Joining => "has not finished joining",
        Data::Intact if newest.is_some_and(is_no_voter) => "has a data directory that was replaced",
        Data::Intact => "is intact",
        Data::Missing => "has an empty data directory",
        Data::StoreMissing => "has lost its directory `store`",
        Data::Checking => "is checking its damaged store",
        Data::SetAside => "has set its damaged store aside",
        Data::DatabaseDamaged => "has a damaged database",
    };
    match member.condition.reach {
        Some(reach) => format!("{state} (data up to {reach})"),
        None => state.into(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Each word is a node: `silent`, `new`, `old` for a member of release a8cd51e, or the state of its data and the last index.
    fn diagnosed(words: &str) -> Option<String> {
        let introduction = |node: u64, word: &str| {
            let (data, index) = word.split_once(':').unwrap_or((word, ""));
            let phase = match data {
                "silent" => return None,
                "new" | "set_aside" => "new",
                "founding" => "founding",
                _ => "member",
            };
            let mut answer = json!({ "node": node, "phase": phase, "cluster": null });
            if let Ok(index) = index.parse::<u64>() {
                let reach = json!({ "term": 2, "leader": 1, "index": index });
                answer["condition"] = json!({ "data": data, "reach": reach });
            }
            Some(serde_json::from_value(answer).unwrap())
        };
        let members = (1..).zip(words.split(' '));
        let members: Vec<_> = members
            .map(|(node, word)| (node, introduction(node, word)))
            .collect();
        diagnose(&members)
    }

    #[test]
    fn a_cluster_is_lost_only_if_no_node_that_returns_can_help() {
        for (members, is_lost) in [
            ("new new new", false),
            ("founding new new", false),
            ("new silent old", false),
            ("set_aside:1 silent silent", false),
            ("set_aside:1 database_damaged:1 intact:1", false),
            ("database_damaged:1 database_damaged:1 silent", false),
            ("set_aside:1 new old old silent", false),
            ("new old", true),
            ("new new old", true),
            ("set_aside:1 new new", true),
            ("set_aside:1 set_aside:1 silent", true),
            ("set_aside:1 database_damaged:1 database_damaged:1", true),
        ] {
            assert_eq!(diagnosed(members).is_some(), is_lost, "{members}");
        }
    }

    /// A phase, a directory, a last index, and sets of voters. A directory's tens are its node.
    type Node<'a> = (&'a str, u64, u64, &'a [&'a [u64]]);

    fn diagnosed_by_voters(nodes: [Option<Node<'_>>; 3]) -> Option<String> {
        let introduction = |node: u64, (phase, directory, index, sets): Node<'_>| {
            let voters = |set: &&[u64]| set.iter().map(|it| (it / 10, *it)).collect::<Vec<_>>();
            let condition = json!({
                "data": if phase == "new" { "missing" } else { "intact" },
                "reach": (index > 0).then(|| json!({ "term": 2, "leader": 1, "index": index })),
                "electorates": sets.iter().map(voters).collect::<Vec<_>>(),
            });
            let answer = json!({ "node": node, "phase": phase, "incarnation": directory, "condition": condition });
            serde_json::from_value(answer).unwrap()
        };
        let members = (1..).zip(nodes);
        let members = members.map(|(node, it)| (node, it.map(|it| introduction(node, it))));
        diagnose(&members.collect::<Vec<_>>())
    }

    #[test]
    fn intact_directories_that_do_not_vote_make_no_majority() {
        let first = |sets: &'static [&'static [u64]]| Some(("member", 10, 9, sets));
        let (old_two, old_three) = (
            Some(("member", 20, 6, &[&[10, 20, 31][..]][..])),
            Some(("member", 30, 3, &[&[10, 20, 30][..]][..])),
        );
        let (empty_two, joining_three) = (
            Some(("new", 21, 0, &[][..])),
            Some(("joining", 31, 0, &[][..])),
        );

        let report = diagnosed_by_voters([first(&[&[10, 21, 31]]), old_two, old_three]).unwrap();
        assert!(
            report.contains("node 3 has a data directory that was replaced"),
            "{report}"
        );
        let report = diagnosed_by_voters([first(&[&[10, 20]]), empty_two, joining_three]).unwrap();
        assert!(
            report.contains("node 3 has not finished joining"),
            "{report}"
        );
        let joint: &[&[u64]] = &[&[10, 20], &[10, 20, 31]];
        assert!(
            diagnosed_by_voters([first(joint), empty_two, Some(("member", 31, 9, joint))])
                .is_some()
        );

        for not_lost in [
            [first(&[&[10, 21, 31]]), None, old_three],
            [None, old_two, old_three],
            [first(&[&[10, 20, 31]]), old_two, old_three],
            [first(&[&[10, 20]]), None, joining_three],
            // The second is a voter whose replica is not open.
            [
                first(&[&[10, 20]]),
                Some(("member", 20, 0, &[])),
                joining_three,
            ],
        ] {
            assert_eq!(diagnosed_by_voters(not_lost), None, "{not_lost:?}");
        }
    }

    /// Two replacements have started too early, and see only the member that stays.
    #[test]
    fn a_cluster_with_a_leader_is_not_lost() {
        let condition = json!({ "data": "intact", "reach": null, "leader": 2 });
        let answers = [
            json!({ "node": 1, "phase": "member", "condition": condition }),
            json!({ "node": 2, "phase": "new" }),
            json!({ "node": 3, "phase": "new" }),
        ];
        let answers = answers.map(|answer| Some(serde_json::from_value(answer).unwrap()));
        assert_eq!(diagnose(&(1..).zip(answers).collect::<Vec<_>>()), None);
    }

    #[test]
    fn the_report_names_the_node_with_the_newest_data() {
        assert!(
            diagnosed("set_aside:9 new intact:9")
                .unwrap()
                .contains("data is on node 3")
        );
        assert!(
            !diagnosed("checking:0 new intact:9")
                .unwrap()
                .contains("newest")
        );
        let report = diagnosed("set_aside:7 intact:9 set_aside:9 new silent").unwrap();
        expect_test::expect![[r#"no majority of the nodes has intact data, so the cluster cannot continue by itself: node 1 has set its damaged store aside (data up to entry 7 of term 2); node 2 is intact (data up to entry 9 of term 2); node 3 has set its damaged store aside (data up to entry 9 of term 2); node 4 has an empty data directory; node 5 does not answer; the newest known data is on node 2; delete nothing, and follow "A majority is damaged" in docs/operations.md"#]]
        .assert_eq(&report);
    }
}
