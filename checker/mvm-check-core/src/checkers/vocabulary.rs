//! Which operations each model knows, and so which model a history belongs to.

use std::collections::BTreeSet;

use super::{AnalysisError, DataModel, Level, Settings};
use crate::operations::{Function, History, Operation, Outcome, Source, Value};

/// The `f` of an operation, as its file has it.
pub(super) fn name<'a>(operation: &Operation, source: &'a Source) -> &'a str {
    source
        .function
        .as_deref()
        .map_or(operation.function.as_str(), String::as_str)
}

/// Returns the `f` of each kind of operation in a history.
pub fn operation_names(history: &History) -> BTreeSet<&str> {
    let all = history.operations.iter().zip(&history.sources);
    all.map(|(operation, source)| name(operation, source))
        .collect()
}

impl DataModel {
    /// What an operation is in this model, if it is anything.
    pub(super) fn function(self, operation: &Operation, source: &Source) -> Option<Function> {
        use DataModel as Model;
        Some(match (self, name(operation, source)) {
            (Model::Custom, _) => operation.function,
            (
                Model::Register | Model::Set | Model::Bank | Model::Counter,
                "read" | "final-read" | "strong-read",
            )
            | (Model::UniqueIds | Model::IncreasingIds, "generate") => Function::Read,
            (Model::Register, "write") => Function::Write,
            (Model::Register, "cas") => Function::Cas,
            (Model::Kv, "get") => Function::Get,
            (Model::Kv, "put") => Function::Put,
            (Model::Kv, "append") => Function::Append,
            (Model::Set | Model::Counter, "add") | (Model::Set, "broadcast") => Function::Add,
            (Model::Queue | Model::FifoQueue, "enqueue") => Function::Enqueue,
            (Model::Queue | Model::FifoQueue, "dequeue") => Function::Dequeue,
            (Model::Queue | Model::FifoQueue, "drain") => Function::Drain,
            (Model::Lock | Model::Mutex, "acquire") => Function::Acquire,
            (Model::Lock | Model::Mutex, "release") => Function::Release,
            (Model::Bank, "transfer") => Function::Transfer,
            (Model::Stream, "send" | "poll" | "txn") if has_kafka_steps(operation) => Function::Txn,
            (Model::Stream, "send") => Function::Append,
            (Model::Stream, "poll") => Function::Read,
            // These concern a Kafka consumer, and change no stream.
            (Model::Stream, "assign" | "subscribe" | "crash" | "debug-topic-partitions") => {
                Function::Get
            }
            (Model::Append | Model::RwRegister, "txn") => Function::Txn,
            // Some tests name their transactions `read` and `write`.
            (Model::Append | Model::RwRegister, _) if is_transaction(&operation.given) => {
                Function::Txn
            }
            _ => return None,
        })
    }

    /// Whether the values of an operation that this model knows are such as it has them.
    fn fits(self, function: Function, operation: &Operation) -> bool {
        let result = (function == Function::Read && operation.outcome == Outcome::Ok)
            .then_some(&operation.answer);
        let has_step = |names: &[&str]| {
            steps(&operation.given).any(|step| step.is_some_and(|step| names.contains(&step)))
        };
        match self {
            DataModel::Append => !has_step(&["w", "write"]),
            DataModel::RwRegister => !has_step(&["append"]),
            DataModel::Register => !is_transaction(&operation.given),
            DataModel::Set => matches!(result, None | Some(Value::Nil | Value::List(_))),
            DataModel::Bank => matches!(
                result,
                None | Some(Value::Nil | Value::List(_) | Value::Map(_))
            ),
            DataModel::Counter => matches!(
                result,
                None | Some(Value::Nil | Value::Int(_) | Value::Real(_))
            ),
            DataModel::Stream => result.is_none() || operation.given.get("from").is_some(),
            DataModel::Kv
            | DataModel::Queue
            | DataModel::FifoQueue
            | DataModel::Lock
            | DataModel::Mutex
            | DataModel::UniqueIds
            | DataModel::IncreasingIds => true,
            DataModel::Custom => false,
        }
    }
}

/// The name of each step of a transaction, or `None` for an item that is no step.
fn steps(value: &Value) -> impl Iterator<Item = Option<&str>> {
    let items = value.as_list().unwrap_or_default().iter();
    items.map(|item| match item.as_list() {
        Some([name, _, _]) => name
            .as_text()
            .filter(|name| ["r", "read", "w", "write", "append"].contains(name)),
        _ => None,
    })
}

fn is_transaction(value: &Value) -> bool {
    steps(value).next().is_some() && steps(value).all(|step| step.is_some())
}

/// Returns whether an operation consists of the micro-operations of Jepsen's Kafka workload.
fn has_kafka_steps(operation: &Operation) -> bool {
    let is_step = |step: &Value| match step.as_list() {
        Some([name, _, _]) => name.as_text() == Some("send"),
        Some([name] | [name, _]) => name.as_text() == Some("poll"),
        _ => false,
    };
    let steps = operation.given.as_list().unwrap_or_default();
    !steps.is_empty() && steps.iter().all(is_step)
}

/// The models that know the most operations of a history.
pub(super) fn fitting(history: &History) -> Vec<DataModel> {
    let known = |model: DataModel| {
        let all = history.operations.iter().zip(&history.sources);
        let mut known = all.filter_map(|(operation, source)| {
            Some((model.function(operation, source)?, operation))
        });
        let count = known.try_fold(0_usize, |count, (function, operation)| {
            model.fits(function, operation).then_some(count + 1)
        });
        (model, count.unwrap_or(0))
    };
    let counts: Vec<(DataModel, usize)> = DataModel::ALL.iter().copied().map(known).collect();
    let most = counts.iter().map(|(_, count)| *count).max().unwrap_or(0);
    let best = counts
        .into_iter()
        .filter(|(_, count)| *count == most && most > 0);
    best.map(|(model, _)| model).collect()
}

impl Settings {
    /// The settings of the one model that fits a history.
    pub fn detect(history: &History) -> Result<Settings, AnalysisError> {
        let candidates = |history: &History| {
            let mut models = fitting(history);
            // A history does not show whether its ids must increase, only that they must be unique.
            models.retain(|model| *model != DataModel::IncreasingIds);
            models
        };
        let mut models = candidates(history);
        if models.len() != 1 && history.may_have_keys {
            models = candidates(&history.with_keys());
        }
        let [model] = models[..] else {
            return Err(AnalysisError::Undetected { models });
        };
        let mut all = history.operations.iter().zip(&history.sources);
        // Maelstrom's sets and counters converge in time, and it marks their final reads.
        let converges = matches!(model, DataModel::Set | DataModel::Counter)
            && all.any(|(operation, source)| {
                source.is_final || name(operation, source) == "broadcast"
            });
        let mut settings = Settings::new(model);
        if converges {
            (settings.level, settings.at_least_once) = (Level::Eventual, true);
        }
        // Jepsen's Kafka workload does not require the order of real time.
        if model == DataModel::Stream && history.operations.iter().any(has_kafka_steps) {
            settings.level = Level::Sequential;
        }
        Ok(settings)
    }
}
