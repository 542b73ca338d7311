//! Finds out whether a QEMU build runs deterministically under the stepper, by running one guest twice. The result is cached.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};

use async_recursion::async_recursion as boxed;
use serde::{Deserialize, Serialize};

use super::{Conductor, Hurry, library_key};
use crate::{
    cache::{Cache, ContentKey},
    console::Console,
    files,
    image::Image,
    kernel::Kernel,
    machine::{Accelerator, Booting, MachineSpec, Memory},
    process::Keeper,
};

/// A failure may be that of one bad moment, and is looked at again after this.
const FAILURE_KEPT: Duration = Duration::from_secs(24 * 3600);
/// In virtual time.
const ALLOWED: Duration = Duration::from_secs(60);
const MEMORY_MIB: u32 = 256;
/// Of a millisecond each. Without the stepper, QEMU skips a different amount of idle time in each run.
const SLEEPS: u32 = 1000;

/// What the probe has shown.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Probed {
    /// Both runs had the same steps and the same memory.
    Deterministic,
    /// Why this QEMU cannot be used.
    Unfit(String),
}

/// Returns the cached result for a QEMU, or probes it, which takes about ten seconds. It must be called on host time.
#[boxed]
pub async fn probe(cache: &Cache, qemu: &Path, kernel: &Kernel) -> Probed {
    let place = place(cache, qemu);
    if let Some(known) = place.as_deref().and_then(recall) {
        return known;
    }
    let _status =
        crate::status::Status::new("checking that QEMU runs deterministically (first run only)");
    let probed = match run_twice(cache, qemu, kernel, SLEEPS).await {
        Ok(probed) => probed,
        Err(trouble) => return Probed::Unfit(trouble.to_string()),
    };
    if let (Some(place), Ok(text)) = (place, serde_json::to_vec(&probed))
        && let Err(error) = files::replace(&place, &text)
    {
        tracing::warn!(%error, "could not cache the determinism probe");
    }
    probed
}

fn place(cache: &Cache, qemu: &Path) -> Option<PathBuf> {
    let key = ContentKey::of("determinism probe 1").key(&library_key());
    let key = key.key(&cache.file_key(qemu).ok()?).finish();
    Some(
        cache
            .root()
            .join(format!("determinism-{}.json", key.short())),
    )
}

fn recall(place: &Path) -> Option<Probed> {
    let probed = serde_json::from_slice(&std::fs::read(place).ok()?).ok()?;
    (probed == Probed::Deterministic || files::is_younger(place, FAILURE_KEPT)).then_some(probed)
}

/// An error may be the host's or the kernel's, so it is not cached.
async fn run_twice(
    cache: &Cache,
    qemu: &Path,
    kernel: &Kernel,
    sleeps: u32,
) -> Result<Probed, Box<dyn std::error::Error + Send + Sync>> {
    let image = Arc::new(Image::minimal(kernel).build(cache)?);
    let folder = tempfile::Builder::new()
        .prefix("probe-")
        .tempdir_in(cache.root())?;
    let folder = Keeper::get()?.guard_path(&folder.keep())?;
    let run = |number: u8| {
        let file = |kind| folder.path().join(format!("{number}.{kind}"));
        let spec = MachineSpec {
            name: "probe".to_owned(),
            memory_mib: MEMORY_MIB,
            cpus: 1,
            memory: Memory::Own(file("ram")),
            image: Arc::clone(&image),
            nics: Vec::new(),
            gateway: None,
            data_disk: None,
            empty_disks: Vec::new(),
            accelerator: Accelerator::Tcg,
            kernel_parameters: Vec::new(),
            qemu_options: Vec::new(),
            console: Console::new(file("console"), Instant::now()),
            qemu: qemu.to_owned(),
            qemu_log: file("log"),
        };
        let memory = file("ram");
        super::run(0, Hurry::default(), async move |conductor: &Conductor| {
            run_guest(spec, sleeps).await?;
            let mut hasher = blake3::Hasher::new();
            let hashed =
                std::fs::File::open(memory).and_then(|file| hasher.update_reader(file).map(drop));
            hashed.map_err(|error| format!("could not read the guest's memory: {error}"))?;
            Ok::<_, String>((conductor.hashes(), hasher.finalize()))
        })
    };
    // Side by side, so that each has the other as load.
    let (first, second) = tokio::try_join!(run(1), run(2))?;
    Ok(match first? == second? {
        true => Probed::Deterministic,
        false => Probed::Unfit("two runs of the same guest differed".to_owned()),
    })
}

#[boxed]
async fn run_guest(spec: MachineSpec, sleeps: u32) -> Result<(), String> {
    let program = format!(
        "mkfifo /tmp/never; exec 3<>/tmp/never; head -c 200000 /dev/urandom | md5sum & \
         i=0; while [ $i -lt {sleeps} ]; do read -t 0.001 -u 3; i=$((i + 1)); done; wait"
    );
    let booting = Booting::launch(spec, Vec::new()).await;
    let running = booting
        .map_err(|error| error.to_string())?
        .ready(ALLOWED)
        .await;
    let running = running.map_err(|error| error.to_string())?;
    let output = running
        .agent()
        .shell(program)
        .timeout(ALLOWED)
        .output()
        .await;
    let output = output.map_err(|error| error.to_string())?;
    running.crash().await;
    match output.success() && output.duration >= Duration::from_millis(sleeps.into()) {
        true => Ok(()),
        false => Err(format!(
            "the probe's sleeps ended after {} ({})",
            mvm_text::duration::show(output.duration),
            output.status
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        host::{HostView, find_qemu},
        kernel::KernelSource,
    };

    #[tokio::test]
    #[ignore = "two machines for a minute"]
    async fn thirty_thousand_short_sleeps_leave_the_same_memory() {
        let cache = Cache::for_user().unwrap();
        let qemu = find_qemu(&HostView::of_this_host(cache.root().to_owned())).unwrap();
        let kernel = Kernel::obtain(&cache, &KernelSource::Distribution).unwrap();
        let probed = run_twice(&cache, &qemu.path, &kernel, 30_000).await;
        assert_eq!(probed.unwrap(), Probed::Deterministic);
    }
}
