//! The printed text of each kind of anomaly.

use expect_test::{Expect, expect};

use super::*;

#[track_caller]
fn check(settings: &Settings, lines: String, expected: Expect) {
    expected.assert_eq(&analyzed(&lines, settings).to_string());
}

#[test]
fn a_wrong_total_is_shown_beside_the_last_right_one() {
    check(
        &Settings::new(DataModel::Bank),
        read("{0 5 1 5}") + &read("{0 4 1 6}") + &read("{0 4 1 7}"),
        expect![[r#"
            invalid: 3 operations

            wrong total:
              process 0 read {"0":4,"1":6}       lines 3-4
              process 0 then read {"0":4,"1":7}  lines 5-6
            the balances add up to 10 in the first read and to 11 in the second, but transfers do not change the total
        "#]],
    );
}

#[test]
fn banks() {
    let (bank, first) = (Settings::new(DataModel::Bank), || read("{0 5 1 5}"));
    check(
        &bank,
        first() + &read("{0 11.5 1 -1}") + &read("{0 10 1 nil}"),
        expect![[r#"
            invalid: 3 operations

            negative balance:
              process 0 read {"0":11.5,"1":-1}  lines 3-4
            account 1 has -1; if the system allows overdrafts, pass --allow-negative

            null balance:
              process 0 read {"0":10,"1":null}  lines 5-6
            account 1 has null instead of a balance

            wrong total:
              process 0 read {"0":5,"1":5}           lines 1-2
              process 0 then read {"0":11.5,"1":-1}  lines 3-4
            the balances add up to 10 in the first read and to 10.5 in the second, but transfers do not change the total
        "#]],
    );
    check(
        &from("[6 6]", &bank),
        first(),
        expect![[r#"
            invalid: 1 operation

            wrong total:
              process 0 read {"0":5,"1":5}  lines 1-2
            the balances add up to 10, but the total must be 12
        "#]],
    );
    check(
        &bank,
        first() + &transfer("ok", 0, 1, "3") + &transfer("info", 0, 1, "1") + &first(),
        expect![[r#"
            invalid: 4 operations

            wrong balance:
              process 0 read {"0":5,"1":5}                                      lines 1-2
              process 1 then transferred 3 from 0 to 1                          lines 3-4
              process 1 then tried to transfer 1 from 0 to 1 (outcome unknown)  lines 5-6
              process 0 read {"0":5,"1":5}                                      lines 7-8
            account 0 was 5 in the first read, so by the transfers that did not fail it must be between 1 and 2 in the last read, not 5
        "#]],
    );
    check(
        &bank,
        first() + &transfer("info", 0, 1, "3") + &read("{0 4 1 6}"),
        expect![[r#"
            invalid: 3 operations

            the bank is not linearizable:
              process 0 read {"0":5,"1":5}                                      lines 1-2
              process 1 then tried to transfer 3 from 0 to 1 (outcome unknown)  lines 3-4
              process 0 read {"0":4,"1":6}                                      lines 5-6
            no order of the transfers and the other reads lets the last read return these balances
        "#]],
    );
    // The read that overlaps the transfer of 3 may have it or not, and the failed transfer explains nothing.
    let overlapping = transfer("ok", 0, 1, "3").replace("\n1 ok", &format!("\n{}1 ok", first()));
    check(
        &bank,
        first()
            + &overlapping
            + &transfer("fail", 0, 1, "1")
            + &transfer("info", 1, 0, "4")
            + &first(),
        expect![[r#"
            invalid: 6 operations

            the bank is not linearizable:
              process 0 read {"0":5,"1":5}                                      lines 1-2
              process 1 then transferred 3 from 0 to 1                          lines 3-6
              process 1 then tried to transfer 4 from 1 to 0 (outcome unknown)  lines 9-10
              process 0 read {"0":5,"1":5}                                      lines 11-12
            no order of the transfers and the other reads lets the last read return these balances
        "#]],
    );
    let serializable = at(Level::Serializable, DataModel::Bank);
    check(
        &serializable,
        first() + &transfer("fail", 0, 1, "3") + &read("{0 2 1 8}"),
        expect![[r#"
            invalid: 3 operations

            wrong balance:
              process 0 read {"0":5,"1":5}       lines 1-2
              process 0 then read {"0":2,"1":8}  lines 5-6
            no choice of the transfers that did not fail leads from the balances of one read to those of the other
        "#]],
    );
}

#[test]
fn counters() {
    check(
        &Settings::new(DataModel::Counter),
        add("ok", 1).repeat(8) + &read("7"),
        expect![[r#"
            invalid: 9 operations

            wrong count:
              process 1 added 1       lines 5-6
              process 1 then added 1  lines 7-8
              process 1 then added 1  lines 9-10
              process 1 then added 1  lines 11-12
              process 1 then added 1  lines 13-14
              process 1 then added 1  lines 15-16
              process 0 then read 7   lines 17-18
            the counter was 0 at first, so by the adds that did not fail it must be 8 in the last read, not 7
            2 more operations of that time are not shown
        "#]],
    );
    let eventual = from("0", &at(Level::Eventual, DataModel::Counter));
    check(
        &eventual,
        add("ok", 2) + &read("1") + &read("2"),
        expect![[r#"
            invalid: 3 operations

            wrong count:
              process 0 read 1  lines 3-4
            the counter was 0 at first, and no choice of the adds that did not fail turns that into 1
        "#]],
    );
    check(
        &eventual,
        add("ok", 1) + &add("info", 3) + &read("3"),
        expect![[r#"
            invalid: 3 operations

            wrong final count:
              process 0 read 3  lines 5-6
            the acknowledged adds bring the counter to 1, and no choice of the adds of unknown outcome (1) turns that into the 3 of this final read
        "#]],
    );
}
