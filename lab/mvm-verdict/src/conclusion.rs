//! A verdict with the evidence that led to it.

use std::cmp::Reverse;

use serde::{Deserialize, Serialize};

use crate::{
    evidence::Evidence,
    row::{Effect, Trait},
    table::Code,
    verdict::Verdict,
};

/// The findings of a run or a hunt, the decisive one first. In JSON it is their list.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<Finding>")]
pub struct Conclusion(Vec<Finding>);

/// Evidence, and what the policy made of it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Finding {
    /// The evidence. Its doubts are those that excuse it.
    #[serde(flatten)]
    pub evidence: Evidence,
    /// The effect on the verdict.
    pub effect: Effect,
    /// The change to the topology that would make it a remark, with those of its code that follow.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub allow: Option<String>,
    /// In a hunt, the number of episodes that had it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub episodes: Option<usize>,
}

impl Finding {
    /// Returns whether it permits a pass.
    pub fn is_remark(&self) -> bool {
        self.effect <= Effect::Deferred
    }
}

impl From<Vec<Finding>> for Conclusion {
    fn from(mut findings: Vec<Finding>) -> Conclusion {
        findings.sort();
        findings.dedup();
        findings.sort_by_key(|finding| Reverse(finding.effect));
        Conclusion(findings)
    }
}

impl Conclusion {
    /// Returns the verdict.
    pub fn verdict(&self) -> Verdict {
        self.decisive()
            .map_or(Verdict::Passed, |finding| finding.effect.verdict())
    }

    /// Returns all findings, the strongest first.
    pub fn findings(&self) -> &[Finding] {
        &self.0
    }

    /// Returns whether there is not even a remark.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the main reason why it is no pass.
    pub fn decisive(&self) -> Option<&Finding> {
        self.0.first().filter(|finding| !finding.is_remark())
    }

    /// Returns whether the lab spoiled the run before it showed any harm, even excused harm. A
    /// guest that ran out of memory or space may have a leak, and often causes an error of the lab.
    pub fn is_spoiled(&self) -> bool {
        let mut causes = self.0.iter().filter(|finding| !finding.is_remark());
        self.verdict() == Verdict::Unknown
            && causes.clone().all(|Finding { evidence, .. }| {
                evidence.doubts.is_empty()
                    && !matches!(evidence.code, Code::OutOfMemory | Code::OutOfSpace)
            })
            && causes.any(|cause| cause.evidence.code.has(Trait::Spoils))
    }
}
