//! The flags of `mvm-ci check`.

use std::{path::PathBuf, time::Duration};

use clap::{ArgMatches, Args, Command, FromArgMatches, ValueEnum, error::ErrorKind};
use mvm_check_core::{
    checkers::{ConsistencyLevel, DataModel, Level, Model, Options, Settings},
    operations::{FailedCas, Keys, Value},
};

use super::value::Choice;
use crate::exit_codes::CHECK_EXIT_CODES;

const SYSTEM: &str = "The system";
const FILE: &str = "The file";

/// Flags of `mvm-ci check`.
#[derive(Debug, Default, Args)]
#[command(after_help = super::codes(CHECK_EXIT_CODES))]
pub(crate) struct CheckFlags {
    /// Histories (JSON, EDN, history.txt or jepsen.log, also gzipped), or Jepsen's store folders; - for standard input
    #[arg(required = true, value_name = "HISTORY")]
    pub(crate) histories: Vec<PathBuf>,
    /// Prints each result as a line of JSON
    #[arg(long)]
    pub(crate) json: bool,
    /// Also writes the results as an HTML page, with a diagram of each finding
    #[arg(long, value_name = "FILE")]
    pub(crate) html: Option<PathBuf>,
    /// Time limit for each history; after it the verdict is unknown
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = super::lifetime)]
    pub(crate) limit: Duration,

    /// Data model; the names in Jepsen, Maelstrom and elle-cli work too [default: the only one that fits]
    #[arg(long, help_heading = SYSTEM, value_parser = choice::<DataModel, _>(|name| Settings::named(name).map_err(|error| error.to_string())))]
    pub(crate) model: Option<Settings>,
    /// Consistency level to check for [default: linearizable]
    #[arg(long, help_heading = SYSTEM, value_name = "LEVEL", value_parser = choice::<Level, _>(|name| Level::named(name).map_err(|error| error.to_string())))]
    pub(crate) consistency: Option<Level>,
    /// First value of each register or counter, or first balances of a bank, as JSON or EDN
    #[arg(long, help_heading = SYSTEM, value_name = "VALUE", value_parser = Value::parse, allow_negative_numbers = true)]
    pub(crate) initial: Option<Value>,
    /// Sum of a bank's balances [default: that of the first read]
    #[arg(long, help_heading = SYSTEM, value_name = "NUMBER", value_parser = number, allow_negative_numbers = true)]
    pub(crate) total: Option<Value>,
    /// Allows negative balances in a bank
    #[arg(long, help_heading = SYSTEM)]
    pub(crate) allow_negative: bool,
    /// Allows a queue or a read of a set to return an element more than once
    #[arg(long, help_heading = SYSTEM)]
    pub(crate) at_least_once: bool,
    /// Allows rw-register transactions to read values that no transaction wrote, as Elle does
    #[arg(long, help_heading = SYSTEM)]
    pub(crate) allow_unwritten: bool,

    /// Whether values are [key, value] pairs [default: detected]
    #[arg(long, help_heading = FILE)]
    pub(crate) keys: Option<Keys>,
    /// Meaning of a cas that fails without an error [default: mismatch in JSON lines, no-effect in Jepsen's formats]
    #[arg(long, help_heading = FILE, value_name = "MEANING")]
    pub(crate) failed_cas: Option<FailedCas>,
    /// Ignores reads of a register that return null, as Knossos does
    #[arg(long, help_heading = FILE)]
    pub(crate) ignore_null_reads: bool,
    /// Skips operations with this name
    #[arg(long, help_heading = FILE, value_name = "NAME", value_delimiter = ',')]
    pub(crate) skip: Vec<String>,
}

/// Lists the values of `E` in the help, and parses with a function that knows their other names.
fn choice<E: ValueEnum, T>(parse: fn(&str) -> Result<T, String>) -> Choice<T> {
    let values = E::value_variants().iter().filter_map(E::to_possible_value);
    Choice {
        values: values.collect(),
        parse,
    }
}

fn number(text: &str) -> Result<Value, String> {
    match Value::parse(text) {
        Ok(number @ (Value::Int(_) | Value::Real(_))) => Ok(number),
        _ => Err("expected a number, such as 100".to_owned()),
    }
}

/// The flags that `mvm-ci check` had at first. The type cannot grow, so parsing fails for a command line that it cannot hold;
/// [`crate::commands::main`] takes them all.
#[derive(Debug)]
pub struct CheckArgs {
    /// The history, or `-` for standard input.
    pub history: PathBuf,
    /// The model to check the history against.
    pub model: Model,
    /// The level to check for.
    pub consistency: ConsistencyLevel,
    /// Whether a queue may deliver an element more than once.
    pub at_least_once: bool,
    /// Whether balances may be negative.
    pub allow_negative: bool,
    /// How long the check may take.
    pub limit: Duration,
    /// Whether the verdict is printed as JSON.
    pub json: bool,
}

impl From<CheckArgs> for CheckFlags {
    fn from(arguments: CheckArgs) -> CheckFlags {
        let Settings { model, level, .. } = Settings::from(Options {
            consistency: arguments.consistency.into(),
            ..Options::new(arguments.model)
        });
        CheckFlags {
            histories: vec![arguments.history],
            model: Some(Settings::new(model)),
            consistency: Some(level),
            at_least_once: arguments.at_least_once,
            allow_negative: arguments.allow_negative,
            limit: arguments.limit,
            json: arguments.json,
            ..CheckFlags::default()
        }
    }
}

impl CheckFlags {
    fn released(self) -> Option<CheckArgs> {
        let has_more = self.html.is_some()
            || self.initial.is_some()
            || self.total.is_some()
            || self.keys.is_some()
            || self.failed_cas.is_some()
            || self.allow_unwritten
            || self.ignore_null_reads
            || !self.skip.is_empty();
        let [history] = <[PathBuf; 1]>::try_from(self.histories).ok()?;
        let settings = self.model.filter(|_| !has_more)?;
        let level = self.consistency.unwrap_or(settings.level);
        Some(CheckArgs {
            history,
            model: Model::from_str(&settings.model.to_string(), false).ok()?,
            consistency: ConsistencyLevel::parse(&level.to_string()).ok()?,
            at_least_once: self.at_least_once || settings.at_least_once,
            allow_negative: self.allow_negative,
            limit: self.limit,
            json: self.json,
        })
    }
}

impl Args for CheckArgs {
    fn augment_args(command: Command) -> Command {
        CheckFlags::augment_args(command)
    }

    fn augment_args_for_update(command: Command) -> Command {
        CheckFlags::augment_args(command)
    }
}

impl FromArgMatches for CheckArgs {
    fn from_arg_matches(matches: &ArgMatches) -> Result<CheckArgs, clap::Error> {
        let message = "CheckArgs cannot hold these arguments; use mvm_ci::commands::main";
        let released = CheckFlags::from_arg_matches(matches)?.released();
        released.ok_or_else(|| clap::Error::raw(ErrorKind::InvalidValue, message))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = CheckArgs::from_arg_matches(matches)?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use mvm_lab_core::topology::Topology;

    use super::*;

    #[derive(Debug, Parser)]
    struct Line {
        #[command(flatten)]
        check: CheckArgs,
    }

    /// The level that the flag and the key make of a name, or their errors.
    fn levels(name: &str) -> [Result<ConsistencyLevel, String>; 2] {
        let flag = Line::try_parse_from(["x", "-", "--model", "set", "--consistency", name]);
        let flag = flag.map(|line| line.check.consistency);
        let text = format!(
            "machines.a = {{}}\nworkload = {{ kind = 'set', client = 'etcd', port = 1, consistency = '{name}' }}"
        );
        let key = Topology::parse(&text, "t.toml".as_ref());
        let key = key.map(|topology| topology.workload.unwrap().consistency);
        [
            flag.map_err(|error| error.to_string()),
            key.map_err(|error| error.to_string()),
        ]
    }

    #[test]
    fn a_level_has_the_same_names_everywhere() {
        for level in ConsistencyLevel::value_variants() {
            let value = level.to_possible_value().unwrap();
            assert_eq!(level.to_string(), value.get_name());
            for name in value.get_name_and_aliases() {
                assert_eq!(levels(name), [Ok(*level), Ok(*level)]);
                assert_eq!(serde_json::from_value(name.into()).ok(), Some(*level));
            }
        }
        let strict = levels("strict-serializable").map(Result::unwrap);
        assert_eq!(strict, [ConsistencyLevel::Linearizable; 2]);
    }

    #[test]
    fn a_model_has_the_same_name_everywhere() {
        for model in Model::value_variants() {
            assert_eq!(
                model.to_string(),
                model.to_possible_value().unwrap().get_name()
            );
        }
    }

    #[test]
    fn no_hint_leads_to_a_weaker_level() {
        for name in [
            "strict_serializable",
            "strict-serialisable",
            "serializable-strict",
        ] {
            for error in levels(name).map(Result::unwrap_err) {
                assert!(
                    error.contains("they are strict-serializable or linearizable, "),
                    "{error}"
                );
                assert!(
                    !error.contains("did you mean") && !error.contains("tip"),
                    "{error}"
                );
            }
        }
    }
}
