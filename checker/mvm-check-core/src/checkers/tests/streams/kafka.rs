//! Histories in the form of Jepsen's Kafka workload.

use super::*;

const SENDS: [&str; 2] = [
    "send [[:send 4 7]] -> [[:send 4 [0 7]]]",
    "txn [[:send 4 8] [:send 4 9]] -> [[:send 4 [2 8]] [:send 4 [3 9]]]",
];
const ASSIGN: &str = "assign [4 5]";
const SEEK: &str = "assign [4], :seek-to-beginning? true";
const FIRST: &str = "poll [[:poll]] -> [[:poll {4 [[0 7]], 5 []}]]";
const REST: &str = "poll [[:poll]] -> [[:poll {4 [[2 8] [3 9]]}]]";
const LAST: &str = "poll [[:poll]] -> [[:poll {4 [[3 9]]}]]";
const ALL: &str = "poll [[:poll]] -> [[:poll {4 [[0 7] [2 8] [3 9]]}]]";

/// Expands entries such as `poll [[:poll]] -> [[:poll {}]]` into events of one process.
fn events(process: u64, entries: &[&str]) -> Vec<String> {
    let expand = |entry: &&str| {
        let (word, values) = entry.split_once(' ').unwrap();
        let (given, result) = values.split_once(" -> ").unwrap_or((values, values));
        let function = word.trim_end_matches(['?', '!']);
        [("invoke", given), (outcome(word), result)].map(|(kind, value)| {
            format!("{{:process {process}, :type :{kind}, :f :{function}, :value {value}}}\n")
        })
    };
    entries.iter().flat_map(expand).collect()
}

/// `expected` is a verdict, or `unknown: ` and a part of the reason.
#[track_caller]
fn expect_file(file: &str, expected: &str) {
    let (history, _) = read_with(file.as_bytes(), ReadOptions::default()).unwrap();
    for settings in [
        Settings::detect(&history).unwrap(),
        Settings::named("kafka").unwrap(),
    ] {
        assert_eq!(settings.level, Level::Sequential);
        let reason = expected.strip_prefix("unknown: ");
        assert_eq!(
            verdict(&history, &settings),
            reason.map_or(expected, |_| "unknown"),
            "{file}"
        );
        if let Some(reason) = reason {
            let report = checked(&history, &settings).unwrap().to_string();
            assert!(report.contains(reason), "{file}{report}");
        }
    }
}

/// Checks the entries of the only consumer, after three sends.
#[track_caller]
fn expect_alone(entries: &[&str], expected: &str) {
    expect_file(&events(0, &[&SENDS, entries].concat()).concat(), expected);
}

/// Like [`expect_alone`], but another consumer receives the three sends.
#[track_caller]
fn expect(entries: &[&str], expected: &str) {
    let file = [events(0, &SENDS), events(0, entries), events(1, &[ALL])];
    expect_file(&file.concat().concat(), expected);
}

#[test]
fn an_assigned_consumer_keeps_the_positions_of_retained_keys() {
    for between in [
        "debug-topic-partitions [4]",
        "assign [4 6]",
        r#"assign ["4"]"#,
    ] {
        expect(&[ASSIGN, FIRST, between, REST], "valid");
        expect(&[ASSIGN, FIRST, between, LAST], "lost event");
        expect(&[ASSIGN, FIRST, between, FIRST], "rewound subscription");
    }
    let empty = "poll [[:poll]] -> [[:poll {4 []}]]";
    for reset in ["assign [5]", "assign? [5]", "subscribe [4]", empty] {
        expect(&[ASSIGN, FIRST, reset, ASSIGN, FIRST], "valid");
        expect(&[ASSIGN, FIRST, reset, ASSIGN, LAST], "valid");
    }
    expect(&[ASSIGN, "subscribe [4]", FIRST, FIRST, LAST], "valid");
    expect(&[ASSIGN, FIRST, ASSIGN, LAST, "subscribe [4]"], "valid");
}

#[test]
fn a_move_that_the_client_may_have_caused_is_unknown() {
    for cause in [
        SEEK,
        "crash? nil",
        "assign! [5]",
        "poll [[:poll]]",
        "poll! [[:poll]]",
        "txn? [[:poll] [:send 5 1]]",
        &REST.replacen("poll", "txn!", 1),
    ] {
        expect(&[ASSIGN, FIRST, cause, REST], "valid");
        expect(&[ASSIGN, FIRST, cause, LAST], "unknown: poll-skip");
        expect(&[ASSIGN, FIRST, cause, FIRST], "unknown: nonmonotonic-poll");
    }
    expect(&[FIRST, LAST], "unknown: poll-skip");
}

#[test]
fn a_log_may_hide_a_seek() {
    let mut log = events(0, &[&SENDS[..], &[ASSIGN, ALL, ASSIGN, ALL]].concat()).concat();
    for field in [", :type ", ", :f ", ", :value "] {
        log = log.replace(field, "\t");
    }
    let log = log.replace("{:process ", "").replace("}\n", "\n");
    expect_file(&log, "unknown: nonmonotonic-poll");
}

#[test]
fn only_a_rebalance_moves_a_consumer_within_a_transaction() {
    for (polled, expected) in [
        ("{4 [[0 7] [3 9]]}] [:poll {}", "lost event"),
        ("{4 [[0 7]]}] [:poll {4 [[3 9]]}", "lost event"),
        ("{4 [[0 7]]}] [:poll {4 [[0 7]]}", "rewound subscription"),
    ] {
        for (key, expected) in [(5, expected), (4, "valid")] {
            let log = format!(":rebalance-log [{{:keys [{key}]}}]");
            let poll = format!("poll [[:poll] [:poll]] -> [[:poll {polled}]], {log}");
            expect(&["subscribe [4]", &poll], expected);
        }
    }
}

#[test]
fn undelivered_events_are_never_valid() {
    expect_alone(&[SEEK, ALL], "valid");
    expect_alone(&[SEEK, FIRST], "unknown: unseen");
    expect_alone(&[FIRST, SEEK, "poll [[:poll]]"], "unknown: unseen");
    expect_alone(&[SEEK, "poll [[:poll]]", LAST], "unknown");
    expect_alone(&[SEEK, LAST], "lost event");
    expect_alone(&[SEEK, ASSIGN, LAST], "lost event");
    expect(&[SEEK, LAST], "valid");
}

#[test]
fn the_results_of_unsuccessful_operations_raise_doubts() {
    for (polled, expected) in [
        ("[0 7] [2 8]", "valid"),
        ("[0 7] [3 9]", "unknown: poll-skip"),
        ("[2 8] [0 7]", "unknown: nonmonotonic-poll"),
        ("[6 7]", "unknown: duplicate"),
        ("[0 8]", "unknown: inconsistent-offsets"),
        ("[6 1]", "unknown: never sent"),
    ] {
        for word in ["txn!", "txn?"] {
            let poll = format!("{word} [[:poll]] -> [[:poll {{4 [{polled}]}}]]");
            expect(&[&poll], expected);
        }
    }
}

#[test]
fn one_delivered_send_shows_that_its_transaction_committed() {
    let poll = "poll [[:poll]] -> [[:poll {5 [[0 2]]}]]";
    for (offset, expected) in [
        (0, "unknown: inconsistent-offsets"),
        (1, "unknown: lost-write"),
        (4, "valid"),
    ] {
        let send = format!("txn? [[:send 4 1] [:send 5 2]] -> [[:send 4 [{offset} 1]]]");
        expect(&[&send], "valid");
        expect(&[&send, poll], expected);
    }
}

#[test]
fn the_sends_of_a_process_keep_their_order() {
    let poll = "poll [[:poll]] -> [[:poll {5 [[0 2] [1 1]]}]]";
    expect(&["txn [[:send 5 1] [:send 5 2]]", poll], "reordered sends");
    let (late, next) = ("send? [[:send 5 1]]", "send [[:send 5 2]]");
    expect(&[late, next, poll], "unknown: nonmonotonic-send");
    expect(&[late, "assign [4]", next, poll], "valid");
}

#[test]
fn a_transaction_must_not_poll_its_own_send() {
    let steps = "[[:send 5 1] [:poll]] -> [[:send 5 [0 1]] [:poll {5 [[0 1]]}]]";
    expect(&[&format!("txn {steps}")], "precommitted read");
    expect(&[&format!("txn! {steps}")], "unknown: precommitted-read");
}

#[test]
fn sends_may_interleave_but_polls_must_not_form_a_cycle() {
    let overlap = |outer: &str, inner: &[&str], polled: &str, expected: &str| {
        let last = format!("poll [[:poll]] -> [[:poll {{{polled}}}]]");
        let file = events(0, &[outer]).join(&events(1, inner).concat());
        expect_file(&(file + &events(2, &[&last]).concat()), expected);
    };
    let outer = "txn [[:send 4 1] [:poll]] -> [[:send 4 1] [:poll {5 [[0 2]]}]]";
    let inner = "txn [[:send 5 2] [:poll]] -> [[:send 5 2] [:poll {4 [[0 1]]}]]";
    let poll = "poll [[:poll]] -> [[:poll {4 [[0 1]]}]]";
    let send = "send [[:send 5 2]]";
    overlap(outer, &[inner], "", "unknown: G1c");
    overlap(outer, &[poll, send], "", "unknown: G1c");
    overlap(outer, &[send, poll], "", "valid");
    let both = "txn [[:send 4 1] [:send 5 1]]";
    overlap(both, &[inner], "5 [[0 2] [1 1]]", "valid");
    let crossed = "4 [[0 1] [1 2]], 5 [[0 2] [1 1]]";
    overlap(both, &["txn [[:send 4 2] [:send 5 2]]"], crossed, "valid");
    let twice = "txn [[:send 5 1] [:send 5 3]]";
    overlap(twice, &[send], "5 [[0 1] [1 2] [2 3]]", "valid");
}

#[test]
fn an_event_that_a_consumer_may_have_skipped_is_unknown() {
    expect_alone(&["assign [4]", LAST], "unknown");
    expect_alone(&["subscribe [4]", FIRST, LAST], "unknown");
}

#[test]
fn only_committed_sends_count() {
    let poll = "poll [[:poll]] -> [[:poll {5 [[0 1]]}]]";
    expect(&["txn! [[:send 5 1]]", poll], "invented event");
    expect(&["send! [[:send 4 7]]"], "unknown: G1a");
    expect(&["txn? [[:send 5 1]]", poll], "valid");
    expect(&["txn? [[:send 4 1]] -> [[:send 4 [0 1]]]", FIRST], "valid");
}

#[test]
fn a_key_may_become_a_string() {
    expect(&[r#"poll [[:poll]] -> [[:poll {"4" [[0 7]]}]]"#], "valid");
}

#[test]
fn a_result_must_match_its_invocation() {
    let error = "lines 5-6: the stream model cannot use this value of send: []";
    expect(&["send [[:send 4 1]] -> []"], error);
}
