//! Transfers between a few accounts.

use mvm_check_core::{
    checkers::DataModel,
    operations::{
        Function::{Read, Transfer},
        Kind, Value,
    },
};

use super::{Contents, Model};
use crate::generator::{Generator, Invocation};

/// The initial balance of each account.
pub const BALANCE: i64 = 100;
pub(crate) const ACCOUNTS: usize = 5;
/// The largest amount of a transfer.
pub(crate) const AMOUNT_MAX: i64 = 5;

pub(super) fn model() -> Model {
    let weights = [(Read.into(), 1), (Transfer.into(), 2)];
    Model {
        observe: |generator, client, call, end, _| {
            if (call.function, end) == (Transfer, Kind::Info) {
                generator.unsettled.insert(client, call.clone());
            }
        },
        finals: |_| vec![read()],
        contents: Contents::Balances,
        has_plain_reads: true,
        ..Model::new(DataModel::Bank, &weights, draw).reading(|_| read())
    }
}

pub(crate) fn account(place: usize) -> String {
    format!("a{}", place + 1)
}

fn read() -> Invocation {
    Invocation::new(Read, None, Value::Nil)
}

fn draw(generator: &mut Generator, client: usize) -> Option<Invocation> {
    if generator.choose() == Read {
        return Some(read());
    }
    // Not always, since this very transfer may be the cause.
    if let Some(transfer) = generator.unsettled.remove(&client)
        && generator.random.u32(0..8) > 0
    {
        return Some(transfer);
    }
    let from = generator.random.usize(0..ACCOUNTS);
    let to = (from + generator.random.usize(1..ACCOUNTS)) % ACCOUNTS;
    let amount = generator.random.i64(1..=AMOUNT_MAX);
    let transfer = [
        (Value::text("from"), Value::text(account(from))),
        (Value::text("to"), Value::text(account(to))),
        (Value::text("amount"), Value::Int(amount)),
    ];
    Some(Invocation::new(Transfer, None, Value::Map(transfer.into())))
}
