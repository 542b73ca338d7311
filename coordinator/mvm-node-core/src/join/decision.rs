//! The decision of a node without data: found, join, or wait. No I/O.

use super::Phase;

/// The node that founds the cluster.
pub(super) const FOUNDER: u64 = 1;

/// What is known of another node.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) enum Heard {
    /// It did not answer; why.
    Silent(String),
    /// It answered, and no linearizable read could be made through it.
    Says(Phase),
    /// It is new, and waits to restore a backup.
    Restores,
    /// It is a member, and hears this leader.
    Follows(u64),
    /// It has lost its store or set it aside, so there has been a cluster.
    HadData,
    /// A linearizable read was made through it, just now and without us.
    Commits,
    /// A node with this other number answered at its address. That may be this node itself.
    IsNode(u64),
}

/// What to do.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) enum Step {
    /// There is no cluster and never was one.
    Found,
    /// There is one that does without us.
    Join,
    /// Neither is known; whom to wait for.
    Wait(String),
}

/// Decides for node `node`, which has no data, by what it heard of all others.
///
/// A node that `had_data` only joins a cluster that runs: a new one would begin without that data.
pub(super) fn decide(node: u64, had_data: bool, others: &[(u64, Heard)]) -> Step {
    let all = |fits: fn(&Heard) -> bool| others.iter().all(|(_, heard)| fits(heard));
    let any = |wanted: Heard| others.iter().any(|(_, heard)| *heard == wanted);
    // If another node has our number, the cluster would remove it, as if we were that node with a new disk.
    if any(Heard::Commits) && !any(Heard::IsNode(node)) {
        return Step::Join;
    }
    if !had_data && node == FOUNDER && all(|heard| *heard == Heard::Says(Phase::New)) {
        return Step::Found;
    }
    let is_founded_now = others.iter().any(|(_, heard)| is_founding(heard));
    if !had_data && is_founded_now && all(|heard| is_founding(heard) || has_nothing(heard)) {
        return Step::Join;
    }
    let mut reasons: Vec<_> = others
        .iter()
        .map(|(peer, heard)| format!("node {peer} {}", reason(node, *peer, heard)))
        .collect();
    if node != FOUNDER
        && others
            .iter()
            .all(|(peer, heard)| *peer != FOUNDER && has_nothing(heard))
    {
        reasons.push("no member has id 1, which founds a new cluster".into());
    }
    Step::Wait(reasons.join("; "))
}

/// Decides for a node that restores a backup. It may found a cluster whatever its number, and if it
/// `skips_silent`, also without the nodes that do not answer.
pub(super) fn decide_restore(node: u64, skips_silent: bool, others: &[(u64, Heard)]) -> Step {
    let mut awaited = others.iter().filter(|it| it.1 != Heard::Says(Phase::New));
    let are_silent = awaited.clone().all(|it| matches!(it.1, Heard::Silent(_)));
    if awaited.next().is_none() || are_silent && skips_silent {
        return Step::Found;
    }
    match decide(node, false, others) {
        Step::Wait(reason) if are_silent => Step::Wait(format!(
            "{reason}; a restore with --replace continues without hosts that are gone"
        )),
        step => step,
    }
}

fn is_founding(heard: &Heard) -> bool {
    matches!(heard, Heard::Says(Phase::Founding | Phase::Restoring))
}

fn has_nothing(heard: &Heard) -> bool {
    matches!(heard, Heard::Says(Phase::New | Phase::Joining))
}

fn reason(node: u64, peer: u64, heard: &Heard) -> String {
    match heard {
        Heard::Silent(detail) => format!("does not answer ({detail})"),
        Heard::Says(Phase::New) if peer == FOUNDER => "has not founded the cluster".into(),
        Heard::Says(Phase::New) => "is new as well".into(),
        Heard::Says(Phase::Founding | Phase::Restoring) => "is founding the cluster".into(),
        Heard::Says(Phase::Joining) => "was joining a cluster".into(),
        Heard::Says(Phase::Member) => {
            "is a member of a cluster, but has no majority without this node".into()
        }
        Heard::Follows(leader) if *leader == node => format!(
            "follows another node {node}; if node {node} still runs on another host, stop it first, \
             and run `mvm-ci cluster replace`"
        ),
        Heard::Follows(leader) => format!("follows node {leader}"),
        Heard::HadData => "has the remains of a cluster's data directory".into(),
        Heard::Restores => "has begun a restore; to cancel it, empty its data directory".into(),
        Heard::Commits => "has a majority".into(),
        Heard::IsNode(number) => {
            format!(
                "reports that it is node {number}: its node_id, or its host in members, is wrong"
            )
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn heard(word: &str) -> Heard {
        match word {
            "silent" => Heard::Silent("refused".into()),
            "new" => Heard::Says(Phase::New),
            "founding" => Heard::Says(Phase::Founding),
            "restoring" => Heard::Says(Phase::Restoring),
            "joining" => Heard::Says(Phase::Joining),
            "member" => Heard::Says(Phase::Member),
            "follows-1" => Heard::Follows(1),
            "restores" => Heard::Restores,
            "aside" => Heard::HadData,
            "commits" => Heard::Commits,
            "is-1" => Heard::IsNode(1),
            other => panic!("{other}"),
        }
    }

    /// `others` in the order of their numbers.
    #[track_caller]
    fn check(node: u64, others: &str, expected: &str) {
        let numbers = (1..).filter(|peer| *peer != node);
        let others: Vec<_> = numbers.zip(others.split_whitespace().map(heard)).collect();
        let step = match decide(node, false, &others) {
            Step::Found => "found",
            Step::Join => "join",
            Step::Wait(_) => "wait",
        };
        assert_eq!(step, expected, "node {node} among {others:?}");
    }

    #[test]
    fn node_1_founds_only_when_all_others_say_that_they_are_new() {
        check(1, "", "found");
        check(1, "new", "found");
        check(1, "new new", "found");
        check(1, "new silent", "wait");
        check(1, "silent silent", "wait");
        check(1, "new joining", "wait");
        check(1, "new member", "wait");
        check(1, "new new new silent", "wait");
    }

    #[test]
    fn a_lost_node_joins_only_what_commits_without_it() {
        check(1, "commits member", "join");
        check(1, "member commits", "join");
        check(1, "commits silent", "join");
        check(1, "member silent", "wait");
        check(1, "member member", "wait");
        check(2, "member member", "wait");
        check(2, "silent commits", "join");
        check(2, "founding member", "wait");
        check(2, "founding silent", "wait");
    }

    #[test]
    fn new_nodes_follow_node_1_and_nobody_else() {
        check(2, "new new", "wait");
        check(2, "founding new", "join");
        check(3, "founding joining", "join");
        check(3, "restoring new", "join");
        check(2, "new joining", "wait");
        check(2, "new", "wait");
        check(2, "founding", "join");
    }

    #[test]
    fn any_node_restores_and_node_1_follows_it() {
        check(1, "restores new", "wait");
        check(1, "restoring new", "join");
        for (other, skips_silent, founds) in [
            ("new", false, true),
            ("silent", false, false),
            ("silent", true, true),
            ("member", true, false),
            ("commits", true, false),
            ("restores", true, false),
        ] {
            let step = decide_restore(2, skips_silent, &[(1, heard("new")), (3, heard(other))]);
            assert_eq!(step == Step::Found, founds, "{other}");
        }
    }

    /// As where a configuration was copied with its `node_id`.
    #[test]
    fn two_nodes_with_one_number_neither_found_nor_join() {
        check(1, "is-1 new", "wait");
        check(1, "is-1 is-1", "wait");
        check(1, "commits is-1", "wait");
        check(2, "founding is-1", "wait");
        check(2, "commits is-1", "join");
    }

    /// Whatever the others are, only node 1 founds, and not while anybody may have data.
    #[test]
    fn no_combination_of_others_makes_a_second_cluster() {
        let words = [
            "silent",
            "new",
            "founding",
            "restoring",
            "joining",
            "member",
            "follows-1",
            "aside",
            "commits",
            "is-1",
        ];
        for node in 1..=3 {
            for one in words {
                for two in words {
                    let numbers = (1..=3).filter(|peer| *peer != node);
                    let others: Vec<_> = numbers.zip([heard(one), heard(two)]).collect();
                    let founds = decide(node, false, &others) == Step::Found;
                    let after_damage = decide(node, true, &others);
                    let runs = one == "commits" || two == "commits";
                    assert!(
                        matches!(after_damage, Step::Wait(_)) || after_damage == Step::Join && runs,
                        "{others:?}"
                    );
                    assert_eq!(
                        founds,
                        node == 1 && (one, two) == ("new", "new"),
                        "{others:?}"
                    );
                }
            }
        }
    }

    #[test]
    fn a_wait_names_whom_it_waits_for() {
        let others = [(2, heard("member")), (3, heard("silent"))];
        let Step::Wait(reason) = decide(1, false, &others) else {
            panic!("no wait");
        };
        expect_test::expect![[
            r#"node 2 is a member of a cluster, but has no majority without this node; node 3 does not answer (refused)"#
        ]]
        .assert_eq(&reason);
    }
}
