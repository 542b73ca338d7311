//! Transactions on lists: each anomaly has the smallest history that shows it, and the weakest promise that it breaks.

use super::*;

const ALL: [Consistency; 4] = [
    Consistency::StrictSerializable,
    Consistency::Serializable,
    Consistency::SnapshotIsolation,
    Consistency::ReadCommitted,
];

fn at(lines: &str, consistency: Consistency) -> Verdict {
    let options = Options {
        consistency,
        ..Options::new(Model::Append)
    };
    judged(lines, options)
}

/// All transactions at once: each line is one, as it was answered; `!` before it: it failed; `?`: unknown.
fn at_once(transactions: &[&str]) -> String {
    let (mut calls, mut answers) = (String::new(), String::new());
    for (process, transaction) in transactions.iter().enumerate() {
        let how = match transaction.as_bytes()[0] {
            b'!' => "fail",
            b'?' => "info",
            _ => "ok",
        };
        let parts = transaction.trim_start_matches(['!', '?']);
        calls += &format!("{process} invoke txn {parts}\n");
        answers += &format!("{process} {how} txn {parts}\n");
    }
    calls + &answers
}

#[test]
fn each_anomaly_breaks_its_promises_and_no_weaker_ones() {
    use Consistency::{ReadCommitted, Serializable, SnapshotIsolation};
    for (name, weakest, transactions) in [
        // The lists tell opposite orders of the two writers.
        (
            "G0",
            ReadCommitted,
            &[
                "[[:append x 1] [:append y 1]]",
                "[[:append x 2] [:append y 2]]",
                "[[:r x [1 2]] [:r y [2 1]]]",
            ][..],
        ),
        ("G1a", ReadCommitted, &["![[:append x 1]]", "[[:r x [1]]]"]),
        (
            "G1b",
            ReadCommitted,
            &["[[:append x 1] [:append x 2]]", "[[:r x [1]]]"],
        ),
        (
            "G1c",
            ReadCommitted,
            &["[[:append x 1] [:r y [1]]]", "[[:append y 1] [:r x [1]]]"],
        ),
        (
            "duplicate element",
            ReadCommitted,
            &["[[:append x 1]]", "[[:r x [1 1]]]"],
        ),
        (
            "incompatible order",
            ReadCommitted,
            &[
                "[[:append x 1]]",
                "[[:append x 2]]",
                "[[:r x [1 2]]]",
                "[[:r x [2]]]",
            ],
        ),
        ("garbage read", ReadCommitted, &["[[:r x [7]]]"]),
        (
            "internal",
            SnapshotIsolation,
            &["[[:append x 1] [:r x []]]"],
        ),
        (
            "internal",
            SnapshotIsolation,
            &["[[:append x 1]]", "[[:r x []] [:r x [1]]]"],
        ),
        (
            "G-single",
            SnapshotIsolation,
            &[
                "[[:append x 1] [:append y 1]]",
                "[[:r x []] [:r y [1]]]",
                "[[:r x [1]]]",
            ],
        ),
        // A long fork: the readers disagree on which append came first.
        (
            "G-nonadjacent",
            SnapshotIsolation,
            &[
                "[[:append x 1]]",
                "[[:append y 1]]",
                "[[:r x [1]] [:r y []]]",
                "[[:r x []] [:r y [1]]]",
            ],
        ),
        // Both read the empty list and write the other one.
        (
            "G2-item",
            Serializable,
            &[
                "[[:r x []] [:append y 1]]",
                "[[:r y []] [:append x 1]]",
                "[[:r x [1]] [:r y [1]]]",
            ],
        ),
    ] {
        let lines = at_once(transactions);
        for consistency in ALL {
            let verdict = at(&lines, consistency);
            let expected = match consistency <= weakest {
                true => Validity::Invalid,
                false => Validity::Valid,
            };
            assert_eq!(
                verdict.validity(),
                expected,
                "{name}, {consistency:?}: {verdict:#?}"
            );
            if expected == Validity::Invalid {
                assert!(names(&verdict).contains(&name), "{name}: {verdict:#?}");
                assert!(verdict.findings[0].sentences.len() >= 2, "{verdict:#?}");
            }
        }
    }
}

#[test]
fn only_the_strictest_promise_keeps_to_real_time() {
    let late = "0 invoke txn [[:append x 1]]\n0 ok txn [[:append x 1]]\n1 invoke txn [[:r x nil]]\n1 ok txn [[:r x []]]\n";
    let seen = format!("{late}2 invoke txn [[:r x nil]]\n2 ok txn [[:r x [1]]]");
    // Nobody reads the longest list but the transaction that appended its last element.
    let own = "0 invoke txn [[:append x 1]]\n0 ok txn [[:append x 1]]\n1 invoke txn [[:append x 2] [:r x nil]]\n1 ok txn [[:append x 2] [:r x [2]]]";
    for (lines, name) in [
        (late, "G-single-realtime"),
        (seen.as_str(), "G-single-realtime"),
        (own, "G0-realtime"),
    ] {
        let verdict = at(lines, Consistency::StrictSerializable);
        assert_eq!(names(&verdict), [name]);
        let told = verdict.findings[0].sentences.join("\n");
        assert!(told.contains("ended before"), "{told}");
        assert_eq!(
            at(lines, Consistency::Serializable).validity(),
            Validity::Valid
        );
    }
}

#[test]
fn what_may_have_been_is_not_convicted() {
    for transactions in [
        &["?[[:append x 1]]", "[[:r x [1]]]", "[[:r x []]]"][..],
        &["?[[:append x 1]]", "[[:r x []]]"],
        &[
            "[[:r x []] [:append x 1]]",
            "[[:r x [1]] [:append x 2]]",
            "[[:r x [1 2]] [:append x 3] [:r x [1 2 3]]]",
        ],
        &[
            "[[:append x 1] [:append x 2]]",
            "[[:append x 3]]",
            "[[:r x [3 1 2]]]",
        ],
        // The first attempt failed, the second appended the same.
        &["![[:append x 1]]", "[[:append x 1]]", "[[:r x [1]]]"],
    ] {
        let verdict = at(&at_once(transactions), Consistency::StrictSerializable);
        assert_eq!(verdict.validity(), Validity::Valid, "{verdict:#?}");
    }
    let twice = at_once(&["[[:append x 1]]", "[[:append x 1]]", "[[:r x [1 1]]]"]);
    let verdict = at(&twice, Consistency::StrictSerializable);
    assert_eq!(verdict.validity(), Validity::Unknown);
}

/// Transactions that take effect one after the other at some time between call and answer.
pub(super) fn simulated(count: usize, seed: u64) -> String {
    let mut random = super::objects::Random(seed);
    // Each list has a new name after a hundred elements, so that reads stay short.
    let mut lists: Vec<(usize, Vec<usize>)> = (0..10).map(|key| (key, Vec::new())).collect();
    let mut open: Vec<Option<String>> = vec![None; 10];
    let (mut lines, mut called, mut element, mut keys) = (String::new(), 0, 0, 10);
    while called < count || open.iter().any(Option::is_some) {
        let process = random.below(10);
        if let Some(answer) = open[process].take() {
            lines += &format!("{process} ok txn [{answer}]\n");
            continue;
        }
        if called == count {
            continue;
        }
        called += 1;
        let (mut asked, mut answer) = (String::new(), String::new());
        for _ in 0..=random.below(4) {
            let (key, list) = &mut lists[random.below(10)];
            if list.len() == 100 {
                (*key, *list) = (keys, Vec::new());
                keys += 1;
            }
            if random.below(2) == 0 {
                element += 1;
                list.push(element);
                asked += &format!("[:append {key} {element}] ");
                answer += &format!("[:append {key} {element}] ");
            } else {
                asked += &format!("[:r {key} nil] ");
                answer += &format!("[:r {key} {list:?}] ");
            }
        }
        lines += &format!("{process} invoke txn [{asked}]\n");
        open[process] = Some(answer);
    }
    lines
}

#[test]
fn serial_runs_are_valid_and_a_changed_read_is_found() {
    for seed in 0..20 {
        let lines = simulated(500, seed);
        let verdict = at(&lines, Consistency::StrictSerializable);
        assert_eq!(
            verdict.validity(),
            Validity::Valid,
            "seed {seed}: {verdict:#?}"
        );
        // The last list that was read is answered as if it were empty.
        let end = lines.rfind("]] ").unwrap();
        let begin = lines[..end].rfind('[').unwrap();
        let changed = format!("{}[{}", &lines[..begin], &lines[end..]);
        if changed != lines {
            let verdict = at(&changed, Consistency::StrictSerializable);
            assert_eq!(verdict.validity(), Validity::Invalid, "seed {seed}");
        }
    }
}

/// Transactions that read the lists as they were at their call, and fail if another one has appended to theirs meanwhile.
fn with_snapshots(count: usize, seed: u64) -> String {
    const KEYS: usize = 6;
    type Lists = [Vec<usize>; KEYS];
    let mut random = super::objects::Random(seed);
    let mut lists = Lists::default();
    // What each process saw at its call, what it made of that, and its answer.
    let mut open: [Option<(Lists, Lists, String)>; 5] = Default::default();
    let (mut lines, mut element) = (String::new(), 0);
    for _ in 0..2 * count {
        let process = random.below(open.len());
        if let Some((seen, own, answer)) = open[process].take() {
            let written = || (0..KEYS).filter(|key| own[*key] != seen[*key]);
            let commits = written().all(|key| lists[key] == seen[key]);
            for key in written().filter(|_| commits) {
                lists[key].clone_from(&own[key]);
            }
            let how = if commits { "ok" } else { "fail" };
            lines += &format!("{process} {how} txn [{answer}]\n");
            continue;
        }
        let (mut own, mut asked, mut answer) = (lists.clone(), String::new(), String::new());
        for _ in 0..=random.below(4) {
            let key = random.below(KEYS);
            if random.below(3) == 0 {
                element += 1;
                own[key].push(element);
                asked += &format!("[:append {key} {element}] ");
                answer += &format!("[:append {key} {element}] ");
            } else {
                asked += &format!("[:r {key} nil] ");
                answer += &format!("[:r {key} {:?}] ", own[key]);
            }
        }
        lines += &format!("{process} invoke txn [{asked}]\n");
        open[process] = Some((lists.clone(), own, answer));
    }
    lines
}

#[test]
fn runs_with_snapshots_keep_their_promise_and_no_stronger_one() {
    let mut skewed = 0;
    for seed in 0..50 {
        let lines = with_snapshots(300, seed);
        let verdict = at(&lines, Consistency::SnapshotIsolation);
        assert_eq!(
            verdict.validity(),
            Validity::Valid,
            "seed {seed}: {verdict:#?}"
        );
        skewed += usize::from(names(&at(&lines, Consistency::Serializable)) == ["G2-item"]);
    }
    assert!(skewed > 25, "{skewed} runs have a write skew");
}
