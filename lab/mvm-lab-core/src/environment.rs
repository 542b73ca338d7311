//! The host resources of a run: QEMU, a kernel, images and an accelerator.
//!
//! `mvm_machine_core::host` inspects the host and describes problems to the user.

mod recorded;

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
    time::Duration,
};

use async_recursion::async_recursion as boxed;
use mvm_machine_core::{
    accelerator::{self, Accelerator, Choice},
    arch,
    cache::{Cache, CacheError, ContentKey, Lease},
    container::Root,
    elf::find_program,
    files::FileError,
    host::{self, HostView, Installer},
    image::{self, BASH, IMAGES, Image, ImageError, TOOLS},
    kernel::{Kernel, KernelError, KernelSource},
    pool::Pool,
    snapshot::Unfrozen,
};
use mvm_topology::{
    Container, Content, ImageContents, ImageKind, Member, Topology, TopologyError, bad_upgrade,
};

pub(crate) use self::recorded::{CLIENTS, RecordedHost, named_versions};
use crate::{
    container::{
        CopyRules, ImageSettings,
        images::{self, Freshness},
    },
    host_build::build_missing,
    machine_key::software_key,
    runs_directory,
};

/// The default folder of runs. Like the folder of this run, it changes with each run, and is never
/// copied.
const RUNS: &str = "mvm-ci-runs";

/// The requested accelerator.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AcceleratorRequest {
    /// KVM if a probe guest boots with it, else TCG.
    #[default]
    Auto,
    /// The given accelerator, without probing.
    Only(Accelerator),
}

/// Options for [`Environment::prepare`].
#[derive(Clone, Debug, Default)]
pub struct EnvironmentOptions {
    /// The accelerator.
    pub accelerator: AcceleratorRequest,
    /// A kernel to use instead of the distribution's.
    pub kernel: Option<PathBuf>,
    /// A pool of ready machines; see [`warm`](crate::warm).
    pub warm: Option<Arc<Pool>>,
    /// Arguments appended to every QEMU command line. Snapshots and checkpoints are reused only
    /// with the same arguments.
    pub qemu_options: Vec<String>,
}

/// An error that prevents the host from running a lab.
#[derive(Debug, thiserror::Error)]
pub enum UnfitError {
    /// Something required is missing or too old.
    #[error("could not run machines on this host: {missing} (`mvm-ci doctor` has the details)")]
    Host {
        /// The missing requirement, the finding and the remedy.
        missing: String,
    },
    /// The cache cannot be used.
    #[error(transparent)]
    Cache(#[from] CacheError),
    /// QEMU could not be read.
    #[error(transparent)]
    File(#[from] FileError),
    /// There is no kernel.
    #[error(transparent)]
    Kernel(#[from] KernelError),
    /// An image could not be built.
    #[error(transparent)]
    Image(#[from] ImageError),
    /// The topology is invalid.
    #[error("could not build the topology: {0}")]
    Topology(#[from] TopologyError),
    /// A container image could not be obtained, or a build or the preparing thread failed.
    #[error("could not prepare the environment: {0}")]
    Thread(#[source] io::Error),
}

/// The container image of each machine image that has one.
type ContainerImages = BTreeMap<ImageContents, Arc<ImageSettings>>;

/// The host's tools and the images that a lab's machines boot.
pub struct Environment {
    pub(crate) cache: Cache,
    pub(crate) qemu: PathBuf,
    qemu_key: ContentKey,
    pub(crate) qemu_version: String,
    pub(crate) kernel: Arc<Kernel>,
    /// The built images, by their contents.
    images: BTreeMap<ImageContents, Arc<Image>>,
    containers: ContainerImages,
    /// Keep the images in the cache.
    _image_leases: Vec<Lease>,
    /// The accelerator, and the reason for choosing it.
    pub accelerator: Choice,
    pub(crate) warm: Option<Arc<Pool>>,
    pub(crate) qemu_options: Vec<String>,
    /// Failed attempts to build a snapshot, which this run does not repeat.
    pub(crate) unfrozen: Unfrozen,
    pub(crate) recorded: Option<Arc<RecordedHost>>,
    client_image: OnceLock<(Image, Vec<Lease>)>,
}

impl Environment {
    /// Returns the folder of the host's boot tokens.
    pub(crate) fn tokens(&self) -> PathBuf {
        let root = Cache::root_for_user();
        root.as_deref().unwrap_or(self.cache.root()).join("locks")
    }

    /// Inspects the host, and builds or finds the images of a topology's machines. The accelerator
    /// probe writes its logs to `scratch`.
    #[boxed]
    pub async fn prepare(
        options: &EnvironmentOptions,
        topology: &Topology,
        scratch: &Path,
    ) -> Result<Environment, UnfitError> {
        Environment::prepare_from(None, options, topology, scratch).await
    }

    /// Like [`Environment::prepare`], but obtains and builds nothing if there is a recorded host.
    pub(crate) async fn prepare_from(
        recorded: Option<Arc<RecordedHost>>,
        options: &EnvironmentOptions,
        topology: &Topology,
        scratch: &Path,
    ) -> Result<Environment, UnfitError> {
        let members = topology.members()?;
        build_missing(&topology.builds)
            .await
            .map_err(UnfitError::Thread)?;

        let (kernel_path, boot_timeout) = (options.kernel.clone(), topology.boot_timeout);
        let (run_folder, host) = (scratch.to_owned(), recorded.clone());
        let preparing = move || -> Result<EnvironmentFiles, UnfitError> {
            let files = prepare_files(
                host.as_deref(),
                kernel_path,
                &members,
                boot_timeout,
                &run_folder,
            )?;
            // Recorded upgrades were checked when their programs were at hand.
            members
                .values()
                .filter(|_| host.is_none())
                .try_for_each(|member| files.check_upgrades(member))?;
            Ok(files)
        };
        let prepared = mvm_clock::blocking(preparing).await;
        let prepared = prepared.map_err(|error| UnfitError::Thread(io::Error::other(error)))??;
        let EnvironmentFiles {
            cache,
            qemu,
            qemu_key,
            qemu_version,
            kernel,
            images,
            containers,
            leases,
        } = prepared;
        let any = images.values().next().expect("a topology has a machine");
        let accelerator = match options.accelerator {
            AcceleratorRequest::Auto => {
                accelerator::choose(&cache, &qemu, &qemu_version, any, scratch).await
            }
            AcceleratorRequest::Only(accelerator) => Choice {
                accelerator,
                reason: "as asked".to_owned(),
            },
        };
        Ok(Environment {
            _image_leases: leases,
            containers,
            cache,
            qemu,
            qemu_key: with_options(qemu_key, &options.qemu_options),
            qemu_version,
            kernel: Arc::new(kernel),
            images,
            accelerator,
            warm: options.warm.clone(),
            qemu_options: options.qemu_options.clone(),
            unfrozen: Unfrozen::default(),
            recorded,
            client_image: OnceLock::new(),
        })
    }

    /// Returns whether the run's inputs may use the host, unlike those of a stranger's pack.
    pub(crate) fn is_trusted(&self) -> bool {
        self.recorded.as_ref().is_none_or(|host| host.is_trusted)
    }

    /// Returns the image of [`CLIENTS`], and keeps it in the cache. Blocks.
    pub(crate) fn client_image(&self) -> Result<Image, ImageError> {
        let built = self.client_image.get().map(|(image, _)| image.clone());
        if let Some(image) = built.or_else(|| self.recorded.as_ref()?.client_image()) {
            return Ok(image);
        }
        let image = Image::minimal(&self.kernel)
            .module("overlay")
            .build(&self.cache)?;
        let _ = self
            .client_image
            .set((image.clone(), image.leases(&self.cache)));
        Ok(image)
    }

    /// Returns the hash of the program that formats disks.
    pub(crate) fn mke2fs_key(&self) -> ContentKey {
        let recorded = self.recorded.as_ref().map(|host| host.mke2fs.clone());
        let key = recorded.or_else(|| self.cache.file_key(&find_program("mke2fs").ok()?).ok());
        key.unwrap_or_else(|| ContentKey::of("files").finish())
    }

    /// Returns the rules for the host's files in the run with this folder.
    pub(crate) fn copy_rules<'a>(
        &self,
        run: &Path,
        containers: impl IntoIterator<Item = &'a Container>,
    ) -> CopyRules {
        let mut excluded = runs_directory::parents(run);
        excluded.extend([run, self.cache.root()].map(Path::to_owned));
        for mount in containers.into_iter().flat_map(|it| &it.mounts) {
            if let Content::Host(source) = &mount.content {
                excluded.push(source.join(RUNS));
            }
        }
        let access = self.recorded.as_ref().map(|host| Arc::clone(&host.access));
        CopyRules {
            excluded,
            access: access.unwrap_or_default(),
        }
    }

    /// Returns the image built from `contents`.
    ///
    /// # Panics
    ///
    /// If the environment was prepared for a topology without such a machine.
    pub(crate) fn image(&self, contents: &ImageContents) -> &Arc<Image> {
        let image = self.images.get(contents);
        image.expect("an environment is prepared for the machines it is used for")
    }

    /// Returns a hash of the emulator that a checkpoint depends on.
    pub(crate) fn qemu_key(&self) -> ContentKey {
        with_processor(
            &self.qemu_key,
            self.accelerator.accelerator,
            &arch::host_processor(),
        )
    }

    /// Makes the next run probe again, after a failure that KVM may have caused.
    pub(crate) fn distrust_kvm(&self) {
        if self.accelerator.accelerator == Accelerator::Kvm {
            accelerator::expire(&self.cache, &self.qemu_version, self.kernel.elf());
        }
    }

    /// Returns a hash of all images.
    pub(crate) fn images_key(&self) -> ContentKey {
        let images = self.images.values();
        let key = images.fold(ContentKey::of("images"), |key, image| key.key(&image.key));
        let containers = self.containers.values();
        containers
            .fold(key, |key, image| key.text(&image.digest))
            .finish()
    }

    /// Returns the container image for `contents`, if any.
    pub(crate) fn container(&self, contents: &ImageContents) -> Option<&Arc<ImageSettings>> {
        self.containers.get(contents)
    }

    /// Returns the digest of each container image, by its name in the topology.
    pub(crate) fn digests(&self) -> BTreeMap<String, String> {
        let images = self.containers.values();
        images
            .map(|it| (it.name.clone(), it.digest.clone()))
            .collect()
    }
}

/// Chooses the accelerator again, by a probe that is younger than `age_max`.
#[boxed]
pub async fn refresh_accelerator(environment: &mut Environment, age_max: Duration, scratch: &Path) {
    let Environment {
        cache,
        qemu,
        qemu_version,
        images,
        ..
    } = &*environment;
    let any = images.values().next().expect("a topology has a machine");
    environment.accelerator =
        accelerator::choose_within(age_max, cache, qemu, qemu_version, any, scratch).await;
}

/// Adds the host's processor to QEMU's cache key under KVM, where a saved guest may use any of its
/// instructions.
fn with_processor(qemu: &ContentKey, accelerator: Accelerator, processor: &str) -> ContentKey {
    match accelerator {
        Accelerator::Kvm => ContentKey::of("KVM").key(qemu).text(processor).finish(),
        Accelerator::Tcg => qemu.clone(),
    }
}

/// Adds `options` to QEMU's cache key, because a state saved with different devices cannot be
/// restored.
fn with_options(qemu: ContentKey, options: &[String]) -> ContentKey {
    if options.is_empty() {
        return qemu;
    }
    let key = ContentKey::of("QEMU with options").key(&qemu);
    options
        .iter()
        .fold(key, |key, option| key.text(option))
        .finish()
}

struct EnvironmentFiles {
    cache: Cache,
    qemu: PathBuf,
    qemu_key: ContentKey,
    qemu_version: String,
    kernel: Kernel,
    images: BTreeMap<ImageContents, Arc<Image>>,
    containers: ContainerImages,
    leases: Vec<Lease>,
}

impl EnvironmentFiles {
    /// Refuses an upgrade that differs only in names, such as two tags of one image. Blocks.
    fn check_upgrades(&self, member: &Member) -> Result<(), UnfitError> {
        let mut previous = None;
        for (name, version) in member
            .config
            .version_names()
            .into_iter()
            .zip(member.versions())
        {
            let content = Some((
                &self.images[&version.image].key,
                self.containers
                    .get(&version.image)
                    .map(|image| &image.config),
                software_key(&self.cache, version)?,
            ));
            if content == previous {
                let rule = "its image, programs and files are identical to the previous version's";
                return Err(bad_upgrade(&member.config.name, name, rule).into());
            }
            previous = content;
        }
        Ok(())
    }
}

/// Finds the user's cache and QEMU. Blocks.
pub(crate) fn find_qemu() -> Result<(Cache, host::Qemu), UnfitError> {
    let cache = Cache::for_user()?;
    let view = HostView::of_this_host(cache.root().to_owned());
    let qemu = host::find_qemu(&view).map_err(|finding| UnfitError::Host {
        missing: Installer::of_this_user(&view).sentence([&*finding]),
    })?;
    Ok((cache, qemu))
}

/// Finds the cache and QEMU, and obtains the kernel. Blocks.
pub(crate) fn find_tools(
    recorded: Option<&RecordedHost>,
    kernel_path: Option<PathBuf>,
) -> Result<(Cache, host::Qemu, Kernel), UnfitError> {
    let (cache, qemu) = find_qemu()?;
    if let Some(host) = recorded {
        return Ok((host.cache.clone(), qemu, host.kernel.clone()));
    }
    let source = kernel_path.map_or(KernelSource::Distribution, KernelSource::Path);
    let kernel = Kernel::obtain(&cache, &source)?;
    Ok((cache, qemu, kernel))
}

fn prepare_files(
    recorded: Option<&RecordedHost>,
    kernel_path: Option<PathBuf>,
    members: &BTreeMap<String, Member>,
    boot_timeout: Duration,
    run_folder: &Path,
) -> Result<EnvironmentFiles, UnfitError> {
    let (cache, qemu, kernel) = find_tools(recorded, kernel_path)?;
    let (mut images, mut containers, mut leases) =
        (BTreeMap::new(), ContainerImages::new(), Vec::new());
    let mut resolved = ContainerRoots::new();
    for (name, member) in named_versions(members) {
        let contents = member.image.clone();
        if let Some(host) = recorded {
            let kept = host.images.get(&name).cloned();
            let kept = kept.filter(|(_, it)| it.is_some() == contents.container.is_some());
            let missing = || io::Error::other(format!("the image of {name} was not recorded"));
            let (image, container) = kept.ok_or_else(missing).map_err(UnfitError::Thread)?;
            containers.extend(container.map(|it| (contents.clone(), it)));
            images.insert(contents.clone(), image);
        }
        if images.contains_key(&contents) {
            continue;
        }
        let image = Arc::new(build(
            &cache,
            &kernel,
            &contents,
            boot_timeout,
            &mut resolved,
            Some(run_folder),
        )?);
        leases.extend(image.leases(&cache));
        if let Some(container) = &contents.container {
            containers.insert(contents.clone(), Arc::clone(&resolved[&container.image].0));
        }
        images.insert(contents, image);
    }
    let qemu_key = cache.file_key(&qemu.path)?;
    Ok(EnvironmentFiles {
        cache,
        qemu: qemu.path,
        qemu_key,
        qemu_version: qemu.version.to_string(),
        kernel,
        images,
        containers,
        leases,
    })
}

/// An image that is in the cache, for the machines of a topology.
#[derive(Clone, Debug)]
pub struct ReadyImage {
    /// The image's contents.
    pub contents: ImageContents,
    /// The machines that boot it, sorted.
    pub machines: Vec<String>,
    /// Its key on the shelf [`IMAGES`].
    pub key: ContentKey,
    /// Whether the image was already cached.
    pub was_there: bool,
}

/// Builds or finds the images of a topology's machines, each of them once, for runs with the
/// distribution's kernel.
///
/// Dropping the future does not cancel the builds of images.
#[boxed]
pub async fn build_images(topology: &Topology) -> Result<Vec<ReadyImage>, UnfitError> {
    let mut machines = BTreeMap::<ImageContents, Vec<String>>::new();
    for (name, member) in topology.members()? {
        for image in BTreeSet::from_iter(member.versions().map(|version| &version.image)) {
            machines
                .entry(image.clone())
                .or_default()
                .push(name.clone());
        }
    }
    build_missing(&topology.builds)
        .await
        .map_err(UnfitError::Thread)?;
    let boot_timeout = topology.boot_timeout;
    let built = mvm_clock::blocking(move || build_each(machines, boot_timeout)).await;
    built.map_err(|error| UnfitError::Thread(io::Error::other(error)))?
}

fn build_each(
    machines: BTreeMap<ImageContents, Vec<String>>,
    boot_timeout: Duration,
) -> Result<Vec<ReadyImage>, UnfitError> {
    let cache = Cache::for_user()?;
    let kernel = Kernel::obtain(&cache, &KernelSource::Distribution)?;
    let before = cache.entries(&[IMAGES]);
    let mut resolved = ContainerRoots::new();
    let ready = machines.into_iter().map(|(contents, machines)| {
        let key = build(
            &cache,
            &kernel,
            &contents,
            boot_timeout,
            &mut resolved,
            None,
        )?
        .key;
        Ok(ReadyImage {
            was_there: before.iter().any(|entry| entry.key == key),
            contents,
            machines,
            key,
        })
    });
    ready.collect()
}

/// Container images by name. Each is resolved once, so that all machines of a run get the same.
type ContainerRoots = BTreeMap<String, (Arc<ImageSettings>, Root)>;

fn build(
    cache: &Cache,
    kernel: &Kernel,
    contents: &ImageContents,
    boot_timeout: Duration,
    resolved: &mut ContainerRoots,
    run_folder: Option<&Path>,
) -> Result<Image, UnfitError> {
    let mut image = match (contents.container.as_ref(), contents.kind) {
        (Some(container), _) => {
            if !resolved.contains_key(&container.image) {
                let obtained = images::obtain(cache, container, Freshness::Cached, run_folder);
                let (image, root) =
                    obtained.map_err(|error| UnfitError::Thread(io::Error::other(error)))?;
                let image = ImageSettings {
                    name: container.image.clone(),
                    digest: image.digest,
                    config: image.config,
                };
                resolved.insert(container.image.clone(), (Arc::new(image), root));
            }
            let image = Image::container(kernel, &resolved[&container.image].1);
            image
                .program_as(&image::bash(cache)?, BASH)
                .program_as(&image::tools(cache)?, TOOLS)
        }
        // Every machine needs bash, which runs the commands of scripts.
        (None, ImageKind::Minimal) => {
            let (bash, tools) = (image::bash(cache)?, image::tools(cache));
            let image = Image::minimal(kernel).data_disk();
            let image = image.program_as(&bash, BASH);
            match tools {
                Ok(tools) => image.program_as(&tools, TOOLS),
                // Not every distribution packages the tools. Without them, commands are only
                // slower.
                Err(_no_package) => image,
            }
        }
        (None, ImageKind::Debian) => Image::debian(kernel, &contents.suite),
    };
    for module in &contents.modules {
        image = image.module(module);
    }
    for program in &contents.programs {
        image = image.program(program);
    }
    for (host, guest) in &contents.renamed_programs {
        image = image.program_as(host, guest);
    }
    for package in &contents.packages {
        image = image.package(package);
    }
    Ok(image.boot_allowed(boot_timeout).build(cache)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checkpoints_depend_on_the_processor_only_under_kvm() {
        let qemu = ContentKey::of("QEMU").finish();
        let key = |accelerator, processor| with_processor(&qemu, accelerator, processor);
        assert_ne!(key(Accelerator::Kvm, "old"), key(Accelerator::Kvm, "new"));
        assert_eq!(key(Accelerator::Tcg, "old"), key(Accelerator::Tcg, "new"));
    }
}
