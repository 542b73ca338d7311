//! Readers, by tables, and the writer.

use std::fmt::Write as _;

use super::*;

fn text(input: &str) -> Result<(History, Option<CutOff>), String> {
    read(input.as_bytes(), HistoryLimits::default()).map_err(|error| error.to_string())
}

const JSON: &str = r#"{"index":0,"time":5,"process":1,"type":"invoke","f":"cas","value":[3,"a b"]}
{"index":1,"time":6,"process":"nemesis","type":"info","f":"cut","value":null}
{"index":2,"time":9,"process":1,"type":"ok","f":"cas","value":[3,"a b"]}
"#;

#[test]
fn all_forms_tell_the_same() {
    let (expected, cut_off) = text(JSON).unwrap();
    assert_eq!(cut_off, None);
    let [operation] = expected.operations() else {
        panic!("{expected:?}");
    };
    assert_eq!((operation.outcome, operation.returned), (Outcome::Ok, 1));
    let maps = [
        r#"{:index 0, :time 5, :process 1, :type :invoke, :f :cas, :value [3 "a b"]}"#,
        "{:process :nemesis :type :info :f :cut :value nil}",
        r#"{:index 2, :time 9, :process 1, :type :ok, :f :cas, :value [3 "a b"], :error nil}"#,
    ];
    let records = maps.map(|map| format!("#jepsen.history.Op{map}"));
    for same in [
        format!("\u{feff}{}", JSON.replace('\n', "\r\n")),
        maps.join("\n"),
        format!("[{}]", maps.join(" ")),
        format!(
            "; a history\n[{}]\n",
            records.join("\n ").replace(", ", ",\n")
        ),
    ] {
        assert_eq!(text(&same).unwrap(), (expected.clone(), None), "{same}");
    }
    let log = "INFO  jepsen.util - 1\t:invoke\t:cas\t[3 \"a b\"]\nINFO  jepsen.core - and so on\n1\t:ok\t:cas\t[3 \"a b\"]\n";
    let (log, _) = text(log).unwrap();
    assert_eq!(log.operations()[0].given, operation.given);
}

#[test]
fn independent_keys_are_told_from_pairs() {
    let keyed = "{:process 0 :type :invoke :f :read :value [7 nil]}{:process 0 :type :ok :f :read :value [7 4]}
        {:process 0 :type :invoke :f :cas :value [7 [4 5]]}{:process 0 :type :ok :f :cas :value [7 [4 5]]}";
    let (keyed, _) = text(keyed).unwrap();
    let [read, cas] = keyed.operations() else {
        panic!("{keyed:?}");
    };
    assert_eq!((&read.key, &read.answer), (&Value::Int(7), &Value::Int(4)));
    assert_eq!(cas.given, Value::list([Value::Int(4), Value::Int(5)]));
}

#[test]
fn bad_input_is_refused_by_its_line() {
    let first = JSON.lines().next().unwrap();
    for (input, expected) in [
        ("", "no operations"),
        ("hello\n", "line 1: it is neither JSON"),
        ("{\"a\" 1}\n", "line 1: no colon"),
        (
            &format!("{first}\n{{\"process\":1,\n{first}\n"),
            "line 2: the line ends within a map",
        ),
        (
            &format!("{first}\n{first}\n"),
            "line 2: process 1 calls again",
        ),
        (
            &JSON.replace("invoke", "ok"),
            "line 1: process 1 is answered and has called nothing",
        ),
        (&JSON.replace("invoke", "begin"), "line 1: type \"begin\""),
        (
            &JSON.replace("cas", "jump"),
            "line 1: no model knows the operation \"jump\"",
        ),
        (
            &JSON.replace(":1,", ":1.5,"),
            "line 1: process 1.5 is not a number",
        ),
        (
            &format!("{{\"process\":{}", "[".repeat(100_000)),
            "levels deep",
        ),
        (&JSON.replace("a b", "\\ud800"), "half of a character"),
        (&JSON.replace("a b", "\\uéé"), "hexadecimal"),
    ] {
        let error = text(input).unwrap_err();
        assert!(error.contains(expected), "{error:?} for {input:.99}");
    }
    let other = read(&b"{\"f\":\"\xff\"}\n"[..], HistoryLimits::default()).unwrap_err();
    assert_eq!(other.to_string(), "line 1: it is not UTF-8");
}

#[test]
fn a_last_line_that_was_cut_off_is_left_out_and_told() {
    let edn = "{:process 0 :type :invoke :f :read}\n{:process 0 :type :ok, :va";
    // The answer may have been 12.
    let log = "0\t:invoke\t:read\tnil\n0\t:ok\t:read\t1";
    for (input, line) in [(&JSON[..JSON.len() - 20], 3), (edn, 2), (log, 2)] {
        let (history, cut_off) = text(input).unwrap();
        assert_eq!(cut_off, Some(CutOff { line }));
        assert_eq!(history.operations()[0].outcome, Outcome::Info);
    }
}

#[test]
fn numbers_are_equal_if_they_are_meant_to_be() {
    let value = |number: &str| {
        let line = format!(r#"{{"process":1,"type":"invoke","f":"add","value":{number}}}"#);
        text(&line).unwrap().0.operations()[0].given.clone()
    };
    assert_eq!(value("7.0"), value("7"));
    assert_eq!(value("-7e0"), Value::Int(-7));
    assert_ne!(value("7.5"), value("7"));
    assert_ne!(value("18446744073709551615"), value("18446744073709551614"));
}

#[test]
fn limits_hold_while_a_history_is_read() {
    let call = |process| format!("{{\"process\":{process},\"type\":\"invoke\",\"f\":\"read\"}}\n");
    let input: String = (0..100).map(call).collect();
    for (operations, bytes, expected) in
        [(10, 1 << 20, "line 11: "), (100, 1000, "bytes of memory")]
    {
        let limits = HistoryLimits { operations, bytes };
        let error = read(input.as_bytes(), limits).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
    // Names of objects take memory, too.
    let long = call(0).replace('}', &format!(",\"key\":\"{}\"}}", "k".repeat(2000)));
    let limits = HistoryLimits {
        operations: 1,
        bytes: 2000,
    };
    let error = read(long.as_bytes(), limits).unwrap_err().to_string();
    assert!(error.contains("bytes of memory"), "{error}");
}

#[test]
fn what_is_written_can_be_read() {
    let event = Event {
        index: 3,
        time: 77,
        process: 4,
        kind: Kind::Invoke,
        function: Function::Put,
        key: Some(Value::text("ключ \"1\"\n\u{1}")),
        value: Value::list([
            Value::Real(1.5_f64.to_bits()),
            Value::Bool(true),
            Value::Map([(Value::text("a"), Value::Nil)].into()),
        ]),
        node: Some("n1".into()),
        error: Some(Value::text("timed out")),
    };
    let mut written = String::new();
    writeln!(written, "{event}").unwrap();
    assert!(serde_json::from_str::<serde_json::Value>(&written).is_ok());
    let (history, _) = text(&written).unwrap();
    let [operation] = history.operations() else {
        panic!("{history:?}");
    };
    assert_eq!(Some(&operation.key), event.key.as_ref());
    assert_eq!((&operation.given, operation.time), (&event.value, 77));
}
