//! Repeats faults, so that one run gives a bug several chances.

use super::{PlannedFault, Site, Sites};

/// The time before each round.
const GAP_MS: u64 = 1000;
/// The lengths of brief rounds. They outlast a quick election, but not the usual timeout of a
/// client, so the requests that the fault caught still get their responses.
const BRIEF_MS: [u64; 2] = [2000, 3000];
/// The part of a brief round that replaces the wait for a failover.
const HOLD_MS: u64 = 1800;

/// One repetition of some faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Round {
    /// With their recorded durations and waits.
    Recorded,
    /// Scaled to a few seconds, without waiting for a failover.
    Brief,
}

/// See [`Spec::repeat`](crate::spec::Spec::repeat).
pub(crate) fn repeat(
    faults: &[PlannedFault],
    rounds: &[Round],
    sites: &Sites,
) -> Vec<PlannedFault> {
    let mut kinds = faults.iter().map(|fault| fault.action.kind());
    // A correct system need not survive more damage, and versions run out.
    if kinds.any(|kind| kind.damages() || kind.changes_version()) {
        return faults.to_vec();
    }
    let end_of =
        |faults: &[PlannedFault]| faults.iter().map(PlannedFault::end_ms).fold(0, u64::max);
    let first_ms = faults.iter().map(|fault| fault.at_ms).min().unwrap_or(0);
    let length_ms = (end_of(faults) - first_ms).max(1);
    let wait = faults.iter().find(|fault| fault.until_failover);
    let is_blind = faults.iter().all(|fault| fault.leader.is_none());
    let sizes = faults
        .iter()
        .map(|it| (equals(&it.machines[0], sites).len(), it.machines.len()));
    let turns = sizes
        .filter(|(all, hit)| is_blind && hit < all)
        .fold(1, |most, (all, _)| all.max(most));
    // Turns take the place of rounds, but both kinds of round remain.
    let rounds = rounds.iter().take(rounds.len().div_ceil(turns).max(2));
    let rounds = rounds.flat_map(|round| std::iter::repeat_n(*round, turns));
    let mut schedule = Vec::new();
    for (number, round) in rounds.enumerate() {
        let start_ms = end_of(&schedule).saturating_add(GAP_MS);
        let moved = |ms: u64| {
            start_ms.saturating_add(match round {
                Round::Recorded => ms - first_ms,
                Round::Brief => {
                    let (brief_ms, hold_ms) = (BRIEF_MS[number % 2], wait.map_or(0, |_| HOLD_MS));
                    let has_waited = wait.is_some_and(|fault| fault.at_ms < ms);
                    (ms - first_ms).saturating_mul(brief_ms - hold_ms) / length_ms
                        + u64::from(has_waited) * hold_ms
                }
            })
        };
        let rotated = |names: &[String]| {
            Vec::from_iter(names.iter().map(|name| {
                let equals = equals(name, sites).into_iter().cycle();
                let mut following = equals.skip_while(|site| site.machine != *name);
                following
                    .nth(number % turns)
                    .map_or(name, |site| &site.machine)
                    .clone()
            }))
        };
        schedule.extend(faults.iter().map(|fault| PlannedFault {
            at_ms: moved(fault.at_ms),
            lasts_ms: moved(fault.end_ms()) - moved(fault.at_ms),
            until_failover: fault.until_failover && round == Round::Recorded,
            machines: rotated(&fault.machines),
            from: rotated(&fault.from),
            ..fault.clone()
        }));
    }
    schedule
}

/// Returns the site of a machine, and those of its role that may get the same faults.
fn equals<'s>(machine: &str, sites: &'s Sites) -> Vec<&'s Site> {
    let key = |site: &'s Site| {
        (
            &site.role,
            &site.kinds,
            &site.exemptions,
            site.is_target,
            site.is_spare,
        )
    };
    let own = sites.machine(machine).map(key);
    sites
        .machines()
        .filter(|site| Some(key(site)) == own)
        .collect()
}

#[cfg(test)]
mod tests {
    use mvm_lab_core::fault::NemesisKind;

    use super::{
        super::{Action, Target},
        *,
    };

    #[test]
    fn rounds_follow_the_leader_or_take_turns_and_add_no_damage() {
        let mut sites = Sites::uniform(
            &["a", "b", "spared"].map(String::from),
            &[NemesisKind::Partition],
        );
        sites.0[2].kinds.clear();
        let repeated = |action, leader: Option<&str>| {
            let fault = PlannedFault {
                at_ms: 9000,
                lasts_ms: 500,
                until_failover: true,
                leader: leader.map(str::to_owned),
                ..PlannedFault::new(action, Target::One, vec!["b".to_owned()])
            };
            let faults = repeat(&[fault], &[Round::Recorded, Round::Brief], &sites);
            let show = |it: &PlannedFault| {
                let wait = if it.until_failover { "+" } else { "" };
                format!("{} {}-{}{wait}", it.machines[0], it.at_ms, it.end_ms())
            };
            Vec::from_iter(faults.iter().map(show)).join(", ")
        };
        assert_eq!(
            repeated(Action::Partition, Some("b")),
            "b 1000-1500+, b 2500-5500"
        );
        assert_eq!(
            repeated(Action::Partition, None),
            "b 1000-1500+, a 2500-3000+, b 4000-6000, a 7000-10000"
        );
        assert_eq!(
            repeated(Action::DiskLie { lie_ms: 1 }, None),
            "b 9000-9500+"
        );
    }
}
