//! The way from a history to its analysis, around the checker of its model.
//!
//! A file leaves some things open: whether its pairs are keys, and whether its order or its times are right. A history is invalid only
//! if it is so in each of these readings.

use mvm_text::{listed, quoted};

use super::{
    Analysis, CheckError, DataModel, Level, Limits, Settings, Validity, dispatch,
    selection::Selection, text, vocabulary,
};
use crate::operations::{History, Outcome, Source, Value};

/// Why a history cannot be checked.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AnalysisError {
    /// No model was named, and not exactly one fits.
    #[error("{}; choose one with --model", match .models.is_empty() {
        true => "no model fits the history".to_owned(),
        false => format!("several models fit the history: {}", listed(.models)),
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
    if let Some(error) = of_another_model(history, settings) {
        return Err(error);
    }
    let mut analysis = with_and_without_keys(history, settings, limits)
        .map_err(|error| located(error, history, model))?;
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
    analysis.question = Some((model, level));
    Ok(analysis)
}

/// An error if the model knows no operation of the history, or if another one knows an operation that changes the state.
fn of_another_model(history: &History, settings: &Settings) -> Option<AnalysisError> {
    let model = settings.model;
    let all = || history.operations.iter().zip(&history.sources);
    let (first, source) =
        all().find(|(operation, source)| model.function(operation, source).is_none())?;
    let fitting = vocabulary::fitting(history);
    let (function, source) =
        match all().all(|(operation, source)| model.function(operation, source).is_none()) {
            true => (vocabulary::name(first, source), source),
            false if fitting.is_empty() || fitting.contains(&model) => return None,
            false => Selection::of(history, settings)
                .obscure
                .pop_first()
                .map(|(name, (_, source))| (name, source))?,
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
fn located(error: CheckError, history: &History, model: DataModel) -> AnalysisError {
    match error {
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

/// Checks both readings of a history whose pairs may be keys.
pub(super) fn with_and_without_keys(
    history: &History,
    settings: &Settings,
    limits: &Limits<'_>,
) -> Result<Analysis, CheckError> {
    if !history.may_have_keys {
        return selected(history, settings, limits);
    }
    let (mut keyed, single) = match (
        selected(&history.with_keys(), settings, limits),
        selected(history, settings, limits),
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
fn selected(
    history: &History,
    settings: &Settings,
    limits: &Limits<'_>,
) -> Result<Analysis, CheckError> {
    let selection = Selection::of(history, settings);
    let mut analysis = match selection.history.operations.is_empty() {
        true => Analysis::default(),
        false => by_order_and_by_time(&selection.history, settings, limits)?,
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

/// Checks a history in the order of its events. If that is invalid and its times disagree, checks it in their order too.
fn by_order_and_by_time(
    history: &History,
    settings: &Settings,
    limits: &Limits<'_>,
) -> Result<Analysis, CheckError> {
    let mut analysis = with_weaker_level(history, settings, limits)?;
    let Some(invocation) = history.first_time_reversal() else {
        return Ok(analysis);
    };
    if analysis.validity() == Validity::Invalid {
        analysis = with_weaker_level(&history.ordered_by_time(), settings, limits)?;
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

/// Many sets, counters and banks never claimed to be linearizable, which is the default: says so if they satisfy a weaker level.
fn with_weaker_level(
    history: &History,
    settings: &Settings,
    limits: &Limits<'_>,
) -> Result<Analysis, CheckError> {
    let mut analysis = dispatch::run(history, settings, limits)?;
    let level = match settings.model {
        DataModel::Set | DataModel::Counter => Level::Eventual,
        DataModel::Bank => Level::Serializable,
        _ => return Ok(analysis),
    };
    if settings.level == Level::Linearizable
        && settings.has_ended
        && analysis.validity() == Validity::Invalid
    {
        let weaker = Settings {
            level,
            ..settings.clone()
        };
        if dispatch::run(history, &weaker, limits)
            .is_ok_and(|weaker| weaker.validity() == Validity::Valid)
        {
            analysis.note(format!(
                "if reads may be stale, the history is valid: --consistency {level}"
            ));
        }
    }
    Ok(analysis)
}
