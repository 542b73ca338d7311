//! Subcommands and flags that the released types of the command line cannot hold. Those types name them in their attributes.

use std::{collections::BTreeSet, path::PathBuf, time::Duration};

use clap::{Arg, ArgAction, ArgMatches, Command, FromArgMatches as _};
use mvm_lab_core::container::images::Source;

use super::{
    ArtifactsArgs, ComposeFlags, ImageBuildArgs, JobArgs, LogsArgs, MachineFlags, NewTokenArgs,
    NodeArgs, OneShotArgs, PullArgs, ReplArgs, ReplayRunArgs, ScheduleArgs, UpArgs, WorkerArgs,
};

/// A command line that uses one of them.
#[derive(Debug)]
pub(crate) enum Added {
    /// `worker`
    Worker(Box<WorkerArgs>),
    /// `run`
    Run(OneShotArgs),
    /// `run --job`
    RunJob(PathBuf),
    /// `job submit`, which has flags for a machine
    Submit(JobArgs, Box<MachineFlags>),
    /// `schedule add`, which has them too
    Schedule(ScheduleArgs, Box<MachineFlags>),
    /// `up`, which has flags for compose files
    Up(UpArgs, ComposeFlags),
    /// `repl`, which has them too
    Repl(ReplArgs, ComposeFlags),
    /// `image build`, which has them too
    Build(ImageBuildArgs, ComposeFlags),
    /// `replay --until`
    ReplayUntil(ReplayRunArgs, Duration),
    /// `image pull`
    Pull(PullArgs),
    /// `image prune --containers`
    PruneContainers(Vec<Source>),
    /// `cluster ticket`
    Ticket(NodeArgs),
    /// `job artifacts`
    Artifacts(NodeArgs, ArtifactsArgs),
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
            ("run", _) => match flags.get_one::<PathBuf>("job") {
                Some(folder) => Self::RunJob(folder.clone()),
                None => Self::Run(OneShotArgs::from_arg_matches(flags)?),
            },
            ("job", Some(("submit", submit))) => Self::Submit(
                JobArgs::from_arg_matches(flags)?,
                Box::from_arg_matches(submit)?,
            ),
            ("schedule", Some(("add", add))) => Self::Schedule(
                ScheduleArgs::from_arg_matches(flags)?,
                Box::from_arg_matches(add)?,
            ),
            ("up", _) => Self::Up(
                UpArgs::from_arg_matches(flags)?,
                ComposeFlags::from_arg_matches(flags)?,
            ),
            ("repl", _) => Self::Repl(
                ReplArgs::from_arg_matches(flags)?,
                ComposeFlags::from_arg_matches(flags)?,
            ),
            ("replay", _) => match flags.get_one("until") {
                Some(until) => Self::ReplayUntil(ReplayRunArgs::from_arg_matches(flags)?, *until),
                None => return Ok(None),
            },
            ("image", Some(("build", build))) => Self::Build(
                ImageBuildArgs::from_arg_matches(build)?,
                ComposeFlags::from_arg_matches(build)?,
            ),
            ("image", Some(("pull", pull))) => Self::Pull(PullArgs::from_arg_matches(pull)?),
            ("image", Some(("prune", prune))) if prune.contains_id("containers") => {
                Self::PruneContainers(
                    prune
                        .get_many("containers")
                        .unwrap_or_default()
                        .cloned()
                        .collect(),
                )
            }
            ("cluster", Some(("ticket", _))) => Self::Ticket(NodeArgs::from_arg_matches(flags)?),
            ("job", Some(("artifacts", own))) => Self::Artifacts(
                NodeArgs::from_arg_matches(flags)?,
                ArtifactsArgs::from_arg_matches(own)?,
            ),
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

pub(super) fn deterministic() -> Arg {
    Arg::new("deterministic")
        .long("deterministic")
        .action(ArgAction::SetTrue)
        .help_heading(None)
        .help("Runs on virtual time, so that the same seed gives the same run on a quiet or a busy host; always emulated")
}

pub(super) fn until() -> Arg {
    Arg::new("until")
        .long("until")
        .value_name("TIME")
        .value_parser(mvm_text::duration::parse)
        .help("Stops a deterministic run at this virtual time, such as 41.2s, and keeps its machines for `mvm-ci ssh`")
}
