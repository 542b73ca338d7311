//! The rules of sets, case by case.

use super::*;

const LOST: &[&str] = &["lost element"];

#[test]
fn rules_of_every_level() {
    for settings in [Settings::new(DataModel::Set), eventual_set()] {
        for (entries, expected) in [
            ("0 add 1; 1 add? 2; 2 add! 3; 3 read [1]", VALID),
            ("0 add 1; 1 add? 2; 3 read [1]; 3 read [2 1]", VALID),
            ("0 add! 1; 0 add 1; 0 add 1; 1 read [1]", VALID),
            ("1 read nil; 0 add 1; 1 read [1]", VALID),
            ("0 add 1; 1 read nil", LOST),
            ("0 add 1; 1 read [1]; 1 read []", LOST),
            ("0 add? 1; 1 read [1]; 1 read []", LOST),
            ("0 add! 1; 1 read [1]; 1 read [1]", &["unexpected element"]),
            ("1 read [1]; 1 read []", &["unexpected element"]),
            ("1 read [1]; 0 add 1; 1 read [1]", &["unexpected element"]),
            ("0 add 1; 1 read [1 1 1]", &["duplicate element"]),
            // No final read.
            ("0 add 1; 1 read? nil; 2 read! nil", UNKNOWN),
            ("0 add? 1", UNKNOWN),
            ("0 add 1; 1 read [1]; 0 add 2", UNKNOWN),
            ("1 invoke read nil; 0 add 1; 1 ok read []", UNKNOWN),
            // The last read leaves nothing unchecked.
            ("1 invoke read nil; 0 add 1; 1 ok read [1]", VALID),
            ("0 add 1; 1 read [1]; 0 add 1; 2 add? 2", VALID),
        ] {
            expect(&settings, entries, expected);
        }
        expect(&unfinished(settings), "0 add 1", VALID);
    }
}

#[test]
fn linearizable_reads_agree_on_one_order() {
    let open = "0 invoke add 1; 1 invoke add 2; 2 invoke read nil; 3 invoke read nil";
    let during = |adds: &str| format!("9 invoke read nil; {adds}; 9 ok read [2]; 9 read [1 2]");
    let stale: &[&str] = &["stale read"];
    for (entries, expected) in [
        ("0 add 1; 0 add 2; 1 read []; 1 read [1 2]".into(), stale),
        ("0 add? 1; 1 read [1]; 2 read []; 1 read [1]".into(), stale),
        ("0 add 1; 1 read []; 0 add 2".into(), LOST),
        (format!("{open}; 2 ok read [1]; 3 ok read [2 1]"), VALID),
        (
            format!("{open}; 2 ok read [1]; 3 ok read [2]"),
            &["incompatible reads"],
        ),
        (during("0 add 1; 0 add 2"), &["reordered adds"]),
        (during("0 add 1; 0 add? 2"), &["reordered adds"]),
        (during("0 add? 1; 1 add 2"), VALID),
        (during("1 add? 2; 0 add 1; 0 add 2"), VALID),
    ] {
        expect(&Settings::new(DataModel::Set), &entries, expected);
    }
}

#[test]
fn only_final_reads_may_not_be_stale() {
    let both = "1 invoke read nil; 2 invoke read nil";
    for (entries, expected) in [
        // Polling, by one process or by several.
        ("0 add 1; 1 read []; 1 read [1]".into(), VALID),
        ("0 add 1; 1 read []; 2 read [1]".into(), VALID),
        (
            format!("0 add 1; {both}; 2 ok read []; 2 read [1]; 1 ok read []"),
            VALID,
        ),
        // One round.
        (
            format!("0 add 1; {both}; 2 ok read []; 1 ok read [1]"),
            LOST,
        ),
        (
            format!("0 add 1; {both}; 2 ok read [1]; 1 ok read []"),
            LOST,
        ),
        (
            format!("0 add 1; {both}; 2 ok read [1]; 3 read [1]; 1 ok read []"),
            LOST,
        ),
        (
            format!("0 add? 1; {both}; 2 ok read [1]; 3 read []; 1 ok read []"),
            VALID,
        ),
        (
            "1 invoke read nil; 0 add 1; 2 read [1]; 1 ok read []".into(),
            VALID,
        ),
        ("0 add 1; 1 read []; 0 add 2".into(), UNKNOWN),
    ] {
        expect(&eventual_set(), &entries, expected);
    }
    expect(&unfinished(eventual_set()), "0 add 1; 1 read []", VALID);
}

#[test]
fn reads_at_once_after_a_pause_are_final_without_overlapping() {
    for (process, milliseconds, expected) in [
        (2, [0, 10_000, 10_002], Validity::Invalid),
        (1, [0, 10_000, 10_002], Validity::Valid),
        (2, [0, 10_000, 11_000], Validity::Valid),
        (2, [0, 5, 7], Validity::Valid),
    ] {
        let mut history = history(&expanded(&format!(
            "0 add 1; 1 read []; {process} read [1]"
        )));
        for (source, time) in history.sources.iter_mut().zip(milliseconds) {
            source.invocation.time = Some(time * 1_000_000);
        }
        let validity = checked(&history, &eventual_set()).validity();
        assert_eq!(validity, expected, "{process} {milliseconds:?}");
    }
}
