//! The rules of the policy, by example.

mod manual;
mod properties;

use std::time::Duration;

use expect_test::expect;

use crate::{
    Verdict::{Failed, Interrupted, Passed, Unknown},
    *,
};

fn seen(code: Code, second: u64) -> Evidence {
    let evidence = Evidence::new(code, format!("saw {code}"));
    evidence.on("db1").at(1000 * second)
}

fn policy(rules: &[(Level, Code, Option<&str>)]) -> Policy {
    let rules = rules.iter().map(|&(level, code, name)| Rule {
        code,
        name: name.map(str::to_owned),
        level,
        is_of_workload: false,
    });
    Policy {
        rules: rules.collect(),
        groups: [("db1".to_owned(), "db".to_owned())].into(),
        ..Policy::default()
    }
}

fn verdict(evidence: &[Evidence], rules: &[(Level, Code, Option<&str>)]) -> Verdict {
    decide(evidence, &policy(rules), Scope::Whole).verdict()
}

#[test]
fn load_excuses_only_timeouts() {
    let starved = |harm: Evidence| verdict(&[harm.with_doubts([seen(Code::HostStarved, 5)])], &[]);
    let late = |code| seen(code, 5).after_waiting(Duration::from_secs(3));
    assert_eq!(starved(late(Code::Timeout)), Unknown);
    assert_eq!(starved(late(Code::NoRecovery)), Unknown);
    assert_eq!(starved(seen(Code::NoRecovery, 5)), Failed);
    assert_eq!(starved(late(Code::Anomaly)), Failed);
    assert_eq!(starved(seen(Code::Crash, 5)), Failed);
}

#[test]
fn a_lack_of_memory_excuses_only_later_events_and_none_if_it_has_a_rule() {
    let at = |second| [seen(Code::Anomaly, second), seen(Code::OutOfMemory, 10)];
    assert_eq!(verdict(&at(8), &[]), Failed);
    assert_eq!(verdict(&at(11), &[]), Unknown);
    for level in [Level::Allow, Level::Deny] {
        assert_eq!(
            verdict(&at(11), &[(level, Code::OutOfMemory, None)]),
            Failed
        );
    }
}

#[test]
fn a_crash_in_a_script_is_a_remark_unless_it_is_denied() {
    let crash = [seen(Code::Crash, 1).within(Context::Script)];
    assert_eq!(verdict(&crash, &[]), Passed);
    assert_eq!(verdict(&crash, &[(Level::Deny, Code::Crash, None)]), Failed);
}

#[test]
fn a_denied_exit_denies_a_crash_in_a_script_unless_that_has_a_rule() {
    let crash = [seen(Code::Crash, 1).within(Context::Script)];
    let deny = (Level::Deny, Code::Exit, None);
    assert_eq!(verdict(&crash, &[deny]), Failed);
    for code in [Code::Crash, Code::Exit] {
        for (name, expected) in [("db1", Passed), ("db2", Failed)] {
            assert_eq!(
                verdict(&crash, &[deny, (Level::Allow, code, Some(name))]),
                expected
            );
        }
    }
    let mut of_workload = policy(&[deny]);
    of_workload.rules[0].is_of_workload = true;
    assert_eq!(of_workload.level(&crash[0]), Level::Default);
}

#[test]
fn the_narrowest_rule_applies() {
    let exit = [seen(Code::Exit, 1).about("store.service")];
    let names = [Some("store"), Some("db1"), Some("db"), None];
    for pair in names.windows(2) {
        let rules = |narrow, wide| [(narrow, Code::Exit, pair[0]), (wide, Code::Exit, pair[1])];
        assert_eq!(verdict(&exit, &rules(Level::Allow, Level::Deny)), Passed);
        assert_eq!(verdict(&exit, &rules(Level::Deny, Level::Allow)), Failed);
    }
    assert_eq!(
        verdict(&exit, &[(Level::Deny, Code::Exit, Some("db2"))]),
        Passed
    );
}

#[test]
fn a_hunt_is_checked_as_a_whole_but_a_doubt_stays_in_its_episode() {
    let hunt = |episodes: &[&[Code]], scope| {
        let episodes = Vec::from_iter(episodes.iter().map(|codes| {
            let evidence = Vec::from_iter(codes.iter().map(|code| seen(*code, 1)));
            decide(&evidence, &policy(&[]), Scope::Part)
        }));
        decide_hunt(&episodes, &[], &policy(&[]), scope).verdict()
    };
    let gap = &[Code::MissingFault][..];
    assert_eq!(hunt(&[gap, &[]], Scope::Whole), Passed);
    assert_eq!(hunt(&[gap, gap], Scope::Whole), Unknown);
    assert_eq!(hunt(&[gap, gap], Scope::Part), Passed);
    assert_eq!(
        hunt(&[gap, &[Code::Interrupted]], Scope::Whole),
        Interrupted
    );
    for doubt in [Code::OutOfMemory, Code::Interrupted] {
        assert_eq!(hunt(&[&[doubt], &[Code::Crash]], Scope::Whole), Failed);
    }
}

#[test]
fn an_episode_that_showed_harm_is_not_spoiled() {
    let is_spoiled = |all: &[Evidence]| decide(all, &policy(&[]), Scope::Part).is_spoiled();
    let lost = seen(Code::MachineLost, 5);
    assert!(is_spoiled(&[lost.clone(), seen(Code::Exit, 1)]));
    assert!(!is_spoiled(&[lost.clone(), seen(Code::Crash, 1)]));
    assert!(!is_spoiled(&[lost, seen(Code::Crash, 9)]));
    assert!(!is_spoiled(&[
        seen(Code::OutOfMemory, 5),
        seen(Code::LabError, 6)
    ]));
}

#[test]
fn one_line_allows_the_excused_and_the_unexcused_harm_of_a_code() {
    let all = [
        seen(Code::Crash, 1),
        seen(Code::NoRecovery, 2),
        seen(Code::MachineLost, 5),
        seen(Code::Crash, 9).on("db2"),
    ];
    let conclusion = decide(&all, &policy(&[]), Scope::Whole);
    let lines = Vec::from_iter(conclusion.findings().iter().flat_map(|it| &it.allow));
    assert_eq!(lines, [r#"add to [verdict]: allow.crash = ["db1","db2"]"#]);
}

#[test]
fn the_text_has_each_finding_with_its_code_and_its_way_out() {
    let evidence = [
        seen(Code::Exit, 1),
        seen(Code::MemberDown, 9).with_doubts([seen(Code::CatchingUp, 9)]),
        seen(Code::Anomaly, 3).with_details(["read 1".to_owned()]),
    ];
    let text = |all| decide(all, &policy(&[]), Scope::Whole).to_string();
    expect![[r#"
        failed: saw anomaly
            read 1
          [anomaly] see docs/verdicts.md#anomaly
        also, saw member-down; but saw catching-up
          [member-down, catching-up] see docs/verdicts.md#member-down
          to allow it, add to [verdict]: allow.member-down = ["db1"]
        saw exit [exit]"#]]
    .assert_eq(&text(&evidence));
    expect!["passed; saw exit [exit]; see docs/verdicts.md"].assert_eq(&text(&evidence[..1]));
}
