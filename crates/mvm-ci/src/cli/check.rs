//! Words of `mvm-ci check`.

use std::{path::PathBuf, time::Duration};

use clap::{Args, ValueEnum};
use mvm_check::checkers::{ConsistencyLevel, Model};

use super::value::Choice;
use crate::exit_codes::CHECK_EXIT_CODES;

/// Flags of `mvm-ci check`.
#[derive(Debug, Args)]
#[command(after_help = super::codes(CHECK_EXIT_CODES))]
pub struct CheckArgs {
    /// The history: JSON lines, Jepsen's EDN or its log, also compressed by gzip; - for standard input
    pub history: PathBuf,
    /// The model to check the history against
    #[arg(long)]
    pub model: Model,
    /// What the system promises; append and set take every level, bank all but read-committed, the others only linearizable
    #[arg(long, default_value = "linearizable", value_name = "PROMISE", value_parser = level())]
    pub consistency: ConsistencyLevel,
    /// Lets a queue deliver an element more than once
    #[arg(long)]
    pub at_least_once: bool,
    /// Allows negative balances
    #[arg(long)]
    pub allow_negative: bool,
    /// How long the check may take; then the verdict is unknown
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = super::lifetime)]
    pub limit: Duration,
    /// Writes the verdict to standard output as JSON
    #[arg(long)]
    pub json: bool,
}

fn level() -> Choice<ConsistencyLevel> {
    let levels = ConsistencyLevel::value_variants().iter();
    Choice {
        values: levels.filter_map(ValueEnum::to_possible_value).collect(),
        parse: |name| ConsistencyLevel::parse(name).map_err(|error| error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use mvm_lab::topology::Topology;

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
