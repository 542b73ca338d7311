//! The check with seven models and four levels, whose findings are sentences.

use mvm_check_core::checkers::analyze_unvalidated;

use super::{CheckError, Consistency, DataModel, Level, Limits, Model, Settings, Verdict};
use crate::operations::{History, Value};

/// The model and the guarantees that a history is checked against.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// The data model.
    pub model: Model,
    /// The consistency level. It must be at least [`Model::weakest`].
    pub consistency: Consistency,
    /// Whether a queue may deliver an element more than once.
    pub at_least_once: bool,
    /// Whether a balance may be negative.
    pub may_be_negative: bool,
    /// Whether the history is complete. Until then, an element that is missing from a queue, or
    /// from a set with stale reads, does not count as lost. No later event undoes any other
    /// finding.
    pub has_ended: bool,
}

impl Options {
    /// Returns the strongest guarantees of a model.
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
    Ok(Verdict::from_core(&analyze_unvalidated(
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
        let mut settings = Settings::new(model);
        settings.level = level;
        settings.initial =
            matches!(options.model, Model::Register | Model::Kv).then_some(Value::Nil);
        settings.at_least_once = options.at_least_once;
        settings.may_be_negative = options.may_be_negative;
        settings.has_ended = options.has_ended;
        settings
    }
}
