//! Subcommands and flags that the released types of the command line cannot hold. Those types name them in their attributes.

use std::collections::BTreeSet;

use clap::{Arg, ArgAction, ArgMatches, Command, FromArgMatches as _};

use super::{LogsArgs, NewTokenArgs, NodeArgs, WorkerArgs};

/// A command line that uses one of them.
#[derive(Debug)]
pub(crate) enum Added {
    /// `worker`
    Worker(Box<WorkerArgs>),
    /// `cluster ticket`
    Ticket(NodeArgs),
    /// `job logs --full`
    FullOutput(NodeArgs, LogsArgs),
    /// `token new --label`
    LimitedToken(NewTokenArgs, BTreeSet<String>),
}

impl Added {
    /// Returns nothing for a command line that the released types hold.
    pub(crate) fn find(matches: &ArgMatches) -> Result<Option<Self>, clap::Error> {
        let Some((command, flags)) = matches.subcommand() else {
            return Ok(None);
        };
        Ok(Some(match (command, flags.subcommand()) {
            ("worker", _) => Self::Worker(Box::new(WorkerArgs::from_arg_matches(flags)?)),
            ("cluster", Some(("ticket", _))) => Self::Ticket(NodeArgs::from_arg_matches(flags)?),
            ("job", Some(("logs", logs))) if logs.get_flag("full") => Self::FullOutput(
                NodeArgs::from_arg_matches(flags)?,
                LogsArgs::from_arg_matches(logs)?,
            ),
            ("token", Some(("new", new))) if new.contains_id("label") => {
                let labels = new.get_many::<String>("label").unwrap_or_default();
                Self::LimitedToken(
                    NewTokenArgs::from_arg_matches(new)?,
                    labels.cloned().collect(),
                )
            }
            _ => return Ok(None),
        }))
    }
}

pub(super) fn ticket() -> Command {
    Command::new("ticket")
        .about("Prints the ticket with which clients and workers reach the nodes peer to peer")
}

pub(super) fn full() -> Arg {
    Arg::new("full")
        .long("full")
        .action(ArgAction::SetTrue)
        .conflicts_with("follow")
        .help("Prints output that is longer than the log from the disk of the node that ran the job, one stream after the other")
}

pub(super) fn label() -> Arg {
    Arg::new("label")
        .long("label")
        .value_name("LABEL")
        .action(ArgAction::Append)
        .value_delimiter(',')
        .help("Limits a worker's token to jobs that need no other labels than these [default: any job]")
}
