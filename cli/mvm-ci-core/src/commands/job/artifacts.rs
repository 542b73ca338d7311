//! `mvm-ci job artifacts`.

use std::{
    fs::{self, File},
    io,
    path::{Component, Path},
    process::ExitCode,
};

use mvm_client::{Artifact, Client, Consistency, Download};
use mvm_queue_core::FencingToken;
use mvm_text::quoted;

use super::full::copy;
use crate::{
    cli::ArtifactsArgs,
    command_error::{CommandError, CommandResult, ErrorContext as _},
    commands::{
        connect::InputError,
        output::{self, Cell},
    },
};

pub(super) async fn artifacts(
    client: &Client,
    arguments: &ArtifactsArgs,
    json: bool,
) -> CommandResult<ExitCode> {
    let id = &arguments.id;
    let attempt = match arguments.attempt {
        Some(number) => FencingToken(number),
        None => FencingToken(
            client
                .job(id, Consistency::Linearizable)
                .await?
                .attempts
                .0
                .max(1),
        ),
    };
    let mut artifacts = client.artifacts(id, attempt).await?;
    artifacts.retain(|artifact| {
        arguments.path.as_ref().is_none_or(|path| {
            Path::new(".")
                .join(&artifact.path)
                .starts_with(Path::new(".").join(path))
        })
    });
    if artifacts.is_empty() {
        let place = arguments
            .path
            .as_ref()
            .map(|path| format!(" at {}", quoted(path.display())))
            .unwrap_or_default();
        return Err(InputError::Flags {
            why: format!(
                "attempt {attempt} of job {id} has no artifacts{place}, or they have expired"
            ),
        }
        .into());
    }
    if let Some(folder) = &arguments.output {
        for Artifact { path, .. } in &artifacts {
            let download = client.fetch_artifact(id, attempt, path).await?;
            save(download, folder, path.as_ref())
                .await
                .with_context(|| format!("could not save {}", quoted(path)))?;
        }
    }
    print(&artifacts, json)?;
    Ok(ExitCode::SUCCESS)
}

/// Saves a download below `folder`. The file is renamed into place once it is complete.
async fn save(download: Download, folder: &Path, path: &Path) -> CommandResult<()> {
    if !path
        .components()
        .all(|part| matches!(part, Component::Normal(_)))
    {
        return Err(CommandError::failed("the path leaves the directory"));
    }
    let target = folder.join(path);
    fs::create_dir_all(target.with_file_name(""))?;
    let partial = target.with_file_name(format!(".mvm-ci-{}.part", std::process::id()));
    let copied = copy(download, File::create(&partial)?).await;
    copied
        .and_then(|()| Ok(fs::rename(&partial, target)?))
        .inspect_err(|_| drop(fs::remove_file(&partial)))
}

fn print(artifacts: &[Artifact], json: bool) -> io::Result<()> {
    let mut output = io::stdout().lock();
    if json {
        return artifacts
            .iter()
            .try_for_each(|artifact| output::json_line(&mut output, artifact));
    }
    let mut rows = vec![vec![Cell::plain("BYTES"), Cell::plain("PATH")]];
    rows.extend(artifacts.iter().map(|artifact| {
        vec![
            Cell::plain(artifact.bytes.to_string()),
            Cell::plain(&*artifact.path),
        ]
    }));
    output::table(&mut output, &rows)
}
