//! Reads the balances and transfers of a bank in the shapes that recorders write, and runs the checks of its level.

use std::borrow::Cow;

use super::{
    Case,
    amount::{self, Amount, Unfit},
    ledger::{Change, Effect, Ledger, Read},
    linearizable, short, stale,
    totals::{self, Statement},
    wrong_initial, wrong_value,
};
use crate::{
    checkers::{Analysis, CheckError, Level, anomalies::SumAnomaly, hashing::QuickMap},
    operations::{Operation, Outcome, Value},
};

/// Numbers the accounts. Keys of JSON maps are strings, so `"0"` and `0` are one account.
#[derive(Default)]
struct Accounts<'a> {
    names: Vec<Value>,
    numbers: QuickMap<Cow<'a, Value>, usize>,
}

/// Balances by the number of their account; `None` for null.
type Balances = Vec<(usize, Option<Amount>)>;

/// Checks one bank. Returns the last read that showed balances.
pub(super) fn check<'a>(
    case: Case<'a>,
    analysis: &mut Analysis,
) -> Result<Option<&'a Operation>, CheckError> {
    let mut accounts = Accounts::default();
    let mut statements = Vec::new();
    let (mut last_read, mut inexact) = (None, None);
    for read in case.successful_reads() {
        match accounts.balances(&read.answer) {
            Ok(balances) => {
                if !balances.is_empty() {
                    last_read = Some(read);
                }
                statements.extend(statement(case, read, balances, &accounts, analysis));
            }
            Err(Unfit::Inexact) => inexact = inexact.or(Some(read)),
            Err(Unfit::NotNumber) => return Err(wrong_value(read, &read.answer)),
        }
    }
    if let Some(read) = inexact {
        case.doubt(analysis, amount::inexact(&read.answer));
    }
    if last_read.is_none() {
        return Ok(None);
    }
    let first = first_balances(case, &mut accounts)?;
    let (first, total) = given(case, first).unwrap_or_else(|reason| {
        case.doubt(analysis, reason);
        (None, None)
    });
    if let Some(complete) = totals::check(case, statements, total, analysis) {
        match ledger(case, accounts, first, &complete) {
            Ok(ledger) if case.settings.level == Level::Linearizable => {
                linearizable::check(case, &ledger, analysis)
            }
            Ok(ledger) => stale::check_balances(case, &ledger, analysis),
            Err(reason) => case.doubt(analysis, reason),
        }
    }
    Ok(last_read)
}

/// Reports the null and negative balances of a read. One with a null has no total.
fn statement<'a>(
    case: Case<'_>,
    read: &'a Operation,
    balances: Balances,
    accounts: &Accounts<'_>,
    analysis: &mut Analysis,
) -> Option<Statement<'a>> {
    for (account, balance) in &balances {
        let account = || accounts.names[*account].clone();
        let anomaly = match *balance {
            None => SumAnomaly::NullBalance { account: account() },
            Some(balance) if balance < 0 && !case.settings.may_be_negative => {
                SumAnomaly::NegativeBalance {
                    account: account(),
                    balance: amount::to_value(balance),
                }
            }
            Some(_) => continue,
        };
        analysis.report(anomaly, case.key, [read]);
    }
    Some(Statement::new(read, without_nulls(balances)?))
}

fn without_nulls(balances: Balances) -> Option<Vec<(usize, Amount)>> {
    let known = |(account, balance): (usize, Option<Amount>)| Some((account, balance?));
    balances.into_iter().map(known).collect()
}

/// Reads `--initial`, which must name an account that a read has shown.
fn first_balances<'a>(
    case: Case<'a>,
    accounts: &mut Accounts<'a>,
) -> Result<Option<Vec<(usize, Amount)>>, CheckError> {
    let shown = accounts.names.len();
    let initial = case.settings.initial.as_ref();
    let balances = initial.filter(|one| **one != Value::Nil).map(|initial| {
        let first = accounts.balances(initial).ok().and_then(without_nulls);
        let first = first.filter(|first| first.iter().any(|(account, _)| *account < shown));
        first.ok_or_else(|| wrong_initial(initial))
    });
    balances.transpose()
}

/// The first balances and the total, as far as the settings state them.
type Given = (Option<Vec<(usize, Amount)>>, Option<Amount>);

fn given(case: Case<'_>, first: Option<Vec<(usize, Amount)>>) -> Result<Given, String> {
    let total = case.settings.total.as_ref().map(|total| {
        amount::parse(total).map_err(|_| format!("--total must be a number, not {}", short(total)))
    });
    let total = total.transpose()?;
    let Some(first) = first else {
        return Ok((None, total));
    };
    let sum = first.iter().map(|(_, balance)| balance).sum();
    match total.is_none_or(|total| total == sum) {
        true => Ok((Some(first), Some(sum))),
        false => Err("the balances of --initial do not add up to --total".to_owned()),
    }
}

/// The error is the reason why the transfers cannot be checked.
fn ledger<'a>(
    case: Case<'a>,
    mut accounts: Accounts<'a>,
    first: Option<Vec<(usize, Amount)>>,
    statements: &[Statement<'a>],
) -> Result<Ledger<'a>, String> {
    let unchecked = |why: String| format!("only the totals were checked, not the transfers: {why}");
    let shown = accounts.names.len();
    let mut changes = Vec::new();
    for operation in case.changes() {
        let Some((from, to, amount)) = transfer(operation) else {
            if operation.outcome == Outcome::Fail {
                continue;
            }
            let (example, found) = (
                r#"{"from":"a","to":"b","amount":5}"#,
                short(&operation.given),
            );
            return Err(unchecked(format!(
                "a transfer must look like {example}, not {found}"
            )));
        };
        // A failed transfer is only kept as evidence, and opens no account.
        let is_known = |name| (accounts.numbers).contains_key(&plain(Cow::Borrowed(name)));
        if operation.outcome == Outcome::Fail && !(is_known(from) && is_known(to)) {
            continue;
        }
        let [from, to] = [from, to].map(|name| accounts.number(Cow::Borrowed(name)));
        if operation.outcome == Outcome::Ok && from.max(to) >= shown {
            let account = short(&accounts.names[from.max(to)]);
            return Err(unchecked(format!(
                "a transfer names account {account}, which no read shows; read all accounts at once"
            )));
        }
        changes.extend(Effect::new(from, to, amount).map(|effect| Change { operation, effect }));
    }
    let count = accounts.names.len();
    if count.saturating_mul(statements.len()) > case.limits.bytes / size_of::<Amount>() {
        return Err(unchecked(
            "there are too many accounts and reads for the memory limit; use fewer accounts or a shorter test".to_owned(),
        ));
    }
    // A read that has the whole total may leave out empty accounts.
    let dense = |balances: &[(usize, Amount)]| {
        let mut all = vec![0; count];
        for (account, balance) in balances {
            all[*account] += balance;
        }
        all
    };
    let read = |statement: &Statement<'a>| Read {
        operation: statement.read,
        balances: dense(&statement.balances),
    };
    Ok(Ledger {
        accounts: accounts.names,
        first: first.as_deref().map(dense),
        changes,
        reads: statements.iter().map(read).collect(),
    })
}

/// The two accounts and the amount. Some clients choose them late, and record them only in the completion.
fn transfer(operation: &Operation) -> Option<(&Value, &Value, Amount)> {
    [&operation.answer, &operation.given]
        .into_iter()
        .find_map(|value| {
            let amount = amount::parse(value.get("amount")?).ok()?;
            Some((value.get("from")?, value.get("to")?, amount))
        })
}

/// A string of a whole number as that number.
fn plain(name: Cow<'_, Value>) -> Cow<'_, Value> {
    let whole = name.as_text().and_then(|text| {
        let number = text.parse::<i64>().ok()?;
        (number.to_string() == text).then_some(Value::Int(number))
    });
    whole.map_or(name, Cow::Owned)
}

impl<'a> Accounts<'a> {
    fn number(&mut self, name: Cow<'a, Value>) -> usize {
        *self.numbers.entry(plain(name)).or_insert_with_key(|name| {
            self.names.push(name.as_ref().clone());
            self.names.len() - 1
        })
    }

    /// Reads a map by account, a list by place, or nil for no accounts.
    fn balances(&mut self, value: &'a Value) -> Result<Balances, Unfit> {
        let mut entry = |name: Cow<'a, Value>, balance: &Value| {
            let balance = (*balance != Value::Nil).then(|| amount::parse(balance));
            Ok((self.number(name), balance.transpose()?))
        };
        match value {
            Value::Nil => Ok(Vec::new()),
            Value::Map(pairs) => (pairs.iter())
                .map(|(name, balance)| entry(Cow::Borrowed(name), balance))
                .collect(),
            Value::List(items) => (items.iter().zip(0..))
                .map(|(balance, place)| entry(Cow::Owned(Value::Int(place)), balance))
                .collect(),
            _ => Err(Unfit::NotNumber),
        }
    }
}
