//! The gaps in the faults of a run that has ended without harm or errors.

use mvm_lab_core::{fault::NemesisKind, scenario::Run};
use mvm_topology::OperationTarget;
use mvm_verdict::{Code, Evidence};

use super::fault_phase::FaultPhase;
use crate::{
    nemesis::{Origin, Traffic},
    spec::Spec,
};

pub(super) fn discount_shared_data(run: &Run, spec: &Spec, origin: Origin, traffic: Traffic<'_>) {
    let required = match origin {
        Origin::Seed | Origin::Episode => &spec.faults.kinds.named[..],
        Origin::Replay | Origin::Change => &[],
    };
    let is_shared = |name: &str| run.lab.machine(name).shared_data().is_some();
    traffic
        .coverage()
        .discount_shared_data(&spec.sites, is_shared, required);
}

pub(super) fn find(faults: &FaultPhase<'_>) -> Vec<Evidence> {
    let mut gaps = faults.gaps.clone();
    gaps.extend(without_faults(faults));
    let kinds = &faults.nemesis.shape.kinds;
    let kills = |kind: &NemesisKind| *kind == NemesisKind::Kill || kind.reboots();
    if faults.traffic.clients().is_none() && !kinds.is_empty() && !kinds.iter().any(kills) {
        let text = "nothing was killed (--faults default,kill adds that)";
        gaps.push(Evidence::new(Code::Note, text).about(text));
    }
    for &kind in &faults.nemesis.shape.kinds {
        let operation = faults.spec.faults.declared.operation(kind);
        let targets = operation.and_then(|operation| operation.targets.as_deref());
        if faults.traffic.leader().is_none() && matches!(targets, Some([OperationTarget::Leader])) {
            let text = format!("{kind} could not aim at the leader, because the client named none");
            gaps.push(missing(faults.spec, kind, text));
        }
    }
    // A hunt finds the others in the coverage of all its episodes.
    if faults.episode.is_some() {
        return gaps;
    }
    let coverage = faults.traffic.coverage();
    gaps.extend(coverage.system.gaps());
    // A saved schedule aims only at its own points.
    if faults.nemesis.origin != Origin::Replay {
        gaps.extend(coverage.aiming_remark());
    }
    let mut of_kinds = coverage.fault_gaps();
    if let Some(why) = faults.early_end {
        for kind in coverage.missing_faults() {
            of_kinds.retain(|gap| gap.subject.as_deref() != Some(kind.name()));
            if !faults.nemesis.spans.is_empty() {
                gaps.push(missing(
                    faults.spec,
                    kind,
                    format!("{why} before any {kind} fault"),
                ));
            }
        }
    }
    [gaps, of_kinds].concat()
}

/// Returns the gap of a run that had no chance to inject any fault.
fn without_faults(faults: &FaultPhase<'_>) -> Option<Evidence> {
    let nemesis = &faults.nemesis;
    if !nemesis.shape.kinds.is_empty() {
        let why = faults.early_end.filter(|_| nemesis.spans.is_empty())?;
        let text = format!("the run proves nothing: {why} before the first fault");
        return Some(Evidence::new(Code::MissingFault, text));
    }
    let reason = match faults.left_out.first() {
        Some(omitted) => omitted.reason.as_str(),
        // This is `--faults none`.
        None if faults.spec.faults.kinds.subtracted.is_empty() => return None,
        None => "all kinds are subtracted",
    };
    let is_unasked = faults.traffic.clients().is_none()
        && faults.spec.request.faults.is_none()
        && faults.episode.is_none();
    let code = if is_unasked {
        Code::PartialCoverage
    } else {
        Code::MissingFault
    };
    let text = format!(
        "no faults were injected, because {reason}; name other kinds, such as --faults \
         kill,pause, or use --faults none"
    );
    Some(Evidence::new(code, text))
}

fn missing(spec: &Spec, kind: NemesisKind, text: String) -> Evidence {
    let code = match spec.faults.kinds.named.contains(&kind) {
        true => Code::MissingFault,
        false => Code::PartialCoverage,
    };
    Evidence::new(code, text).about(kind.name())
}
