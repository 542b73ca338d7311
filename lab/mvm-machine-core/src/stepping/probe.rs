//! Finds out whether a QEMU build runs deterministically under the stepper, and whether its forks
//! do, by running one guest twice. The results are cached.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};

use async_recursion::async_recursion as boxed;
use serde::{Deserialize, Serialize};

use super::{Caching, Conductor, Hurry, SavedStates, library_key};
use crate::{
    cache::{Cache, ContentKey},
    console::Console,
    data_disk::DataDisk,
    files,
    image::{Image, ImageError},
    machine::{Accelerator, Booting, MachineSpec, Memory, Nic, unconnected},
    process::{Keeper, PathGuard},
};

/// A failure may be that of one bad moment, and is looked at again after this.
const FAILURE_KEPT: Duration = Duration::from_secs(24 * 3600);
/// In virtual time.
const ALLOWED: Duration = Duration::from_secs(60);
const MEMORY_MIB: u32 = 256;
/// Of a millisecond each. Without the stepper, QEMU skips a different amount of idle time in each run.
const SLEEPS: u32 = 1000;

/// The first probe has covered idle time, so that of forks needs fewer.
const SLEEPS_IN_FORK: u32 = 50;

/// Returns a minimal image. It is not called if the result is cached.
type ProbeImage<'a> = &'a (dyn Fn() -> Result<Image, ImageError> + Sync);

type Trouble = Box<dyn std::error::Error + Send + Sync>;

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
pub async fn probe(
    cache: &Cache,
    qemu: &Path,
    image: &(dyn Fn() -> Result<Image, ImageError> + Sync),
) -> Probed {
    let probing = run_twice(cache, qemu, image, SLEEPS);
    cached(cache, qemu, "QEMU runs deterministically", probing).await
}

/// Like [`probe`], for saved states: a run from one must equal the run that saved it.
#[boxed]
pub async fn probe_forks(
    cache: &Cache,
    qemu: &Path,
    image: &(dyn Fn() -> Result<Image, ImageError> + Sync),
) -> Probed {
    cached(
        cache,
        qemu,
        "QEMU can be forked",
        run_forked(cache, qemu, image),
    )
    .await
}

/// An error may be the host's or the kernel's, so it is not cached.
async fn cached(
    cache: &Cache,
    qemu: &Path,
    claim: &str,
    probing: impl Future<Output = Result<Probed, Trouble>>,
) -> Probed {
    /// Runs that start together wait for the first one's result.
    static TURN: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
    let _turn = TURN.lock().await;
    let place = place(cache, qemu, claim);
    // Recorded images have a cache within the user's, whose result they may read but not write.
    let of_user = || {
        let root = Cache::root_for_user().ok()?.canonicalize().ok()?;
        recall(&root.join(place.as_ref()?.strip_prefix(&root).ok()?.file_name()?))
    };
    if let Some(known) = place.as_deref().and_then(recall).or_else(of_user) {
        return known;
    }
    let _status = crate::status::Status::new(format!("checking that {claim} (first run only)"));
    let probed = match probing.await {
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

fn place(cache: &Cache, qemu: &Path, claim: &str) -> Option<PathBuf> {
    let key = ContentKey::of("determinism probe 2")
        .text(claim)
        .key(&library_key());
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

async fn run_twice(
    cache: &Cache,
    qemu: &Path,
    image: ProbeImage<'_>,
    sleeps: u32,
) -> Result<Probed, Trouble> {
    let run = async || {
        let (mut spec, directory) = guest(cache, qemu, image)?;
        let memory = directory.path().join("ram");
        spec.memory = Memory::Own(memory.clone());
        let work = async move |conductor: &Conductor| {
            run_guest(conductor, spec, sleeps).await?;
            let mut hasher = blake3::Hasher::new();
            let hashed =
                std::fs::File::open(memory).and_then(|file| hasher.update_reader(file).map(drop));
            hashed.map_err(|error| format!("could not read the guest's memory: {error}"))?;
            Ok::<_, String>((conductor.hashes(), hasher.finalize()))
        };
        Ok::<_, Trouble>(super::run(0, Hurry::default(), work).await??)
    };
    // Side by side, so that each has the other as load.
    let (first, second) = tokio::try_join!(run(), run())?;
    Ok(match first == second {
        true => Probed::Deterministic,
        false => Probed::Unfit("two runs of the same guest differed".to_owned()),
    })
}

async fn run_forked(cache: &Cache, qemu: &Path, image: ProbeImage<'_>) -> Result<Probed, Trouble> {
    let (spec, _directory) = guest(cache, qemu, image)?;
    let caching = Caching {
        states: SavedStates::new(),
        root: String::new(),
        bytes_max: u64::MAX,
        interval: Some(Duration::MAX),
    };
    let run = || {
        let (spec, caching) = (spec.clone(), caching.clone());
        super::run(0, Hurry::default(), async move |conductor: &Conductor| {
            conductor.follow(Vec::new(), None, Some(caching));
            tokio::select! {
                biased;
                why = conductor.mismatch() => Err(why),
                ran = run_guest(conductor, spec, SLEEPS_IN_FORK) => ran.map(|()| conductor.hashes()),
            }
        })
    };
    let original = run().await??;
    if caching.states.usage().states == 0 {
        return Ok(Probed::Unfit("it could not be forked".to_owned()));
    }
    Ok(match run().await? {
        Ok(copy) if copy == original => Probed::Deterministic,
        Ok(_) => Probed::Unfit("a fork differed from its original".to_owned()),
        Err(why) => Probed::Unfit(why),
    })
}

/// Returns the probe's machine, and the directory of its files.
fn guest(
    cache: &Cache,
    qemu: &Path,
    image: ProbeImage<'_>,
) -> Result<(MachineSpec, PathGuard), Trouble> {
    let directory = tempfile::Builder::new()
        .prefix("probe-")
        .tempdir_in(cache.root())?;
    let directory = Keeper::get()?.guard_path(&directory.keep())?;
    let spec = MachineSpec {
        name: "probe".to_owned(),
        memory_mib: MEMORY_MIB,
        cpus: 1,
        memory: Memory::Anonymous,
        image: Arc::new(image()?),
        nics: vec![Nic::default()],
        gateway: None,
        data_disk: None,
        empty_disks: Vec::new(),
        accelerator: Accelerator::Tcg,
        kernel_parameters: Vec::new(),
        qemu_options: Vec::new(),
        console: Console::new(directory.path().join("console"), Instant::now()),
        qemu: qemu.to_owned(),
        qemu_log: directory.path().join("log"),
    };
    Ok((spec, directory))
}

/// The guest sleeps, sends frames, and writes and reads a disk.
#[boxed]
async fn run_guest(
    conductor: &Conductor,
    mut spec: MachineSpec,
    sleeps: u32,
) -> Result<(), String> {
    let program = format!(
        "mkfifo /tmp/never; exec 3<>/tmp/never; for disk in /dev/vd?; do :; done; \
         (set -e; ip address add 10.0.0.1/24 dev eth0; ip link set eth0 up; \
          ping -c 1 10.0.0.2 >/dev/null 2>&1 & test -b $disk; \
          head -c 400000 /dev/urandom | dd of=$disk bs=64k conv=fsync; md5sum $disk) & \
         i=0; while [ $i -lt {sleeps} ]; do read -t 0.001 -u 3; i=$((i + 1)); done; wait $!"
    );
    let disk = DataDisk::empty(&spec.qemu_log.with_file_name("disk"), 1 << 20);
    spec.empty_disks
        .push(disk.map_err(|error| error.to_string())?);
    let (_switch, nics) = unconnected(1).map_err(|error| error.to_string())?;
    let booting = Booting::launch(spec, nics).await;
    let running = booting
        .map_err(|error| error.to_string())?
        .ready(ALLOWED)
        .await;
    let running = running.map_err(|error| error.to_string())?;
    conductor.branch_point("booted").await;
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
            "the probe's program ended after {} ({}): {}",
            mvm_text::duration::show(output.duration),
            output.status,
            String::from_utf8_lossy(&output.stderr).trim()
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        host::{HostView, find_qemu},
        kernel::{Kernel, KernelSource},
    };

    #[tokio::test]
    #[ignore = "two machines for a minute"]
    async fn thirty_thousand_short_sleeps_leave_the_same_memory() {
        let cache = Cache::for_user().unwrap();
        let qemu = find_qemu(&HostView::of_this_host(cache.root().to_owned())).unwrap();
        let kernel = Kernel::obtain(&cache, &KernelSource::Distribution).unwrap();
        let image = || Image::minimal(&kernel).build(&cache);
        let probed = run_twice(&cache, &qemu.path, &image, 30_000).await;
        assert_eq!(probed.unwrap(), Probed::Deterministic);
    }
}
