//! From commands to statements: which procedure is called with what.
//!
//! `call` gives the arguments by name. Their order and the text of the statement follow from what the procedure declares.

use std::{
    collections::{BTreeMap, BTreeSet},
    num::NonZeroU64,
    sync::LazyLock,
};

use super::{
    Statement, Value,
    procedures::{self, Procedure},
    schema::{RECORDS_VERSION, VERSION},
};
use crate::{
    backoff::Backoff,
    command::{Change, Command, Expiry, OutputChunk, Stream},
    cron::Missed,
    id::{FencingToken, JobId, RequestId, UnixMillis},
    job::{DependencyFailure, JobSpec},
    limits::{SLOTS_MAX, steps_of},
    push::is_deployment,
};

/// What a statement, and each of its parameters, takes in a proposal besides its own bytes, at most.
const OVERHEAD_BYTES: usize = 16;

/// Calls in one statement. Each number of them is a statement that SQLite compiles and keeps, and more save no more time.
const ROWS_MAX: usize = 8;

/// The statements that apply commands, one after another, in one transaction.
///
/// The commands of a batch behave as if each had a transaction of its own, and each has its own outcome.
pub fn statements(commands: &[Command]) -> Vec<Statement> {
    separate_calls(commands, VERSION)
}

fn separate_calls(commands: &[Command], version: i64) -> Vec<Statement> {
    let mut statements = Vec::new();
    for command in commands {
        let mut before: Option<RequestId> = None;
        for part in command.parts() {
            let Some(alone) = statement(&part, version) else {
                continue;
            };
            statements.push(match before {
                Some(before) => unless_refused(alone, before),
                None => alone,
            });
            before = Some(part.request.clone());
        }
    }
    merged(statements)
}

/// Returns a command's statements for a schema of at least [its version](Change::version). A finish
/// with a claim is one call if possible, which [`merged`] can join with others.
pub fn statements_at(command: &Command, version: i64) -> Vec<Statement> {
    if let Change::All { changes } = &command.change
        && let [Change::Finish { .. }, Change::Claim { slots: 1, .. }] = changes[..]
        && version >= RECORDS_VERSION
    {
        let parts = command.parts();
        let calls = parts.iter().filter_map(|part| statement(part, version));
        let parameters = calls.flat_map(|call| call.parameters).collect();
        let procedure = match command.change.version() {
            VERSION => "call_finish_and_claim_6",
            _ => "call_finish_and_claim",
        };
        return vec![Statement::new(&CALLS[procedure].once, parameters)];
    }
    separate_calls(std::slice::from_ref(command), version)
}

/// Makes one statement of calls of the same procedure that follow each other. They do what they do one by one, in a third less
/// time: to be able to undo a statement, SQLite copies each page that it changes, and such calls change the same pages.
pub fn merged(statements: Vec<Statement>) -> Vec<Statement> {
    let mut merged = Vec::with_capacity(statements.len());
    let mut statements = statements.into_iter().peekable();
    while let Some(mut first) = statements.next() {
        let call = CALLS.values().find(|call| call.once == first.sql);
        if let Some(call) = call {
            for text in &call.in_rows {
                let Some(next) = statements.next_if(|next| next.sql == call.once) else {
                    break;
                };
                first.sql = text.into();
                first.parameters.extend(next.parameters);
            }
        }
        merged.push(first);
    }
    merged
}

/// Does nothing if the request before was refused.
fn unless_refused(statement: Statement, before: RequestId) -> Statement {
    let Statement {
        sql,
        mut parameters,
    } = statement;
    parameters.push(Value::from(before.0));
    let sql = match sql.split_once(" VALUES (") {
        Some((head, values)) => format!("{head} SELECT {}", values.trim_end_matches(')')),
        None => sql.into_owned(),
    };
    let place = parameters.len();
    let text = format!(
        "{sql} WHERE {}",
        procedures::took_effect(&format!("?{place}"))
    );
    Statement::new(text, parameters)
}

/// An upper bound of what the statements take in a log entry.
///
/// No single valid command takes more than [`crate::COMMAND_BYTES_MAX`].
pub fn encoded_bytes(statements: &[Statement]) -> usize {
    let parameter = |value: &Value| {
        OVERHEAD_BYTES
            + match value {
                Value::Null | Value::Integer(_) => 0,
                Value::Text(text) => text.len(),
                Value::Blob(bytes) => bytes.len(),
            }
    };
    let statement = |statement: &Statement| {
        OVERHEAD_BYTES
            + statement.sql.len()
            + statement.parameters.iter().map(parameter).sum::<usize>()
    };
    statements.iter().map(statement).sum()
}

/// How a procedure is called.
struct Call {
    /// What its parameters are, `?1` first.
    parameters: Vec<&'static str>,
    /// The statement that calls it once.
    once: String,
    /// Those that call it twice, three times and so on, with the parameters of one call after those of the other.
    in_rows: Vec<String>,
    /// The one that calls it for each step of a list, which is the last parameter.
    in_steps: String,
}

/// By the name of the procedure.
static CALLS: LazyLock<BTreeMap<&str, Call>> = LazyLock::new(|| {
    let call = |procedure: &Procedure| (procedure.name, Call::of(procedure));
    procedures::list().iter().map(call).collect()
});

impl Call {
    fn of(procedure: &Procedure) -> Self {
        let (name, columns) = (procedure.name, procedure.columns());
        let mut parameters = columns.clone();
        parameters.retain(|column| *column != "step");
        let values = |step: &str| {
            let mut places = (1..).map(|place| format!("?{place}"));
            let value = |column: &&str| match *column {
                "step" => Some(step.to_owned()),
                _ => places.next(),
            };
            columns
                .iter()
                .filter_map(value)
                .collect::<Vec<_>>()
                .join(", ")
        };
        let list = parameters.len() + 1;
        let place = |column: &&str| if *column == "step" { "0" } else { "?" };
        let row = columns.iter().map(place).collect::<Vec<_>>().join(", ");
        let in_rows = |rows| vec![row.as_str(); rows].join("), (");
        let in_rows = |rows| format!("INSERT OR FAIL INTO {name} VALUES ({})", in_rows(rows));
        Self {
            in_rows: (2..=ROWS_MAX).map(in_rows).collect(),
            once: format!("INSERT OR FAIL INTO {name} VALUES ({})", values("0")),
            in_steps: format!(
                "INSERT OR FAIL INTO {name} SELECT {} FROM json_each(?{list}) AS step",
                values("step.value")
            ),
            parameters,
        }
    }
}

/// Calls the procedure of a command; nothing, if the command consists of several.
fn statement(command: &Command, version: i64) -> Option<Statement> {
    let (procedure, mut arguments) = call(&command.change)?;
    let procedure = match &command.change {
        Change::Submit { spec, .. } if version >= VERSION && is_deployment(spec) => {
            "call_submit_deployment"
        }
        Change::Claim { .. } if command.change.version() < VERSION => {
            arguments.retain(|_, value| *value != Value::Null);
            "call_claim_4"
        }
        _ => procedure,
    };
    arguments.extend([
        ("request", Value::from(command.request.0.as_str())),
        ("digest", Value::from(command.change.digest())),
        ("at", (&command.at).value()),
    ]);
    let steps = arguments.remove("step").filter(|it| *it != Value::Null);
    let call = &CALLS[procedure];
    let text = match steps {
        Some(_) => &call.in_steps,
        None => &call.once,
    };
    let mut parameters: Vec<Value> = call
        .parameters
        .iter()
        .map(|name| arguments.remove(name).unwrap_or(Value::Null))
        .collect();
    parameters.extend(steps);
    debug_assert!(arguments.is_empty(), "{procedure} takes no {arguments:?}");
    Some(Statement::new(text.as_str(), parameters))
}

/// A `match` with a line for each change: its fields, the procedure, and what that is called with by name. A name alone is the field
/// of that name; what is not named is NULL.
macro_rules! calls {
    (@ $name:ident) => { $name.value() };
    (@ $name:ident $value:expr) => { $value.value() };
    ($change:expr; $($variant:ident { $($field:ident),* } => $procedure:ident($($name:ident $(= $value:expr)?),*);)*) => {
        match $change {
            $(Change::$variant { $($field),* } => {
                let arguments = [$((stringify!($name), calls!(@ $name $($value)?))),*];
                Some((stringify!($procedure), BTreeMap::from(arguments)))
            })*
            // Its parts are called one by one.
            Change::All { .. } => None,
        }
    };
}

fn call(change: &Change) -> Option<(&'static str, BTreeMap<&'static str, Value>)> {
    calls! { change;
        Submit { job, submitted_on, spec, tick } => call_submit(
            job, submitted_on, spec, spec_digest = spec.digest(), kind = &spec.kind, labels = &spec.labels,
            priority = &spec.priority, run_after_ms = &spec.run_after_ms, attempts_max = &spec.attempts_max,
            losses_max = &spec.losses_max, backoff = &spec.backoff, timeout_ms = &spec.timeout_ms,
            concurrency_key = spec.concurrency.as_ref().map(|it| &it.key),
            concurrency_limit = spec.concurrency.as_ref().map(|it| &it.limit),
            dependencies = &spec.dependencies, on_dependency_failure = &spec.on_dependency_failure,
            idempotency_key = &spec.idempotency_key, schedule = tick.as_ref().map(|it| &it.schedule),
            revision = tick.as_ref().map(|it| it.revision), tick_ms = tick.as_ref().map(|it| &it.tick_ms),
            next_ms = tick.as_ref().map(|it| &it.next_ms));
        Claim { node, worker, slots, labels, kinds, start, lease_ms, confined_to } => call_claim_6(
            step = Some((*slots).clamp(1, SLOTS_MAX)).filter(|slots| *slots > 1).map(list_of), node, worker, labels,
            kinds = Some(kinds).filter(|kinds| !kinds.is_empty()), start, lease_ms,
            confined_to = Value::json(Some(confined_to).filter(|sets| !sets.is_empty())));
        Start { job, token } => call_start(job, token);
        Renew { job, token } => call_renew(job, token);
        Log { job, token, number, stream, bytes } => call_log(job, token, number, stream, bytes);
        LogChunks { job, token, first, chunks } => call_log_chunks(
            job, token, first, places = Value::json(chunk_places(chunks)),
            bytes = Value::Blob(chunks.iter().flat_map(|chunk| &chunk.bytes).copied().collect()));
        Delete { job } => call_delete(job);
        SetRecord { set, key, value } => call_set_record(set_name = set, key, value);
        Finish { job, token, report } => call_finish(
            job, token, outcome = report.outcome().as_str(), permanent = &report.permanent(), error = report.error(),
            result = report.result().map(serde_json::Value::to_string));
        Expire { job, token, cause } => call_finish(
            job, token, outcome = cause.outcome().as_str(), permanent = &false, error = cause.error(), cause,
            renewals = match cause { Expiry::Lease { renewals } => Some(renewals), Expiry::Timeout | Expiry::Cancel => None });
        Cancel { job, reason } => call_cancel_3(job, reason);
        Retry { job, keep_frames } => call_retry_3(job, keep_frames);
        Pause { job, reason } => call_pause(job, reason = reason.as_deref().unwrap_or_default());
        Resume { job } => call_resume(job);
        Ready { job, token } => call_ready(job, token);
        Due { now_ms, steps } => call_due(step = list_of(steps_of(*steps)), now_ms);
        Settle { steps } => call_settle(step = list_of(steps_of(*steps)));
        Prune { keep, before_ms, chunks_before_ms, steps } => call_prune_3(
            step = list_of(steps_of(*steps)), keep, before_ms, chunks_before_ms);
        SetSchedule { name, cron, missed, spec, next_ms } => call_set_schedule(schedule = name, cron, missed, spec, next_ms);
        SkipTick { tick } => call_skip_tick(
            schedule = &tick.schedule, revision = tick.revision, tick_ms = &tick.tick_ms, next_ms = &tick.next_ms);
        RemoveSchedule { name } => call_remove_schedule(schedule = name);
        Append { job, token, first, frames, consumed, response } => call_append(
            job, token, first, places = Value::json(places(frames)), bytes = Value::Blob(frames.concat()), consumed, response);
        Send { job, kind, data } => call_send(job, type = kind, data = data.to_string());
        Park { job, token, until_ms, seen, reason } => call_park(job, token, until_ms, seen, reason);
        PutChunk { hash, number, bytes } => call_put_chunk(hash, number, bytes);
        Deploy { name, version, hash, bytes, chunks } => call_deploy(name, version, hash, bytes, chunks);
    }
}

/// What a procedure can be called with.
trait Argument {
    /// What it is in the database.
    fn value(self) -> Value;
}

macro_rules! arguments {
    ($($type:ty: $argument:ident => $value:expr;)*) => {
        $(impl Argument for $type {
            fn value(self) -> Value {
                let $argument = self;
                Value::from($value)
            }
        })*
    };
}

arguments! {
    Value: value => value;
    i64: number => number;
    &str: text => text;
    String: text => text;
    &String: text => text.as_str();
    &JobId: job => job.0.as_str();
    &FencingToken: token => token.0;
    &UnixMillis: time => time.0;
    &i64: number => *number;
    &bool: yes => i64::from(*yes);
    &i32: count => i64::from(*count);
    &u32: count => i64::from(*count);
    &u64: count => number(*count);
    &NonZeroU64: count => number(count.get());
    &Vec<u8>: bytes => Value::Blob(bytes.clone());
    &Stream: stream => match stream { Stream::Stdout => "stdout", Stream::Stderr => "stderr" };
    &Expiry: cause => match cause { Expiry::Lease { .. } => "lease", Expiry::Timeout => "timeout", Expiry::Cancel => "cancel" };
    &Missed: missed => missed.as_str();
    &DependencyFailure: policy => policy.as_str();
    &Backoff: backoff => Value::json(backoff);
    &Box<JobSpec>: spec => Value::json(spec);
    &BTreeSet<String>: words => Value::json(words);
    &Vec<JobId>: jobs => Value::json(jobs);
    &Vec<u64>: numbers => Value::json(numbers);
}

impl<T: Argument> Argument for Option<T> {
    fn value(self) -> Value {
        self.map_or(Value::Null, Argument::value)
    }
}

impl<'a, T> Argument for &'a Option<T>
where
    &'a T: Argument,
{
    fn value(self) -> Value {
        self.as_ref().value()
    }
}

/// SQLite's numbers have a sign. Nothing that is accepted is larger than the largest of them.
pub(super) fn number(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

/// Where each frame is in all of them one after another: its offset and its length.
fn places<'a>(frames: impl IntoIterator<Item = &'a Vec<u8>>) -> Vec<(usize, usize)> {
    let mut offset = 0;
    let place = |frame: &Vec<u8>| {
        let place = (offset, frame.len());
        offset += frame.len();
        place
    };
    frames.into_iter().map(place).collect()
}

/// Returns the offset, the length and the stream of each chunk.
fn chunk_places(chunks: &[OutputChunk]) -> Vec<(usize, usize, Stream)> {
    let places = places(chunks.iter().map(|chunk| &chunk.bytes)).into_iter();
    places
        .zip(chunks)
        .map(|((offset, length), chunk)| (offset, length, chunk.stream))
        .collect()
}

/// So many steps.
fn list_of(steps: u32) -> Value {
    Value::json((0..steps).collect::<Vec<_>>())
}
