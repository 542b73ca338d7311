//! The first interface of the checkers, with seven models, four levels and findings as sentences. Its types cannot grow, so it converts
//! to and from those of [`super::analyze()`].

use mvm_text::quoted;

use super::{
    Analysis, Consistency, DataModel, Finding, Level, Limits, Model, Settings, Verdict,
    analyze::with_and_without_keys,
    anomalies::Anomaly,
    text::{self, Paragraph},
    verdict::name_of,
};
use crate::operations::{History, Value};

/// What is checked.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// What the system is to be.
    pub model: Model,
    /// What is promised. It must be at least [`Model::weakest`].
    pub consistency: Consistency,
    /// Whether a queue may deliver an element more than once.
    pub at_least_once: bool,
    /// Whether an account may have less than nothing.
    pub may_be_negative: bool,
    /// Whether the history is there to its end. Before that, an element that is missing from a queue, or from a set that may be late, is
    /// not lost. All else that is found then stays true, whatever follows.
    pub has_ended: bool,
}

impl Options {
    /// The strongest promise of a model.
    pub const fn new(model: Model) -> Options {
        Options {
            model,
            consistency: Consistency::StrictSerializable,
            at_least_once: false,
            may_be_negative: false,
            has_ended: true,
        }
    }
}

/// Why a history cannot be judged by a model.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CheckError {
    /// It belongs to another model.
    #[error("the model has no operation {}, which event {event} calls", quoted(.function))]
    Function {
        /// What was called.
        function: &'static str,
        /// Where.
        event: u32,
    },
    /// An operation lacks what it needs.
    #[error("event {event} has the wrong value for {function}: {value}")]
    Value {
        /// What was called.
        function: &'static str,
        /// Where.
        event: u32,
        /// What it has.
        value: String,
    },
    /// The promise is weaker than [`Model::weakest`].
    #[error("the model does not support this consistency level")]
    Consistency,
    /// The model is not judged event by event.
    #[error("only registers and strings can be checked event by event")]
    Online,
}

/// Checks a history. [`super::analyze()`] has more models and levels, and findings as data.
pub fn check(
    history: &History,
    options: Options,
    limits: &Limits<'_>,
) -> Result<Verdict, CheckError> {
    if options.consistency > options.model.weakest() {
        return Err(CheckError::Consistency);
    }
    let known = options.model.functions();
    if let Some(other) = (history.operations().iter()).find(|one| !known.contains(&one.function)) {
        return Err(CheckError::Function {
            function: other.function.as_str(),
            event: other.called,
        });
    }
    Ok(Verdict::from(&with_and_without_keys(
        history,
        &options.into(),
        limits,
    )?))
}

impl From<Options> for Settings {
    fn from(options: Options) -> Settings {
        let model = match options.model {
            Model::Register => DataModel::Register,
            Model::Kv => DataModel::Kv,
            Model::Set => DataModel::Set,
            Model::Queue => DataModel::Queue,
            Model::Lock => DataModel::Lock,
            Model::Bank => DataModel::Bank,
            Model::Append => DataModel::Append,
        };
        let level = match options.consistency {
            Consistency::StrictSerializable => Level::Linearizable,
            Consistency::Serializable => Level::Serializable,
            Consistency::SnapshotIsolation => Level::SnapshotIsolation,
            Consistency::ReadCommitted => Level::ReadCommitted,
        };
        Settings {
            level,
            initial: matches!(options.model, Model::Register | Model::Kv).then_some(Value::Nil),
            at_least_once: options.at_least_once,
            may_be_negative: options.may_be_negative,
            has_ended: options.has_ended,
            ..Settings::new(model)
        }
    }
}

impl From<&Analysis> for Verdict {
    fn from(analysis: &Analysis) -> Verdict {
        let finding = |anomaly: &Anomaly| Finding {
            name: text::name(&anomaly.detail).one,
            key: name_of(&anomaly.key),
            sentences: Paragraph::of(anomaly).into_sentences(),
        };
        Verdict {
            operations: analysis.operations,
            findings: analysis.anomalies.iter().map(finding).collect(),
            doubts: analysis.doubts.clone(),
            notes: [
                analysis.overview(),
                analysis.warnings.clone(),
                analysis.notes.clone(),
            ]
            .concat(),
        }
    }
}
