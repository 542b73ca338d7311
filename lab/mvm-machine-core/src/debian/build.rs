//! Builds a root: mmdebstrap unpacks and installs, with the rights that the host has for us ([`super::rights`]), and what
//! it writes goes straight into a compressed file system. No loop device, no root needed.

use std::{
    error::Error,
    fs::{self, File, Permissions},
    io::{self, PipeWriter, Read, Seek},
    net::Ipv4Addr,
    ops::RangeBounds,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::{Command, Output, Stdio},
    time::{Duration, Instant},
};

use rustix::fs::{MemfdFlags, memfd_create};

use super::{
    DebianError, diagnosis, progress,
    recipe::Recipe,
    rights::{self, Rights},
    sources, staging,
};
use crate::{
    apt::{FailedDownload, tells_of_full_disk},
    cache::Cache,
    elf::find_program,
    files::{self, FileError, Naming},
    kernel::Kernel,
    packer::{self, PACKER},
    process::{Exit, Keeper, PathGuard},
};

/// A program that builds images.
#[derive(Debug)]
pub struct Tool {
    /// Its name.
    pub program: &'static str,
    /// The distribution's package that brings it.
    pub package: &'static str,
}

const BUILDER: &str = "mmdebstrap";
/// All of them, the builder first.
pub const BUILD_TOOLS: [Tool; 2] = [
    Tool {
        program: BUILDER,
        package: "mmdebstrap",
    },
    Tool {
        program: PACKER,
        package: "squashfs-tools",
    },
];
/// What is done to a root at last.
const SCRIPT: &str = "customize.sh";
/// Copies with the usual modes, whatever those of the files are and our umask is.
const COPY_FOR_ALL: &str = "umask 022 && cp -r --no-preserve=mode -- \"$@\"";
/// What mmdebstrap prints when it begins to write the archive.
const WRITES_ARCHIVE: &str = "I: creating tarball";

/// A machine to build in, for hosts that let their plain users be root nowhere else.
pub(crate) struct BuildMachine {
    /// Where it reaches what listens on the host's loopback.
    pub(crate) host: Ipv4Addr,
    /// How long it may take to boot.
    pub(crate) boot_allowed: Duration,
    /// Starts it and runs a command in it. Blocks for as long as that takes.
    pub(crate) run: fn(&Cache, &Kernel, BuildCommand<'_>) -> Result<Ending, Trouble>,
}

type Trouble = Box<dyn Error + Send + Sync>;

/// What is to run in such a machine.
pub(crate) struct BuildCommand<'a> {
    /// The disk with the packages, and the script that installs them.
    pub(crate) stage: &'a Path,
    /// For what the machine itself takes.
    pub(crate) scratch: &'a Path,
    /// How long the machine may take to boot.
    pub(crate) boot_allowed: Duration,
    pub(crate) environment: Vec<(&'static str, String)>,
    /// Where the program's output goes.
    pub(crate) archive: PipeWriter,
    /// Where its complaints go.
    pub(crate) said: File,
}

/// Builds the root into the file `target`. What else is made lies in `folder` and is removed. Blocks for minutes.
pub(super) fn build(
    cache: &Cache,
    kernel: &Kernel,
    machine: &BuildMachine,
    recipe: &Recipe<'_>,
    folder: &Path,
    target: &Path,
) -> Result<(), DebianError> {
    let started = Instant::now();
    let builder = check_tools()?;
    let rights = Rights::on_this_host(&builder);
    // In a user namespace it needs a folder that others may enter, which the cache may not be.
    let elsewhere = (rights == Rights::Namespace).then(std::env::temp_dir);
    let build = Build {
        builder,
        recipe,
        scratch: folder.join("scratch"),
        folders: elsewhere
            .into_iter()
            .chain([cache.root().to_owned()])
            .collect(),
    };
    files::create_dir_all(&build.scratch)?;
    let built = match rights {
        Rights::Root => build.as_root(cache, kernel, machine, target),
        Rights::Namespace => build.in_namespace(target),
        Rights::Machine { reason } => build.in_machine(cache, kernel, machine, reason, target),
    };
    let removed = std::fs::remove_dir_all(&build.scratch).naming("remove", &build.scratch);
    built?;
    removed?;
    let took = started.elapsed().as_secs();
    tracing::info!("the Debian image is built; it took {took} s");
    Ok(())
}

/// The builder's path.
fn check_tools() -> Result<PathBuf, DebianError> {
    let tools = BUILD_TOOLS.iter().map(|tool| tool.program);
    let missing: Vec<_> = tools.filter(|name| find_program(name).is_err()).collect();
    match (missing.is_empty(), find_program(BUILDER)) {
        (true, Ok(builder)) => Ok(builder),
        _ => Err(DebianError::Tools { names: missing }),
    }
}

struct Build<'a> {
    builder: PathBuf,
    recipe: &'a Recipe<'a>,
    scratch: PathBuf,
    /// What may be full when no space is left.
    folders: Vec<PathBuf>,
}

/// How the program that writes the archive ended.
pub(crate) struct Ending {
    pub(crate) program: &'static str,
    pub(crate) success: bool,
    pub(crate) how: String,
}

impl Ending {
    fn of(program: &'static str, exit: Exit) -> Ending {
        Ending {
            program,
            success: exit == Exit::Code(0),
            how: exit.to_string(),
        }
    }
}

/// What a program says. It is kept in memory: a full disk would not take the complaint that it is full.
struct Said(File);

impl Said {
    fn new() -> Result<Said, FileError> {
        let file = memfd_create("mvm-ci-said", MemfdFlags::CLOEXEC);
        Ok(Said(kept(file.map_err(io::Error::from))?.into()))
    }

    /// Where the program writes it. All writers go on where the last one ended.
    fn writer(&self) -> Result<File, FileError> {
        kept(self.0.try_clone())
    }

    fn text(mut self) -> Result<String, FileError> {
        let mut bytes = Vec::new();
        kept(self.0.rewind())?;
        kept(self.0.read_to_end(&mut bytes))?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }
}

fn kept<T>(result: io::Result<T>) -> Result<T, FileError> {
    result.naming("record", Path::new("a program's output"))
}

/// A new folder where mmdebstrap builds in a user namespace. Every user may enter it.
fn open_folder() -> Result<PathGuard, DebianError> {
    let place = std::env::temp_dir();
    let made = tempfile::Builder::new()
        .prefix(&format!("mvm-ci-{}-debian-", std::process::id()))
        .tempdir_in(&place)
        .naming("create a directory in", &place)?;
    let opened = fs::set_permissions(made.path(), Permissions::from_mode(0o755));
    opened.naming("set the mode of", made.path())?;
    Ok(Keeper::get()?.guard_path(&made.keep())?)
}

/// Copies files and folders into `folder`, and lets every user read the copies.
fn copy_for_all<'a>(
    sources: impl Iterator<Item = &'a Path>,
    folder: &Path,
) -> Result<Output, FileError> {
    Command::new("sh")
        .args(["-c", COPY_FOR_ALL, "sh"])
        .args(sources)
        .arg(folder)
        .env("LC_ALL", "C")
        .output()
        .naming("copy files to", folder)
}

impl Build<'_> {
    /// Root in a container may not mount `/proc`, which the scripts of a few packages need. Most images do without it, so a machine
    /// is only the second attempt.
    fn as_root(
        &self,
        cache: &Cache,
        kernel: &Kernel,
        machine: &BuildMachine,
        target: &Path,
    ) -> Result<(), DebianError> {
        self.announce();
        let script = self.scratch.join(SCRIPT);
        files::write(&script, self.recipe.customize().as_bytes())?;
        match self.install("root", &script, target) {
            Err(DebianError::Failed { evidence, .. })
                if diagnosis::blames_package(&evidence) && !rights::may_mount() =>
            {
                tracing::info!("a package could not be installed without /proc:\n{evidence}");
                if target.exists() {
                    fs::remove_file(target).naming("remove", target)?;
                }
                let reason = "root may not mount /proc here, as in a container".to_owned();
                self.in_machine(cache, kernel, machine, reason, target)
            }
            built => built,
        }
    }

    /// The root of a user namespace is another user of the host, who may not enter our home and the cache there. So what it
    /// reads is copied.
    fn in_namespace(&self, target: &Path) -> Result<(), DebianError> {
        self.announce();
        let folder = open_folder()?;
        let script = self.scratch.join(SCRIPT);
        let customize = self.recipe.customize_in(folder.path());
        files::write(&script, customize.as_bytes())?;
        let needed = [Some(script.as_path()), self.recipe.modules];
        let copied = copy_for_all(needed.into_iter().flatten(), folder.path())?;
        if !copied.status.success() {
            let said = String::from_utf8_lossy(&copied.stderr);
            let ending = Ending {
                program: "cp",
                success: false,
                how: copied.status.to_string(),
            };
            return Err(self.explain(ending, &said, &said));
        }
        self.install("unshare", &folder.path().join(SCRIPT), target)
    }

    /// Has mmdebstrap install all packages and call `script` at last.
    fn install(&self, mode: &str, script: &Path, target: &Path) -> Result<(), DebianError> {
        let sources = sources::write(&sources::of(self.recipe.suite)?, &self.scratch)?;
        let options = sources::network_options();
        let arguments = self.recipe.arguments(mode, &options, &sources, script);
        let own_folder = mode == "root";
        self.pack(target, .., |archive, said| {
            self.run_builder(arguments, own_folder, archive, said)
        })
    }

    /// Downloads the packages on the host, and installs them in a machine: see [`staging`].
    fn in_machine(
        &self,
        cache: &Cache,
        kernel: &Kernel,
        machine: &BuildMachine,
        reason: String,
        target: &Path,
    ) -> Result<(), DebianError> {
        self.announce();
        tracing::info!("the image is built in a machine, which is slower, because {reason}");
        let script = staging::write_scripts(&self.scratch, &self.recipe.customize_in_machine())?;
        let sources = sources::write(&sources::of(self.recipe.suite)?, &self.scratch)?;
        let options = sources::network_options();
        // mmdebstrap refuses to work chrootless for root.
        let is_root = rustix::process::geteuid().is_root();
        let mode = if is_root { "root" } else { "chrootless" };
        let arguments = self
            .recipe
            .staging_arguments(mode, &options, &sources, &script);
        let stage = self.scratch.join("stage.squashfs");
        self.pack(&stage, ..=1, |archive, said| {
            self.run_builder(arguments, true, archive, said)
        })?;

        // The scripts of a few packages download files.
        let proxies = sources::proxies()
            .map(|(name, proxy)| (name, sources::seen_by_machines(&proxy, machine.host)));
        self.pack(target, 2.., |archive, said| {
            let command = BuildCommand {
                stage: &stage,
                scratch: &self.scratch,
                boot_allowed: machine.boot_allowed,
                environment: proxies.collect(),
                archive,
                said,
            };
            let built = (machine.run)(cache, kernel, command);
            built.map_err(|source| DebianError::Machine { reason, source })
        })
    }

    fn announce(&self) {
        let packages = match &self.recipe.packages[..] {
            [] => String::new(),
            packages => format!(" with {}", mvm_text::listed(packages)),
        };
        tracing::info!(
            "building an image of Debian {}{packages} (first run only)",
            self.recipe.suite
        );
    }

    fn run_builder(
        &self,
        arguments: Vec<String>,
        own_folder: bool,
        archive: PipeWriter,
        said: File,
    ) -> Result<Ending, DebianError> {
        let mut command = Command::new(&self.builder);
        command
            .args(arguments)
            // In a user namespace its root may not enter the folder that we are in, and `find` wants to go back there.
            .current_dir("/")
            .env("LC_ALL", "C")
            .stdin(Stdio::null())
            .stdout(archive)
            .stderr(said);
        if own_folder {
            command.env("TMPDIR", &self.scratch);
        }
        // In a user namespace it writes as users whose files we may not remove. When it fails it tells its group.
        let builder = Keeper::get()?.spawn_in_order(command)?;
        Ok(Ending::of(BUILDER, builder.join()))
    }

    /// Packs the archive that `write` writes into a file system. Shows only these `steps` of the
    /// whole build as progress.
    fn pack(
        &self,
        target: &Path,
        steps: impl RangeBounds<usize> + Sync,
        write: impl FnOnce(PipeWriter, File) -> Result<Ending, DebianError>,
    ) -> Result<(), DebianError> {
        let (builder_said, packer_said) = (Said::new()?, Said::new()?);
        let (packed, archive) = io::pipe().naming("make a pipe for", target)?;
        let mut command = packer::command(&[], target);
        command
            .stdin(packed)
            .stdout(packer_said.writer()?)
            .stderr(packer_said.writer()?);
        let packer = Keeper::get()?.spawn(command, Vec::new())?;
        let writer = builder_said.writer()?;
        let status = crate::status::Status::new("building the Debian image");
        let tell = |phase: &str| {
            let (number, total) = progress::place(phase);
            if !steps.contains(&number) {
                return;
            }
            let text = format!("building the Debian image: {phase} (step {number} of {total})");
            tracing::info!(target: progress::TARGET, "{text}");
            status.set(text);
        };
        let built = progress::telling(&builder_said.0, tell, || write(archive, writer))?;
        let packed = Ending::of(PACKER, packer.join());
        let (builder_said, packer_said) = (builder_said.text()?, packer_said.text()?);
        let all = format!("{builder_said}{packer_said}");
        match (built.success, packed.success) {
            (true, true) => Ok(()),
            (true, false) => Err(self.explain(packed, &packer_said, &all)),
            (false, packer_succeeded) => {
                let mut error = self.explain(built, &builder_said, &all);
                // Once the archive is being written, either program may have made the other fail.
                if let DebianError::Failed { evidence, .. } = &mut error
                    && !packer_succeeded
                    && builder_said.contains(WRITES_ARCHIVE)
                {
                    let cause = diagnosis::cause(&packer_said);
                    *evidence = format!("{evidence}\n{PACKER} ended with {}:\n{cause}", packed.how);
                }
                Err(error)
            }
        }
    }

    /// Says what went wrong in the words of whoever asked for the image.
    fn explain(&self, ending: Ending, said: &str, all: &str) -> DebianError {
        let suite = self.recipe.suite.to_owned();
        if tells_of_full_disk(all) {
            return DebianError::NoSpace {
                suite,
                folders: self.folders.clone(),
            };
        }
        if let Some(package) = diagnosis::unknown_package(all) {
            return DebianError::NoPackage { package, suite };
        }
        // apt may report a missing key as a failed download, too.
        let missing_key = diagnosis::missing_key(said, Path::new("/"), &suite);
        if missing_key.is_none()
            && let Some(download) = FailedDownload::in_output(all)
        {
            return DebianError::Download { suite, download };
        }
        DebianError::Failed {
            suite,
            program: ending.program,
            how: ending.how,
            evidence: missing_key.unwrap_or_else(|| diagnosis::cause(said)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_copied_for_all_can_be_read_by_all() {
        let home = tempfile::tempdir().unwrap();
        let modules = home.path().join("modules");
        files::write(&modules.join("kernel/a.ko"), b"a").unwrap();
        let closed = [("kernel/a.ko", 0o600), ("kernel", 0o700), ("", 0o700)];
        for (path, mode) in closed {
            fs::set_permissions(modules.join(path), Permissions::from_mode(mode)).unwrap();
        }
        let folder = open_folder().unwrap();
        let copied = copy_for_all(std::iter::once(&*modules), folder.path()).unwrap();
        assert!(copied.status.success(), "{copied:?}");
        for (path, expected) in [
            ("", 0o755),
            ("modules", 0o755),
            ("modules/kernel", 0o755),
            ("modules/kernel/a.ko", 0o644),
        ] {
            let metadata = fs::metadata(folder.path().join(path)).unwrap();
            assert_eq!(metadata.permissions().mode() & 0o777, expected, "{path:?}");
        }
    }

    #[test]
    fn programs_are_heard_on_both_outputs() {
        let said = Said::new().unwrap();
        let status = Command::new("sh")
            .args(["-c", "echo one; echo two >&2; echo three"])
            .stdout(said.writer().unwrap())
            .stderr(said.writer().unwrap())
            .status();
        assert!(status.unwrap().success());
        assert_eq!(said.text().unwrap(), "one\ntwo\nthree\n");
    }
}
