//! Sets, queues, locks and accounts: each fault has a history that shows it, and a sound one beside it.

use super::*;

#[track_caller]
fn expect(options: Options, lines: &str, expected: &[&str]) {
    let verdict = judged(lines, options);
    assert_eq!(names(&verdict), expected, "{verdict:#?}\n{lines}");
    let validity = match expected {
        [] => Validity::Valid,
        _ => Validity::Invalid,
    };
    assert_eq!(verdict.validity(), validity);
}

#[test]
fn sets() {
    let set = Options::new(Model::Set);
    let added =
        "0 invoke add 1\n0 ok add 1\n1 invoke add 2\n1 info add 2\n2 invoke add 3\n2 fail add 3\n";
    for (reads, expected) in [
        ("3 invoke read nil\n3 ok read [1]", &[][..]),
        ("3 invoke read nil\n3 ok read [2 1]", &[]),
        ("3 invoke read nil\n3 ok read [2]", &["lost element"]),
        (
            "3 invoke read nil\n3 ok read [1 3]",
            &["unexpected element"],
        ),
        (
            "3 invoke read nil\n3 ok read [1 4]",
            &["unexpected element"],
        ),
        ("3 invoke read nil\n3 ok read [1 1]", &["duplicate element"]),
        (
            "3 invoke read nil\n3 ok read []\n3 invoke read nil\n3 ok read [1]",
            &["stale read"],
        ),
        // What was seen once stays.
        (
            "3 invoke read nil\n3 ok read [1 2]\n3 invoke read nil\n3 ok read [1]",
            &["lost element"],
        ),
        // Nobody knows what an unanswered read saw.
        ("3 invoke read nil\n3 info read nil", &[]),
    ] {
        expect(set, &format!("{added}{reads}"), expected);
    }
    let late = format!("{added}3 invoke read nil\n3 ok read []\n3 invoke read nil\n3 ok read [1]");
    let weaker = Options {
        consistency: Consistency::Serializable,
        ..set
    };
    expect(weaker, &late, &[]);
    assert_eq!(judged(&late, weaker).notes.len(), 1);
    // A slow read is answered last, but the one that was called last has the element.
    let slow = format!("{added}3 invoke read nil\n4 invoke read nil\n4 ok read [1]\n");
    expect(weaker, &format!("{slow}3 ok read []"), &[]);
    // The read that was called last has not.
    let lost = format!("{slow}5 invoke read nil\n5 ok read []\n3 ok read []");
    expect(weaker, &lost, &["lost element"]);
    // The read began before the add ended.
    expect(
        set,
        "3 invoke read nil\n0 invoke add 1\n0 ok add 1\n3 ok read []",
        &[],
    );
}

#[test]
fn queues() {
    let queue = Options::new(Model::Queue);
    let often = Options {
        at_least_once: true,
        ..queue
    };
    let put = "0 invoke enqueue 1\n0 ok enqueue 1\n1 invoke enqueue 2\n1 info enqueue 2\n2 invoke enqueue 3\n2 fail enqueue 3\n";
    let take = |value| format!("3 invoke dequeue nil\n3 ok dequeue {value}\n");
    let drain = |values| format!("4 invoke drain nil\n4 ok drain {values}\n");
    let unknown = "5 invoke dequeue nil\n5 info dequeue nil\n";
    for (rest, expected) in [
        (take("1") + &drain("[]"), &[][..]),
        (drain("[1 2]"), &[]),
        (drain("[]"), &["lost element"]),
        (unknown.to_owned() + &drain("[]"), &[]),
        (take("1") + &drain("[1]"), &["duplicate delivery"]),
        (take("3") + &drain("[1]"), &["invented element"]),
        (take("9") + &drain("[1]"), &["invented element"]),
        (take("nil"), &[]),
    ] {
        expect(queue, &format!("{put}{rest}"), expected);
    }
    expect(often, &format!("{put}{}{}", take("1"), drain("[1]")), &[]);
    expect(often, &format!("{put}{}", drain("[]")), &["lost element"]);
    let early = "3 invoke dequeue nil\n3 ok dequeue 1\n0 invoke enqueue 1\n0 ok enqueue 1";
    expect(queue, early, &["invented element"]);
}

#[test]
fn locks() {
    let lock = Options::new(Model::Lock);
    let get =
        |process, token| format!("{process} invoke acquire nil\n{process} ok acquire {token}\n");
    let give =
        |process, how| format!("{process} invoke release nil\n{process} {how} release nil\n");
    for (lines, expected) in [
        (
            get(0, "1") + &give(0, "ok") + &get(1, "2") + &give(1, "ok"),
            &[][..],
        ),
        (
            get(0, "nil") + &get(1, "nil") + &give(0, "ok") + &give(1, "ok"),
            &["two holders at once"],
        ),
        // The lease of the first ended by itself.
        (
            get(0, "1") + &get(1, "2") + &give(0, "fail") + &give(1, "ok"),
            &[],
        ),
        (
            get(0, "2") + &give(0, "ok") + &get(1, "2") + &give(1, "ok"),
            &["token not rising"],
        ),
        (
            get(0, "{:token 5}") + &give(0, "ok") + &get(1, "{:token 4}"),
            &["token not rising"],
        ),
        // Called at once, their order is open, but one token is for one holder.
        (
            "0 invoke acquire nil\n1 invoke acquire nil\n0 ok acquire 2\n1 ok acquire 1".to_owned(),
            &[],
        ),
        (
            "0 invoke acquire nil\n1 invoke acquire nil\n0 ok acquire 2\n1 ok acquire 2".to_owned(),
            &["token not rising"],
        ),
    ] {
        expect(lock, &lines, expected);
    }
}

#[test]
fn accounts() {
    let bank = Options::new(Model::Bank);
    let read = |balances| format!("0 invoke read nil\n0 ok read {balances}\n");
    for (lines, expected) in [
        (read("{1 10 2 0}") + &read("{1 3 2 7}"), &[][..]),
        (read("{1 10 2 0}") + &read("{1 3 2 8}"), &["wrong total"]),
        (
            read("{1 10 2 0}") + &read("{1 11 2 -1}"),
            &["negative balance"],
        ),
        // An account is lost with its money.
        (read("{1 3 2 7}") + &read("{1 3}"), &["wrong total"]),
        // The second account is opened between the first reads.
        (
            read("{1 10}") + &read("{1 10 2 10}") + &read("{1 10 2 9}"),
            &["wrong total"],
        ),
    ] {
        expect(bank, &lines, expected);
    }
    let may_be_negative = Options {
        may_be_negative: true,
        ..bank
    };
    expect(may_be_negative, &read("{1 11 2 -1}"), &[]);
    let snapshots = Options {
        consistency: Consistency::SnapshotIsolation,
        ..bank
    };
    expect(
        snapshots,
        &(read("{1 10 2 0}") + &read("{1 3 2 8}")),
        &["wrong total"],
    );
    let older = judged(&(read("{1 3 2 7}") + &read("{1 3}")), snapshots);
    assert_eq!(older.validity(), Validity::Unknown);
    let opened = read("{1 10}") + &read("{1 10 2 10}");
    // Of reads at once, the one with fewer accounts may be the earlier one.
    let at_once = "0 invoke read nil\n1 invoke read nil\n0 ok read {1 10 2 10}\n1 ok read {1 10}";
    for lines in [opened.as_str(), at_once] {
        let verdict = judged(lines, bank);
        assert_eq!(verdict.validity(), Validity::Unknown, "{lines}");
    }
}
