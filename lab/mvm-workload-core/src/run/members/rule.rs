//! The rule for members that are not ready at the recovery's limit. It does no I/O.

use mvm_verdict::{Code, Evidence};

/// A member, or one of its services, that was ready before the faults and is not now.
pub(super) struct Absence {
    pub(super) condition: Condition,
    /// The `member-down` that describes it.
    pub(super) seen: Evidence,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Condition {
    /// It ends at every start.
    Ending,
    /// Its container fails its health check.
    Unhealthy,
    /// Its process runs.
    Running,
    /// It is no service or unit, so the lab cannot start it.
    Unsupervised,
    /// The lab has damaged its data.
    Damaged,
    /// The topology allows it to be down.
    Exempt,
}

/// Returns the `member-down` of each undamaged member, with its doubts.
pub(super) fn evidence(absences: &[Absence]) -> Vec<Evidence> {
    let undamaged = absences
        .iter()
        .filter(|it| it.condition != Condition::Damaged);
    let with_doubts = |absence: &Absence| {
        let doubts = own_doubt(absence).or_else(|| {
            let mut others = absences.iter().filter(|other| other.seen != absence.seen);
            others.find_map(|other| need_of(other, absence.condition))
        });
        absence.seen.clone().with_doubts(doubts)
    };
    undamaged.map(with_doubts).collect()
}

fn own_doubt(absence: &Absence) -> Option<Evidence> {
    let (code, text) = match absence.condition {
        Condition::Running => (
            Code::CatchingUp,
            "it still runs, and may be catching up; if so, raise recovery in [faults]",
        ),
        Condition::Unsupervised => (
            Code::NeedsMember,
            "its server is not a service or unit, so it may never have been started again",
        ),
        Condition::Ending | Condition::Unhealthy | Condition::Damaged | Condition::Exempt => {
            return None;
        }
    };
    Some(Evidence::new(code, text).on(absence.seen.machine.as_ref()?))
}

/// Returns the doubt that a member in `condition` may only be waiting for `other`.
fn need_of(other: &Absence, condition: Condition) -> Option<Evidence> {
    let state = match other.condition {
        Condition::Damaged => "may stay down after the damage to its data",
        Condition::Exempt => "is allowed to stay down",
        Condition::Unsupervised => "has a server that the lab cannot start",
        // A health check has a time limit of its own, which covers the members that it needs.
        Condition::Running if condition == Condition::Ending => "may still be catching up",
        Condition::Unhealthy if !other.seen.doubts.is_empty() || !other.seen.code.is_harm() => {
            "may only be slow"
        }
        Condition::Running | Condition::Unhealthy | Condition::Ending => return None,
    };
    let machine = other.seen.machine.as_ref()?;
    let text = format!("it may need {machine}, which {state}");
    Some(Evidence::new(Code::NeedsMember, text).on(machine))
}

#[cfg(test)]
mod tests {
    use super::{Condition::*, *};

    #[test]
    fn a_member_is_blamed_only_if_time_and_other_members_cannot_help() {
        for (conditions, expected) in [
            (&[Ending][..], "blamed"),
            (&[Ending, Ending], "blamed blamed"),
            (&[Unhealthy, Ending], "blamed blamed"),
            (&[Running], "catching-up"),
            (&[Unsupervised], "needs-member"),
            (&[Damaged], ""),
            (&[Ending, Damaged], "needs-member"),
            (&[Unhealthy, Damaged], "needs-member"),
            (&[Ending, Exempt], "needs-member blamed"),
            (&[Ending, Running], "needs-member catching-up"),
            (&[Unhealthy, Running], "blamed catching-up"),
        ] {
            let absences = conditions
                .iter()
                .zip(["a", "b"])
                .map(|(&condition, name)| Absence {
                    condition,
                    seen: Evidence::new(Code::MemberDown, "").on(name),
                });
            let found = evidence(&Vec::from_iter(absences));
            let doubts = found
                .iter()
                .map(|it| it.doubts.first().map_or("blamed", |it| it.code.name()));
            assert_eq!(Vec::from_iter(doubts).join(" "), expected, "{conditions:?}");
        }
    }
}
