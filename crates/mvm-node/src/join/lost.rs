//! Finds out that so many nodes have lost their data that the cluster cannot continue by itself, and says so on every node.

use std::{convert::Infallible, sync::Arc, time::Duration};

use tokio::time::{Instant, sleep};

use super::{LOG_PERIOD, introductions};
use crate::{
    protocol::{Condition, Data, Introduction, Phase},
    store::{ClusterStore, Store as _},
};

/// Between two rounds of questions, while this node has no leader.
const PAUSE: Duration = Duration::from_secs(1);

/// Runs until dropped.
pub(crate) async fn report_lost_majority(store: &Arc<ClusterStore>) -> Infallible {
    let mut was_lost = false;
    let mut logged: Option<Instant> = None;
    loop {
        sleep(PAUSE).await;
        let lost = match store.misses_leader() {
            true => diagnose(&ask_all(store).await),
            false => None,
        };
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
    let own = Introduction {
        standing: store.standing(),
        condition: store.condition(),
    };
    let mut all = vec![(own.standing.node, Some(own))];
    for (peer, answer) in introductions(store).await {
        all.push((peer, answer.ok().filter(|it| it.standing.node == peer)));
    }
    all.sort_by_key(|(node, _)| *node);
    all
}

/// The report for the operator if the cluster is lost. A node that does not answer may be intact.
fn diagnose(members: &[(u64, Option<Introduction>)]) -> Option<String> {
    let conditions = || {
        let members = members.iter();
        members.map(|(node, answer)| (*node, answer.as_ref().map(Introduction::condition)))
    };
    let count = |wanted: Data| {
        let found = conditions().filter_map(|(_, condition)| condition);
        found.filter(|condition| condition.data == wanted).count()
    };
    let mut answers = members.iter().filter_map(|(_, answer)| answer.as_ref());
    let has_existed =
        count(Data::SetAside) > 0 || answers.any(|answer| answer.standing.phase == Phase::Member);
    let without_vote = count(Data::SetAside) + count(Data::Missing);
    let has_no_majority = 2 * (members.len() - without_vote) <= members.len();
    let has_no_database = without_vote + count(Data::DatabaseDamaged) == members.len();
    if !has_existed || !(has_no_majority || has_no_database) {
        return None;
    }
    let mut parts: Vec<String> = conditions()
        .map(|(node, condition)| format!("node {node} {}", describe(condition)))
        .collect();
    let reaches = conditions().filter_map(|(node, condition)| Some((condition?.reach?, node)));
    // Of equals the first, since a restore runs on node 1.
    if let Some((_, node)) = reaches.max_by_key(|(reach, node)| (*reach, std::cmp::Reverse(*node)))
    {
        parts.push(format!("the newest known data is on node {node}"));
    }
    Some(format!(
        "no majority of the nodes has intact data, so the cluster cannot continue by itself: {}; \
         delete nothing, and follow \"A majority is damaged\" in docs/operations.md",
        parts.join("; ")
    ))
}

fn describe(condition: Option<Condition>) -> String {
    let Some(Condition { data, reach }) = condition else {
        return "does not answer".into();
    };
    let state = match data {
        Data::Intact => "is intact",
        Data::Missing => "has an empty data directory",
        Data::SetAside => "has set its damaged store aside",
        Data::DatabaseDamaged => "has a damaged database",
    };
    match reach {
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

    #[test]
    fn the_report_names_the_node_with_the_newest_data() {
        let report = diagnosed("set_aside:7 intact:9 set_aside:9 new silent").unwrap();
        expect_test::expect![[r#"no majority of the nodes has intact data, so the cluster cannot continue by itself: node 1 has set its damaged store aside (data up to entry 7 of term 2); node 2 is intact (data up to entry 9 of term 2); node 3 has set its damaged store aside (data up to entry 9 of term 2); node 4 has an empty data directory; node 5 does not answer; the newest known data is on node 2; delete nothing, and follow "A majority is damaged" in docs/operations.md"#]]
        .assert_eq(&report);
    }
}
