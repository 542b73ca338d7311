//! Isolation of transactions that append to lists and read them.
//!
//! A list that was read tells the order of its writers. From that follow dependencies between transactions, and a cycle among them
//! breaks a promise: which one depends on the kinds of its dependencies.

mod cycles;
mod transactions;
mod versions;

use self::{transactions::Transactions, versions::Versions};
use super::{CheckError, Checked, Consistency, Limits};
use crate::operations::{History, Value};

pub(super) fn check(
    history: &History,
    consistency: Consistency,
    limits: &Limits<'_>,
) -> Result<Checked, CheckError> {
    let mut checked = Checked::of(history.operations().len());
    let transactions = Transactions::new(history.operations(), &mut checked)?;
    let over = |checked: &mut Checked| {
        let operations = checked.verdict.operations;
        checked.doubt(&Value::Nil, operations, "the time limit ended the check");
    };
    if limits.is_over() {
        over(&mut checked);
        return Ok(checked);
    }
    if consistency <= Consistency::SnapshotIsolation {
        transactions.look_inside(&mut checked);
    }
    let versions = Versions::new(&transactions, &mut checked);
    if limits.is_over() {
        over(&mut checked);
        return Ok(checked);
    }
    cycles::look(&transactions, &versions, consistency, &mut checked);
    Ok(checked)
}
