//! `mvm-ci serve`: runs a node until a signal stops it.

use std::process::ExitCode;

use mvm_node_core::{
    Reload,
    config::{Config, Settings, Sources},
    restore::Restore,
};
use tokio::signal::unix::{SignalKind, signal};

use super::hangup::Hangup;
use crate::{cli::ServeArgs, command_error::CommandResult};

pub(super) async fn serve(arguments: ServeArgs) -> CommandResult<ExitCode> {
    let sources = Sources {
        file: arguments.config,
        environment: std::env::vars_os().collect(),
        flags: Settings {
            node_id: arguments.node_id,
            data_dir: arguments.data_dir,
            listen: arguments.listen,
            cluster_listen: arguments.cluster_listen,
            members: arguments.members,
            slots: arguments.slots,
            auth: arguments.auth,
            tokens: arguments.tokens,
            ..Settings::default()
        },
    };
    let config = Config::load(sources.clone())?;
    let reload = Reload::new(sources, signal(SignalKind::hangup())?);
    let mut hangup = Hangup::new()?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let shutdown = async move {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
            () = hangup.terminal_closed() => {}
        }
    };
    let (from, replaces) = (arguments.restore.as_deref(), arguments.replace);
    let restore = from.map(|from| Restore { from, replaces });
    mvm_node_core::serve(config, restore, reload, shutdown).await?;
    Ok(ExitCode::SUCCESS)
}
