//! Pairs invocations and completions to operations.

use std::{
    collections::BTreeMap,
    fmt::{self, Display},
};

use super::{
    Event, Function, History, Kind, Operation, Outcome, Position, Source, Value, atom, keys,
    source::{ErrorTexts, Name, Names},
};

/// The size limits of a history.
#[derive(Clone, Copy, Debug)]
pub struct HistoryLimits {
    /// The maximum number of operations.
    pub operations: usize,
    /// The maximum size of all operations.
    pub bytes: usize,
}

impl Default for HistoryLimits {
    fn default() -> Self {
        HistoryLimits {
            operations: 5_000_000,
            bytes: 1 << 30,
        }
    }
}

/// The reason why an event does not fit those before it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PairError {
    /// A process has one open operation at most.
    #[error("{}", PairError::busy(.0))]
    Busy(u64),
    /// The process has no open operation.
    #[error("{}", PairError::idle(.0))]
    Idle(u64),
    /// The open operation has another function.
    #[error("{}", PairError::other(.process, .called, .answered))]
    Other {
        /// The client.
        process: u64,
        /// The function of the invocation.
        called: Function,
        /// The function of the completion.
        answered: Function,
    },
    /// The history has too many operations.
    #[error("the history has more than {0} operations, which is the limit")]
    Operations(usize),
    /// The history is too large.
    #[error("the history takes more than {0} bytes of memory, which is the limit")]
    Bytes(usize),
}

/// The messages, also for processes and functions that have only a name.
impl PairError {
    pub(super) fn busy(process: impl Display) -> String {
        format!("process {process} has a second invocation before the completion of the first")
    }

    pub(super) fn idle(process: impl Display) -> String {
        format!("process {process} has a completion without an invocation")
    }

    pub(super) fn other(
        process: impl Display,
        invoked: impl Display,
        completed: impl Display,
    ) -> String {
        format!("process {process} invoked {invoked}, but the completion is for {completed}")
    }
}

/// Pairs events as they come.
#[derive(Debug, Default)]
pub struct Builder {
    limits: HistoryLimits,
    operations: Vec<Operation>,
    sources: Vec<Source>,
    /// The place of the open operation of each process.
    open: BTreeMap<u64, usize>,
    /// Of nodes and operations.
    names: Names,
    errors: ErrorTexts,
    events: u32,
    bytes: usize,
    has_key_fields: bool,
}

impl Builder {
    /// Begins a history.
    pub fn new(limits: HistoryLimits) -> Builder {
        Builder {
            limits,
            ..Builder::default()
        }
    }

    /// Adds the next event. The pairs of its maps are sorted, so that maps are compared by content.
    pub fn push(&mut self, event: Event) -> Result<(), PairError> {
        self.push_as(event, None)
    }

    fn push_as(&mut self, event: Event, name: Option<Name>) -> Result<(), PairError> {
        let node = event.node.map(|node| self.names.share(node.as_bytes()).1);
        let error = (event.error.as_ref()).and_then(|error| self.errors.share_value(error));
        self.add(Record {
            process: event.process,
            process_name: None,
            kind: event.kind,
            call: Call {
                function: event.function,
                name,
            },
            key: event.key.map(Value::canonical),
            value: event.value.canonical(),
            node,
            has_error: event.error.is_some(),
            error,
            is_final: false,
            seeks_to_beginning: false,
            rebalances: None,
            position: Position {
                index: Some(event.index),
                line: None,
                time: Some(event.time),
            },
        })
    }

    /// The whole history. Operations without a completion have an unknown outcome.
    pub fn finish(self) -> History {
        let has_key_fields = self.has_key_fields;
        let mut history = self.into_history();
        if !has_key_fields {
            // A key that is not known stays nil: there is no way to refuse here.
            _ = keys::choose(&mut history, None);
        }
        history
    }

    /// The history with its values as they were given.
    pub(super) fn into_history(self) -> History {
        History {
            operations: self.operations,
            sources: self.sources,
            ..History::default()
        }
    }

    /// Whether an invocation had a field `key`.
    pub(super) const fn has_key_fields(&self) -> bool {
        self.has_key_fields
    }

    /// The `f` of the open operation of a process.
    pub(super) fn open_call(&self, process: u64) -> Option<Call> {
        self.open.get(&process).map(|place| Call {
            function: self.operations[*place].function,
            name: self.sources[*place].function.clone(),
        })
    }

    pub(super) fn add(&mut self, record: Record) -> Result<(), PairError> {
        let bytes = record.value.heap_bytes();
        match record.kind {
            Kind::Invoke => self.invoke(record),
            Kind::Ok => self.complete(record, Outcome::Ok),
            Kind::Fail => self.complete(record, Outcome::Fail),
            Kind::Info => self.complete(record, Outcome::Info),
        }?;
        self.events += 1;
        self.bytes += bytes;
        if self.bytes > self.limits.bytes {
            Err(PairError::Bytes(self.limits.bytes))
        } else {
            Ok(())
        }
    }

    fn invoke(&mut self, record: Record) -> Result<(), PairError> {
        if self.open.contains_key(&record.process) {
            return Err(PairError::Busy(record.process));
        }
        if self.operations.len() >= self.limits.operations {
            return Err(PairError::Operations(self.limits.operations));
        }
        self.bytes += size_of::<Operation>() + record.key.as_ref().map_or(0, Value::heap_bytes);
        self.has_key_fields |= record.key.is_some();
        self.open.insert(record.process, self.operations.len());
        self.sources.push(Source {
            invocation: record.position,
            completion: None,
            node: record.node,
            is_node_uncertain: false,
            error: None,
            process: record.process_name,
            function: record.call.name,
            is_final: record.is_final,
            seeks_to_beginning: record.seeks_to_beginning,
            rebalances: None,
        });
        self.operations.push(Operation {
            process: record.process,
            function: record.call.function,
            outcome: Outcome::Info,
            has_error: false,
            called: self.events,
            returned: u32::MAX,
            time: record.position.time.unwrap_or(0),
            key: record.key.unwrap_or_default(),
            given: record.value,
            answer: Value::Nil,
        });
        Ok(())
    }

    fn complete(&mut self, record: Record, outcome: Outcome) -> Result<(), PairError> {
        let process = record.process;
        let place = *self.open.get(&process).ok_or(PairError::Idle(process))?;
        let (operation, source) = (&mut self.operations[place], &mut self.sources[place]);
        if operation.function != record.call.function || source.function != record.call.name {
            return Err(PairError::Other {
                process,
                called: operation.function,
                answered: record.call.function,
            });
        }
        self.open.remove(&process);
        source.completion = Some(record.position);
        source.is_node_uncertain = record.node.is_none();
        source.node = record.node.or(source.node.take());
        source.error = record.error;
        source.is_final |= record.is_final;
        source.seeks_to_beginning |= record.seeks_to_beginning;
        self.bytes += record.rebalances.as_deref().map_or(0, Value::heap_bytes);
        source.rebalances = record.rebalances;
        if let Some(key) = record.key.filter(|_| operation.key == Value::Nil) {
            self.bytes += key.heap_bytes();
            operation.key = key;
        }
        operation.outcome = outcome;
        operation.returned = self.events;
        operation.has_error = record.has_error;
        operation.answer = record.value;
        Ok(())
    }
}

/// An [`Event`] with canonical values, and with the fields that only files have.
pub(super) struct Record {
    pub(super) process: u64,
    pub(super) process_name: Option<Name>,
    pub(super) kind: Kind,
    pub(super) call: Call,
    pub(super) key: Option<Value>,
    pub(super) value: Value,
    pub(super) node: Option<Name>,
    pub(super) has_error: bool,
    pub(super) error: Option<Name>,
    pub(super) is_final: bool,
    pub(super) seeks_to_beginning: bool,
    pub(super) rebalances: Option<Box<Value>>,
    pub(super) position: Position,
}

/// The `f` of an event.
#[derive(Clone)]
pub(super) struct Call {
    function: Function,
    /// Its name, if `function` is only a placeholder.
    pub(super) name: Option<Name>,
}

impl Call {
    pub(super) const TXN: Call = Call::known(Function::Txn);

    pub(super) const fn known(function: Function) -> Call {
        Call {
            function,
            name: None,
        }
    }

    pub(super) const fn foreign(name: Name) -> Call {
        Call {
            function: Function::Read,
            name: Some(name),
        }
    }

    pub(super) fn as_str(&self) -> &str {
        (self.name.as_deref()).map_or(self.function.as_str(), String::as_str)
    }
}

impl Display for Call {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.name {
            Some(name) => formatter.write_str(&atom::excerpt(name.as_bytes())),
            None => self.function.fmt(formatter),
        }
    }
}

/// Marks the operations that were invoked at this event or later as final reads, as `final?` does
/// in a file.
pub fn mark_final_reads(builder: &mut Builder, from: u64) {
    for (operation, source) in builder.operations.iter().zip(&mut builder.sources) {
        source.is_final |= u64::from(operation.called) >= from;
    }
}

/// Like [`Builder::push`], with an `f` that need not be that of a [`Function`]. The value of such
/// an event is never taken for a key and a value.
pub fn push_named(builder: &mut Builder, event: Event, name: &str) -> Result<(), PairError> {
    let name = builder.names.share(name.as_bytes()).1;
    builder.push_as(event, Some(name))
}
