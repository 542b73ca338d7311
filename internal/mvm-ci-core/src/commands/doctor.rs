//! `mvm-ci doctor`: what this host has and lacks, what still works, and how to get the rest.

use std::{io::Write, process::ExitCode, sync::Arc};

use mvm_exec::{Isolation, Kind};
use mvm_lab_core::verdict::Verdict;
use mvm_machine::{
    accelerator,
    cache::{Cache, CacheError},
    host::{self, Finding, HostView, Installer, State, Survey, survey},
    image::Image,
    kernel::Kernel,
    snapshot::{self, Known},
    stepping::{self, probe::Probed},
};
use serde::Serialize;

use super::output;
use crate::{cli::DoctorArgs, command_error::CommandResult};

/// What `mvm-ci doctor --json` writes.
#[derive(Serialize)]
struct Report<'a> {
    #[serde(flatten)]
    survey: &'a Survey,
    /// The command that installs all packages that are missing; null if no package would help.
    install: Option<String>,
    /// Whether this QEMU can run `--deterministic`; null until QEMU and a kernel are here.
    deterministic: Option<&'a Probed>,
}

pub(super) async fn doctor(arguments: DoctorArgs) -> CommandResult<ExitCode> {
    let (cache, view) = this_host()?;
    let mut found = survey(&view);
    // Each goes above what was added before.
    found.push(isolation().await?);
    if let Some(cache) = &cache {
        let choice = probe(cache, &view).await;
        if let Some(finding) = freezing(cache, &view, choice.as_ref())? {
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
        let report = Report {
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
    output::unless_closed(written)?;
    let fit = found.blocking().next().is_none();
    Ok(ExitCode::from(if fit {
        0
    } else {
        Verdict::Unfit.exit_code()
    }))
}

/// Finds what a survey of this host looks at. There is no cache where its folder cannot be made; the survey then says why.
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

/// Asks as a node does when it starts: with this program as supervisor.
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

/// Tells what the last machine that was frozen has shown; none is frozen to find out.
fn freezing(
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

/// Probes the accelerator if QEMU and a kernel are here already: a doctor looks and does not download. Folders that cannot be
/// written have rows of their own.
async fn probe(cache: &Cache, view: &HostView) -> Option<accelerator::Choice> {
    let qemu = host::find_qemu(view).ok()?;
    let kernel = Kernel::cached(cache)?;
    let image = Arc::new(Image::minimal(&kernel).build(cache).ok()?);
    let scratch = mvm_lab_core::scratch::folder().ok()?;
    let version = qemu.version.to_string();
    Some(accelerator::choose(cache, &qemu.path, &version, &image, scratch.path()).await)
}

async fn probe_determinism(cache: &Cache, view: &HostView) -> Option<Probed> {
    let (qemu, kernel) = (host::find_qemu(view).ok()?, Kernel::cached(cache)?);
    Some(stepping::probe::probe(cache, &qemu.path, &kernel).await)
}
