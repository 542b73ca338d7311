//! The flags of shards in `mvm-ci test`, and those of `mvm-ci merge`.

use std::{path::PathBuf, str::FromStr};

use clap::{Args, builder::NonEmptyStringValueParser};
use mvm_suite::hunt::SHARDS_MAX;

use crate::exit_codes::MERGE_EXIT_CODES;

/// Makes a hunt one part of a larger one.
#[derive(Clone, Debug, Default, Args)]
#[command(next_help_heading = "Shards")]
pub struct ShardArgs {
    /// Runs shard I (from 1) of a hunt on N hosts, for `mvm-ci merge`; `auto` takes both from
    /// mvm-ci's coordinator, GitLab or Slurm, and `auto/N` takes I from Kubernetes
    #[arg(long, value_name = "I/N", requires = "hunt", conflicts_with = "repeat")]
    pub shard: Option<ShardArg>,
    /// String that identifies the hunt of this shard, and determines the default seed [default: the
    /// ID of the GitHub run, GitLab pipeline, Slurm array or coordinator's push]
    #[arg(long, value_name = "ID", requires = "shard", value_parser = NonEmptyStringValueParser::new())]
    pub hunt_id: Option<String>,
}

/// The value of `--shard`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShardArg {
    /// The index, from 1, and the number of shards.
    Given(u32, u32),
    /// The engine has the index, and also the number of shards unless it is given.
    Auto(Option<u32>),
}

impl FromStr for ShardArg {
    type Err = String;

    fn from_str(text: &str) -> Result<ShardArg, String> {
        let number = |name: &str, text: &str, max: u32| {
            let number = text.parse::<u32>().ok();
            number
                .filter(|number| (1..=max).contains(number))
                .ok_or_else(|| format!("{name} must be a number from 1 to {max}"))
        };
        match text.split_once('/') {
            None if text == "auto" => Ok(ShardArg::Auto(None)),
            None => Err("expected I/N such as 2/8, auto, or auto/N".to_owned()),
            Some(("auto", count)) => Ok(ShardArg::Auto(Some(number("N", count, SHARDS_MAX)?))),
            Some((index, count)) => {
                let count = number("N", count, SHARDS_MAX)?;
                Ok(ShardArg::Given(number("I", index, count)?, count))
            }
        }
    }
}

/// Flags of `mvm-ci merge`.
#[derive(Debug, Args)]
#[command(after_help = super::codes(MERGE_EXIT_CODES))]
pub struct MergeArgs {
    /// Directories to search for shards, at any depth
    #[arg(value_name = "DIR", required = true)]
    pub directories: Vec<PathBuf>,
    /// ID of the hunt; shards with another one are foreign [default: that of the newest shard]
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    pub hunt_id: Option<String>,
    /// Directory for report.html and verdict.json [default: the first DIR that exists]
    #[arg(long, value_name = "DIR")]
    pub output: Option<PathBuf>,
    /// Writes the verdict, the properties and the episodes to this file as JUnit XML
    #[arg(long, value_name = "PATH")]
    pub junit: Option<PathBuf>,
    /// Writes the verdict of each test to standard output as a line of JSON
    #[arg(long)]
    pub json: bool,
}
