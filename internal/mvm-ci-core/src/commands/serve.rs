//! `mvm-ci serve`: a node, until it is asked to stop.

use std::{io::IsTerminal as _, process::ExitCode};

use mvm_node_core::{
    Reload,
    config::{Config, Settings, Sources},
};
use tokio::signal::unix::{SignalKind, signal};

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
    // Closing the terminal of a node ends it. Only without one does the same signal ask for the configuration alone.
    let mut hangup = signal(SignalKind::hangup())?;
    let has_terminal = std::io::stdin().is_terminal();
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let asked = async move {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
            _ = hangup.recv(), if has_terminal => {}
        }
    };
    mvm_node_core::serve(config, arguments.restore.as_deref(), reload, asked).await?;
    Ok(ExitCode::SUCCESS)
}
