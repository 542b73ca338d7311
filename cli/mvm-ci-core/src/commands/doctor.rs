//! `mvm-ci doctor`: checks the host's prerequisites and explains how to install missing ones.

use std::{io::Write, process::ExitCode, sync::Arc, time::Duration};

use mvm_exec::{Isolation, Kind};
use mvm_machine_core::{
    accelerator,
    cache::{Cache, CacheError},
    host::{self, Finding, HostView, Installer, State, Survey, survey},
    image::Image,
    kernel::Kernel,
    snapshot::{self, Known},
    stepping::{self, probe::Probed},
};
use mvm_verdict::Verdict;
use serde::Serialize;

use super::output;
use crate::{cli::DoctorArgs, command_error::CommandResult};

/// The output of `mvm-ci doctor --json`.
#[derive(Serialize)]
struct DoctorReport<'a> {
    #[serde(flatten)]
    survey: &'a Survey,
    /// The command that installs all packages that are missing; null if no package would help.
    install: Option<String>,
    /// Whether this QEMU can run `--deterministic`; null until QEMU and a kernel are here.
    deterministic: Option<&'a Probed>,
}

pub(super) async fn doctor(arguments: DoctorArgs) -> CommandResult<ExitCode> {
    let (cache, view) = this_host()?;
    if std::env::var_os("QEMU_OPTS").is_some_and(|options| !options.is_empty()) {
        // Standard error may be closed.
        let _ = output::print_notice("these checks leave out QEMU_OPTS, which tests will use");
    }
    let mut found = survey(&view);
    // Each finding is shown above those pushed earlier.
    found.push(isolation().await?);
    if let Some(cache) = &cache {
        let choice = probe(cache, &view).await;
        if let Some(finding) = snapshot_support(cache, &view, choice.as_ref())? {
            found.push(finding);
        }
        if let Some(choice) = choice {
            found.push(Finding::accelerator(
                &choice.accelerator.to_string(),
                &choice.reason,
            ));
        }
    }
    let deterministic = match &cache {
        Some(cache) => probe_determinism(cache, &view).await,
        None => None,
    };
    let installer = Installer::of_this_user(&view);
    let mut output = std::io::stdout().lock();
    let written = if arguments.json {
        let report = DoctorReport {
            survey: &found,
            deterministic: deterministic.as_ref(),
            install: installer.command_for(&found),
        };
        output::json_line(&mut output, &report)
    } else {
        let table = found.table(|_, text| text.to_owned());
        let deterministic = match &deterministic {
            Some(Probed::Deterministic) => {
                "works: two runs of a probe guest were identical".to_owned()
            }
            Some(Probed::Unfit(why)) => format!("does not work with this QEMU: {why}"),
            None => "is checked once QEMU and a kernel are here".to_owned(),
        };
        write!(
            output,
            "{table}\n--deterministic {deterministic}\n{}",
            installer.conclusion(&found)
        )
    };
    output::ignore_broken_pipe(written)?;
    let fit = found.blocking().next().is_none();
    Ok(ExitCode::from(if fit {
        0
    } else {
        Verdict::Unfit.exit_code()
    }))
}

/// Collects the inputs of the host survey. The cache is `None` if its folder cannot be created,
/// which the survey reports.
pub(super) fn this_host() -> Result<(Option<Cache>, HostView), CacheError> {
    let root = Cache::root_for_user()?;
    let cache = Cache::at(&root).ok();
    let kernel = cache.as_ref().and_then(Kernel::cached);
    let view = HostView {
        cached_kernel: kernel.map(|kernel| kernel.elf().to_owned()),
        ..HostView::of_this_host(root)
    };
    Ok((cache, view))
}

/// Probes job isolation as a starting node does, with this program as the supervisor.
async fn isolation() -> CommandResult<Finding> {
    let probed = tokio::task::spawn_blocking(Isolation::probe).await?;
    Ok(match probed {
        Ok(isolation) => {
            let state = match isolation.kind() {
                Kind::PidNamespace { .. } => State::Ok,
                Kind::Subreaper { .. } => State::Unfit,
            };
            Finding::job_isolation(state, isolation.to_string())
        }
        Err(error) => Finding::job_isolation(State::Missing, error.to_string()),
    })
}

/// Reports snapshot support from the cached result of the last attempt, without taking a snapshot.
fn snapshot_support(
    cache: &Cache,
    view: &HostView,
    choice: Option<&accelerator::Choice>,
) -> CommandResult<Option<Finding>> {
    let Ok(qemu) = host::find_qemu(view) else {
        return Ok(None);
    };
    let known = match choice {
        Some(choice) => snapshot::known_under(cache, &qemu.path, choice.accelerator)?,
        None => snapshot::known(cache, &qemu.path)?,
    };
    Ok(known.map(|known| match known {
        Known::Works(_) => Finding::freezing(Ok(())),
        Known::Nothing { reason } => Finding::freezing(Err(&reason)),
    }))
}

/// Probes the accelerator if QEMU and a kernel are present, since `doctor` must not download them.
/// Errors are ignored because the survey reports unwritable folders separately.
async fn probe(cache: &Cache, view: &HostView) -> Option<accelerator::Choice> {
    let qemu = host::find_qemu(view).ok()?;
    let kernel = Kernel::cached(cache)?;
    let image = Arc::new(Image::minimal(&kernel).build(cache).ok()?);
    let scratch = mvm_lab_core::scratch::folder().ok()?;
    let version = qemu.version.to_string();
    let (qemu, scratch) = (&qemu.path, scratch.path());
    Some(accelerator::choose_within(Duration::ZERO, cache, qemu, &version, &image, scratch).await)
}

async fn probe_determinism(cache: &Cache, view: &HostView) -> Option<Probed> {
    let (qemu, kernel) = (host::find_qemu(view).ok()?, Kernel::cached(cache)?);
    let image = || Image::minimal(&kernel).build(cache);
    Some(stepping::probe::probe(cache, &qemu.path, &image).await)
}
