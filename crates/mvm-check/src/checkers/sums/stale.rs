//! The levels at which reads may be stale: each read by itself must be a sum of changes, in any order and of any time.

use std::time::Duration;

use super::{
    Case,
    amount::{Amount, to_value},
    ledger::{Change, Ledger, Read},
    search::{self, End},
    subset::{Effort, Subsets, Supply},
};
use crate::{
    checkers::{
        Analysis,
        anomalies::SumAnomaly,
        hashing::{QuickMap, QuickSet},
    },
    operations::{Function, Outcome},
};

/// So many steps are spent on one read at most.
const STEPS_MAX: usize = 100_000;
/// After so many undecided reads, the others are not tried.
const UNDECIDED_MAX: usize = 5;
/// A shorter pause after the last add is no quiet period in which replicas can be expected to converge.
const QUIET_MIN: Duration = Duration::from_millis(500);
/// The times of a shorter history say nothing: they are missing, or only count the events.
const TIMED_MIN: Duration = Duration::from_secs(1);

/// Some changes, each of which may or may not have taken effect.
struct Pool {
    subsets: Subsets,
    /// The greatest common divisor of the amounts.
    unit: Amount,
}

impl Pool {
    fn new<'a>(changes: impl Iterator<Item = &'a Change<'a>>, accounts: usize) -> Pool {
        let (mut supplies, mut places, mut unit) = (Vec::new(), QuickMap::default(), 0);
        for &Change { effect, .. } in changes {
            let place = *places.entry(effect).or_insert(supplies.len());
            if place == supplies.len() {
                supplies.push(Supply::of(effect));
                unit = common_divisor(unit, effect.amount);
            }
            supplies[place].free += 1;
        }
        let subsets = Subsets::new(supplies, accounts);
        Pool {
            subsets,
            unit: unit.max(1),
        }
    }

    /// Whether some of the changes lead from some balances to others; `None` at the limit.
    fn leads(&mut self, from: &[Amount], to: &[Amount]) -> Option<bool> {
        if from
            .iter()
            .zip(to)
            .any(|(from, to)| (to - from) % self.unit != 0)
        {
            return Some(false);
        }
        let effort = Effort {
            allowance: 0,
            steps: STEPS_MAX,
            choices: 1,
        };
        let found = self.subsets.between(from, to, effort);
        let does_lead = !found.choices.is_empty();
        (does_lead || !found.is_cut).then_some(does_lead)
    }
}

fn common_divisor(left: Amount, right: Amount) -> Amount {
    match right {
        0 => left,
        _ => common_divisor(right, left % right),
    }
}

/// Each read of a bank is the first balances plus some transfers that did not fail. Without first balances, it is that far from
/// the first read, in either direction. These levels ignore real time, so until the history ends, a later transfer may explain it.
pub(super) fn check_balances(case: Case<'_>, ledger: &Ledger<'_>, analysis: &mut Analysis) {
    let Some(first_read) = ledger.reads.first().filter(|_| case.settings.has_ended) else {
        return;
    };
    let reference = ledger.first.is_none().then_some(first_read.operation);
    let start = ledger.first.as_ref().unwrap_or(&first_read.balances);
    let possible = ledger
        .changes
        .iter()
        .filter(|change| change.operation.outcome != Outcome::Fail);
    let mut pool = Pool::new(possible, start.len());
    let (mut seen, mut undecided) = (QuickSet::default(), 0);
    for read in ledger
        .reads
        .iter()
        .filter(|read| seen.insert(&read.balances))
    {
        if undecided >= UNDECIDED_MAX || case.limits.is_over() {
            undecided += 1;
            break;
        }
        let forward = pool.leads(start, &read.balances);
        let backward = match reference {
            Some(_) if forward != Some(true) => pool.leads(&read.balances, start),
            _ => Some(false),
        };
        match (forward, backward) {
            (Some(true), _) | (_, Some(true)) => {}
            (None, _) | (_, None) => undecided += 1,
            _ => {
                let shown = reference.into_iter().chain([read.operation]);
                analysis.report(SumAnomaly::UnexplainedBalances, case.key, shown);
            }
        }
    }
    // Among many different amounts, real time is the only guide to the right ones.
    let order = || {
        search::run(
            &ledger.changes,
            &ledger.reads,
            ledger.first.as_deref(),
            case.limits,
        )
    };
    if undecided > 0 && !matches!(order(), End::Found) {
        let reason = "the totals are right, but the search for the transfers that explain each read reached its limit; \
                      use fewer different amounts, or raise --limit if the time ran out";
        case.doubt(analysis, reason);
    }
}

/// Each final read of a counter is its first value, plus the acknowledged adds, plus some of unknown outcome.
pub(super) fn check_final_counts(
    case: Case<'_>,
    ledger: &Ledger<'_>,
    first: Amount,
    analysis: &mut Analysis,
) {
    if !case.settings.has_ended {
        return;
    }
    let with = |outcome| {
        ledger
            .changes
            .iter()
            .filter(move |add| add.operation.outcome == outcome)
    };
    let mut sum = [first, -first];
    with(Outcome::Ok).for_each(|add| add.effect.apply(&mut sum, 1));
    let unknown_adds = with(Outcome::Info).count();
    let mut pool = Pool::new(with(Outcome::Info), sum.len());
    let reads = last_reads(case, ledger);
    let mut doubt = reads.is_empty().then_some(
        "no successful final read: none began after the last acknowledged add; end the test with a quiet period and a read on each node",
    );
    for (read, is_final) in reads {
        let leads = (!case.limits.is_over()).then(|| pool.leads(&sum, &read.balances));
        match leads.flatten() {
            Some(true) => {}
            Some(false) if is_final => {
                let [value, acknowledged] = [read.balances[0], sum[0]].map(to_value);
                let anomaly = SumAnomaly::WrongFinalValue {
                    value,
                    acknowledged,
                    unknown_adds,
                };
                analysis.report(anomaly, case.key, [read.operation]);
            }
            Some(false) => {
                doubt = Some(
                    "the last read of a process is not the sum of the adds, but may only be stale: the history shows no quiet period \
                     before it; record times, and wait at least a second before the final reads",
                );
            }
            None => {
                doubt = Some(
                    "the search for the adds of unknown outcome that explain a final read reached its limit; use fewer different \
                     amounts, or raise --limit if the time ran out",
                );
            }
        }
    }
    if let Some(reason) = doubt {
        case.doubt(analysis, reason);
    }
}

/// The last read of each process, if it succeeded and began after all acknowledged adds, and whether it is certainly a final one.
///
/// With times, the reads in the first half of the time after the last add are left out, and the others are final if that time is a
/// quiet period. Without times, a read is final unless another one began after it.
fn last_reads<'a>(case: Case<'_>, ledger: &'a Ledger<'a>) -> Vec<(&'a Read<'a>, bool)> {
    let adds = || case.changes().filter(|add| add.outcome == Outcome::Ok);
    let added = adds().map(|add| add.returned).max();
    let attempts = case
        .operations
        .iter()
        .filter(|one| one.function == Function::Read);
    let last_of: QuickMap<u64, u32> = attempts.map(|read| (read.process, read.called)).collect();
    let is_last = |read: &&Read<'_>| {
        let called = Some(read.operation.called);
        added < called && last_of.get(&read.operation.process).copied() == called
    };
    let reads: Vec<&Read<'_>> = ledger.reads.iter().filter(is_last).collect();
    let (Some(begin), Some(end)) = (
        case.operations.first(),
        reads.last().map(|read| read.operation),
    ) else {
        return Vec::new();
    };
    let since = |earlier: u64, later: u64| Duration::from_nanos(later.saturating_sub(earlier));
    let last_add = adds().map(|add| add.time).max();
    let Some(last_add) = last_add.filter(|_| since(begin.time, end.time) >= TIMED_MIN) else {
        return reads
            .into_iter()
            .map(|read| (read, read.operation.returned > end.called))
            .collect();
    };
    let quiet = since(last_add, end.time);
    let late = reads
        .into_iter()
        .filter(|read| since(last_add, read.operation.time) >= quiet / 2);
    late.map(|read| (read, quiet >= QUIET_MIN)).collect()
}
