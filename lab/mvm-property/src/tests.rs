//! Messages as the SDKs write them, from bytes to the table.

use expect_test::expect;
use serde_json::Value;

use crate::{
    LineBuffer, Message, Properties, Rules, Status, rules::matches, table::PROPERTIES_MAX,
};

/// The fields are in the order of the Rust and C++ SDKs, in which the name follows the details.
fn line(name: &str, (kind, must_hit): (&str, bool), result: Option<bool>, details: &str) -> String {
    let (hit, condition) = (result.is_some(), result.unwrap_or_default());
    format!(
        r#"{{"antithesis_assert":{{"assert_type":"{kind}","condition":{condition},"details":{details},"hit":{hit},"location":{{"begin_line":7,"file":"a.rs","function":""}},"message":"{name}","must_hit":{must_hit}}}}}"#
    ) + "\n"
}

const ALWAYS: (&str, bool) = ("always", true);

fn table(stream: impl AsRef<[u8]>) -> Properties {
    let (mut buffer, mut table) = (LineBuffer::default(), Properties::default());
    for message in stream
        .as_ref()
        .chunks(7)
        .flat_map(|chunk| buffer.push(chunk))
    {
        match Message::parse(&message) {
            Ok(Message::Assertion(assertion)) => {
                table.record("n1", 1500, assertion);
            }
            Ok(message) => table.setup_complete |= message == Message::SetupComplete,
            Err(_) => table.unreadable += 1,
        }
    }
    table
}

#[test]
fn each_kind_has_a_status_for_each_result() {
    use Status::{Passed, Unreached, Violated};
    for (kind, expected) in [
        (ALWAYS, [Unreached, Passed, Violated]),
        (("always", false), [Passed, Passed, Violated]),
        (("sometimes", true), [Unreached, Passed, Unreached]),
        (("sometimes", false), [Passed, Passed, Unreached]),
        (("reachability", true), [Unreached, Passed, Passed]),
        (("reachability", false), [Passed, Violated, Violated]),
    ] {
        let status = |result| table(line("p", kind, result, "null")).ranked()[0].status;
        assert_eq!([None, Some(true), Some(false)].map(status), expected);
    }
}

#[test]
fn a_condition_counts_as_in_the_language_of_its_sdk() {
    let python = r#"{"antithesis_assert": {"condition": ?, "hit": true, "id": "p",
        "message": "p", "assert_type": "always", "location": {}}}"#;
    let javascript = r#"{"antithesis_assert":{"id":"p","message":"p","location":{},
        "assert_type":"always","hit":true,"condition":?}}"#;
    let [missing, undefined] = [python, javascript].map(|it| it.replace("condition", "details"));
    let long = format!("[{}0] {}", "0,".repeat(9000), "9".repeat(400));
    let (passed, violated) = (Some(Status::Passed), Some(Status::Violated));
    for (message, conditions, expected) in [
        (python, r#"null 0 -0.0 "" [] {}"#, violated),
        (python, r#"-1 0.5 "0" [0] {"a":0} "\udc80""#, passed),
        (python, "NaN Infinity -Infinity [NaN]", passed),
        (python, long.as_str(), passed),
        (python, r#"False None 00 "false""#, None),
        (python, "", None),
        (missing.as_str(), "1", None),
        (undefined.as_str(), "1", violated),
        (javascript, "[] {}", passed),
        (javascript, r#"null 0 """#, violated),
    ] {
        for condition in conditions.split(' ') {
            let table = table(message.replace('?', condition));
            let status = table.iter().next().map(|it| it.status);
            assert_eq!(status, expected, "{condition}");
            assert_eq!(table.remark().is_some(), expected.is_none());
        }
    }
}

#[test]
fn the_status_of_the_set_up_may_stand_alone() {
    assert!(table(r#"{"antithesis_setup":"complete"}"#).setup_complete);
    assert!(!table(r#"{"antithesis_setup":"begun"}"#).setup_complete);
}

#[test]
fn no_details_hide_a_violation_or_spoil_the_file() {
    for details in [
        r#"{"left": NaN, "right": -inf, "big": 1e999}"#.to_owned(),
        r#"{"half": "\udc80", "brace": "}\"\\"}"#.to_owned(),
        "{\"raw\": \"\u{1b}[2J\u{9b}\"}".to_owned(),
        String::new(),
        "[".repeat(125) + &"]".repeat(125),
        "[".repeat(50_000) + &"]".repeat(50_000),
        format!("\"{}\"", "é\\\"".repeat(100_000)),
    ] {
        let table = table(line("p", ALWAYS, Some(false), &details));
        let text = table.first_violated().unwrap().to_string();
        assert!(text.len() < 10_000 && !text.contains(['\u{1b}', '\u{9b}']));
        let json = serde_json::to_string(&table).unwrap();
        assert_eq!(serde_json::from_str::<Properties>(&json).unwrap(), table);
    }
}

#[test]
fn a_stream_survives_other_layouts_and_broken_lines() {
    let good = line("p?", ALWAYS, Some(false), r#"[{"a":"b c"}]"#);
    let pretty = format!("{:#}\n", good.parse::<Value>().unwrap());
    for (stream, unreadable) in [
        (pretty.replace('\n', "\r\n"), 0),
        (format!("{{\"event\":NaN}}{}", good.trim()), 0),
        (format!("\n{{\"antithesis_guidance\":{{}}}}\n{good}"), 0),
        (format!("hello\n{good}"), 1),
        (good.replace("false", "False") + &good, 1),
    ] {
        let mut expected = table(&good);
        expected.unreadable = unreadable;
        assert_eq!(expected.remark().is_some(), unreadable > 0);
        assert_eq!(table(&stream), expected, "{stream}");
    }
    for whole in [&good, &pretty] {
        for end in 0..whole.len() {
            let stream = format!("{}\n{good}", &whole[..end]);
            assert!(table(&stream).first_violated().is_some(), "{stream}");
        }
    }
    let latin = Vec::from_iter(
        good.bytes()
            .map(|byte| if byte == b'?' { 0xe9 } else { byte }),
    );
    assert_eq!(table(latin).ranked()[0].name, "p\u{fffd}");
}

#[test]
fn a_full_table_takes_a_violation_and_cuts_other_details() {
    let Ok(Message::Assertion(mut entry)) = Message::parse(line("", ALWAYS, None, "0").as_bytes())
    else {
        panic!("not an assertion");
    };
    let mut full = Properties::default();
    for number in 0..=PROPERTIES_MAX {
        entry.name = format!("{number:05}");
        full.record("n1", 0, entry.clone());
    }
    let long = format!("\"{}\"", "x".repeat(4000));
    full.merge(&table(line("00000", ALWAYS, Some(true), &long)));
    full.merge(&table(line("p", ALWAYS, Some(false), &long)));
    let lengths = full
        .iter()
        .filter_map(|it| Some(it.example()?.details_text()?.len()));
    assert_eq!(Vec::from_iter(lengths), [104, 4000]);
    assert!(full.truncated && full.first_violated().is_some());
    assert_eq!(full.iter().count(), PROPERTIES_MAX + 1);
}

#[test]
fn the_text_has_the_worst_first_and_says_what_may_be_missing() {
    let lines = [
        line("a", ALWAYS, Some(true), "{}"),
        line("a", ("sometimes", true), Some(false), "{}"),
        line("b\\n", ALWAYS, None, "{}"),
        line("c", ALWAYS, Some(false), "{}"),
        line("d", ALWAYS, Some(true), "{}"),
        line("d", ALWAYS, Some(false), "{}").replace("a.rs", "b.rs"),
    ];
    let mut table = table(lines.concat());
    table.add_rules(&Rules {
        excused: vec!["b*".to_owned(), "d".to_owned()],
        known_failures: vec!["c".to_owned(), "typo".to_owned()],
    });
    expect![[r#"
        properties: 1 violated, 1 known to fail, 1 unreached, 1 excused, 1 passed
            violated       always "d": false on n1 at 1.500 s (b.rs:7)
            known to fail  always "c": false on n1 at 1.500 s (a.rs:7)
            unreached      sometimes "a": never true, first false on n1 at 1.500 s (a.rs:7)
            excused        always "b\n": never reached (a.rs:7)
            passed         always "a": true on n1 at 1.500 s
            note: 4 properties came without a catalog, so unreached ones may be missing here
            note: the known failure "typo" matches no property"#]]
    .assert_eq(&table.to_string());
    expect![[r#"
        properties: 1 violated, 1 known to fail, 1 unreached, 1 excused, 1 passed
            violated       always "d": false on n1 at 1.500 s (b.rs:7)
            known to fail  always "c": false on n1 at 1.500 s (a.rs:7)
            note: 4 properties came without a catalog, so unreached ones may be missing here
            note: the known failure "typo" matches no property"#]]
    .assert_eq(&table.brief());
}

#[test]
fn the_placeholder_of_the_java_sdk_is_no_location() {
    let table = table(line("p", ALWAYS, Some(false), "null").replace("a.rs", "file"));
    assert_eq!(table.ranked()[0].place(), None);
}

#[test]
fn patterns_match_whole_names() {
    for pattern in ["a[b]a", "*", "a*", "*]a", "a*b*a", "**"] {
        assert!(matches(pattern, "a[b]a"), "{pattern}");
    }
    for pattern in ["", "a", "a[b]a*a", "*b", "*b*b*", "a?b?a"] {
        assert!(!matches(pattern, "a[b]a"), "{pattern}");
    }
}
