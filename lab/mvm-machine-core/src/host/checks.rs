//! One function per requirement: looks through a [`HostView`] and answers with a [`Finding`]. Each stands alone;
//! their order and what follows from them together live in `survey`.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use rustix::fs::Access;

use super::distribution::Distribution;
use super::finding::{Finding, Necessity, Remedy, Requirement, State};
use super::memory::memory_available_bytes;
use super::probe;
use super::version::Version;
use super::view::HostView;
use crate::arch::GUEST;
use crate::debian::{BUILD_TOOLS, Rights, Tool, keyring};

/// What mmdebstrap downloads packages with. Debian has it in any case, other distributions may lack it.
const APT: Tool = Tool {
    program: "apt-get",
    package: "apt",
};

/// The first QEMU with `-netdev stream`, by which machines are plugged into the switch.
const QEMU_OLDEST: Version = Version::new(7, 2);
/// The oldest Python that scenario scripts may count on.
const PYTHON_OLDEST: Version = Version::new(3, 9);
/// Three machines of the cluster scenario, measured at 150 MB each when cold, the node inside them, and the runner.
const MEMORY_BYTES_WANTED: u64 = 1 << 30;
/// A kernel package, what it unpacks to, one image, and the memory and private disks of three machines.
const CACHE_BYTES_WANTED: u64 = 1 << 30;
/// Sockets, and the Python side of scripts.
const TEMPORARY_BYTES_WANTED: u64 = 16 << 20;

/// A QEMU that can run machines.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Qemu {
    /// The program.
    pub path: PathBuf,
    /// Its version.
    pub version: Version,
}

/// Finds a QEMU that is new enough; otherwise the finding tells what is wrong. Blocks some 20 ms.
pub fn find_qemu(view: &HostView) -> Result<Qemu, Box<Finding>> {
    match program(view, GUEST.qemu, QEMU_OLDEST) {
        Ok((path, version)) => Ok(Qemu { path, version }),
        Err(_) => Err(Box::new(qemu(view, &Distribution::detect(&view.root)))),
    }
}

pub(super) fn qemu(view: &HostView, distribution: &Distribution) -> Finding {
    let (state, found) = program_state(view, GUEST.qemu, QEMU_OLDEST);
    let remedy = match state {
        State::Ok => None,
        State::Missing => Some(package(
            GUEST.qemu_package,
            &format!("QEMU {QEMU_OLDEST} or newer ({})", GUEST.qemu),
            distribution,
        )),
        State::TooOld => Some(Remedy::advice(format!(
            "put QEMU {QEMU_OLDEST} or newer, which has `-netdev stream`, first in PATH; Debian 12 and Ubuntu 24.04 package one"
        ))),
        State::Unfit => Some(Remedy::advice(format!(
            "put a working {} first in PATH, or reinstall its package",
            GUEST.qemu
        ))),
    };
    let without =
        "no machine boots; `mvm-ci serve` still works and its loopback tests pass".to_owned();
    Finding {
        requirement: Requirement::Qemu,
        necessity: Necessity::Required,
        state,
        found,
        without,
        remedy,
    }
}

pub(super) fn mke2fs(view: &HostView, distribution: &Distribution) -> Finding {
    let (state, found) = presence(view, "mke2fs");
    Finding {
        requirement: Requirement::Mke2fs,
        necessity: Necessity::Required,
        state,
        found,
        without: "machines with a private disk do not boot".to_owned(),
        remedy: (state != State::Ok)
            .then(|| package("e2fsprogs", "mke2fs from e2fsprogs", distribution)),
    }
}

pub(super) fn busybox(view: &HostView, distribution: &Distribution) -> Finding {
    // The package's own file goes into guests, fetched into the cache; an installed one is only second best.
    let (state, found) = if let Ok(Some(kit)) = &view.guests {
        (State::Ok, of_kit(kit))
    } else if can_download(view, distribution) {
        (
            State::Ok,
            "the busybox package, downloaded when needed".to_owned(),
        )
    } else {
        presence(view, "busybox")
    };
    Finding {
        requirement: Requirement::Busybox,
        necessity: Necessity::Advised,
        state,
        found,
        without: "machines boot and run the programs they are given, but have no shell".to_owned(),
        remedy: (state != State::Ok).then(|| package("busybox", "BusyBox", distribution)),
    }
}

pub(super) fn kernel(view: &HostView, distribution: &Distribution) -> Finding {
    let (state, found) = match (&view.given_kernel, &view.guests) {
        (Some(path), _) => given_kernel(path),
        (None, Err(no_kit)) => (State::Unfit, no_kit.to_string()),
        (None, Ok(_)) => match kernel_source(view, distribution) {
            Some(source) => (State::Ok, source),
            None => (
                State::Missing,
                format!(
                    "no guest kit, nothing in the cache, no apt tools of a known distribution, nothing readable in {}",
                    view.root.join("boot").display()
                ),
            ),
        },
    };
    Finding {
        requirement: Requirement::Kernel,
        necessity: Necessity::Required,
        state,
        found,
        without: "no machine boots".to_owned(),
        remedy: (state != State::Ok)
            .then(|| Remedy::advice(format!("unpack the guest kit: `mkdir -p ~/.local/share/mvm-ci && tar -xzf mvm-ci-guests-VERSION{}.tar.gz -C ~/.local/share/mvm-ci`; or name a readable Linux kernel with `--kernel PATH`", GUEST.suffix))),
    }
}

pub(super) fn apt(view: &HostView) -> Finding {
    let (state, found) = presence(view, "apt-get");
    Finding {
        requirement: Requirement::Apt,
        necessity: Necessity::Advised,
        state,
        found,
        without: "what is installed and cached works; nothing missing can be fetched".to_owned(),
        remedy: (state != State::Ok)
            .then(|| Remedy::advice("use Debian 12 or newer or Ubuntu 24.04 or newer, or install the other rows' programs by hand")),
    }
}

pub(super) fn memory(view: &HostView) -> Finding {
    let (state, found) = match memory_available_bytes(&view.root) {
        None => (
            State::Unfit,
            "the kernel does not report how much is available".to_owned(),
        ),
        Some(bytes) => (
            enough(bytes, MEMORY_BYTES_WANTED),
            available(bytes, MEMORY_BYTES_WANTED),
        ),
    };
    Finding {
        requirement: Requirement::Memory,
        necessity: Necessity::Advised,
        state,
        found,
        without: "one machine boots in about 150 MB; three machines may not fit".to_owned(),
        remedy: (state != State::Ok).then(|| {
            Remedy::advice("end other programs, or give this host or container more memory")
        }),
    }
}

pub(super) fn cache_folder(view: &HostView) -> Finding {
    let without = "kernels and images cannot be stored, so no machine boots".to_owned();
    folder(
        Requirement::CacheFolder,
        &view.cache,
        CACHE_BYTES_WANTED,
        without,
    )
}

pub(super) fn temporary_folder(view: &HostView) -> Finding {
    let without = "scripts do not run, and terminals cannot attach to machines".to_owned();
    folder(
        Requirement::TemporaryFolder,
        &view.temporary,
        TEMPORARY_BYTES_WANTED,
        without,
    )
}

pub(super) fn python(view: &HostView, distribution: &Distribution) -> Finding {
    let (state, found) = program_state(view, "python3", PYTHON_OLDEST);
    Finding {
        requirement: Requirement::Python,
        necessity: Necessity::Advised,
        state,
        found,
        without: "everything works but test scripts in Python".to_owned(),
        remedy: (state != State::Ok)
            .then(|| package("python3", "Python 3.9 or newer", distribution)),
    }
}

pub(super) fn debian_images(view: &HostView, distribution: &Distribution) -> Finding {
    let missing: Vec<&Tool> = std::iter::once(&APT)
        .chain(&BUILD_TOOLS)
        .filter(|tool| view.find_program(tool.program).is_none())
        .collect();
    let mut names: Vec<&str> = missing.iter().map(|tool| tool.package).collect();
    let mut problems = Vec::new();
    if !missing.is_empty() {
        let programs: Vec<&str> = missing.iter().map(|tool| tool.program).collect();
        problems.push(not_found(&programs.join(", ")));
    }
    if !keyring::is_installed(&view.root) {
        names.push(keyring::PACKAGE);
        problems.push(format!("no {}", keyring::FILE));
    }
    let [builder, _] = &BUILD_TOOLS;
    let (state, found) = match view.find_program(builder.program) {
        Some(builder) if problems.is_empty() => (State::Ok, build_way(&builder)),
        _ => (State::Missing, problems.join("; ")),
    };
    let remedy = if distribution.uses_apt() {
        packages(&names, &names.join(", "), distribution)
    } else {
        Remedy::advice(
            "run Debian machines on a host with apt: Debian 12 or newer, or Ubuntu 24.04 or newer",
        )
    };
    Finding {
        requirement: Requirement::DebianImages,
        necessity: Necessity::Advised,
        state,
        found,
        without: "machines with Debian and systemd do not boot unless their image is in the cache"
            .to_owned(),
        remedy: (state != State::Ok).then_some(remedy),
    }
}

/// How images are built here.
fn build_way(builder: &Path) -> String {
    let way = match Rights::on_this_host(builder) {
        Rights::Root => "built as root".to_owned(),
        Rights::Namespace => "built in a user namespace".to_owned(),
        Rights::Machine { reason } => format!(
            "built in a machine, which is slow if the machine is emulated: {reason}; \
             a faster build needs the package uidmap, entries in /etc/subuid and /etc/subgid, \
             and a host that lets mmdebstrap use user namespaces"
        ),
    };
    format!("{}, {way}", builder.display())
}

/// Whether `name` is there and says it is at least `oldest`.
fn program_state(view: &HostView, name: &str, oldest: Version) -> (State, String) {
    match program(view, name, oldest) {
        Ok((path, version)) => (State::Ok, format!("{version} at {}", path.display())),
        Err(answer) => answer,
    }
}

/// Finds a program that is new enough; the error is its state and the evidence.
fn program(
    view: &HostView,
    name: &str,
    oldest: Version,
) -> Result<(PathBuf, Version), (State, String)> {
    let path = view
        .find_program(name)
        .ok_or_else(|| (State::Missing, not_found(name)))?;
    let shown = path.display();
    let output = probe::version_output(view, &path)
        .map_err(|error| (State::Unfit, format!("{shown}, which {error}")))?;
    let version = Version::in_output(&output).ok_or_else(|| {
        let evidence = format!(
            "{shown}, which does not report its version{}",
            probe::quoted(&output)
        );
        (State::Unfit, evidence)
    })?;
    if version < oldest {
        return Err((
            State::TooOld,
            format!("{version} at {shown}; it must be {oldest} or newer"),
        ));
    }
    Ok((path, version))
}

fn presence(view: &HostView, name: &str) -> (State, String) {
    match view.find_program(name) {
        Some(path) => (State::Ok, path.display().to_string()),
        None => (State::Missing, not_found(name)),
    }
}

fn not_found(name: &str) -> String {
    format!("no {name} in PATH")
}

fn package(name: &str, what: &str, distribution: &Distribution) -> Remedy {
    packages(&[name], what, distribution)
}

/// Packages are called so where apt rules; elsewhere people know them by what they bring.
fn packages(names: &[&str], what: &str, distribution: &Distribution) -> Remedy {
    if distribution.uses_apt() {
        Remedy {
            packages: names.iter().map(|name| (*name).to_owned()).collect(),
            advice: format!(
                "apt-get install --no-install-recommends {}",
                names.join(" ")
            ),
        }
    } else {
        Remedy::advice(format!(
            "install {what} with the package manager of {}",
            distribution.name
        ))
    }
}

/// Whether packages can be fetched and unpacked by us, as any user.
fn can_download(view: &HostView, distribution: &Distribution) -> bool {
    distribution.uses_apt() && view.find_program("apt-get").is_some()
}

fn given_kernel(path: &Path) -> (State, String) {
    match File::open(path).and_then(|file| file.metadata()) {
        Ok(metadata) if metadata.is_file() => (State::Ok, format!("{}, as given", path.display())),
        Ok(_) => (
            State::Unfit,
            format!("{}, as given, is not a file", path.display()),
        ),
        Err(error) if error.kind() == io::ErrorKind::NotFound => (
            State::Missing,
            format!("{}, as given, does not exist", path.display()),
        ),
        Err(error) => (
            State::Unfit,
            format!("{}, as given, cannot be read: {error}", path.display()),
        ),
    }
}

fn of_kit(kit: &Path) -> String {
    format!("the guest kit's, in {}", kit.display())
}

/// The first source that the kernel module would use.
fn kernel_source(view: &HostView, distribution: &Distribution) -> Option<String> {
    if let Ok(Some(kit)) = &view.guests {
        return Some(of_kit(kit));
    }
    if let Some(cached) = &view.cached_kernel {
        return Some(format!("{}, in the cache", cached.display()));
    }
    if can_download(view, distribution) {
        return Some(format!(
            "the kernel package of {}, downloaded when needed",
            distribution.name
        ));
    }
    readable_host_kernel(&view.root).map(|path| format!("the host's own, {}", path.display()))
}

/// The running kernel's image, if we may read it and its modules are installed.
fn readable_host_kernel(root: &Path) -> Option<PathBuf> {
    let release = fs::read_to_string(root.join("proc/sys/kernel/osrelease")).ok()?;
    let path = root
        .join("boot")
        .join(format!("vmlinuz-{}", release.trim()));
    let usable =
        root.join("lib/modules").join(release.trim()).is_dir() && File::open(&path).is_ok();
    usable.then_some(path)
}

fn folder(requirement: Requirement, path: &Path, wanted: u64, without: String) -> Finding {
    let (state, found) = folder_state(path, wanted);
    let remedy = (state != State::Ok).then(|| {
        let variable = if requirement == Requirement::CacheFolder {
            "MVM_CI_CACHE"
        } else {
            "TMPDIR"
        };
        Remedy::advice(format!(
            "set {variable} to a directory that you can write to and that has {} MiB free",
            wanted >> 20
        ))
    });
    Finding {
        requirement,
        necessity: Necessity::Required,
        state,
        found,
        without,
        remedy,
    }
}

/// Looks at the nearest folder that exists: the rest is made when needed.
fn folder_state(path: &Path, wanted: u64) -> (State, String) {
    let shown = path.display();
    let Some(existing) = path.ancestors().find(|folder| folder.exists()) else {
        return (State::Missing, format!("{shown} is not on a file system"));
    };
    if !existing.is_dir() {
        return (
            State::Unfit,
            format!("{shown}: {} is not a directory", existing.display()),
        );
    }
    if let Err(error) = rustix::fs::access(existing, Access::WRITE_OK | Access::EXEC_OK) {
        return (
            State::Unfit,
            format!(
                "{shown}: cannot write in {}: {}",
                existing.display(),
                io::Error::from(error)
            ),
        );
    }
    match rustix::fs::statvfs(existing) {
        Err(error) => (
            State::Unfit,
            format!("{shown}: free space unknown: {}", io::Error::from(error)),
        ),
        Ok(space) => {
            let bytes = space.f_bavail.saturating_mul(space.f_frsize);
            (
                enough(bytes, wanted),
                format!("{} in {shown}", available(bytes, wanted)),
            )
        }
    }
}

fn enough(bytes: u64, wanted: u64) -> State {
    if bytes >= wanted {
        State::Ok
    } else {
        State::Unfit
    }
}

fn available(bytes: u64, wanted: u64) -> String {
    let mib = |bytes: u64| bytes >> 20;
    match enough(bytes, wanted) {
        State::Ok => format!("{} MiB free", mib(bytes)),
        State::Missing | State::TooOld | State::Unfit => {
            format!(
                "{} MiB free, at least {} MiB needed",
                mib(bytes),
                mib(wanted)
            )
        }
    }
}
