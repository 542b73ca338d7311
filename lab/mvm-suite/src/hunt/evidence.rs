//! The evidence that a hunt has as a whole, and its conclusion.

use std::{cmp::Reverse, collections::BTreeMap};

use mvm_lab_core::{observe, run_folder::shell_line};
use mvm_property::{Properties, Status};
use mvm_text::{counted, listed, quoted};
use mvm_verdict::{
    Code, Conclusion, Context, Effect, Evidence, Finding, Level, Policy, Scope, Verdict,
    decide_hunt,
};

use super::{episode::Episode, result::HuntResult, shard::Position};

/// A finding lists this many unreached properties, and the table has the others.
const NAMES_MAX: usize = 5;
/// Notes may contain numbers, so each episode of a long hunt may have new ones.
const NOTES_MAX: usize = 10;
const MORE_NOTES: &str = "the reports of the episodes have more remarks";

/// The part of a hunt that a result stands for.
#[derive(Clone, Copy)]
pub enum HuntScope<'a> {
    /// A hunt without shards.
    Whole,
    /// One shard. Others may cover what it has not.
    Shard(Position),
    /// The sum of all shards, with their problems.
    Merge(&'a [String]),
}

impl HuntResult {
    /// Returns the conclusion from the episodes and from the hunt's own evidence.
    pub fn conclusion(&self, scope: HuntScope<'_>) -> Conclusion {
        let policy = self.policy.clone().unwrap_or_default();
        let mut episodes = Vec::from_iter(self.episodes.iter().map(Episode::conclusion));
        let mut own = self.totals();
        own.extend(drop_rare_notes(&mut episodes));
        let mut is_whole = true;
        if let HuntScope::Merge(problems @ [_, ..]) = scope {
            is_whole = false;
            own.push(Evidence::new(Code::MissingShard, problems.join("\n")));
            // The problems include these. The merge itself is neither interrupted nor unfit.
            for episode in &mut episodes {
                retain(episode, |it| {
                    !matches!(it.effect, Effect::Interrupted | Effect::Unfit)
                });
            }
        } else if self.interrupted {
            let is_known = self
                .episodes
                .iter()
                .any(|it| it.verdict == Verdict::Interrupted);
            let signal = Evidence::new(Code::Interrupted, "stopped by a signal");
            own.extend((!is_known).then_some(signal));
        } else if episodes.is_empty() {
            let none = Evidence::new(Code::NothingTested, "no episode has ended");
            own.push(none.within(Context::Fatal));
        }
        if let HuntScope::Shard(position) = scope {
            is_whole = false;
            own.push(note(format!(
                "this is shard {position}: only `mvm-ci merge` checks coverage and unreached \
                 properties"
            )));
        } else if is_whole && !self.interrupted && self.passed() == episodes.len() {
            // Earlier releases left operations to the episodes.
            let applies =
                |gap: &Evidence| self.policy.is_some() || gap.code != Code::MissingOperation;
            own.extend(self.coverage.gaps().into_iter().filter(applies));
            own.extend(self.missed_roles(&policy));
            own.extend(self.coverage.aiming_remark());
            own.extend(unreached(&self.properties, &policy));
        } else {
            // The part that is lacking might have closed any gap, so only remarks remain.
            own.extend(self.coverage.gaps().into_iter().filter(|gap| {
                gap.code == Code::PartialCoverage && policy.level(gap) != Level::Deny
            }));
        }
        let scope = if is_whole { Scope::Whole } else { Scope::Part };
        decide_hunt(&episodes, &own, &policy, scope)
    }

    /// Returns whether coverage has a gap that is not allowed, and that closing episodes aim at.
    pub fn needs_closing(&self) -> bool {
        let policy = self.policy.clone().unwrap_or_default();
        let mut gaps = self.coverage.gaps();
        gaps.retain(|gap| gap.code != Code::PartialCoverage);
        gaps.extend(self.missed_roles(&policy));
        gaps.iter().any(|gap| policy.level(gap) != Level::Allow)
    }

    fn missed_roles(&self, policy: &Policy) -> Vec<Evidence> {
        grouped(
            Code::PartialCoverage,
            &self.missing_of_roles,
            policy,
            |names| format!("never happened: {}", listed(names)),
        )
    }

    /// Returns the evidence that also holds for a part of a hunt.
    fn totals(&self) -> Vec<Evidence> {
        let mut notes = Vec::new();
        let images = Vec::from_iter(self.images.iter().map(|(name, _)| name));
        for same in images.chunk_by(|one, other| one == other) {
            if let [name, _, ..] = same {
                notes.push(format!(
                    "the image {name} had {} different digests",
                    same.len()
                ));
            }
        }
        let known = self.known_failures().len();
        notes.extend((known > 0).then(|| counted(known, "known failure", "known failures")));
        let mut totals = Vec::from_iter(notes.into_iter().map(note).chain(self.repetitions()));
        if self.policy.is_none() {
            totals.extend(self.released_remarks());
        }
        totals
    }

    fn repetitions(&self) -> Option<Evidence> {
        let first = self.repeated.first()?;
        let count = counted(self.repeated.len(), "episode was", "episodes were");
        let cause = first.conclusion().decisive()?.summary();
        let text = format!(
            "{count} spoiled by the lab and repeated ({}: {cause})",
            first.name()
        );
        Some(Evidence::new(Code::EpisodeRepeated, text))
    }

    /// Returns the remarks of shards of earlier releases, whose episodes have no evidence.
    fn released_remarks(&self) -> impl Iterator<Item = Evidence> {
        let mut counts = Vec::from_iter(&self.remarks);
        counts.sort_by_key(|(_, count)| Reverse(**count));
        let more = (counts.len() > NOTES_MAX).then(|| MORE_NOTES.to_owned());
        let notes = counts.into_iter().take(NOTES_MAX).map(|(remark, count)| {
            format!("in {}: {remark}", counted(*count, "episode", "episodes"))
        });
        let notes = notes.chain(more).chain(self.properties.remark()).map(note);
        let exits = observe::remarks(&self.exits).into_iter();
        notes.chain(exits.map(|text| Evidence::new(Code::Exit, text)))
    }
}

fn note(text: impl Into<String>) -> Evidence {
    Evidence::new(Code::Note, text)
}

fn retain(conclusion: &mut Conclusion, keep: impl Fn(&Finding) -> bool) {
    let kept = conclusion.findings().iter().filter(|finding| keep(finding));
    *conclusion = Vec::from_iter(kept.cloned()).into();
}

/// Keeps only the most frequent notes of passed episodes. Returns a note if there were others.
fn drop_rare_notes(episodes: &mut [Conclusion]) -> Option<Evidence> {
    let passed = Vec::from_iter(episodes.iter_mut().filter(|it| it.decisive().is_none()));
    let is_note = |finding: &Finding| finding.evidence.code == Code::Note;
    let mut counts = BTreeMap::<_, usize>::new();
    for note in passed
        .iter()
        .flat_map(|it| it.findings())
        .filter(|it| is_note(it))
    {
        *counts.entry(note.evidence.subject.clone()).or_default() += 1;
    }
    let mut kept = Vec::from_iter(counts.keys());
    kept.sort_by_key(|subject| Reverse(counts[*subject]));
    kept.truncate(NOTES_MAX);
    for episode in passed {
        retain(episode, |it| {
            !is_note(it) || kept.contains(&&it.evidence.subject)
        });
    }
    (counts.len() > NOTES_MAX).then(|| note(MORE_NOTES))
}

fn unreached(properties: &Properties, policy: &Policy) -> Vec<Evidence> {
    const REMEDY: &str = "try a longer --for or other --faults";
    let names = properties
        .with_status(Status::Unreached)
        .map(|property| &property.name);
    let is_allowed = |name: &str| level(policy, Code::UnreachedProperty, name) == Level::Allow;
    let (mut together, mut apart): (Vec<_>, Vec<_>) = names.partition(|name| is_allowed(name));
    // The line that allows properties can name only those with evidence of their own.
    if !(2..=NAMES_MAX).contains(&apart.len()) {
        together.append(&mut apart);
    }
    let apart = apart.into_iter().map(|name| {
        let text = format!(
            "the property {} was never reached or never true; {REMEDY}",
            quoted(name)
        );
        Evidence::new(Code::UnreachedProperty, text).about(name)
    });
    let together = grouped(Code::UnreachedProperty, together, policy, |names| {
        let count = counted(names.len(), "property was", "properties were");
        let shown = listed(names.iter().take(NAMES_MAX).map(quoted));
        let more = if names.len() > NAMES_MAX { ", ..." } else { "" };
        let text = format!("{count} never reached or never true: {shown}{more}");
        if is_allowed(names[0]) {
            return text;
        }
        let flag = shell_line(&["--excuse".to_owned(), names[0].to_owned()]);
        format!(
            "{text}; {REMEDY}, or excuse what this test cannot reach, with {flag} or `excused` in \
             [properties]"
        )
    });
    apart.chain(together).collect()
}

/// Returns one piece of evidence for all subjects that the policy treats alike, so that a hundred
/// of them stay readable.
fn grouped<'s>(
    code: Code,
    subjects: impl IntoIterator<Item = &'s String>,
    policy: &Policy,
    describe: impl Fn(&[&str]) -> String,
) -> Vec<Evidence> {
    let mut groups = BTreeMap::<Level, Vec<&str>>::new();
    for subject in subjects {
        groups
            .entry(level(policy, code, subject))
            .or_default()
            .push(subject);
    }
    let groups = groups.into_iter().map(|(level, names)| {
        let all = Evidence::new(code, describe(&names));
        // Without a subject, the line that allows it covers the whole group.
        if names.len() > 1 && policy.level(&all) == level {
            all
        } else {
            all.about(names[0])
        }
    });
    groups.collect()
}

fn level(policy: &Policy, code: Code, subject: &str) -> Level {
    policy.level(&Evidence::new(code, "").about(subject))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use mvm_lab_core::runner::Report;
    use mvm_property::{Assertion, Kind, Rules};
    use mvm_verdict::{Rule, decide};
    use serde_json::{Value, json};

    use super::*;

    /// Returns the saved result of a shard with one episode.
    fn shard(evidence: &[Evidence], properties: Properties) -> HuntResult {
        let report = Report {
            conclusion: decide(evidence, &Policy::default(), Scope::Part),
            properties,
            ..Report::default()
        };
        let mut result = HuntResult::new(Policy::default());
        result.add_episode(1, Duration::ZERO, &report);
        serde_json::from_value(json!(result)).unwrap()
    }

    fn seeing(code: Code, text: &str) -> HuntResult {
        shard(
            &[Evidence::new(code, text).about(text)],
            Properties::default(),
        )
    }

    fn asserting(name: &str, kind: Kind, condition: bool) -> HuntResult {
        let mut table = Properties::default();
        table.add_rules(&Rules {
            known_failures: vec!["a*".to_owned()],
            ..Rules::default()
        });
        let assertion = Assertion {
            name: name.to_owned(),
            kind,
            location: None,
            condition: Some(condition),
            details: Value::Null,
        };
        table.record("n1", 0, assertion);
        shard(&[], table)
    }

    fn sum(shards: impl IntoIterator<Item = HuntResult>) -> HuntResult {
        let mut sum = HuntResult::default();
        shards.into_iter().for_each(|shard| sum.add(shard));
        sum
    }

    fn set(result: &mut HuntResult, level: Level, code: Code, name: &str) {
        let name = Some(name.to_owned());
        let rules = &mut result.policy.as_mut().unwrap().rules;
        rules.push(Rule {
            code,
            name,
            level,
            is_of_workload: false,
        });
    }

    fn whole(result: &HuntResult) -> Conclusion {
        result.conclusion(HuntScope::Whole)
    }

    #[test]
    fn only_the_whole_hunt_must_reach_a_property() {
        let mut sum = HuntResult::default();
        let scope = HuntScope::Shard(Position { index: 1, count: 3 });
        let doubts = [false, true, false].map(|condition| {
            let shard = asserting("a b", Kind::Sometimes, condition);
            let line = shard.conclusion(scope).to_string();
            assert!(line.starts_with("passed; this is shard 1/3"), "{line}");
            sum.add(shard);
            whole(&sum)
                .message()
                .map(|why| why.contains("--excuse 'a b'"))
        });
        assert_eq!(doubts, [Some(true), None, None]);
    }

    #[test]
    fn a_few_unreached_properties_are_allowed_by_name() {
        let all = sum(["p", "q"].map(|name| asserting(name, Kind::Sometimes, false)));
        let text = whole(&all).to_string();
        assert!(
            text.contains(r#"allow.unreached-property = ["p","q"]"#),
            "{text}"
        );
    }

    #[test]
    fn a_hundred_unreached_properties_are_short_and_have_their_own_rules() {
        let mut all = sum((0..100).map(|n| asserting(&format!("p{n}"), Kind::Sometimes, false)));
        set(&mut all, Level::Allow, Code::UnreachedProperty, "p0");
        let text = whole(&all).to_string();
        assert!(
            text.starts_with("unknown: 99 properties") && text.len() < 600,
            "{text}"
        );
        set(&mut all, Level::Deny, Code::UnreachedProperty, "p77");
        assert_eq!(whole(&all).verdict(), Verdict::Failed);
        let partial = all.conclusion(HuntScope::Merge(&["one is missing".to_owned()]));
        assert_eq!(partial.message().unwrap(), "one is missing");
    }

    #[test]
    fn an_allowed_gap_needs_no_further_episode() {
        let mut result = seeing(Code::Note, "");
        let faults = json!([{"kind": "power", "targets": {}}]);
        let coverage = json!({"faults": faults, "operations": [], "left_out": []});
        result.coverage = serde_json::from_value(coverage).unwrap();
        assert!(result.needs_closing() && whole(&result).verdict() == Verdict::Unknown);
        set(&mut result, Level::Allow, Code::MissingFault, "power");
        assert!(!result.needs_closing() && whole(&result).verdict() == Verdict::Passed);
    }

    #[test]
    fn a_signal_interrupts_a_hunt_but_not_its_merge() {
        let result = seeing(Code::Interrupted, "stopped");
        assert_eq!(whole(&result).verdict(), Verdict::Interrupted);
        let merged = result.conclusion(HuntScope::Merge(&["it was interrupted".to_owned()]));
        assert_eq!(merged.verdict(), Verdict::Unknown);
        let failed = sum([result, seeing(Code::Crash, "db")]);
        assert_eq!(whole(&failed).verdict(), Verdict::Failed);
    }

    #[test]
    fn later_passes_do_not_outweigh_a_traced_crash() {
        let crash = Evidence::new(Code::Crash, "").with_doubts([Evidence::new(Code::Traced, "")]);
        let first = shard(&[crash], Properties::default());
        let all = sum([first, seeing(Code::Note, "")]);
        assert_eq!(whole(&all).verdict(), Verdict::Unknown);
    }

    #[test]
    fn a_known_failure_is_counted() {
        let all = sum([true, false, false].map(|holds| asserting("a b", Kind::Always, holds)));
        assert_eq!(all.known_failures()["a b"].len(), 2);
        assert_eq!(whole(&all).remarks(), ["1 known failure"]);
    }

    #[test]
    fn remarks_roles_and_images_add_up() {
        let all = sum(["db", "db", "web"].map(|name| {
            let mut shard = seeing(Code::Exit, name);
            shard.missing_of_roles = ["kill of db", name].map(str::to_owned).into();
            shard.images.insert(("db".to_owned(), name.to_owned()));
            shard
        }));
        assert_eq!(
            whole(&all).remarks().join("; "),
            "db (in 2 episodes); web; never happened: kill of db; \
             the image db had 2 different digests"
        );
    }

    #[test]
    fn only_frequent_notes_are_shown() {
        let all = sum((0..99)
            .chain([98])
            .map(|n| seeing(Code::Note, &n.to_string())));
        let remarks = whole(&all).remarks();
        assert_eq!(remarks.len(), NOTES_MAX + 1);
        assert!(remarks.contains(&"98 (in 2 episodes)".to_owned()));
    }
}
