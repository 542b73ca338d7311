//! The function that decides every verdict.

use std::collections::BTreeMap;

use crate::{
    conclusion::{Conclusion, Finding},
    evidence::{Context, Evidence},
    policy::{Level, Policy, Scope},
    row::{Effect, Trait},
};

/// A peer may notice the loss of a server this long before the lab does.
const OBSERVATION_LAG_MS: u64 = 1000;

/// Applies the policy to all evidence of a run, in any order.
pub fn decide(evidence: &[Evidence], policy: &Policy, scope: Scope) -> Conclusion {
    let findings = evidence.iter().map(|one| {
        let mut effect = effect_alone(one, policy, scope);
        let doubts = one.doubts.iter().chain(evidence).filter(|doubt| {
            effect == Effect::Failed && excuses(doubt, one) && policy.level(doubt) == Level::Default
        });
        let mut doubts = Vec::from_iter(doubts.cloned());
        doubts.sort();
        doubts.dedup();
        if !doubts.is_empty() {
            effect = Effect::Unknown;
        }
        Finding {
            allow: None,
            evidence: Evidence {
                doubts,
                ..one.clone()
            },
            effect,
            episodes: None,
        }
    });
    conclude(findings.collect(), policy)
}

/// Adds up the episodes of a hunt or a shard, and [decides](decide) its `own` evidence.
///
/// A doubt excuses nothing in another episode. A deferred gap stays open only if all episodes have
/// it.
pub fn decide_hunt<'c>(
    episodes: impl IntoIterator<Item = &'c Conclusion>,
    own: &[Evidence],
    policy: &Policy,
    scope: Scope,
) -> Conclusion {
    let episodes = Vec::from_iter(episodes);
    let mut alike = BTreeMap::<_, BTreeMap<usize, &Finding>>::new();
    for (number, episode) in episodes.iter().enumerate() {
        for finding in episode.findings() {
            let seen = &finding.evidence;
            let key = (finding.effect, seen.code, &seen.machine, &seen.subject);
            let by_episode = alike.entry(key).or_default();
            by_episode.entry(number).or_insert(finding);
        }
    }
    let (mut findings, mut own) = (Vec::new(), own.to_vec());
    for by_episode in alike.values() {
        let Some(&first) = by_episode.values().next() else {
            continue;
        };
        if first.effect != Effect::Deferred {
            findings.push(Finding {
                episodes: Some(by_episode.len()),
                ..first.clone()
            });
        } else if by_episode.len() == episodes.len() {
            own.push(first.evidence.clone());
        }
    }
    findings.extend_from_slice(decide(&own, policy, scope).findings());
    conclude(findings, policy)
}

impl Evidence {
    /// Returns the conclusion of a run without rules that ends with only this evidence.
    pub fn conclusion(&self) -> Conclusion {
        let fatal = self.clone().within(Context::Fatal);
        decide(&[fatal], &Policy::default(), Scope::Whole)
    }
}

/// Returns the effect of evidence that no doubt excuses.
fn effect_alone(evidence: &Evidence, policy: &Policy, scope: Scope) -> Effect {
    let code = evidence.code;
    match (evidence.context, policy.level(evidence)) {
        (Context::Caught, _) => Effect::Remark,
        (Context::Fatal, Level::Default | Level::Allow) => code.row().effect.max(Effect::Unknown),
        (Context::Lab | Context::Script, _) if scope == Scope::Part && code.has(Trait::OfHunt) => {
            Effect::Deferred
        }
        (_, Level::Deny) => Effect::Failed,
        (_, Level::Allow) => Effect::Remark,
        (Context::Script, Level::Default) if code.has(Trait::RemarkInScripts) => Effect::Remark,
        (_, Level::Default) => code.row().effect,
    }
}

fn excuses(doubt: &Evidence, harm: &Evidence) -> bool {
    let is_unavailability = harm.code.has(Trait::Unavailability);
    // Harm without a time was found at the end.
    let is_later = harm.at_ms.is_none_or(|at_ms| {
        at_ms.saturating_add(OBSERVATION_LAG_MS) >= doubt.at_ms.unwrap_or_default()
    });
    let has = |rule| doubt.code.has(rule);
    has(Trait::ExcusesAll)
        || has(Trait::ExcusesLater) && is_later
        || has(Trait::ExcusesUnavailability) && is_unavailability
        || has(Trait::ExcusesTimeouts) && is_unavailability && harm.waited_ms.is_some()
}

/// Gives the first finding of each code the line that allows all of them.
fn conclude(mut findings: Vec<Finding>, policy: &Policy) -> Conclusion {
    drop_moot_gaps(&mut findings);
    findings.iter_mut().for_each(|finding| finding.allow = None);
    let mut findings = Conclusion::from(findings).findings().to_vec();
    let mut open = BTreeMap::<_, Vec<&mut Finding>>::new();
    for finding in &mut findings {
        let Evidence { code, context, .. } = finding.evidence;
        if code.is_configurable() && !finding.is_remark() && context != Context::Fatal {
            open.entry(code).or_default().push(finding);
        }
    }
    for (code, mut same) in open {
        let evidence = Vec::from_iter(same.iter().map(|finding| &finding.evidence));
        same[0].allow = Some(policy.way_to_allow(code, &evidence));
    }
    findings.into()
}

/// A failure or a signal ends a test early, so its gaps in coverage say nothing.
fn drop_moot_gaps(findings: &mut Vec<Finding>) {
    let is_gap = |finding: &Finding| finding.evidence.code.has(Trait::OfHunt);
    let ends_test = |finding: &Finding| finding.effect > Effect::Unknown && !is_gap(finding);
    if findings.iter().any(ends_test) {
        findings.retain(|finding| !is_gap(finding));
    }
}
