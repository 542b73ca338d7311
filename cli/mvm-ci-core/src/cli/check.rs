//! The flags of `mvm-ci check`.

use std::{path::PathBuf, sync::Arc, time::Duration};

use clap::{Args, ValueEnum};
use mvm_check_core::{
    checkers::{DataModel, Level, Settings, custom::CustomChecker},
    operations::{FailedCas, Keys, Value},
};
use mvm_workload_core::models::{CheckerCommand, settings_of};

use super::value::Choice;
use crate::exit_codes::CHECK_EXIT_CODES;

const SYSTEM: &str = "The system";
const FILE: &str = "The file";

/// Flags of `mvm-ci check`.
#[derive(Debug, Default, Args)]
#[command(after_help = super::codes(CHECK_EXIT_CODES))]
pub struct CheckArgs {
    /// Histories (JSON, EDN, history.txt or jepsen.log, also gzipped), or Jepsen's store
    /// directories; - for standard input
    #[arg(required = true, value_name = "HISTORY")]
    pub histories: Vec<PathBuf>,
    /// Prints each result as a line of JSON
    #[arg(long)]
    pub json: bool,
    /// Also writes the results as an HTML page, with a diagram of each finding
    #[arg(long, value_name = "FILE")]
    pub html: Option<PathBuf>,
    /// Time limit for each history; after it the verdict is unknown
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = super::lifetime)]
    pub limit: Duration,

    /// Data model, or your own as FILE.py; the names in Jepsen, Maelstrom and elle-cli work too
    /// [default: the only one that fits]
    #[arg(long, help_heading = SYSTEM, value_parser = choice::<DataModel, _>(settings_of))]
    pub model: Option<Settings>,
    /// Program that checks the history instead of a model, with its arguments
    #[arg(long, help_heading = SYSTEM, value_name = "COMMAND", value_parser = checker, conflicts_with_all = ["model", "consistency"])]
    pub checker: Option<Settings>,
    /// Consistency level to check for [default: linearizable]
    #[arg(long, help_heading = SYSTEM, value_name = "LEVEL", value_parser = choice::<Level, _>(|name| Level::named(name).map_err(|error| error.to_string())))]
    pub consistency: Option<Level>,
    /// First value of each register or counter, or first balances of a bank, as JSON or EDN
    #[arg(long, help_heading = SYSTEM, value_name = "VALUE", value_parser = Value::parse, allow_negative_numbers = true)]
    pub initial: Option<Value>,
    /// Sum of a bank's balances [default: that of the first read]
    #[arg(long, help_heading = SYSTEM, value_name = "NUMBER", value_parser = number, allow_negative_numbers = true)]
    pub total: Option<Value>,
    /// Allows negative balances in a bank
    #[arg(long, help_heading = SYSTEM)]
    pub allow_negative: bool,
    /// Allows a queue, a stream or a read of a set to repeat an element
    #[arg(long, help_heading = SYSTEM)]
    pub at_least_once: bool,
    /// Allows rw-register transactions to read values that no transaction wrote, as Elle does
    #[arg(long, help_heading = SYSTEM)]
    pub allow_unwritten: bool,

    /// Whether values are [key, value] pairs [default: detected]
    #[arg(long, help_heading = FILE)]
    pub keys: Option<Keys>,
    /// Meaning of a cas that fails without an error [default: mismatch in JSON lines, no-effect in
    /// Jepsen's formats]
    #[arg(long, help_heading = FILE, value_name = "MEANING")]
    pub failed_cas: Option<FailedCas>,
    /// Ignores reads of a register that return null, as Knossos does
    #[arg(long, help_heading = FILE)]
    pub ignore_null_reads: bool,
    /// Skips operations with this name
    #[arg(long, help_heading = FILE, value_name = "NAME", value_delimiter = ',')]
    pub skip: Vec<String>,
}

/// Lists the values of `E` in the help, and parses with a function that knows their other names.
pub(super) fn choice<E: ValueEnum, T>(parse: fn(&str) -> Result<T, String>) -> Choice<T> {
    let values = E::value_variants().iter().filter_map(E::to_possible_value);
    Choice {
        values: values.collect(),
        parse,
    }
}

fn checker(line: &str) -> Result<Settings, String> {
    let words = shlex::split(line).filter(|words| !words.is_empty());
    let command = CheckerCommand {
        words: words.ok_or("expected a command, such as \"python3 check.py\"")?,
        folder: PathBuf::new(),
    };
    Ok(CustomChecker::Program(Arc::new(command)).settings())
}

fn number(text: &str) -> Result<Value, String> {
    match Value::parse(text) {
        Ok(number @ (Value::Int(_) | Value::Real(_))) => Ok(number),
        _ => Err("expected a number, such as 100".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::cli::tests::read_workload;

    #[derive(Debug, Parser)]
    struct Line {
        #[command(flatten)]
        check: CheckArgs,
    }

    /// Parses a level as a flag and as a topology key, and returns its canonical names.
    fn levels(name: &str) -> [Result<String, String>; 2] {
        let flag = Line::try_parse_from(["x", "-", "--model", "set", "--consistency", name]);
        let flag = flag.map(|line| line.check.consistency.unwrap().to_string());
        let key = read_workload(&format!("kind = 'set'\nconsistency = '{name}'"));
        [
            flag.map_err(|error| error.to_string()),
            key.map(|section| section.client().unwrap().consistency.to_string()),
        ]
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
