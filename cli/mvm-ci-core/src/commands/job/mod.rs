//! `mvm-ci job`: submits and manages jobs through any node of a cluster.

mod artifacts;
mod change;
mod completion;
mod full;
mod list;
mod local;
mod logs;
mod show;
mod submit;
mod wait_reason;

use std::process::ExitCode;

use super::connect;
use crate::{
    cli::{JobArgs, JobCommand},
    command_error::CommandResult,
};

pub(super) async fn job(arguments: JobArgs) -> CommandResult<ExitCode> {
    let client = || connect::client(&arguments.node);
    let json = arguments.node.json;
    match arguments.command {
        JobCommand::Check(arguments) => local::check(&arguments, json),
        JobCommand::Run(arguments) => local::run(&arguments, json).await,
        JobCommand::Submit(arguments) => submit::submit(&client()?, *arguments, json).await,
        JobCommand::List(arguments) => list::list(&client()?, arguments, json).await,
        JobCommand::Show(arguments) => show::show(&client()?, &arguments.id, json).await,
        JobCommand::Artifacts(arguments) => {
            artifacts::artifacts(&client()?, &arguments, json).await
        }
        JobCommand::Logs(arguments) if arguments.full => {
            full::full_output(&client()?, &arguments, json).await
        }
        JobCommand::Logs(arguments) => logs::logs(&client()?, &arguments, json).await,
        JobCommand::Cancel(arguments) => change::cancel(&client()?, &arguments.id, json).await,
        JobCommand::Retry(arguments) => change::retry(&client()?, &arguments.id, json).await,
        JobCommand::Rerun(arguments) => change::rerun(&client()?, &arguments, json).await,
        JobCommand::Release(arguments) => change::release(&client()?, &arguments.id, json).await,
        JobCommand::Delete(arguments) => change::delete(&client()?, &arguments.id, json).await,
        JobCommand::Wait(arguments) => {
            completion::wait(
                &client()?,
                &arguments.ids,
                completion::catch_interrupt()?,
                json,
            )
            .await
        }
    }
}
