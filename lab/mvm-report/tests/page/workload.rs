//! The page of a workload: its violation, coverage and commands.

use std::fs;

use expect_test::expect;
use serde_json::{Value, json};

use crate::{
    browser::{check_drawn, shown},
    busy::{page, verdict, workload},
    checks::{pointers, words},
    documents::{HOSTILE, with_strings},
    text::between,
};

#[track_caller]
fn check_order(page: &str, ids: &[&str]) {
    let place = |id: &&str| page.find(&format!(" id=\"{id}\"")).unwrap();
    assert!(ids.iter().map(place).is_sorted(), "{ids:?}");
}

#[test]
fn a_violation_comes_first_and_a_pass_shows_its_coverage_first() {
    let failed = page("run", &workload(), &verdict());
    check_order(&failed, &["violation", "replay", "time-line", "coverage"]);
    assert!(failed.contains("<summary>1 more finding</summary>"));
    assert!(failed.contains("<dt>Failed step</dt><dd>faults</dd>"));
    let steps = words(between(&failed, "<ol class=\"steps\">", "</ol>"));
    assert_eq!(
        steps,
        "✗ faults 1 min 3 s a stale read\n✓ final reads 2.00 s\n"
    );
    let passed = page("run", &workload(), &json!({"verdict": "passed"}));
    check_order(&passed, &["replay", "coverage", "time-line"]);
}

#[test]
fn a_browser_opens_on_the_violation_among_many_faults() {
    let script = format!(
        "<script>{{{}}}</script></body>",
        include_str!("workload.js")
    );
    let Some(page) = shown(&page("run", &workload(), &verdict()).replace("</body>", &script))
    else {
        return;
    };
    check_drawn(&page);
    expect![[r#"
        at first: [29 s to 52 s of 70 s] culprits 1, witnesses 1
        whole: [] culprits 1, witnesses 2
        focus: [29 s to 52 s of 70 s] culprits 1, witnesses 1
        partition, one-way cut, bridge, ring, delay, loss, rate, crash, power loss, pause, hang, clock, kill, stop process, disk slow, disk stall, CPU limit
        ✗ faults
        ok failed unknown impossible result evidence
        Impossible result: process 4 (n2): read k93 1: ok (150 ms)
    "#]].assert_eq(between(&page, "<output>", "</output>"));
}

#[test]
fn the_culprit_and_its_witnesses_have_different_signs() {
    let page = page("run", &workload(), &verdict());
    let picture = between(&page, "<svg", "</svg>");
    let signs = ["disc", "diamond"].map(|sign| picture.matches(&format!("\"{sign}\"")).count());
    assert_eq!(signs, [1, 2]);
    expect![[r#"
        Operation Process Node Start Duration Outcome Role
        #600 read k93 1 1 client of n1 6.000 s 150 ms ok evidence Show
        #4800 read k93 1 8 client of n1 48.000 s 150 ms ok evidence Show
        #5000 read k93 1 4 n2 50.000 s 150 ms ok impossible result Show
    "#]]
    .assert_eq(&words(between(
        &page,
        "<table id=\"offending\">",
        "</table>",
    )));
}

#[test]
fn the_coverage_says_what_never_happened() {
    let page = page("run", &workload(), &verdict());
    expect![[r#"
        Fault one leader minority majority all
        partition 1 2 0 1 0
        kill ⚠ requested, but never happened
        pause ⚠ requested, but never happened
        ring left out: it needs 4 machines
        Role faults
        db 4 partition
        proxy 0 ⚠ never hit
        Operation ok failed unknown
        read 5,120 31 0
        write 0 2 7 ⚠ never succeeded
        cas 0 1 0 not supported by the client
    "#]]
    .assert_eq(&words(between(&page, "<h2>Coverage</h2>", "</section>")));
}

#[test]
fn every_workload_can_be_replayed_and_a_broken_one_shrunk() {
    let old = page("run", &json!({"version": 1, "broken": null}), &json!({}));
    assert!(old.contains(">mvm-ci replay run</pre>"));
    assert!(!old.contains("mvm-ci shrink") && !old.contains("<h2>Coverage"));
    let broken = page("-it's $a", &json!({"broken": "liveness"}), &json!({}));
    let quoted = r"'./-it'\''s $a'".replace('\'', "&#39;");
    for verb in ["replay", "shrink"] {
        assert!(broken.contains(&format!(">mvm-ci {verb} {quoted}</pre>")));
    }
    assert!(!page("run", &json!([]), &json!({})).contains("mvm-ci replay"));
}

#[test]
fn cuts_of_clients_and_the_time_after_a_kill_are_among_the_faults() {
    let cut = json!({"fault": "client-cut", "replies": true, "machines": ["n1"]});
    let kill = json!({"fault": "kill", "machines": ["n2"]});
    let file = json!({"faults": [kill, cut], "spans_ms": [[1000, 4000], [2000, 3000]]});
    let page = page("run", &file, &verdict());
    let faults = words(between(&page, "Faults as a list", "</details>"));
    assert!(faults.contains("n1: replies to clients are lost 2.000 s 3.000 s"));
    assert!(faults.contains("n2: killed, and down until the lab starts it 1.000 s 4.000 s"));
}

#[test]
fn lost_writes_are_counted_once_in_the_head() {
    let head = |lost: u64, verdict: &Value| {
        let page = page("run", &json!({"lost": lost}), verdict);
        words(between(&page, "</h1>", "</header>"))
    };
    assert_eq!(head(61, &verdict()), "61 acknowledged writes were lost\n");
    assert_eq!(head(0, &verdict()), "a stale read\n");
    let bound = json!({"verdict": "failed", "message": "at least 4 were lost"});
    assert_eq!(head(4, &bound), "at least 4 were lost\n");
    let caught = json!({"verdict": "passed", "validity": "invalid", "reason": "a stale read"});
    let expected = "The final reads miss at least 1 acknowledged write.\na stale read\n";
    assert_eq!(head(1, &caught), expected);
}

#[test]
fn strings_stay_text_and_any_field_may_be_malformed() {
    let hostile = page("<img>", &with_strings(&workload(), HOSTILE), &verdict());
    assert!(!hostile.contains("<img") && !hostile.contains(['\u{1b}', '\u{202e}']));
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("events.jsonl"), "").unwrap();
    let mut whole = workload();
    whole["lost"] = json!(1);
    for pointer in pointers(&whole, "") {
        for wrong in [
            json!(null),
            json!(-1e300),
            json!(u64::MAX),
            json!("["),
            json!([{}]),
        ] {
            let mut file = whole.clone();
            *file.pointer_mut(&pointer).unwrap() = wrong;
            fs::write(folder.path().join("workload.json"), file.to_string()).unwrap();
            mvm_report::write(folder.path()).unwrap();
        }
    }
}
