//! The steps of an analysis before and after the checker of its model.
//!
//! A file leaves some things open: whether its pairs are keys, and whether its order or its times
//! are right. A history is invalid only if it is so in each of these readings.

use mvm_text::{listed, quoted};

use super::{
    Analysis, CheckError, DataModel, Level, Limits, Settings, Validity, custom::CustomChecker,
    dispatch, selection::Selection, text, vocabulary,
};
use crate::operations::{Dialect, Function, History, Operation, Outcome, Source, Value};

/// The reason why a history cannot be checked.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AnalysisError {
    /// No model was named, and not exactly one fits.
    #[error("{}; choose one with --model", if .models.is_empty() {
        "no model fits the history".to_owned()
    } else {
        format!("several models fit the history: {}", listed(.models))
    })]
    Undetected {
        /// Those that fit.
        models: Vec<DataModel>,
    },
    /// The model does not have the level.
    #[error("the {model} model cannot be checked for {level}; it supports {}", listed(.model.levels()))]
    Level {
        /// The model.
        model: DataModel,
        /// The level.
        level: Level,
    },
    /// The history belongs to another model.
    #[error("the {model} model has no operation {} ({place}); models that fit: {}", quoted(.function), listed(.fitting))]
    Function {
        /// The model that was asked for.
        model: DataModel,
        /// The name of the operation.
        function: String,
        /// Its index or line.
        place: String,
        /// The models that fit the history.
        fitting: Vec<DataModel>,
    },
    /// An operation has a value that its model cannot use.
    #[error("{place}: the {model} model cannot use this value of {function}: {value}")]
    Value {
        /// The model.
        model: DataModel,
        /// The name of the operation.
        function: &'static str,
        /// Its index or line.
        place: String,
        /// The value, shortened.
        value: String,
    },
    /// The initial value does not fit the model.
    #[error("the {model} model cannot use --initial {value}")]
    Initial {
        /// The model.
        model: DataModel,
        /// The value, shortened.
        value: String,
    },
    /// Anything else.
    #[error(transparent)]
    Other(CheckError),
}

/// Checks a history.
pub fn analyze(
    history: &History,
    settings: &Settings,
    limits: &Limits<'_>,
) -> Result<Analysis, AnalysisError> {
    let Settings { model, level, .. } = *settings;
    if !model.levels().contains(&level) {
        return Err(AnalysisError::Level { model, level });
    }
    if let Some(error) = wrong_model_error(history, settings) {
        return Err(error);
    }
    let mut analysis = analyze_unvalidated(history, settings, limits)
        .map_err(|error| locate_error(error, history, model))?;
    let has_success = history
        .operations
        .iter()
        .any(|operation| operation.outcome == Outcome::Ok);
    if !has_success && settings.has_ended {
        analysis.doubts.clear();
        analysis.doubt(
            &Value::Nil,
            history.operations.len(),
            "no operation succeeded, so the history proves nothing",
        );
    }
    // The level that a program checks is not known.
    let is_program = matches!(settings.custom, Some(CustomChecker::Program(_)));
    analysis.question = (!is_program).then_some((model, level));
    Ok(analysis)
}

/// An error if the model knows no operation of the history, or if another one knows an operation
/// that changes the state.
fn wrong_model_error(history: &History, settings: &Settings) -> Option<AnalysisError> {
    let model = settings.model;
    let all = || history.operations.iter().zip(&history.sources);
    let (first, source) =
        all().find(|(operation, source)| model.function(operation, source).is_none())?;
    let fitting = vocabulary::fitting(history);
    let (function, source) =
        if all().all(|(operation, source)| model.function(operation, source).is_none()) {
            (vocabulary::name(first, source), source)
        } else if fitting.is_empty() || fitting.contains(&model) {
            return None;
        } else {
            Selection::of(history, settings)
                .obscure
                .pop_first()
                .map(|(name, (_, source))| (name, source))?
        };
    let (function, place) = (function.to_owned(), text::reference(source));
    Some(AnalysisError::Function {
        model,
        function,
        place,
        fitting,
    })
}

/// Names the operation of an error as its file does.
fn locate_error(error: CheckError, history: &History, model: DataModel) -> AnalysisError {
    match error {
        // No event has that number.
        CheckError::Value {
            event: u32::MAX,
            value,
            ..
        } => AnalysisError::Initial { model, value },
        CheckError::Value {
            function,
            event,
            value,
        } => {
            let place = history
                .operations
                .binary_search_by_key(&event, |operation| operation.called);
            let place = place.map_or_else(
                |_| format!("event {event}"),
                |place| text::reference(&history.sources[place]),
            );
            AnalysisError::Value {
                model,
                function,
                place,
                value,
            }
        }
        CheckError::Function { .. } | CheckError::Consistency | CheckError::Online => {
            AnalysisError::Other(error)
        }
    }
}

/// Like [`analyze()`], but does not validate that the model fits the level and the history, or that
/// any operation succeeded. If pairs may be keys, both readings are checked.
pub fn analyze_unvalidated(
    history: &History,
    settings: &Settings,
    limits: &Limits<'_>,
) -> Result<Analysis, CheckError> {
    if !history.may_have_keys {
        return check_known_operations(history, settings, limits);
    }
    let (mut keyed, single) = match (
        check_known_operations(&history.with_keys(), settings, limits),
        check_known_operations(history, settings, limits),
    ) {
        (Ok(keyed), Ok(single)) => (keyed, single),
        // The model can use only one reading.
        (Ok(only), Err(_)) | (Err(_), Ok(only)) => return Ok(only),
        (Err(_), Err(error)) => return Err(error),
    };
    let (with, without) = (keyed.validity(), single.validity());
    if with != without {
        let reason = format!(
            "the values may be pairs of a key and a value: the history is {with} with --keys independent, and {without} with --keys single"
        );
        keyed = Analysis::of(keyed.operations);
        keyed.doubt(&Value::Nil, keyed.operations, reason);
    } else if with != Validity::Valid {
        keyed.note(format!("the values were read as pairs of a key and a value; with --keys single, the history is {without} too"));
    }
    Ok(keyed)
}

/// Checks the operations that the model knows.
fn check_known_operations(
    history: &History,
    settings: &Settings,
    limits: &Limits<'_>,
) -> Result<Analysis, CheckError> {
    let selection = Selection::of(history, settings);
    let mut analysis = if selection.history.operations.is_empty() {
        Analysis::default()
    } else {
        check_by_order_and_time(&selection.history, settings, limits)?
    };
    analysis.operations = history.operations.len();
    selection.explain(settings, &mut analysis);
    let has_success = selection
        .history
        .operations
        .iter()
        .any(|operation| operation.outcome == Outcome::Ok);
    let has_left_out = selection.history.operations.len() < history.operations.len();
    if has_left_out && !has_success && analysis.validity() == Validity::Valid {
        analysis.doubt(
            &Value::Nil,
            history.operations.len(),
            "only operations that were skipped succeeded",
        );
    }
    Ok(analysis)
}

/// Checks a history in the order of its events. If that is invalid and its times disagree, checks
/// it in their order too.
fn check_by_order_and_time(
    history: &History,
    settings: &Settings,
    limits: &Limits<'_>,
) -> Result<Analysis, CheckError> {
    let mut analysis = check_with_hint(history, settings, limits)?;
    let Some(invocation) = history.first_time_reversal() else {
        return Ok(analysis);
    };
    if analysis.validity() == Validity::Invalid {
        analysis = check_with_hint(&history.ordered_by_time(), settings, limits)?;
        if analysis.validity() == Validity::Valid {
            let reason = "the history is invalid in the order of its events, and valid in the order of their times; sort it by time if \
                          the times are right, or remove them if the order is";
            analysis.doubt(&Value::Nil, history.operations.len(), reason);
        }
    }
    let place = text::reference(&Source {
        invocation,
        ..Source::default()
    });
    analysis
        .warnings
        .push(format!("time runs backwards, first at {place}"));
    Ok(analysis)
}

/// Checks a history. If it is invalid, but valid as Jepsen's checker of its model would see it,
/// names the flag for that.
fn check_with_hint(
    history: &History,
    settings: &Settings,
    limits: &Limits<'_>,
) -> Result<Analysis, CheckError> {
    let mut analysis = dispatch::run(history, settings, limits)?;
    if analysis.validity() == Validity::Invalid
        && settings.has_ended
        && let Some((lenient, hint)) = lenient(history, settings)
        && dispatch::run(history, &lenient, limits)
            .is_ok_and(|lenient| lenient.validity() != Validity::Invalid)
    {
        analysis.note(format!("no anomaly is found with {hint}"));
    }
    Ok(analysis)
}

fn lenient(history: &History, settings: &Settings) -> Option<(Settings, String)> {
    let level = match (settings.model, settings.level) {
        (DataModel::Set | DataModel::Counter, Level::Linearizable) => Level::Eventual,
        (DataModel::Bank, Level::Linearizable) => Level::Serializable,
        (DataModel::Register, _)
            if history.dialect == Dialect::Jepsen && !settings.ignores_null_reads =>
        {
            let is_null_read = |operation: &Operation| {
                (operation.function, operation.outcome, &operation.answer)
                    == (Function::Read, Outcome::Ok, &Value::Nil)
            };
            let lenient = Settings {
                ignores_null_reads: true,
                ..settings.clone()
            };
            let hint =
                "--ignore-null-reads, which takes a read of null as unknown, as Knossos does";
            return history
                .operations
                .iter()
                .any(is_null_read)
                .then(|| (lenient, hint.to_owned()));
        }
        _ => return None,
    };
    let hint = format!("--consistency {level}, which allows stale reads and checks less");
    Some((
        Settings {
            level,
            ..settings.clone()
        },
        hint,
    ))
}
