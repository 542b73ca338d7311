//! `mvm-ci cluster backup`.

use std::{
    fs::{self, File},
    io::{self, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
    process::ExitCode,
};

use mvm_client::{BackupView, Client};
use serde_json::json;

use crate::{
    cli::{BackupCommand, FetchArgs},
    command_error::{CommandResult, ErrorContext as _},
    commands::{
        connect::InputError,
        members,
        output::{self, Cell},
    },
};

pub(super) async fn backup(
    client: &Client,
    command: BackupCommand,
    json: bool,
) -> CommandResult<ExitCode> {
    match command {
        BackupCommand::List => list(client, json).await?,
        BackupCommand::Now => now(client, json).await?,
        BackupCommand::Fetch(arguments) => fetch(client, arguments, json).await?,
    }
    Ok(ExitCode::SUCCESS)
}

async fn list(client: &Client, json: bool) -> CommandResult<()> {
    let found = client.backups().await?;
    let mut output = io::stdout().lock();
    if json {
        for backup in &found.backups {
            output::json_line(&mut output, backup)?;
        }
        return Ok(());
    }
    let mut rows = vec![["NAME", "CREATED", "BYTES"].map(Cell::plain).to_vec()];
    rows.extend(found.backups.iter().map(row));
    Ok(output::table(&mut output, &rows)?)
}

fn row(backup: &BackupView) -> Vec<Cell> {
    let created = output::time(backup.created_at_ms);
    [backup.name.clone(), created, backup.bytes.to_string()]
        .map(Cell::plain)
        .into()
}

async fn now(client: &Client, json: bool) -> CommandResult<()> {
    let made = client.back_up().await?;
    let mut output = io::stdout().lock();
    if json {
        output::json_line(&mut output, &made)?;
    } else {
        writeln!(output, "{}", output::printable(&made.name))?;
    }
    Ok(())
}

async fn fetch(client: &Client, arguments: FetchArgs, json: bool) -> CommandResult<()> {
    let (client, name) = locate(client, arguments.name).await?;
    let file = match arguments.output {
        Some(file) => file,
        None => PathBuf::from(checked_file_name(&name)?),
    };
    if file.exists() {
        return Err(InputError::OutputExists { path: file }.into());
    }
    // Download under a temporary name, so that a partial file is never mistaken for a backup.
    let mut part = file.clone().into_os_string();
    part.push(".part");
    let part = PathBuf::from(part);
    let bytes = match write(&client, &name, &part).await {
        Ok(bytes) => bytes,
        Err(error) => {
            // Best effort: the download error is the one to report.
            let _ = fs::remove_file(&part);
            return Err(error);
        }
    };
    fs::rename(&part, &file).with_context(|| format!("could not write {}", file.display()))?;
    let mut output = io::stdout().lock();
    if json {
        output::json_line(
            &mut output,
            &json!({ "name": name, "file": file, "bytes": bytes }),
        )?;
    } else {
        writeln!(output, "{}", file.display())?;
    }
    Ok(())
}

/// Finds the named backup, or the cluster's newest, and a node that has it. A node lacks those that
/// were made while it was away.
async fn locate(client: &Client, name: Option<String>) -> CommandResult<(Client, String)> {
    let is_wanted = |backup: &BackupView| name.as_ref().is_none_or(|name| *name == backup.name);
    let own = client.backups().await?;
    let (mut holder, mut best) = (client.clone(), own.backups.into_iter().find(is_wanted));
    if name.is_none() || best.is_none() {
        let ask = async |node: &Client| Ok((node.backups().await?, node.answered_last().clone()));
        let time = |backup: Option<&BackupView>| backup.map(|backup| backup.created_at_ms);
        for (node, response) in members::query_each(client, ask).await? {
            let Ok((listed, server)) = response else {
                output::print_notice(&format!(
                    "could not ask node {node}, which may have newer backups"
                ))?;
                continue;
            };
            let found = listed.backups.into_iter().find(is_wanted);
            if time(found.as_ref()) > time(best.as_ref()) {
                (holder, best) = (client.only(server, client.deadline()), found);
            }
        }
    }
    if let Some(name) = name {
        return Ok((holder, name));
    }
    let newest = best.ok_or(InputError::NoBackup { node: own.node })?;
    let (time, age) = (
        output::time(newest.created_at_ms),
        output::age(newest.created_at_ms),
    );
    output::print_notice(&format!("the newest backup is from {time} (age: {age})"))?;
    Ok((holder, newest.name))
}

/// Checks that a backup name is a bare file name, which cannot escape the current folder.
fn checked_file_name(name: &str) -> Result<&str, InputError> {
    match Path::new(name).file_name() {
        Some(file) if file == name => Ok(name),
        _ => Err(InputError::FileName { name: name.into() }),
    }
}

/// Downloads a backup to `path`, syncs it to disk, and returns its size in bytes.
async fn write(client: &Client, name: &str, path: &Path) -> CommandResult<u64> {
    let failed = || format!("could not write {}", path.display());
    let mut download = client.fetch_backup(name).await?;
    // A backup has secrets, and an existing file would keep its mode and its readers.
    let _ = fs::remove_file(path);
    let mut options = File::options();
    options.write(true).create_new(true).mode(0o600);
    let mut file = options.open(path).with_context(failed)?;
    let mut bytes = 0;
    while let Some(piece) = download.next().await? {
        file.write_all(&piece).with_context(failed)?;
        bytes += piece.len() as u64;
    }
    file.sync_all().with_context(failed)?;
    Ok(bytes)
}
