//! Refuses results that show a mistake of the client, before they count as violations.

use std::collections::HashMap;

use mvm_check_core::operations::{Event, Function, Kind, Value};

use crate::models::Model;

/// Compares results with their model and their invocations.
#[derive(Default)]
pub(super) struct ResultValidator {
    /// The open transaction of each process.
    transactions: HashMap<u64, Value>,
}

impl ResultValidator {
    /// Takes the next event. The error describes what is wrong with its result.
    pub(super) fn validate(&mut self, model: &Model, event: &Event) -> Result<(), String> {
        if event.kind == Kind::Ok
            && let Some((unexpected_value, rule)) = (model.unexpected)(event)
        {
            let function = model.verb(event.function).name;
            return Err(format!(
                "a client returned {:.200} from {function}, but {rule}",
                unexpected_value.to_string()
            ));
        }

        if (event.kind, event.function) == (Kind::Invoke, Function::Txn) {
            self.transactions.insert(event.process, event.value.clone());
        } else if let Some(request) = self.transactions.remove(&event.process)
            && event.kind == Kind::Ok
            && accesses(&request).is_some_and(|wanted| accesses(&event.value) != Some(wanted))
        {
            return Err(format!(
                "a client returned {:.200} from txn {request}; it must return the same parts, \
                 each read with its result",
                event.value.to_string()
            ));
        }
        Ok(())
    }
}

/// Counts the reads and writes of each key. A client may reorder them, to avoid deadlocks.
fn accesses(transaction: &Value) -> Option<HashMap<(bool, &Value), usize>> {
    let mut counts = HashMap::new();
    for part in transaction.as_list()? {
        let [function, key, _] = part.as_list()? else {
            return None;
        };
        let is_read = matches!(function.as_text()?, "r" | "read");
        *counts.entry((is_read, key)).or_default() += 1;
    }
    Some(counts)
}
