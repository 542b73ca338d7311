//! Checks a recorded history, without machines.

use std::{
    fmt,
    io::{BufReader, Read},
    time::{Duration, Instant},
};

use mvm_check_core::{
    checkers::{
        self, DataModel, Level, Limits, Settings,
        custom::{doubt_lenient_checker, read_options},
    },
    operations::{self, FailedCas, Keys, ReadOptions},
};
use mvm_text::{duration, quoted};
use mvm_verdict::{Code, Evidence};
use mvm_workload_core::models::settings_of;
use serde_json::Value as Json;

use crate::{
    error::{Error, ErrorKind, Result},
    value::Value,
};

/// The default of `mvm-ci check --limit`.
const CHECK_TIMEOUT: Duration = Duration::from_secs(60);

/// Decides whether a correct system could have produced a history, as `mvm-ci check` does.
///
/// A history is uncompressed UTF-8 in any format of `docs/checking.md`.
///
/// ```
/// use mvm_test::{Checker, ErrorKind};
///
/// let stale_read = "{:process 0, :type :invoke, :f :write, :value 1}
///                   {:process 0, :type :ok, :f :write, :value 1}
///                   {:process 1, :type :invoke, :f :read, :value nil}
///                   {:process 1, :type :ok, :f :read, :value 0}";
/// let checker = Checker::new("register").set("initial", 0);
/// let error = checker.check(stale_read.as_bytes()).unwrap_err();
/// assert_eq!(error.kind(), ErrorKind::SafetyViolation);
/// checker.consistency("sequential").check(stale_read.as_bytes())?;
/// # Ok::<(), mvm_test::Error>(())
/// ```
#[derive(Clone, Debug)]
#[must_use]
pub struct Checker(Result<CheckOptions>);

#[derive(Clone, Debug)]
struct CheckOptions {
    settings: Settings,
    reading: ReadOptions,
    timeout: Duration,
}

impl Checker {
    /// Creates a checker for a model of `--model`, such as `register` or `list-append`. A path
    /// that ends in `.py` is a model of your own, which this call loads.
    pub fn new(model: &str) -> Self {
        let settings = settings_of(model).map_err(Error::unknown);
        Self(settings.map(|settings| CheckOptions {
            reading: read_options(&settings, ReadOptions::default()),
            settings,
            timeout: CHECK_TIMEOUT,
        }))
    }

    /// Sets the consistency level. It is `linearizable` unless the model's name implies another.
    pub fn consistency(self, level: &str) -> Self {
        self.set("consistency", level)
    }

    /// Sets an option by the name of its flag of `mvm-ci check`.
    ///
    /// | option | value |
    /// |---|---|
    /// | `consistency`, `keys`, `failed-cas` | a string |
    /// | `initial` | the value itself: `0` is a number, and `"0"` a string |
    /// | `total` | a number |
    /// | `at-least-once`, `allow-negative`, `allow-unwritten`, `ignore-null-reads` | a boolean |
    /// | `skip` | a list of strings |
    /// | `limit` | a duration |
    pub fn set(self, option: &str, value: impl Into<Value>) -> Self {
        Self(self.0.and_then(|mut options| {
            options.set(option, &value.into()).map_err(|problem| {
                Error::unknown(format!("could not set {}: {problem}", quoted(option)))
            })?;
            Ok(options)
        }))
    }

    /// Requires a history to be valid. It blocks for up to `limit`, a minute by default.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::SafetyViolation`] with the findings if the history is invalid.
    /// [`ErrorKind::Unknown`] if that is undecided, or as for [`analyze`](Self::analyze).
    pub fn check(&self, history: impl Read) -> Result {
        let analysis = self.analyze(history)?;
        let error = |kind, code| Error::new(kind, Evidence::new(code, analysis.to_string()));
        match analysis.validity() {
            Validity::Valid => Ok(()),
            Validity::Invalid => Err(error(ErrorKind::SafetyViolation, Code::Anomaly)),
            Validity::Unknown => Err(error(ErrorKind::Unknown, Code::Unchecked)),
        }
    }

    /// Like [`check`](Self::check), but returns any verdict as a value.
    ///
    /// # Errors
    ///
    /// If an option is invalid, or the history is empty, unreadable or of another model.
    pub fn analyze(&self, history: impl Read) -> Result<Analysis> {
        let mut options = self.0.clone()?;
        let (history, cut_off) = operations::read_with(BufReader::new(history), options.reading)
            .map_err(|error| Error::unknown(format!("could not read the history: {error}")))?;
        options.settings.has_ended = cut_off.is_none();
        let start = Instant::now();
        let time_left = || options.timeout.saturating_sub(start.elapsed());
        let limits = Limits::new(&time_left);
        let mut analysis = checkers::analyze(&history, &options.settings, &limits)
            .map_err(|error| Error::unknown(format!("could not check the history: {error}")))?;
        doubt_lenient_checker(&mut analysis, &history, &options.settings, &limits);
        if let Some(cut_off) = cut_off {
            analysis.doubt_end(cut_off);
        }
        Ok(Analysis(analysis))
    }
}

impl CheckOptions {
    fn set(&mut self, option: &str, value: &Value) -> Result<(), Box<dyn std::error::Error>> {
        use DataModel::{Bank, Counter, Kv, Register, RwRegister};

        let (settings, reading) = (&mut self.settings, &mut self.reading);
        let value = value.to_setting()?;
        let string = || value.as_str().ok_or("expected a string");
        let boolean = || value.as_bool().ok_or("expected a boolean");
        let operand = |value: &Json| operations::Value::parse(&value.to_string());
        match (option, settings.model) {
            ("consistency", _) => settings.level = Level::named(string()?)?,
            ("initial", Register | Kv | RwRegister | Bank | Counter) => {
                settings.initial = Some(operand(&value)?);
            }
            ("total", Bank) if value.is_number() => settings.total = Some(operand(&value)?),
            ("total", Bank) => return Err("expected a number".into()),
            ("at-least-once", _) => settings.at_least_once = boolean()?,
            ("allow-negative", _) => settings.may_be_negative = boolean()?,
            ("allow-unwritten", RwRegister) => settings.may_read_unwritten = boolean()?,
            ("ignore-null-reads", Register | Kv) => settings.ignores_null_reads = boolean()?,
            ("skip", _) => settings.skipped = serde_json::from_value(value)?,
            ("limit", _) => self.timeout = duration::parse(string()?)?,
            ("keys", _) => match string()? {
                "independent" => reading.keys = Some(Keys::Independent),
                "single" => reading.keys = Some(Keys::Single),
                _ => return Err("expected independent or single".into()),
            },
            ("failed-cas", _) => match string()? {
                "mismatch" => reading.failed_cas = Some(FailedCas::Mismatch),
                "no-effect" => reading.failed_cas = Some(FailedCas::NoEffect),
                _ => return Err("expected mismatch or no-effect".into()),
            },
            (_, model) => return Err(format!("the {model} model has no such option").into()),
        }
        Ok(())
    }
}

/// The result of [`Checker::analyze`]. It displays as the output of `mvm-ci check`.
#[derive(Clone, Debug)]
#[must_use = "the history may be invalid; `Checker::check` makes that an error"]
pub struct Analysis(checkers::Analysis);

/// The verdict on a history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[must_use]
#[non_exhaustive]
pub enum Validity {
    /// The history has no anomaly.
    Valid,
    /// No correct system produces the history.
    Invalid,
    /// A limit ended the check, or the history proves too little.
    Unknown,
}

impl Analysis {
    /// Returns the verdict.
    pub fn validity(&self) -> Validity {
        match self.0.validity() {
            checkers::Validity::Valid => Validity::Valid,
            checkers::Validity::Invalid => Validity::Invalid,
            checkers::Validity::Unknown => Validity::Unknown,
        }
    }

    /// Returns the object that `mvm-ci check --json` prints, without `file` and `cut_off_line`.
    #[must_use]
    pub fn to_json(&self) -> String {
        self.0.to_json().to_string()
    }
}

impl fmt::Display for Analysis {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(formatter)
    }
}
