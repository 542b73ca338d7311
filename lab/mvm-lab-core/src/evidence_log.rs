//! Collects the evidence of one run, with the policy that applies to it.

use mvm_verdict::{Code, Conclusion, Context, Evidence, Policy, Scope, Verdict, decide};
use serde_json::{Map, Value};

/// The evidence that a run's parts have reported. Methods also take the evidence that the lab has
/// `observed` so far, which it may still revise.
#[derive(Default)]
pub(crate) struct EvidenceLog {
    pub(crate) policy: Policy,
    pub(crate) scope: Scope,
    /// Further keys for `verdict.json`, such as the checker's findings.
    pub(crate) attachments: Map<String, Value>,
    /// A note that only a failed or unknown run gets.
    pub(crate) failure_note: Option<Evidence>,
    reported: Vec<Evidence>,
    /// The decisive evidence of the workload, which its caller got as an error.
    raised: Option<Evidence>,
    /// What the caller put before that error's message, such as a traceback.
    raised_at: String,
    /// The evidence that does not count if the caller catches that error.
    catchable: Vec<Evidence>,
}

impl EvidenceLog {
    pub(crate) fn report(&mut self, evidence: Evidence, now_ms: u64) {
        let is_repeated = |old: &Evidence| {
            let at_ms = old.at_ms.unwrap_or_default();
            *old == stamped(evidence.clone().at(at_ms), at_ms)
        };
        if !self.reported.iter().any(is_repeated) {
            self.reported.push(stamped(evidence, now_ms));
        }
    }

    /// Adds the error with which steps have ended.
    pub(crate) fn end_with(&mut self, failure: Evidence, now_ms: u64) {
        let raised = self.raised.as_ref();
        // A panic and the released `Failure` carry the raised error only as its text.
        let place = raised.and_then(|own| failure.message.strip_suffix(&own.to_string()));
        if place.is_some() || raised.is_some_and(|own| is_same(own, &failure)) {
            self.raised_at = place.unwrap_or_default().to_owned();
            self.catchable.clear();
        } else {
            self.report(failure.within(Context::Fatal), now_ms);
        }
    }

    pub(crate) fn conclusion(&self, observed: Vec<Evidence>) -> Conclusion {
        let mut all = self.all(observed);
        let conclusion = decide(&all, &self.policy, self.scope);
        if !matches!(conclusion.verdict(), Verdict::Failed | Verdict::Unknown) {
            return conclusion;
        }
        all.extend(self.failure_note.clone());
        decide(&all, &self.policy, self.scope)
    }

    /// Returns the verdict for one error, given the doubts so far.
    pub(crate) fn verdict_of(&self, failure: &Evidence, observed: Vec<Evidence>) -> Verdict {
        let mut all = self.all(observed);
        all.push(failure.clone().within(Context::Fatal));
        let conclusion = decide(&all, &self.policy, self.scope);
        let mut findings = conclusion.findings().iter();
        let own = findings.find(|finding| is_same(&finding.evidence, failure));
        own.map_or(conclusion.verdict(), |finding| finding.effect.verdict())
    }

    /// Returns the conclusion so far as an error, unless it is a pass.
    pub(crate) fn raise(&mut self, observed: Vec<Evidence>) -> Result<(), Evidence> {
        let all = self.all(observed);
        let conclusion = decide(&all, &self.policy, self.scope);
        let Some(decisive) = conclusion.decisive() else {
            return Ok(());
        };
        let mut error = decisive.evidence.clone();
        if conclusion.verdict() == Verdict::Failed {
            error.message = conclusion.message().unwrap_or_default();
            let remarks = conclusion.findings().iter().filter(|it| it.is_remark());
            self.catchable.extend(all.into_iter().filter(|one| {
                one.code != Code::Property
                    && one.context != Context::Script
                    && !remarks.clone().any(|it| is_same(&it.evidence, one))
            }));
        }
        Err(self.raised.insert(error).clone())
    }

    fn all(&self, mut observed: Vec<Evidence>) -> Vec<Evidence> {
        observed.extend_from_slice(&self.reported);
        for one in &mut observed {
            if self.catchable.iter().any(|caught| is_same(caught, one)) {
                one.context = Context::Caught;
            }
        }
        let is_raised = |one: &&mut Evidence| self.raised.iter().any(|own| is_same(own, one));
        if let Some(raised) = observed.iter_mut().find(is_raised) {
            raised.message.insert_str(0, &self.raised_at);
        }
        observed
    }
}

fn stamped(mut evidence: Evidence, now_ms: u64) -> Evidence {
    let at_ms = *evidence.at_ms.get_or_insert(now_ms);
    for doubt in &mut evidence.doubts {
        doubt.at_ms.get_or_insert(at_ms);
    }
    evidence
}

/// Returns whether both describe one event, perhaps in other words.
fn is_same(one: &Evidence, other: &Evidence) -> bool {
    (one.code, one.at_ms, &one.machine, &one.subject)
        == (other.code, other.at_ms, &other.machine, &other.subject)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the verdicts if a script catches the workload's error, and if it does not.
    fn verdicts(codes: &[Code]) -> [Verdict; 2] {
        let mut log = EvidenceLog::default();
        for code in codes {
            log.report(Evidence::new(*code, "seen"), 5);
        }
        let error = log.raise(Vec::new()).unwrap_err();
        let caught = log.conclusion(Vec::new()).verdict();
        log.end_with(error, 9);
        [caught, log.conclusion(Vec::new()).verdict()]
    }

    #[test]
    fn a_pass_does_not_get_the_note_for_failures() {
        let mut log = EvidenceLog {
            failure_note: Some(Evidence::new(Code::Note, "clocks jumped")),
            ..EvidenceLog::default()
        };
        assert!(log.conclusion(Vec::new()).is_empty());
        log.report(Evidence::new(Code::Anomaly, "seen"), 5);
        assert_eq!(log.conclusion(Vec::new()).remarks(), ["clocks jumped"]);
    }

    #[test]
    fn repeated_evidence_with_a_doubt_counts_once() {
        let mut log = EvidenceLog::default();
        for now_ms in [1, 2] {
            let doubt = Evidence::new(Code::CatchingUp, "runs");
            log.report(
                Evidence::new(Code::MemberDown, "down").with_doubts([doubt]),
                now_ms,
            );
        }
        assert_eq!(log.reported.len(), 1);
    }

    #[test]
    fn a_script_can_catch_a_violation_but_neither_an_unknown_nor_a_property() {
        use Verdict::{Failed, Passed, Unknown};
        let violation = [Code::Anomaly, Code::Crash, Code::MissingFault];
        assert_eq!(verdicts(&violation), [Passed, Failed]);
        assert_eq!(verdicts(&[Code::Anomaly, Code::OutOfMemory]), [Unknown; 2]);
        assert_eq!(verdicts(&[Code::Unchecked]), [Unknown; 2]);
        assert_eq!(verdicts(&[Code::Anomaly, Code::Property]), [Failed; 2]);
    }
}
