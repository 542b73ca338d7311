//! Tests of the section `[verdict]`, from a file's text to the level of evidence.

use mvm_verdict::{Evidence, Scope, decide};

use super::*;
use crate::{Definition, Exits, Selection};

const WORKLOAD: &str = "workload.kind = 'set'\nworkload.client = 'etcd'";

fn read(name: &str, text: &str, variant: Option<&str>) -> Result<Definition, String> {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join(name);
    std::fs::write(&path, text).unwrap();
    let selection = Selection {
        variant: variant.map(str::to_owned),
        ..Selection::default()
    };
    Definition::read(&path, &selection).map_err(|error| error.to_string())
}

fn toml(keys: &str) -> Result<Definition, String> {
    let text = format!(
        "machines.web.image = 'debian'
        machines.db = {{ count = 2, services.db.command = ['a'], services.log.command = ['a'] }}
        {keys}"
    );
    read("t.toml", &text, keys.contains("variants.v").then_some("v"))
}

fn compose(keys: &str) -> Result<Definition, String> {
    let text = format!("name: t\nservices: {{ web: {{ image: a }} }}\nx-mvm-ci:\n  {keys}");
    read("t.yaml", &text, None)
}

#[test]
fn each_suggested_line_allows_its_evidence() {
    let with = |line: &str| match line.strip_prefix("add to [verdict]: ") {
        Some(key) => toml(&format!("[verdict]\n{key}")),
        None => compose(line.strip_prefix("add to x-mvm-ci: ").unwrap()),
    };
    for code in Code::ALL.iter().filter(|code| code.is_configurable()) {
        let plain = Evidence::new(*code, "seen");
        let mut cases = vec![plain.clone()];
        if !PROPERTY_CODES.contains(code) {
            cases.push(plain.clone().on("web"));
        }
        if !MACHINE_CODES.contains(code) {
            cases.push(plain.on("web").about("a \"b\": [*] \\ #é $x"));
        }
        for strict in [
            toml(&format!("verdict.deny.{code} = true")),
            compose(&format!("verdict: {{ deny: [{code}] }}")),
        ] {
            let mut strict = strict.unwrap().topology.policy();
            // Otherwise, the advice for evidence without a name is to remove this rule.
            strict.rules[0].is_of_workload = true;
            for evidence in cases.chunks(1) {
                let conclusion = decide(evidence, &strict, Scope::Whole);
                let line = conclusion.findings()[0].allow.as_ref().unwrap();
                let test = with(line).unwrap();
                assert_eq!(test.warnings, [""; 0], "{line}");
                let policy = test.topology.policy();
                assert_eq!(policy.syntax, strict.syntax);
                assert_eq!(policy.level(&evidence[0]), Level::Allow, "{line}");
            }
        }
    }
}

#[test]
fn all_spellings_give_rules() {
    use Level::{Allow, Default, Deny};
    for (keys, expected) in [
        ("allow = ['crash', 'member_down']", [Allow; 3]),
        ("deny = 'member-down'", [Deny; 3]),
        ("allow.member_down = 'db'", [Allow, Allow, Default]),
        (
            "allow.member-down = true\ndeny.member-down = ['db2']",
            [Allow, Deny, Allow],
        ),
        (
            "allow.member-down = true\n[variants.v]\nverdict.allow.member-down = false",
            [Default; 3],
        ),
    ] {
        let topology = toml(&format!("[verdict]\n{keys}")).unwrap().topology;
        let down = ["db1", "db2", "web"].map(|name| Evidence::new(Code::MemberDown, "").on(name));
        let levels = down.map(|down| topology.policy().level(&down));
        assert_eq!(levels, expected, "{keys}");
        // The released `Topology` carries the section as JSON.
        let json = serde_json::to_string(&topology.verdict).unwrap();
        assert_eq!(topology.verdict, serde_json::from_str(&json).unwrap());
    }
}

#[test]
fn rules_for_properties_are_known_failures_and_excuses() {
    let test = toml("verdict.allow = { property = 'lease *', unreached-property = true }");
    let rules = test.unwrap().topology.properties;
    assert!(rules.is_known_failure("lease ends") && !rules.is_known_failure("other"));
    assert!(rules.is_excused("other"));
}

#[test]
fn the_key_exits_keeps_its_meaning() {
    for exits in [
        "'failure'",
        "{ db = 'expected', db2 = 'failure', 'a.service' = 'failure' }",
        "{ db = 'failure', web = 'failure', log = 'listed' }",
    ] {
        let test = toml(&format!("{WORKLOAD}\nworkload.exits = {exits}"));
        let topology = test.unwrap().topology;
        let exits = &topology.workload.as_ref().unwrap().exits;
        for machine in &topology.machines {
            for service in ["db", "log", "a"] {
                let exit = Evidence::new(Code::Exit, "")
                    .on(&machine.name)
                    .about(service);
                let expected = Exits::All(exits.policy(machine, service)).rules()[0].level;
                assert_eq!(topology.policy().level(&exit), expected, "{exit:?}");
            }
        }
    }
}

#[test]
fn mistakes_have_their_line() {
    for (keys, expected) in [
        ("allow.crahs = true", "did you mean \"crash\"?"),
        ("allow = ['zzz']", "no code \"zzz\"; see docs/verdicts.md"),
        ("allow.anomaly = true", "anomaly cannot be allowed"),
        ("allow = true", "a list of codes"),
        ("allow.crash = 1", "a list of names"),
        ("allow.member_down = 'db3'", "there are db, log, web"),
        ("deny.crash = 'lgo'", "there are db, log, web"),
        ("deny = ['exit']\nallow.exit = true", "allowed and denied;"),
        (
            "deny.exit = 'log'\nallow.exit = 'log.service'",
            "for \"log\"",
        ),
        ("deny.property = 'ab'\nallow.property = 'a*'", "for \"ab\""),
    ] {
        let error = toml(&format!("[verdict]\n{keys}")).unwrap_err();
        assert!(error.contains("t.toml:4: verdict."), "{error}");
        assert!(error.contains(expected), "{error}");
    }
    let error = compose("verdict: { deny: { exit: wbe } }").unwrap_err();
    assert!(error.contains("x-mvm-ci.verdict.deny.exit: "), "{error}");
}

#[test]
fn names_that_may_be_misspelt_get_a_warning() {
    for (key, expected) in [
        ("allow.crash = 'lgo'", 1),
        ("allow.crash = 'postgres'", 0),
        ("allow.property = 'db1'", 1),
        ("allow.unreached-property = 'db'", 1),
        ("allow.property = 'db1 leads'", 0),
        ("deny.partial-coverage = 'kil'", 1),
        ("deny.partial-coverage = 'kill'", 0),
    ] {
        let warnings = toml(&format!("verdict.{key}")).unwrap().warnings;
        assert_eq!(warnings.len(), expected, "{key}: {warnings:?}");
    }
}
