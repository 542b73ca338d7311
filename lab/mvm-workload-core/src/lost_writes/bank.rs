//! Final balances must result from all acknowledged transfers and some of unknown outcome. No level
//! of a bank permits lost updates, so the order of the transfers does not matter.

use std::{array, collections::HashSet};

use mvm_check_core::operations::{Function, Operation, Outcome, Value};

use crate::models::bank::{ACCOUNTS, AMOUNT_MAX};

/// The search gives up, and finds no loss, after this many steps.
const STEPS_MAX: usize = 200_000;
/// So many of the latest transfers of unknown outcome may plausibly take effect between two reads.
const RECENT_UNKNOWN: usize = 10;

/// The balance of each account, or its change.
type Balances = [i64; ACCOUNTS];

/// The transfers of a history.
pub(super) struct Ledger {
    initial: Balances,
    /// The result of the acknowledged transfers.
    pub(super) expected: Balances,
    unknown: Vec<Balances>,
}

impl Ledger {
    /// Returns `None` unless the first read fits accounts that began with equal balances.
    pub(super) fn of(operations: &[Operation]) -> Option<Ledger> {
        let of = |function| {
            operations
                .iter()
                .filter(move |one| one.function == function)
        };
        let read = of(Function::Read).find(|one| one.outcome == Outcome::Ok)?;
        let first = balances(&read.answer)?;
        let initial = [first.iter().sum::<i64>() / ACCOUNTS as i64; ACCOUNTS];
        let (mut expected, mut unknown, mut early) = (initial, Vec::new(), Vec::new());
        for transfer in of(Function::Transfer).filter(|one| one.outcome != Outcome::Fail) {
            let change = change(&transfer.given)?;
            early.extend((transfer.called < read.returned).then_some(change));
            if transfer.outcome == Outcome::Ok {
                expected = sum(expected, change);
            } else {
                unknown.push(change);
            }
        }
        (shortfall(initial, &early, first) == 0).then_some(Ledger {
            initial,
            expected,
            unknown,
        })
    }

    /// Returns a lower bound for the number of transfers that these final balances miss.
    pub(super) fn lost(&self, last: Balances) -> u64 {
        // A wrong total is an anomaly of its own.
        if last.iter().sum::<i64>() != self.initial.iter().sum::<i64>() {
            return 0;
        }
        match shortfall(self.expected, &self.unknown, last) {
            0 => u64::from(!self.may_reach(last)),
            amount => amount.div_ceil(AMOUNT_MAX.unsigned_abs()),
        }
    }

    /// Returns whether unknown outcomes could hide the loss of all transfers.
    pub(super) fn is_blind(&self) -> bool {
        !self.unknown.is_empty() && self.lost(self.initial) == 0
    }

    fn may_reach(&self, last: Balances) -> bool {
        let (mut reached, mut steps) = (HashSet::from([self.expected]), 0);
        for change in &self.unknown {
            steps += reached.len();
            if steps > STEPS_MAX || reached.contains(&last) {
                return true;
            }
            reached.extend(Vec::from_iter(reached.iter().map(|old| sum(*old, *change))));
        }
        reached.contains(&last)
    }
}

/// Returns whether the balances changed between two reads by more than the transfers of that time
/// explain. That is a sign of a loss, but no proof: reads may be stale, and transfers late.
pub(super) fn has_jump(operations: &[Operation]) -> bool {
    let of = |function| {
        operations
            .iter()
            .filter(move |one| one.function == function)
    };
    let mut transfers = of(Function::Transfer).peekable();
    let (mut open, mut unknown) = (Vec::<&Operation>::new(), Vec::new());
    let mut before: Option<(u32, Balances)> = None;
    for read in of(Function::Read).filter(|one| one.outcome == Outcome::Ok) {
        let follows = before.is_none_or(|(returned, _)| returned < read.called);
        let Some(now) = balances(&read.answer).filter(|_| follows) else {
            continue;
        };
        while let Some(transfer) = transfers.next_if(|one| one.called < read.returned) {
            open.extend((transfer.outcome == Outcome::Ok).then_some(transfer));
            unknown.extend((transfer.outcome == Outcome::Info).then_some(transfer));
        }
        let changes = open.iter().chain(&unknown);
        let changes = Vec::from_iter(changes.filter_map(|one| change(&one.given)));
        if before.is_some_and(|(_, old)| shortfall(old, &changes, now) > 0) {
            return true;
        }
        open.retain(|one| one.returned > read.called);
        unknown.drain(..unknown.len().saturating_sub(RECENT_UNKNOWN));
        before = Some((read.returned, now));
    }
    false
}

/// Returns the most that any group of accounts has gained beyond what `changes` can bring it.
fn shortfall(from: Balances, changes: &[Balances], to: Balances) -> u64 {
    let of_group = |group: usize| {
        let members = || (0..ACCOUNTS).filter(|place| (group >> place) & 1 == 1);
        let total = |all: &Balances| members().map(|place| all[place]).sum::<i64>();
        let possible: i64 = changes.iter().map(|change| total(change).max(0)).sum();
        total(&to) - total(&from) - possible
    };
    (0..1 << ACCOUNTS)
        .map(of_group)
        .fold(0, i64::max)
        .unsigned_abs()
}

/// Parses the result of a read. Clients may return decimals, such as `97.00`.
pub(super) fn balances(read: &Value) -> Option<Balances> {
    let balance = |number| {
        let text = read.get(&format!("a{number}"))?.to_string();
        let (whole, _) = text.split_once('.').unwrap_or((&text, ""));
        whole.trim_matches('"').parse::<i32>().ok().map(i64::from)
    };
    let all: Option<Vec<_>> = (1..=ACCOUNTS).map(balance).collect();
    all?.try_into().ok()
}

fn change(transfer: &Value) -> Option<Balances> {
    let amount = transfer.get("amount")?.as_int()?;
    let (from, to) = (
        transfer.get("from")?.as_text()?,
        transfer.get("to")?.as_text()?,
    );
    Some(array::from_fn(|place| {
        let account = format!("a{}", place + 1);
        amount * (i64::from(account == to) - i64::from(account == from))
    }))
}

fn sum(one: Balances, other: Balances) -> Balances {
    array::from_fn(|place| one[place] + other[place])
}
