//! Turns the entries of a file, in any format, into events of clients. `maps` and `log` find the fields of an entry.

use std::borrow::Cow;

use super::{
    Builder, Dialect, FailedCas, Function, History, Keys, Kind, PairError, Position, ReadError,
    ReadOptions, Value, atom,
    builder::{Call, Record},
    clock::{Time, Times},
    completions, keys,
    scanner::Scanner,
    source::{ErrorTexts, Name, Names},
};

/// The number of the first process that has a name. The numbers in a file are below it.
const NAMED: u64 = 1 << 63;

/// The fields of one entry. Its value and key may be unreadable, which matters only if they are checked.
pub(super) struct Entry<'a> {
    pub(super) process: Field<'a>,
    pub(super) kind: Field<'a>,
    pub(super) function: Field<'a>,
    pub(super) node: Field<'a>,
    pub(super) key: Result<Value, String>,
    pub(super) value: Result<Value, String>,
    pub(super) index: Option<u64>,
    pub(super) time: Option<Time>,
    pub(super) error: Option<Cow<'a, [u8]>>,
    pub(super) is_final: bool,
    pub(super) seeks_to_beginning: bool,
    pub(super) rebalances: Option<Box<Value>>,
}

impl Entry<'_> {
    pub(super) const EMPTY: Self = Entry {
        process: Field::NIL,
        kind: Field::NIL,
        function: Field::NIL,
        node: Field::NIL,
        key: Ok(Value::Nil),
        value: Ok(Value::Nil),
        index: None,
        time: None,
        error: None,
        is_final: false,
        seeks_to_beginning: false,
        rebalances: None,
    };
}

/// A field that is usually a name.
pub(super) enum Field<'a> {
    /// A string or a keyword.
    Name(Cow<'a, [u8]>),
    /// Nil if the field is absent.
    Other(Value),
}

impl<'a> Field<'a> {
    const NIL: Self = Field::Other(Value::Nil);

    /// Passes the next value. One that cannot be parsed is a name, as it is written.
    pub(super) fn scan(scanner: &mut Scanner<'a>) -> Result<Self, String> {
        if let Some(name) = scanner.name()? {
            return Ok(Field::Name(name));
        }
        let rest = scanner.rest();
        Ok(match scanner.value_or_skip()? {
            Ok(Value::Text(name)) => Field::Name(name.into_boxed_bytes().into_vec().into()),
            Ok(value) => Field::Other(value),
            Err(_) => Field::Name(rest[..rest.len() - scanner.rest().len()].into()),
        })
    }

    /// The name without the colon that some converters leave on a keyword, or the value as JSON; `None` for nil.
    fn name(&self) -> Option<Cow<'_, [u8]>> {
        match self {
            Field::Name(name) => Some(name.strip_prefix(b":").unwrap_or(name).into()),
            Field::Other(Value::Nil) => None,
            Field::Other(value) => Some(value.to_string().into_bytes().into()),
        }
    }
}

/// What happens to an operation whose `f` is not a [`Function`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Foreign {
    Kept,
    Refused,
}

/// Collects entries to a history.
pub(super) struct Entries {
    options: ReadOptions,
    foreign: Foreign,
    builder: Builder,
    processes: Names,
    /// The number of the last transaction without a process. These count down, and named processes count up.
    last_anonymous: u64,
    /// The names of nodes and of foreign operations.
    names: Names,
    errors: ErrorTexts,
    /// For each event, its place among all entries.
    places: Vec<u32>,
    times: Times,
    count: u32,
    last_line: usize,
    /// Whether an event has neither an index nor a line of its own.
    needs_places: bool,
}

impl Entries {
    pub(super) fn new(options: ReadOptions, foreign: Foreign) -> Entries {
        Entries {
            options,
            foreign,
            builder: Builder::new(options.limits),
            processes: Names::default(),
            last_anonymous: u64::MAX,
            names: Names::default(),
            errors: ErrorTexts::default(),
            places: Vec::new(),
            times: Times::default(),
            count: 0,
            last_line: 0,
            needs_places: false,
        }
    }

    /// Whether no entry was an event of a client.
    pub(super) const fn is_empty(&self) -> bool {
        self.places.is_empty()
    }

    /// Adds the entry that begins on `line`, unless it is not a client's.
    pub(super) fn push(&mut self, entry: Entry<'_>, line: usize) -> Result<(), ReadError> {
        let time = entry.time;
        let record = self.record(entry, line);
        if let Some(record) = record.map_err(|reason| ReadError::at(line, reason))? {
            self.needs_places |= line == self.last_line && record.position.index.is_none();
            if let Some(time) = time {
                self.times.note(self.places.len(), time);
            }
            self.places.push(self.count);
            self.add(record, line)?;
        }
        self.count = self.count.saturating_add(1);
        self.last_line = line;
        Ok(())
    }

    /// The history of all entries.
    pub(super) fn finish(self, dialect: Dialect) -> Result<History, ReadError> {
        if self.is_empty() {
            return Err(ReadError::Empty);
        }
        let has_key_fields = self.builder.has_key_fields();
        let mut history = self.builder.into_history();
        history.dialect = dialect;
        history.failed_cas = self.options.failed_cas.unwrap_or(match dialect {
            Dialect::Own => FailedCas::Mismatch,
            Dialect::Jepsen => FailedCas::NoEffect,
        });
        if self.needs_places {
            history.each_position(|position, event| {
                position.index = (position.index).or(Some(self.places[event as usize].into()));
            });
        }
        self.times.settle(&mut history);
        // A completion may fill in the pair of a key and a value, or only the value.
        completions::adopt_values(&mut history)?;
        if !has_key_fields {
            let is_single = self.options.is_verbatim && dialect == Dialect::Own;
            keys::choose(
                &mut history,
                self.options.keys.or(is_single.then_some(Keys::Single)),
            )?;
            completions::adopt_values(&mut history)?;
        }
        if !self.options.is_verbatim {
            (history.operations.iter_mut()).for_each(completions::repeat_writes);
        }
        Ok(history)
    }

    fn record(&mut self, entry: Entry<'_>, line: usize) -> Result<Option<Record>, String> {
        let (process, process_name) = match self.anonymous_process(&entry) {
            Some(process) => (process, Some(self.names.share(b"nil").1)),
            None if is_bystander(&entry) => return Ok(None),
            None => self.process(&entry.process)?,
        };
        let kind = kind(&entry.kind)?;
        // A second nemesis has any name, and only events of this type.
        if kind == Kind::Info && process >= NAMED && self.builder.open_call(process).is_none() {
            return Ok(None);
        }
        let (key, mut value) = match kind {
            Kind::Invoke | Kind::Ok => (entry.key?, entry.value?),
            Kind::Fail | Kind::Info => (
                entry.key.unwrap_or_default(),
                entry.value.unwrap_or_default(),
            ),
        };
        let call = match entry.function.name() {
            Some(name) => self.call(&name)?,
            None if kind != Kind::Invoke => (self.builder.open_call(process)).unwrap_or(Call::TXN),
            None if keys::is_transaction_with_any_key(&value) => Call::TXN,
            None => return Err("it has no f, and its value is not a transaction".to_owned()),
        };
        if call.as_str() == Function::Txn.as_str() && !self.options.is_verbatim {
            keys::pad_reads(&mut value);
        }
        let is_final = entry.is_final || matches!(call.as_str(), "final-read" | "strong-read");
        Ok(Some(Record {
            process,
            process_name,
            kind,
            call,
            key: (key != Value::Nil).then_some(key),
            value,
            node: entry.node.name().map(|node| self.names.share(&node).1),
            has_error: entry.error.is_some(),
            error: entry.error.and_then(|error| self.errors.share(&error)),
            is_final,
            seeks_to_beginning: entry.seeks_to_beginning,
            rebalances: entry.rebalances,
            position: Position {
                index: entry.index,
                line: line.try_into().ok(),
                time: entry.time.map(|time| time.whole),
            },
        }))
    }

    /// Elle's examples leave out the process of transactions that do not overlap. Each gets a process of its own, because the
    /// file does not say that they are of one session.
    fn anonymous_process(&mut self, entry: &Entry<'_>) -> Option<u64> {
        if !matches!(entry.process, Field::Other(Value::Nil)) {
            return None;
        }
        let name = entry.function.name();
        let is_txn = name.as_deref().is_none_or(|name| name == b"txn");
        let has_steps = entry.value.as_ref().is_ok_and(keys::has_micro_operations);
        match (
            kind(&entry.kind).ok()?,
            self.builder.open_call(self.last_anonymous),
        ) {
            (Kind::Invoke, None) if is_txn || has_steps => self.last_anonymous -= 1,
            (Kind::Ok | Kind::Fail | Kind::Info, Some(open))
                if is_txn || name.as_deref() == Some(open.as_str().as_bytes()) => {}
            _ => return None,
        }
        Some(self.last_anonymous)
    }

    fn process(&mut self, field: &Field<'_>) -> Result<(u64, Option<Name>), String> {
        match field {
            Field::Other(Value::Int(number @ 0..)) => return Ok((number.unsigned_abs(), None)),
            Field::Other(Value::Int(_) | Value::Nil) | Field::Name(_) => {}
            Field::Other(other) => {
                let other = other.excerpt();
                return Err(format!("process {other} is not a number or a name"));
            }
        }
        let name = field.name().ok_or("it has no process")?;
        let number = atom::natural(&name).filter(|_| !matches!(*name, [b'0', _, ..]));
        Ok(match number {
            Some(number) => (number.unsigned_abs(), None),
            None => {
                let (number, name) = self.processes.share(&name);
                (NAMED + number, Some(name))
            }
        })
    }

    fn call(&mut self, name: &[u8]) -> Result<Call, String> {
        match (Function::parse(name), self.foreign) {
            (Some(function), _) => Ok(Call::known(function)),
            (None, Foreign::Kept) => Ok(Call::foreign(self.names.share(name).1)),
            (None, Foreign::Refused) => Err(format!("unknown operation {}", atom::excerpt(name))),
        }
    }

    fn add(&mut self, record: Record, line: usize) -> Result<(), ReadError> {
        let (process, call) = (record.process, record.call.clone());
        let name = record.process_name.clone();
        self.builder.add(record).map_err(|error| {
            // A `PairError` has no room for names.
            let open = self.builder.open_call(process);
            let is_foreign = open.iter().chain([&call]).any(|call| call.name.is_some());
            let has_names = name.is_some() || is_foreign;
            let process = name.map_or(process.to_string(), |name| atom::excerpt(name.as_bytes()));
            let reason = match (&error, open) {
                (PairError::Busy(_), _) if has_names => PairError::busy(process),
                (PairError::Idle(_), _) if has_names => PairError::idle(process),
                (PairError::Other { .. }, Some(open)) if has_names => {
                    PairError::other(process, open, call)
                }
                _ => return ReadError::Pair { line, error },
            };
            ReadError::at(line, reason)
        })
    }
}

/// Whether an entry is of the nemesis, or a remark of the test. One without a process that may change the state is neither.
fn is_bystander(entry: &Entry<'_>) -> bool {
    let kind = entry.kind.name();
    let is_foreign =
        || (entry.function.name()).is_some_and(|name| Function::parse(&name).is_none());
    let has_steps = || entry.value.as_ref().is_ok_and(keys::has_micro_operations);
    matches!(kind.as_deref(), Some(b"log" | b"sleep"))
        || match &entry.process {
            Field::Name(name) => matches!(&**name, b"nemesis" | b":nemesis"),
            Field::Other(Value::Nil) => {
                kind.as_deref() == Some(b"info") || is_foreign() && !has_steps()
            }
            Field::Other(_) => false,
        }
}

fn kind(field: &Field<'_>) -> Result<Kind, String> {
    let name = field.name().ok_or("it has no type")?;
    Kind::parse(&name).ok_or_else(|| {
        let name = atom::excerpt(&name);
        format!("type {name} is not invoke, ok, fail or info")
    })
}
