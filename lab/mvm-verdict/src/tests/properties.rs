//! Laws of the policy, for any evidence and any rules.

use proptest::{collection::vec, option, prelude::*, sample::select, test_runner::RngSeed};

use super::*;

fn evidence() -> impl Strategy<Value = Evidence> {
    use Context::{Caught, Fatal, Lab, Script};
    let (code, context) = (
        select(Code::ALL),
        select(&[Lab, Lab, Script, Caught, Fatal][..]),
    );
    let doubts = vec(code.clone().prop_map(|code| seen(code, 1)), 0..2);
    (code, 0..6u64, context, option::of(1..9u64), doubts).prop_map(
        |(code, second, context, waited_ms, doubts)| Evidence {
            waited_ms,
            ..seen(code, second).within(context).with_doubts(doubts)
        },
    )
}

fn setting() -> impl Strategy<Value = (Policy, Scope)> {
    let level = select(&[Level::Allow, Level::Allow, Level::Deny, Level::Default][..]);
    let name = option::of(select(&["db", "db1", "db2"][..]));
    let rules = vec((level, select(Code::ALL), name), 0..40);
    (
        rules.prop_map(|rules| policy(&rules)),
        select(&[Scope::Whole, Scope::Part][..]),
    )
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 2000,
        rng_seed: RngSeed::Fixed(34),
        ..ProptestConfig::default()
    })]

    #[test]
    fn order_does_not_matter(mut all in vec(evidence(), 0..8), (mut policy, scope) in setting()) {
        let first = decide(&all, &policy, scope);
        all.sort();
        policy.rules.reverse();
        prop_assert_eq!(first, decide(&all, &policy, scope));
    }

    #[test]
    fn the_order_of_episodes_does_not_matter(
        mut episodes in vec(vec(evidence(), 0..4), 0..6),
        (policy, scope) in setting(),
    ) {
        let effects = |episodes: &[Vec<Evidence>]| {
            let each = Vec::from_iter(episodes.iter().map(|all| decide(all, &policy, Scope::Part)));
            let hunt = decide_hunt(&each, &[], &policy, scope);
            let findings = hunt.findings().iter();
            Vec::from_iter(findings.map(|it| (it.evidence.code, it.effect, it.episodes)))
        };
        let first = effects(&episodes);
        episodes.sort();
        prop_assert_eq!(first, effects(&episodes));
    }

    #[test]
    fn no_doubt_or_other_evidence_creates_a_pass(
        mut all in vec(evidence(), 1..3),
        doubt in evidence(),
        (policy, scope) in setting(),
    ) {
        let passes = |all: &[Evidence]| decide(all, &policy, scope).verdict() == Passed;
        let passed = passes(&all);
        all[0].doubts.push(doubt.clone());
        prop_assert_eq!(passes(&all), passed);
        all.push(doubt);
        prop_assert!(passed || !passes(&all));
    }

    #[test]
    fn no_rule_passes_an_anomaly_or_an_early_end(any in evidence(), (policy, scope) in setting()) {
        for one in [seen(Code::Anomaly, 1), seen(Code::LostData, 1), any.within(Context::Fatal)] {
            prop_assert_ne!(decide(&[one], &policy, scope).verdict(), Passed);
        }
    }

    #[test]
    fn json_keeps_a_conclusion(all in vec(evidence(), 0..3), (policy, scope) in setting()) {
        let conclusion = decide(&all, &policy, scope);
        let json = serde_json::to_string(&conclusion).unwrap();
        prop_assert_eq!(conclusion, serde_json::from_str(&json).unwrap());
    }
}
