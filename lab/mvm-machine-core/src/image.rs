//! What machines boot. The `minimal` image: an initramfs with the agent as PID 1, BusyBox and the modules asked for, and a
//! read-only disk with the host programs, shared by all machines.
//!
//! The initramfs stays small, since every machine unpacks it for itself: host programs ride on the shared
//! disk, mounted at `/host`, and the initramfs has a link for each of their files. The kernel is
//! [`crate::kernel`]'s; private disks are [`crate::data_disk`]'s. The root of a Debian image, to which a small initramfs
//! leads, is [`crate::debian`]'s, and that of a container image [`crate::container`]'s.

mod packages;
mod programs;
mod sdk;
mod shared;

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    time::Duration,
};

use mvm_agent::{
    boot::{BOOT_PLAN_PATH, BootPlan, INIT_PATH, Mount, MountSource, RootPlan},
    container as guest,
};

pub use self::programs::{bash, busybox, tools};
use self::shared::{SHARED_MOUNT, SharedContent};
use crate::{
    apt::AptError,
    arch,
    cache::{Cache, ContentKey, KeyBuilder, Lease, Shelf},
    container, data_disk,
    deb::DebError,
    debian::{self, BuildMachine, DebianError},
    elf::{self, ElfError},
    files::{self, FileError},
    guests::NoKit,
    initramfs::{Entry, Tree},
    kernel::{Kernel, ModuleError},
    shared_image::{self, SharedImageError},
};

/// What every machine needs to talk to us and to its kin.
const BOOT_MODULES: &[&str] = &[
    "virtio_pci",
    "virtio_console",
    "virtio_net",
    "virtio_blk",
    "virtio_rng",
    // For the folder in common.
    "fuse",
    // An eth0 for machines without a way out.
    "dummy",
];
const SHARED_MODULES: &[&str] = &["squashfs"];
const DATA_MODULES: &[&str] = &["ext4"];
/// The serial number by which the guest finds the read-only disk shared by all machines.
pub(crate) const SHARED_SERIAL: &str = "shared";
/// Where a machine that is brought a bash has it.
pub const BASH: &str = "/usr/bin/bash";
/// Where a guest may have a static BusyBox, whose commands take a third of the time to start.
pub const TOOLS: &str = "/usr/lib/busybox-static/busybox";
/// Those that are taken from there: they neither start programs nor look up names, in which the static one differs.
const STATIC_TOOLS: &[&str] = &[
    "basename",
    "cat",
    "cmp",
    "cp",
    "cut",
    "date",
    "dd",
    "df",
    "dirname",
    "dmesg",
    "du",
    "egrep",
    "expr",
    "false",
    "fgrep",
    "free",
    "grep",
    "head",
    "hexdump",
    "ln",
    "md5sum",
    "mkdir",
    "mkfifo",
    "mktemp",
    "mv",
    "nproc",
    "od",
    "readlink",
    "realpath",
    "rm",
    "rmdir",
    "seq",
    "sha256sum",
    "sleep",
    "sort",
    "sync",
    "sysctl",
    "tac",
    "tail",
    "tee",
    "touch",
    "tr",
    "true",
    "truncate",
    "uname",
    "uniq",
    "uptime",
    "usleep",
    "wc",
    "yes",
];
/// Where a program is found before the guest's own of the same name.
const FIRST_IN_PATH: &str = "/usr/local/bin";
/// Built quickly, and large: those unused for two weeks may go.
pub const IMAGES: Shelf = Shelf {
    name: "images",
    unused_max: Some(Duration::from_secs(14 * 24 * 3600)),
};
const CA_CERTIFICATES: &str = "/etc/ssl/certs/ca-certificates.crt";

/// An image could not be built.
#[derive(Debug, thiserror::Error)]
pub enum ImageError {
    /// A kernel module is missing.
    #[error(transparent)]
    Module(#[from] ModuleError),
    /// A host program or its libraries are missing.
    #[error(transparent)]
    Program(#[from] ElfError),
    /// The host's package manager does not know a package.
    #[error("could not list the files of package {package}: {evidence}")]
    Package {
        /// The package.
        package: String,
        /// What `dpkg -L` said.
        evidence: String,
    },
    /// BusyBox does not say what it can do.
    #[error("could not list the commands of {path}: {evidence}", path = mvm_text::quoted(path.display()))]
    Busybox {
        /// The program.
        path: PathBuf,
        /// What it said.
        evidence: String,
    },
    /// A package could not be fetched.
    #[error(transparent)]
    Apt(#[from] AptError),
    /// A package could not be unpacked.
    #[error(transparent)]
    Deb(#[from] DebError),
    /// There is no guest kit where one was named.
    #[error(transparent)]
    Guests(#[from] NoKit),
    /// The host has no CA certificates.
    #[error("could not find {CA_CERTIFICATES} on this host; install the package ca-certificates")]
    NoCertificates,
    /// The Debian root could not be built.
    #[error(transparent)]
    Debian(#[from] DebianError),
    /// The shared disk could not be written.
    #[error(transparent)]
    Shared(#[from] SharedImageError),
    /// A file could not be read or written.
    #[error(transparent)]
    File(#[from] FileError),
}

/// An image that is ready to boot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Image {
    /// The kernel's ELF file.
    pub kernel: PathBuf,
    /// The initramfs.
    pub initramfs: PathBuf,
    /// The disk all machines share, if there is anything on it.
    pub shared: Option<PathBuf>,
    /// The read-only disk with a root of its own: Debian with systemd, or a container image.
    pub root: Option<PathBuf>,
    pub(crate) root_key: Option<(Shelf, ContentKey)>,
    /// Changes with anything in the image.
    pub key: ContentKey,
}

impl Image {
    /// Begins a minimal image on `kernel`.
    pub fn minimal(kernel: &Kernel) -> ImageBuilder<'_> {
        ImageBuilder {
            kernel,
            base: Base::Minimal,
            modules: Vec::new(),
            programs: Vec::new(),
            packages: Vec::new(),
            certificates: false,
            data_disk: false,
            boot_allowed: Duration::ZERO,
        }
    }

    /// Begins an image of a Debian suite with systemd on `kernel`; its packages are the suite's. Its machines need a
    /// private disk.
    pub fn debian<'a>(kernel: &'a Kernel, suite: &str) -> ImageBuilder<'a> {
        ImageBuilder {
            base: Base::Debian {
                suite: suite.to_owned(),
            },
            ..Image::minimal(kernel).data_disk()
        }
    }

    /// Begins the image of a container on `kernel`. It must get a static [`BASH`] and the [`TOOLS`], and its machines a private disk.
    #[doc(hidden)]
    pub fn container<'a>(kernel: &'a Kernel, root: &container::Root) -> ImageBuilder<'a> {
        let (path, key) = (root.disk(), root.key.clone());
        ImageBuilder {
            base: Base::Container(debian::Root { path, key }),
            ..Image::minimal(kernel).data_disk()
        }
    }

    /// Keeps what it consists of in the cache.
    pub fn leases(&self, cache: &Cache) -> Vec<Lease> {
        let root = self.root_key.as_ref();
        let root = root.and_then(|(shelf, key)| cache.lease(*shelf, key));
        let own = cache.lease(IMAGES, &self.key);
        let kernel = cache.lease_around(&self.kernel);
        own.into_iter().chain(root).chain(kernel).collect()
    }

    /// Whether PID 1 of its machines is systemd.
    pub fn has_systemd(&self) -> bool {
        self.root.is_some() && !matches!(self.root_key, Some((container::ROOTS, _)))
    }
}

/// What there is before anything is asked for.
#[derive(Clone, Debug)]
enum Base {
    Minimal,
    Debian { suite: String },
    Container(debian::Root),
}

/// What goes into an image.
#[derive(Clone, Debug)]
pub struct ImageBuilder<'a> {
    kernel: &'a Kernel,
    base: Base,
    modules: Vec<String>,
    programs: Vec<(String, Option<String>)>,
    packages: Vec<String>,
    certificates: bool,
    data_disk: bool,
    pub(crate) boot_allowed: Duration,
}

impl ImageBuilder<'_> {
    /// Loads a kernel module at boot, after those it depends on.
    pub fn module(mut self, name: &str) -> Self {
        self.modules.push(name.to_owned());
        self
    }

    /// Brings a host program, by name or path, with the libraries it needs, to where the host has it.
    pub fn program(mut self, name: &str) -> Self {
        self.programs.push((name.to_owned(), None));
        self
    }

    /// Brings a host program to a path of the guest's own.
    pub fn program_as(mut self, host: &Path, guest: &str) -> Self {
        self.programs
            .push((host.to_string_lossy().into_owned(), Some(guest.to_owned())));
        self
    }

    /// Brings every file of an installed package, and the libraries its programs need: for programs with
    /// plug-ins or tables that no ELF file names. To a Debian image: installs the suite's package of this name.
    pub fn package(mut self, name: &str) -> Self {
        self.packages.push(name.to_owned());
        self
    }

    /// Brings the host's CA certificates.
    pub fn ca_certificates(mut self) -> Self {
        self.certificates = true;
        self
    }

    /// Makes it fit for machines with a private disk ([`crate::data_disk`]).
    pub fn data_disk(mut self) -> Self {
        self.data_disk = true;
        self
    }

    /// Says how long a machine may take to boot on this host, if that is longer than usual: some hosts build Debian images in
    /// one.
    pub fn boot_allowed(mut self, allowed: Duration) -> Self {
        self.boot_allowed = allowed;
        self
    }

    /// What [`ImageBuilder::build`] does, with a machine for hosts on which a Debian root can be built nowhere else.
    pub(crate) fn build_with(
        &self,
        cache: &Cache,
        machine: &BuildMachine,
    ) -> Result<Image, ImageError> {
        let shared = self.shared_content()?;
        let (mut tree, root) = match &self.base {
            Base::Minimal => (self.tree(cache, &shared)?, None),
            Base::Debian { suite } => {
                let root = debian::root(cache, self.kernel, machine, suite, &self.packages)?;
                (self.debian_tree(&shared)?, Some((debian::ROOTS, root)))
            }
            Base::Container(root) => (
                self.container_tree(&shared)?,
                Some((container::ROOTS, root.clone())),
            ),
        };
        sdk::add_library(&mut tree);
        let archive = tree.archive();
        let key = ContentKey::of("minimal image 1")
            .key(&cache.file_key(self.kernel.elf())?)
            .bytes(&archive);
        let mut key = with_files(key, cache, &shared.files)?;
        if let Some((_, root)) = &root {
            // By its content: one built anew is another, though it is asked for alike, and no frozen machine can go on with it.
            key = key.key(&cache.file_key(&root.path)?);
        }
        let key = key.finish();
        let entry = cache.entry::<ImageError>(IMAGES, &key, |place| {
            files::write(&place.join("initramfs.cpio"), &archive)?;
            if !shared.files.is_empty() {
                shared_image::write(&place.join("shared.squashfs"), &shared.files)?;
            }
            Ok(())
        })?;
        Ok(Image {
            kernel: self.kernel.elf().to_owned(),
            initramfs: entry.join("initramfs.cpio"),
            shared: (!shared.files.is_empty()).then(|| entry.join("shared.squashfs")),
            root_key: root
                .as_ref()
                .map(|(shelf, root)| (*shelf, root.key.clone())),
            root: root.map(|(_, root)| root.path),
            key,
        })
    }

    fn shared_content(&self) -> Result<SharedContent, ImageError> {
        let mut programs = Vec::new();
        for (name, guest) in &self.programs {
            let host = elf::find_program(name)?;
            programs.push((
                guest.as_ref().map_or_else(|| host.clone(), PathBuf::from),
                host,
            ));
        }
        let mut packaged = Vec::new();
        if let Base::Minimal = self.base {
            for package in &self.packages {
                packaged.extend(packages::package_files(package)?);
            }
        }
        let mut content = SharedContent::of(&programs, &packaged)?;
        if self.certificates {
            let path = Path::new(CA_CERTIFICATES);
            if !path.is_file() {
                return Err(ImageError::NoCertificates);
            }
            content.insert(path, path, None);
        }
        Ok(content)
    }

    fn tree(&self, cache: &Cache, shared: &SharedContent) -> Result<Tree, ImageError> {
        let mut tree = Tree::default();
        skeleton(&mut tree);
        tree.file(INIT_PATH, 0o755, arch::guest_agent());
        // For programs outside the guest's `PATH`. Any other command of that name takes precedence.
        for (link, target) in self.program_links("/bin", shared)? {
            tree.link(&link, &target);
        }
        add_busybox(&mut tree, &busybox(cache)?)?;
        if shared.files.contains_key(TOOLS) {
            for tool in STATIC_TOOLS {
                tree.link(&format!("/bin/{tool}"), &format!("{SHARED_MOUNT}{TOOLS}"));
            }
        }
        for (guest, target) in &shared.links {
            tree.link(guest, target);
        }
        self.add_plan(&mut tree, !shared.files.is_empty(), None)?;
        Ok(tree)
    }

    /// The way to a root of its own: nothing but the agent and what it takes to get there.
    fn debian_tree(&self, shared: &SharedContent) -> Result<Tree, ImageError> {
        let mut tree = Tree::default();
        add_console(&mut tree);
        tree.file(INIT_PATH, 0o755, arch::guest_agent());
        let first = self.program_links(FIRST_IN_PATH, shared)?;
        let root = debian::plan(shared.links.clone().into_iter().chain(first));
        self.add_plan(&mut tree, !shared.files.is_empty(), Some(root))?;
        Ok(tree)
    }

    /// Returns a link in `folder` to each program that is elsewhere.
    fn program_links(
        &self,
        folder: &str,
        shared: &SharedContent,
    ) -> Result<Vec<(String, String)>, ElfError> {
        let programs = self.programs.iter().map(|(name, guest)| match guest {
            Some(guest) => Ok(guest.clone()),
            None => Ok(text(&elf::find_program(name)?)),
        });
        let programs = programs.collect::<Result<Vec<_>, ElfError>>()?;
        // They point at the disk, because the root's own files take precedence over other links.
        let links = programs.iter().filter_map(|guest| {
            let name = Path::new(guest).file_name()?.to_str()?;
            let place = format!("{folder}/{name}");
            (place != *guest).then_some((place, shared.target_of(Path::new(guest))?))
        });
        Ok(links.collect())
    }

    /// The agent, and links to the static programs that commands fall back on. It appears as a folder of the image later.
    fn container_tree(&self, shared: &SharedContent) -> Result<Tree, ImageError> {
        let mut tree = Tree::default();
        skeleton(&mut tree);
        tree.file(INIT_PATH, 0o755, arch::guest_agent());
        let folder = guest::TOOLS.trim_start_matches(guest::OURS);
        let commands = shared
            .files
            .get(TOOLS)
            .map(|tools| programs::commands(tools))
            .transpose()?;
        let commands = commands
            .iter()
            .flatten()
            .map(|command| (command.as_str(), TOOLS));
        for (command, program) in commands.chain([("bash", BASH), ("sh", BASH)]) {
            tree.link(
                &format!("{folder}/{command}"),
                &format!("..{SHARED_MOUNT}{program}"),
            );
        }
        self.add_plan(&mut tree, true, None)?;
        Ok(tree)
    }

    fn add_plan(
        &self,
        tree: &mut Tree,
        has_shared: bool,
        root: Option<RootPlan>,
    ) -> Result<(), ImageError> {
        let plan = BootPlan {
            modules: self.add_modules(tree, has_shared)?,
            mounts: self.mounts(has_shared),
            root,
        };
        tree.file(
            BOOT_PLAN_PATH,
            0o644,
            serde_json::to_vec_pretty(&plan).expect("boot plans serialize"),
        );
        Ok(())
    }

    fn add_modules(&self, tree: &mut Tree, has_shared: bool) -> Result<Vec<String>, ImageError> {
        let mut names = BOOT_MODULES.to_vec();
        if has_shared {
            names.extend(SHARED_MODULES);
        }
        if let Base::Debian { .. } | Base::Container(_) = self.base {
            names.extend(debian::MODULES);
        }
        if self.data_disk {
            names.extend(DATA_MODULES);
        }
        names.extend(self.modules.iter().map(String::as_str));
        let mut paths = Vec::new();
        for module in self.kernel.resolve(&names)? {
            let path = format!("/lib/modules/{}.ko", module.name);
            let content = if self.kernel.takes_unsigned_modules() {
                module.read_unsigned()?
            } else {
                module.read()?
            };
            tree.file(&path, 0o644, content);
            paths.push(path);
        }
        Ok(paths)
    }

    /// The private disk is not among them: its machine's identity brings it.
    fn mounts(&self, has_shared: bool) -> Vec<Mount> {
        let read_only = |serial: &str, target: &str| Mount {
            source: MountSource::Disk {
                serial: serial.to_owned(),
            },
            target: target.to_owned(),
            filesystem: "squashfs".to_owned(),
            read_only: true,
            optional: false,
        };
        let shared = has_shared.then(|| read_only(SHARED_SERIAL, SHARED_MOUNT));
        let is_container = matches!(self.base, Base::Container(_));
        let root = is_container.then(|| read_only(debian::ROOT_SERIAL, guest::IMAGE_MOUNT_POINT));
        shared.into_iter().chain(root).collect()
    }
}

/// Adds the shared disk's files to a key: where guests find them, what they hold, and whether guests can run them.
fn with_files(
    mut key: KeyBuilder,
    cache: &Cache,
    shared: &BTreeMap<String, PathBuf>,
) -> Result<KeyBuilder, FileError> {
    for (guest, host) in shared {
        key = key.text(guest).key(&cache.file_key(host)?);
        key = key.number(shared_image::mode(host)?.into());
    }
    Ok(key)
}

/// The kernel opens it for PID 1 before anything is mounted.
fn add_console(tree: &mut Tree) {
    tree.put(
        "/dev/console",
        Entry::CharacterDevice { major: 5, minor: 1 },
    );
}

/// Adds what every small Linux system has.
fn skeleton(tree: &mut Tree) {
    for folder in [
        "/proc",
        "/sys",
        "/dev",
        "/run",
        "/root",
        "/sbin",
        "/var/log",
        "/var/tmp",
        SHARED_MOUNT,
        data_disk::MOUNT_POINT,
    ] {
        tree.put(folder, Entry::Folder { mode: 0o755 });
    }
    tree.put("/tmp", Entry::Folder { mode: 0o1777 });
    add_console(tree);
    tree.file(
        "/etc/passwd",
        0o644,
        "root:x:0:0:root:/root:/bin/sh\nnobody:x:65534:65534:nobody:/:/bin/false\n",
    );
    // Who has terminals in several machines wants to know where he is.
    tree.file("/etc/profile", 0o644, "PS1='\\h:\\w\\$ '\n");
    tree.file("/etc/group", 0o644, "root:x:0:\nnogroup:x:65534:\n");
    tree.file(
        "/etc/nsswitch.conf",
        0o644,
        "passwd: files\ngroup: files\nhosts: files\n",
    );
    tree.file("/etc/resolv.conf", 0o644, "");
    tree.file(
        "/etc/os-release",
        0o644,
        "ID=mvm-ci-minimal\nNAME=\"mvm-ci minimal guest\"\n",
    );
}

/// Adds BusyBox, the libraries it may need, and a link for each of its commands.
fn add_busybox(tree: &mut Tree, path: &Path) -> Result<(), ImageError> {
    tree.file("/bin/busybox", 0o755, files::read(path)?);
    for library in elf::needed_files(path)? {
        tree.file(&text(&library), 0o755, files::read(&library)?);
    }
    for command in programs::commands(path)? {
        tree.link(&format!("/bin/{command}"), "busybox");
    }
    Ok(())
}

fn text(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}

#[cfg(test)]
impl Image {
    /// An image of files that need not exist, for tests of what is done with it.
    pub(crate) fn for_test(
        kernel: &str,
        initramfs: &str,
        shared: Option<&str>,
    ) -> std::sync::Arc<Image> {
        std::sync::Arc::new(Image {
            kernel: kernel.into(),
            initramfs: initramfs.into(),
            shared: shared.map(PathBuf::from),
            root: None,
            root_key: None,
            key: ContentKey::of("test").finish(),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::{
        fs::{self, Permissions},
        os::unix::fs::PermissionsExt,
    };

    use super::*;

    #[test]
    fn a_program_that_was_made_executable_makes_another_image() {
        let folder = tempfile::tempdir().unwrap();
        let cache = Cache::at(folder.path().join("cache")).unwrap();
        let program = folder.path().join("serve");
        fs::write(&program, "#!/bin/sh\n").unwrap();
        let shared = BTreeMap::from([("/usr/local/bin/serve".to_owned(), program.clone())]);
        let key = |mode| {
            fs::set_permissions(&program, Permissions::from_mode(mode)).unwrap();
            let key = with_files(ContentKey::of("test"), &cache, &shared);
            key.unwrap().finish()
        };
        let usual = key(0o755);
        assert_ne!(key(0o644), usual);
        assert_eq!(key(0o700), usual);
    }
}
