//! The order of the elements of each list, as reads show it, and reads that no order explains.

use super::{
    super::{Checked, hashing::QuickSet, verdict::short},
    transactions::{Part, Transactions},
};
use crate::operations::Value;

/// A read, without what the transaction appended itself before.
#[derive(Clone, Copy, Debug)]
pub(super) struct Read {
    pub(super) transaction: u32,
    pub(super) key: u32,
    /// How many elements of the list it saw of others.
    pub(super) length: u32,
    /// Whether elements of its own followed.
    pub(super) own: bool,
}

/// What reads show of all lists.
pub(super) struct Versions<'a> {
    /// By key, the longest list that was read; empty if its order is in doubt.
    pub(super) orders: Vec<&'a [Value]>,
    pub(super) reads: Vec<Read>,
}

impl<'a> Versions<'a> {
    pub(super) fn new(transactions: &Transactions<'a>, checked: &mut Checked) -> Versions<'a> {
        let keys = transactions.keys.len();
        let mut orders: Vec<(&'a [Value], u32)> = vec![(&[], 0); keys];
        let reads_of = |transaction: u32| {
            let parts = transactions.parts(transaction).iter();
            parts.filter_map(|part| match *part {
                Part::Read(key, found) if !transactions.ambiguous[key as usize] => {
                    Some((key, found))
                }
                Part::Read(..) | Part::Append(..) => None,
            })
        };
        for transaction in transactions.committed() {
            for (key, found) in reads_of(transaction) {
                let longest = &mut orders[key as usize];
                if found.len() > longest.0.len() {
                    *longest = (found, transaction);
                }
            }
        }
        let mut sound: Vec<bool> = (0..)
            .zip(&orders)
            .map(|(key, (order, reader))| is_sound(transactions, key, order, *reader, checked))
            .collect();
        let mut reads = Vec::new();
        for transaction in transactions.committed() {
            for (key, found) in reads_of(transaction) {
                let (order, longest) = orders[key as usize];
                let name = transactions.keys[key as usize];
                if !order.starts_with(found) {
                    sound[key as usize] = false;
                    let mut sentences = vec![
                        transactions.sentence(longest),
                        transactions.sentence(transaction),
                    ];
                    sentences
                        .push(format!("neither list of key {name} begins with the other").into());
                    checked.found("incompatible order", name, sentences);
                    continue;
                }
                let writer = |element: &'a Value| transactions.writers.get(&(key, element));
                let own = |element: &&'a Value| {
                    writer(element).is_some_and(|writer| writer.transaction == transaction)
                };
                let length = found.len() - found.iter().rev().take_while(own).count();
                if let Some(last) = length.checked_sub(1).map(|last| &found[last])
                    && let Some(writer) = writer(last)
                    && !writer.last
                    && writer.transaction != transaction
                {
                    let sentences = vec![
                        transactions.sentence(writer.transaction),
                        transactions.sentence(transaction),
                        format!("{} was not the last that the first appended", short(last)).into(),
                    ];
                    checked.found("G1b", name, sentences);
                }
                reads.push(Read {
                    transaction,
                    key,
                    length: length as u32,
                    own: length < found.len(),
                });
            }
        }
        reads.retain(|read| sound[read.key as usize]);
        let orders = orders.into_iter().zip(sound);
        Versions {
            orders: orders
                .map(|((order, _), sound)| if sound { order } else { &[] })
                .collect(),
            reads,
        }
    }
}

/// Whether all elements of a list were appended, once, by transactions that did not fail.
fn is_sound(
    transactions: &Transactions<'_>,
    key: u32,
    order: &[Value],
    reader: u32,
    checked: &mut Checked,
) -> bool {
    let name = transactions.keys[key as usize];
    let (mut seen, mut sound) = (QuickSet::default(), true);
    for element in order {
        let read = || transactions.sentence(reader);
        let (found, sentences) = if !seen.insert(element) {
            let why = format!("key {name} has {} twice", short(element));
            ("duplicate element", vec![read(), why.into()])
        } else {
            match transactions.writers.get(&(key, element)) {
                None => {
                    let why = format!("nobody appended {} to key {name}", short(element));
                    ("garbage read", vec![read(), why.into()])
                }
                Some(writer) if transactions.failed(writer.transaction) => {
                    let writer = transactions.sentence(writer.transaction);
                    ("G1a", vec![writer, read()])
                }
                Some(_) => continue,
            }
        };
        sound = false;
        checked.found(found, name, sentences);
    }
    sound
}
