//! `mvm-ci image`: manages the cache of images, snapshots and checkpoints.

use std::{
    io::Write,
    process::ExitCode,
    time::{SystemTime, UNIX_EPOCH},
};

use mvm_inputs::{CORES, INPUTS, OPENED, private_cache};
use mvm_lab_core::{
    container::images::{self, Freshness, Image, Source},
    environment::{ReadyImage, build_images},
    interrupts::Interrupts,
    storage,
};
use mvm_machine_core::cache::{Cache, Entry, Freed};
use mvm_text::counted;
use mvm_topology::{Container, ImageKind};
use mvm_verdict::Verdict;
use serde_json::json;

use super::workload;
use crate::{
    cli::{ImageBuildArgs, ImageCommand, ImageListArgs, ImagePruneArgs, PullArgs},
    command_error::{CommandResult, exit_code},
};

/// An image to remove is not in the cache.
#[derive(Debug, thiserror::Error)]
#[error("could not find the image {0} in the cache; `mvm-ci image list` shows what it has")]
struct UnknownImage(Source);

exit_code!(USAGE for UnknownImage);

pub(super) async fn image(command: ImageCommand) -> CommandResult<ExitCode> {
    match command {
        ImageCommand::Build(arguments) => build(&arguments).await,
        ImageCommand::Pull(arguments) => pull(arguments).await,
        ImageCommand::List(arguments) => list(&Cache::for_user()?, &arguments),
        ImageCommand::Prune(arguments) => prune(&Cache::for_user()?, &arguments),
    }
}

async fn build(arguments: &ImageBuildArgs) -> CommandResult<ExitCode> {
    let topology = workload::read(&arguments.topology, &arguments.compose.selection())?.topology;
    let mut interrupts = Interrupts::listen()?;
    let images = tokio::select! {
        images = build_images(&topology) => images?,
        _ = interrupts.next() => return Ok(ExitCode::from(Verdict::Interrupted.exit_code())),
    };
    let mut output = std::io::stdout().lock();
    for image in &images {
        writeln!(output, "{}", ready(image))?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Describes a built or cached image, with the key that `mvm-ci image list` shows.
fn ready(image: &ReadyImage) -> String {
    let state = if image.was_there { "cached" } else { "built" };
    let kind = match (image.contents.container.as_ref(), image.contents.kind) {
        (Some(container), _) => container.image.clone(),
        (None, ImageKind::Minimal) => "minimal".to_owned(),
        (None, ImageKind::Debian) => format!("Debian {}", image.contents.suite),
    };
    let machines = image.machines.join(", ");
    format!("{state:<9}  {}  {kind}, for {machines}", image.key.short())
}

fn list(cache: &Cache, arguments: &ImageListArgs) -> CommandResult<ExitCode> {
    let mut output = std::io::stdout().lock();
    let entries = storage::entries(cache);
    let containers = images::list(cache)?;
    for entry in &entries {
        let containers = Vec::from_iter(images::of_entry(entry, &containers));
        if arguments.json {
            writeln!(output, "{}", in_json(entry, &containers))?;
        } else {
            let names =
                String::from_iter(containers.iter().map(|image| format!("  {}", image.source)));
            let in_use = if entry.in_use { "  in use" } else { "" };
            writeln!(
                output,
                "{:<14} {}  {:>9.1} MiB  used {} ago{in_use}{names}",
                entry.shelf.name,
                entry.key.short(),
                mebibytes(entry.bytes),
                age(entry.used)
            )?;
        }
    }
    if !arguments.json {
        let private = private_cache(cache)?;
        let kept: u64 = private
            .entries(&[INPUTS, OPENED, CORES])
            .iter()
            .map(|it| it.bytes)
            .sum();
        if kept > 0 {
            let (size, root) = (mebibytes(kept), private.root().display());
            writeln!(
                output,
                "{size:.1} MiB of runs' kept inputs and cores in {root}"
            )?;
        }
        let (bounded, others): (Vec<&Entry>, Vec<&Entry>) =
            entries.iter().partition(|entry| storage::is_bounded(entry));
        let bytes = |entries: Vec<&Entry>| mebibytes(entries.iter().map(|entry| entry.bytes).sum());
        writeln!(
            output,
            "{}, {:.1} MiB of at most {:.0} MiB, and {:.1} MiB that cannot be rebuilt without a network, in {}",
            counted(entries.len(), "entry", "entries"),
            bytes(bounded),
            mebibytes(storage::bytes_max()),
            bytes(others),
            cache.root().display()
        )?;
    }
    Ok(ExitCode::SUCCESS)
}

fn prune(cache: &Cache, arguments: &ImagePruneArgs) -> CommandResult<ExitCode> {
    if let Some(named) = &arguments.containers {
        return prune_containers(cache, named);
    }
    let bytes_max = arguments
        .keep
        .map_or_else(storage::bytes_max, |gib| u64::from(gib) << 30);
    let mut freed = storage::shrink(cache, bytes_max);
    if arguments.keep == Some(0) {
        for place in [cache, &private_cache(cache)?] {
            let inputs = place.shrink(&[INPUTS, OPENED, CORES], 0);
            freed.entries += inputs.entries;
            freed.bytes += inputs.bytes;
        }
    }
    print_freed(freed)
}

async fn pull(arguments: PullArgs) -> CommandResult<ExitCode> {
    for source in arguments.images {
        let (cache, container) = (
            Cache::for_user()?,
            Container::new(from_here(&source)?.to_string()),
        );
        let pulled = tokio::task::spawn_blocking(move || {
            images::obtain(&cache, &(&container).into(), Freshness::Newest, None)
        });
        let (image, _root) = pulled.await??;
        writeln!(std::io::stdout(), "{}  {source}", image.digest)?;
    }
    Ok(ExitCode::SUCCESS)
}

fn prune_containers(cache: &Cache, named: &[Source]) -> CommandResult<ExitCode> {
    let (named, known) = (
        named.iter().map(from_here).collect::<Result<Vec<_>, _>>()?,
        images::list(cache)?,
    );
    if let Some(unknown) = named
        .iter()
        .find(|source| known.iter().all(|image| image.source != **source))
    {
        return Err(UnknownImage(unknown.clone()).into());
    }
    print_freed(images::remove(cache, &named)?)
}

/// Makes the path of an image on the command line absolute.
pub(super) fn from_here(source: &Source) -> std::io::Result<Source> {
    Ok(source.relative_to(&std::env::current_dir()?))
}

fn print_freed(freed: Freed) -> CommandResult<ExitCode> {
    writeln!(
        std::io::stdout(),
        "removed {}, {:.1} MiB",
        counted(freed.entries, "entry", "entries"),
        mebibytes(freed.bytes)
    )?;
    Ok(ExitCode::SUCCESS)
}

fn in_json(entry: &Entry, containers: &[&Image]) -> serde_json::Value {
    let used = entry.used.duration_since(UNIX_EPOCH).unwrap_or_default();
    let mut value = json!({
        "shelf": entry.shelf.name,
        "key": entry.key.as_str(),
        "bytes": entry.bytes,
        "used_unix_s": used.as_secs(),
        "in_use": entry.in_use,
    });
    if !containers.is_empty() {
        value["images"] = containers
            .iter()
            .map(|image| json!({ "name": image.source.to_string(), "digest": image.digest }))
            .collect();
    }
    value
}

fn mebibytes(bytes: u64) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}

/// Formats the time since `used` in a single coarse unit.
fn age(used: SystemTime) -> String {
    let seconds = SystemTime::now()
        .duration_since(used)
        .unwrap_or_default()
        .as_secs();
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7200 => format!("{} min", seconds / 60),
        7200..172_800 => format!("{} h", seconds / 3600),
        _ => format!("{} days", seconds / 86_400),
    }
}
