//! The released flags of `mvm-ci check`.

use std::{path::PathBuf, time::Duration};

use clap::{ArgMatches, Args, Command, FromArgMatches, error::ErrorKind};
use mvm_check::checkers::{ConsistencyLevel, Model};
use mvm_check_core::checkers::Settings;
use mvm_ci_core::cli as internal;

use super::delegate::same_name;

/// The flags of `mvm-ci check` in release a8cd51e. Parsing fails if the command line has others.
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
    /// Time limit of the check.
    pub limit: Duration,
    /// Whether the verdict is printed as JSON.
    pub json: bool,
}

impl From<CheckArgs> for internal::CheckArgs {
    fn from(arguments: CheckArgs) -> Self {
        Self {
            histories: vec![arguments.history],
            model: same_name(&arguments.model).map(Settings::new),
            consistency: same_name(&arguments.consistency),
            at_least_once: arguments.at_least_once,
            allow_negative: arguments.allow_negative,
            limit: arguments.limit,
            json: arguments.json,
            ..Self::default()
        }
    }
}

impl Args for CheckArgs {
    fn augment_args(command: Command) -> Command {
        internal::CheckArgs::augment_args(command)
    }

    fn augment_args_for_update(command: Command) -> Command {
        internal::CheckArgs::augment_args(command)
    }
}

impl FromArgMatches for CheckArgs {
    fn from_arg_matches(matches: &ArgMatches) -> Result<CheckArgs, clap::Error> {
        Self::from_arg_matches_mut(&mut matches.clone())
    }

    fn from_arg_matches_mut(matches: &mut ArgMatches) -> Result<CheckArgs, clap::Error> {
        let message = "CheckArgs cannot hold these arguments; use mvm_ci::commands::main";
        to_released(internal::CheckArgs::from_arg_matches_mut(matches)?)
            .ok_or_else(|| clap::Error::raw(ErrorKind::InvalidValue, message))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        self.update_from_arg_matches_mut(&mut matches.clone())
    }

    fn update_from_arg_matches_mut(&mut self, matches: &mut ArgMatches) -> Result<(), clap::Error> {
        *self = CheckArgs::from_arg_matches_mut(matches)?;
        Ok(())
    }
}

fn to_released(flags: internal::CheckArgs) -> Option<CheckArgs> {
    let internal::CheckArgs {
        histories,
        json,
        html: None,
        limit,
        model: Some(settings),
        checker: None,
        consistency,
        initial: None,
        total: None,
        allow_negative,
        at_least_once,
        allow_unwritten: false,
        keys: None,
        failed_cas: None,
        ignore_null_reads: false,
        skip,
    } = flags
    else {
        return None;
    };
    let [history] = <[PathBuf; 1]>::try_from(histories).ok()?;
    skip.is_empty().then_some(CheckArgs {
        history,
        model: same_name(&settings.model)?,
        consistency: same_name(&consistency.unwrap_or(settings.level))?,
        at_least_once: at_least_once || settings.at_least_once,
        allow_negative,
        limit,
        json,
    })
}
