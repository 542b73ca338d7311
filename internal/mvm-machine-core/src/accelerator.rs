//! Which accelerator a machine can use here, found out by booting a real guest.
//!
//! A `/dev/kvm` that opens proves nothing: there are hosts where a virtual machine can be made under
//! KVM and an ordinary kernel then crawls. So `auto` boots our own image under KVM with an agent that
//! prints one line and resets, and gives it a bound. The verdict is kept in the cache, per host, guest kernel and QEMU.

use std::{
    fmt,
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use async_recursion::async_recursion as boxed;
use mvm_agent::boot::{PROBE_ANSWER, PROBE_WORD};
use serde::{Deserialize, Serialize};

pub use crate::machine::Accelerator;
use crate::{
    cache::Cache,
    console::Console,
    files,
    image::Image,
    machine::{Booting, MachineSpec, Memory},
    process::Exit,
};

/// A working KVM boots the probe in well under a second; TCG needs 1.2 s; a crawling KVM needs minutes.
const PROBE_ALLOWED: Duration = Duration::from_secs(5);
/// A verdict against KVM may be that of one bad moment, and is looked at again after this.
const TCG_KEPT: Duration = Duration::from_secs(24 * 3600);
/// Ample for a large kernel and its initramfs: a panic for lack of memory would count against KVM.
const PROBE_MEMORY_MIB: u32 = 512;
/// The agent's answer, or the reason for a panic, is among this many last lines of the console.
const CONSOLE_LINES: usize = 200;
/// Part of the key of verdicts; it changes when older verdicts cannot be trusted.
const PROBE_VERSION: &str = "probe 2";

/// The accelerator to use and why.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Choice {
    /// The accelerator.
    pub accelerator: Accelerator,
    /// A sentence's end for people: "a probe guest booted in 0.4 s".
    pub reason: String,
}

impl fmt::Display for Choice {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}: {}", self.accelerator, self.reason)
    }
}

/// Finds the accelerator for this host, by a remembered or a new probe.
///
/// Never fails: whatever goes wrong with KVM is the reason for TCG. `scratch` is a folder for the
/// probe's console and log.
#[boxed]
pub async fn choose(
    cache: &Cache,
    qemu: &Path,
    qemu_version: &str,
    image: &Arc<Image>,
    scratch: &Path,
) -> Choice {
    if let Err(error) = std::fs::File::options()
        .read(true)
        .write(true)
        .open("/dev/kvm")
    {
        return Choice {
            accelerator: Accelerator::Tcg,
            reason: format!("/dev/kvm could not be opened ({error})"),
        };
    }
    let key = verdict_key(qemu_version, &image.kernel);
    let remembered = cache.root().join(format!("accelerator-{key}.json"));
    if let Some(choice) = recall(&remembered) {
        return choice;
    }
    let choice = probe(qemu, image, scratch).await;
    if let Err(error) = remember(&remembered, &choice) {
        tracing::warn!(path = %remembered.display(), %error, "could not cache the accelerator probe");
    }
    choice
}

async fn probe(qemu: &Path, image: &Arc<Image>, scratch: &Path) -> Choice {
    let started = Instant::now();
    let (accelerator, reason) = match boot(probe_spec(qemu, image, scratch), PROBE_ALLOWED).await {
        Ok(()) => {
            let seconds = started.elapsed().as_secs_f64();
            let reason = format!("a probe guest booted in {seconds:.1} s");
            (Accelerator::Kvm, reason)
        }
        Err(reason) => (Accelerator::Tcg, reason),
    };
    Choice {
        accelerator,
        reason,
    }
}

fn probe_spec(qemu: &Path, image: &Arc<Image>, scratch: &Path) -> MachineSpec {
    MachineSpec {
        name: "accelerator-probe".into(),
        memory_mib: PROBE_MEMORY_MIB,
        cpus: 1,
        memory: Memory::Anonymous,
        image: Arc::clone(image),
        nics: Vec::new(),
        gateway: None,
        data_disk: None,
        empty_disks: Vec::new(),
        accelerator: Accelerator::Kvm,
        kernel_parameters: vec![PROBE_WORD.into()],
        qemu_options: Vec::new(),
        console: Console::new(
            scratch.join("console-accelerator-probe.log"),
            Instant::now(),
        ),
        qemu: qemu.to_owned(),
        qemu_log: scratch.join("qemu-accelerator-probe.log"),
    }
}

/// Boots a probe guest; the error is why its accelerator is unfit.
async fn boot(spec: MachineSpec, allowed: Duration) -> Result<(), String> {
    let (accelerator, console) = (spec.accelerator, spec.console.clone());
    let machine = Booting::launch(spec, Vec::new()).await;
    let machine =
        machine.map_err(|error| format!("the probe under {accelerator} failed: {error}"))?;
    let Ok(exit) = tokio::time::timeout(allowed, machine.wait()).await else {
        let seconds = allowed.as_secs();
        return Err(format!(
            "a probe guest did not boot under {accelerator} within {seconds} s"
        ));
    };
    if exit != Exit::Code(0) {
        return Err(format!(
            "QEMU ended with {exit} while a probe guest booted under {accelerator}"
        ));
    }
    // QEMU also ends with 0 after a kernel panic or a triple fault.
    let lines = console.tail(CONSOLE_LINES);
    if lines.iter().any(|line| line.contains(PROBE_ANSWER)) {
        return Ok(());
    }
    let panic = lines
        .iter()
        .find_map(|line| Some(&line[line.find("Kernel panic")?..]));
    Err(format!(
        "a probe guest crashed under {accelerator}: {}",
        panic.unwrap_or("it reset before its agent answered")
    ))
}

/// Changes with anything that could change the verdict: the host's kernel and processor, QEMU, and the guest's kernel.
fn verdict_key(qemu_version: &str, guest_kernel: &Path) -> String {
    let read = |path| std::fs::read_to_string(path).unwrap_or_default();
    let processor = read("/proc/cpuinfo");
    let model = processor
        .lines()
        .find(|line| line.starts_with("model name"))
        .unwrap_or_default();
    let facts = [
        read("/etc/machine-id"),
        read("/proc/sys/kernel/osrelease"),
        model.into(),
        qemu_version.into(),
        guest_kernel.display().to_string(),
        PROBE_VERSION.into(),
    ];
    blake3::hash(facts.join("\0").as_bytes()).to_hex()[..16].to_owned()
}

fn recall(path: &Path) -> Option<Choice> {
    let choice: Choice = serde_json::from_slice(&std::fs::read(path).ok()?).ok()?;
    let holds = choice.accelerator == Accelerator::Kvm || files::is_younger(path, TCG_KEPT);
    holds.then_some(choice)
}

fn remember(path: &Path, choice: &Choice) -> std::io::Result<()> {
    let file = tempfile::NamedTempFile::new_in(path.parent().unwrap_or(Path::new(".")))?;
    serde_json::to_writer(&file, choice)?;
    file.persist(path).map_err(|error| error.error)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::{fs::File, time::SystemTime};

    use super::*;
    use crate::{
        host::{self, HostView},
        kernel::{Kernel, KernelSource},
    };

    /// Under the emulator, which every host has.
    #[tokio::test]
    async fn a_probe_succeeds_only_if_the_agent_answers() {
        // Only a hang takes this long.
        const ALLOWED: Duration = Duration::from_secs(120);
        let cache = Cache::for_user().unwrap();
        let kernel = Kernel::obtain(&cache, &KernelSource::Distribution).unwrap();
        let image = Arc::new(Image::minimal(&kernel).build(&cache).unwrap());
        let qemu = host::find_qemu(&HostView::of_this_host(cache.root().to_owned())).unwrap();
        let scratch = tempfile::tempdir().unwrap();
        let spec = || MachineSpec {
            accelerator: Accelerator::Tcg,
            ..probe_spec(&qemu.path, &image, scratch.path())
        };
        assert_eq!(boot(spec(), ALLOWED).await, Ok(()));

        let mut panicking = spec();
        let no_agent = "rdinit=/no/such/init".to_owned();
        panicking.kernel_parameters.push(no_agent);
        let reason = boot(panicking, ALLOWED).await.unwrap_err();
        let expected = "a probe guest crashed under TCG: Kernel panic";
        assert!(reason.starts_with(expected), "{reason}");
    }

    #[test]
    fn a_verdict_holds_for_one_guest_kernel() {
        let key = |kernel| verdict_key("10.0", Path::new(kernel));
        assert_eq!(key("/a/vmlinux"), key("/a/vmlinux"));
        assert_ne!(key("/a/vmlinux"), key("/b/vmlinux"));
    }

    #[test]
    fn a_verdict_against_kvm_is_looked_at_again() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("accelerator.json");
        assert_eq!(recall(&path), None);
        for (accelerator, age, holds) in [
            (Accelerator::Tcg, Duration::from_secs(60), true),
            (Accelerator::Tcg, 2 * TCG_KEPT, false),
            (Accelerator::Kvm, 2 * TCG_KEPT, true),
        ] {
            let choice = Choice {
                accelerator,
                reason: "a test".into(),
            };
            remember(&path, &choice).unwrap();
            let file = File::options().write(true).open(&path).unwrap();
            file.set_modified(SystemTime::now() - age).unwrap();
            assert_eq!(
                recall(&path),
                holds.then_some(choice),
                "{accelerator}, {age:?}"
            );
        }
    }
}
