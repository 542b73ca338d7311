//! Dependencies between transactions, and which cycles break which promise.

use super::{
    super::{
        Checked, Consistency,
        graph::{Cycle, Edge, Graph, READ_WRITE, TIME, WRITE_READ, WRITE_WRITE},
        verdict::{Sentence, short},
    },
    transactions::{Part, Transactions},
    versions::Versions,
};
use crate::operations::{Outcome, Value};

/// The key and the element that show a dependency.
type Why<'a> = Option<(u32, &'a Value)>;

/// Of what was appended and never read, so many elements of each list are compared with so many of its last readers.
const UNREAD_COMPARED: usize = 16;

const WRITES: u8 = WRITE_WRITE;
const INFORMATION: u8 = WRITE_WRITE | WRITE_READ;
const ALL: u8 = INFORMATION | READ_WRITE;

/// A cycle in which no read-write dependency follows another, such as a long fork. Snapshot isolation allows only the others
/// (Cerone and Gotsman, "Analysing Snapshot Isolation").
const NONADJACENT: &str = "G-nonadjacent";

/// A kind of cycle: its names without and with real time, the edge it must have, and the others it may have.
const KINDS: [(&str, &str, u8, u8, Consistency); 5] = [
    (
        "G0",
        "G0-realtime",
        WRITE_WRITE,
        WRITES,
        Consistency::ReadCommitted,
    ),
    (
        "G1c",
        "G1c-realtime",
        WRITE_READ,
        INFORMATION,
        Consistency::ReadCommitted,
    ),
    (
        "G-single",
        "G-single-realtime",
        READ_WRITE,
        INFORMATION,
        Consistency::SnapshotIsolation,
    ),
    (
        NONADJACENT,
        NONADJACENT,
        READ_WRITE,
        ALL,
        Consistency::SnapshotIsolation,
    ),
    (
        "G2-item",
        "G2-item-realtime",
        READ_WRITE,
        ALL,
        Consistency::Serializable,
    ),
];

pub(super) fn look<'a>(
    transactions: &Transactions<'a>,
    versions: &Versions<'a>,
    consistency: Consistency,
    checked: &mut Checked,
) {
    let mut edges = dependencies(transactions, versions);
    let count = transactions.operations.len();
    let strict = consistency == Consistency::StrictSerializable;
    let nodes = match strict {
        true => count + in_time(transactions, &mut edges),
        false => count,
    };
    let graph = Graph::new(nodes, &edges);
    if !graph.has_cycle(ALL | TIME) {
        return;
    }
    for time in [0, TIME] {
        let mut found = false;
        for (name, with_time, through, back, breaks) in KINDS {
            // A weaker promise allows what only a stronger one forbids.
            let forbidden = consistency <= breaks;
            let cycle = match name {
                // Real time counts only where every cycle is forbidden.
                NONADJACENT if time != 0 => continue,
                NONADJACENT => graph.cycle_with_apart(through, back),
                _ => graph.cycle(through, back | time),
            };
            match cycle {
                Cycle::None => {}
                Cycle::Found(cycle) if forbidden => {
                    found = true;
                    let name = if time == 0 { name } else { with_time };
                    checked.found(name, &Value::Nil, explain(transactions, &cycle, count));
                }
                Cycle::Found(_) => checked.note(format!(
                    "there is a cycle of the kind {name}, which this consistency allows"
                )),
                Cycle::Bound if forbidden => {
                    let reason = format!("the limit of work ended the search for {name}");
                    checked.doubt(&Value::Nil, count, reason);
                }
                Cycle::Bound => {}
            }
            // Any weaker kind would tell of the same cycle again.
            if found {
                break;
            }
        }
        if found || !strict {
            break;
        }
    }
}

fn dependencies<'a>(
    transactions: &Transactions<'a>,
    versions: &Versions<'a>,
) -> Vec<Edge<Why<'a>>> {
    let mut edges = Vec::new();
    let mut add = |kind, from: u32, to: u32, key, element| {
        if from != to {
            let why = Some((key, element));
            edges.push(Edge {
                from,
                to,
                kind,
                why,
            });
        }
    };
    let writer = |key: u32, element: &'a Value| {
        let writer = transactions.writers.get(&(key, element));
        writer.map(|writer| writer.transaction)
    };
    for (key, order) in (0..).zip(&versions.orders) {
        for pair in order.windows(2) {
            if let (Some(from), Some(to)) = (writer(key, &pair[0]), writer(key, &pair[1])) {
                add(WRITE_WRITE, from, to, key, &pair[1]);
            }
        }
    }
    // By key, who read the longest list, the latest first, and what is not in it.
    let mut readers: Vec<Vec<u32>> = vec![Vec::new(); versions.orders.len()];
    let mut unread: Vec<Vec<(u32, &'a Value)>> = vec![Vec::new(); versions.orders.len()];
    for read in &versions.reads {
        let order = versions.orders[read.key as usize];
        let length = read.length as usize;
        if let Some(last) = length.checked_sub(1).map(|last| &order[last])
            && let Some(from) = writer(read.key, last)
        {
            add(WRITE_READ, from, read.transaction, read.key, last);
        }
        match order.get(length) {
            // The next element is its own.
            _ if read.own => {}
            Some(next) => {
                if let Some(to) = writer(read.key, next) {
                    add(READ_WRITE, read.transaction, to, read.key, next);
                }
            }
            None => readers[read.key as usize].push(read.transaction),
        }
    }
    let mut in_order = super::super::hashing::QuickSet::default();
    for (key, order) in (0_u32..).zip(&versions.orders) {
        in_order.extend(order.iter().map(|element| (key, element)));
    }
    for transaction in transactions.committed() {
        for part in transactions.parts(transaction) {
            if let Part::Append(key, element) = *part
                && !in_order.contains(&(key, element))
            {
                unread[key as usize].push((transaction, element));
            }
        }
    }
    // What nobody read comes after all that was read.
    for (key, (mut readers, mut unread)) in (0..).zip(readers.into_iter().zip(unread)) {
        let times = |transaction: u32| &transactions.operations[transaction as usize];
        readers.sort_unstable_by_key(|reader| std::cmp::Reverse(times(*reader).called));
        unread.sort_by_key(|(writer, _)| times(*writer).returned);
        for (to, element) in unread.into_iter().take(UNREAD_COMPARED) {
            if let Some(last) = versions.orders[key as usize].last()
                && let Some(from) = writer(key, last)
            {
                add(WRITE_WRITE, from, to, key, element);
            }
            for from in readers.iter().take(UNREAD_COMPARED) {
                add(READ_WRITE, *from, to, key, element);
            }
        }
    }
    edges
}

/// Adds that a transaction which ended before another began comes first, by way of one more node for each end; how many these are.
fn in_time(transactions: &Transactions<'_>, edges: &mut Vec<Edge<Why<'_>>>) -> usize {
    let count = transactions.operations.len() as u32;
    let operations = transactions.operations;
    let mut ended: Vec<(u32, u32)> = transactions
        .committed()
        .map(|transaction| (operations[transaction as usize].returned, transaction))
        .collect();
    ended.sort_unstable();
    let mut add = |from, to| {
        edges.push(Edge {
            from,
            to,
            kind: TIME,
            why: None,
        });
    };
    for (node, (_, transaction)) in (count..).zip(&ended) {
        add(*transaction, node);
        if node > count {
            add(node - 1, node);
        }
    }
    let mut before = 0;
    for (transaction, operation) in (0..).zip(operations) {
        while ended
            .get(before as usize)
            .is_some_and(|(end, _)| *end < operation.called)
        {
            before += 1;
        }
        if before > 0 && operation.outcome != Outcome::Fail {
            add(count + before - 1, transaction);
        }
    }
    ended.len()
}

/// One sentence for each transaction, and one for each dependency.
fn explain(
    transactions: &Transactions<'_>,
    cycle: &[Edge<Why<'_>>],
    count: usize,
) -> Vec<Sentence> {
    // The cycle may begin between two ends.
    let is_transaction = |node: u32| (node as usize) < count;
    let begin = cycle.iter().position(|edge| is_transaction(edge.from));
    let mut cycle = cycle.to_vec();
    cycle.rotate_left(begin.unwrap_or(0));
    let members: Vec<u32> = cycle
        .iter()
        .map(|edge| edge.from)
        .filter(|node| is_transaction(*node))
        .collect();
    let name = |node: u32| {
        let place = members.iter().position(|member| *member == node);
        format!("T{}", place.map_or(0, |place| place + 1))
    };
    let mut sentences: Vec<Sentence> = members
        .iter()
        .map(|member| {
            let sentence = transactions.sentence(*member);
            sentence.map(|text| format!("{}: {text}", name(*member)))
        })
        .collect();
    let mut from = cycle[0].from;
    for edge in &cycle {
        if is_transaction(edge.from) {
            from = edge.from;
        }
        if !is_transaction(edge.to) {
            continue;
        }
        let (first, second) = (name(from), name(edge.to));
        let Some((key, element)) = edge.why else {
            sentences.push(format!("{first} ended before {second} began").into());
            continue;
        };
        let (key, element) = (transactions.keys[key as usize], short(element));
        let dependency = match edge.kind {
            WRITE_WRITE => {
                format!("{second} appended {element} to key {key} after {first} appended to it")
            }
            WRITE_READ => format!("{second} read {element} from key {key}, which {first} appended"),
            _ => format!("{first} read key {key} without {element}, which {second} appended"),
        };
        sentences.push(dependency.into());
    }
    sentences
}
