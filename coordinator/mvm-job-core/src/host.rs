//! The table `[machines]` of a node or worker: which machine jobs it takes, and within which limits.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Component, Path, PathBuf},
};

use mvm_gateway::Allowed;
use mvm_text::{listed, quoted};
use serde::{Deserialize, Serialize};

use crate::{
    MachineJob, RepositoryUrl, Service,
    payload::{
        DEFAULT_SIZE, SIZE_PREFIX, image_source,
        service::{DISK_MIB_MIN, MEMORY_MIB_MIN},
        validate_name,
    },
    repository::is_below,
    size_label,
};

/// The lab's largest disk.
const MIB_MAX: u32 = 1 << 20;

/// A host's settings for machine jobs.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Machines {
    /// Registries, or prefixes such as `ghcr.io/team`, from which jobs may pull.
    pub registries: Vec<String>,
    /// Folders whose OCI layouts and archives jobs may use.
    pub image_folders: Vec<PathBuf>,
    /// Sizes by name.
    pub sizes: BTreeMap<String, Size>,
    /// Whether the host refuses to emulate.
    pub require_kvm: bool,
    /// Whether jobs may use the processor's virtualization extensions.
    // Released readers of an order refuse unknown keys.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub nested_virtualization: bool,
    /// Whether it also takes the kinds of jobs that run without a machine.
    pub host_jobs: bool,
    /// Exceptions to the rule of the public network.
    pub network_allow: Vec<Allowed>,
    /// Repositories that need a token, or another protocol than HTTPS.
    #[serde(rename = "source")]
    pub sources: Vec<Source>,
    /// The size of each named cache.
    pub cache_mib: u32,
    /// The limit of all named caches.
    pub caches_total_mib: u32,
    /// The limit of one attempt's artifacts.
    pub artifacts_mib: u32,
    /// The limit of all artifacts.
    pub artifacts_total_mib: u32,
    /// The age at which artifacts are removed.
    pub artifacts_keep_days: u32,
    /// Free space of the data directory that jobs must leave.
    pub reserve_mib: u32,
}

/// The size of a machine.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Size {
    /// The number of processors.
    pub cpus: u8,
    /// Its memory.
    pub memory_mib: u32,
    /// The disk for the workspace and all other changes.
    pub disk_mib: u32,
}

/// Repositories that the host may fetch.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Source {
    /// A repository, or the common prefix of several.
    pub url: RepositoryUrl,
    /// The user name that goes with the token.
    pub user: Option<String>,
    /// A file with a token or password, which is read for each job.
    pub token_file: Option<PathBuf>,
}

impl Default for Machines {
    fn default() -> Self {
        Self {
            registries: vec!["docker.io".to_owned()],
            image_folders: Vec::new(),
            sizes: BTreeMap::new(),
            require_kvm: false,
            nested_virtualization: false,
            host_jobs: true,
            network_allow: Vec::new(),
            sources: Vec::new(),
            cache_mib: 4096,
            caches_total_mib: 20_480,
            artifacts_mib: 1024,
            artifacts_total_mib: 10_240,
            artifacts_keep_days: 30,
            reserve_mib: 1024,
        }
    }
}

impl Default for Size {
    fn default() -> Self {
        Self {
            cpus: 1,
            memory_mib: 2048,
            disk_mib: 8192,
        }
    }
}

impl Machines {
    /// Checks the settings, and makes their paths absolute.
    pub fn complete(mut self) -> Result<Self, String> {
        for (name, size) in &self.sizes {
            validate_name("size", name)?;
            within(&format!("sizes.{name}.cpus"), size.cpus.into(), 1, 16)?;
            within(
                &format!("sizes.{name}.memory_mib"),
                size.memory_mib,
                128,
                MIB_MAX,
            )?;
            within(
                &format!("sizes.{name}.disk_mib"),
                size.disk_mib,
                16,
                MIB_MAX,
            )?;
        }
        within("cache_mib", self.cache_mib, 16, MIB_MAX / 2)?;
        within("artifacts_keep_days", self.artifacts_keep_days, 1, 36_500)?;
        if self.cache_mib > self.caches_total_mib || self.artifacts_mib > self.artifacts_total_mib {
            return Err(
                "cache_mib must not exceed caches_total_mib, nor artifacts_mib artifacts_total_mib"
                    .into(),
            );
        }
        if let Some(registry) = self
            .registries
            .iter()
            .find(|name| name.contains("://") || name.contains('*'))
        {
            return Err(format!(
                "the registry {} must be HOST or HOST/PATH, without a scheme or wildcard",
                quoted(registry)
            ));
        }
        let tokens = self
            .sources
            .iter_mut()
            .filter_map(|source| source.token_file.as_mut());
        for path in tokens.chain(&mut self.image_folders) {
            let found = std::fs::File::open(&path).and_then(|_| std::path::absolute(&path));
            *path = found
                .map_err(|error| format!("could not use {}: {error}", quoted(path.display())))?;
        }
        Ok(self)
    }

    /// Returns the labels that offer its sizes.
    pub fn labels(&self) -> impl Iterator<Item = String> {
        self.sizes.keys().filter_map(|name| size_label(name))
    }

    /// Returns the size of jobs that ask for none.
    pub fn default_size(&self) -> Size {
        self.sizes.get(DEFAULT_SIZE).copied().unwrap_or_default()
    }

    /// Returns the size that a job's labels ask for.
    pub fn size(&self, labels: &BTreeSet<String>) -> Result<Size, String> {
        match Vec::from_iter(
            labels
                .iter()
                .filter_map(|label| label.strip_prefix(SIZE_PREFIX)),
        )[..]
        {
            [] => Ok(self.default_size()),
            [name] => self
                .sizes
                .get(name)
                .copied()
                .ok_or_else(|| format!("this host has no size {name} in machines.sizes")),
            ref names => Err(format!("the job asks for several sizes: {}", listed(names))),
        }
    }

    /// Returns the most specific entry for a repository.
    pub fn source(&self, repository: &RepositoryUrl) -> Option<&Source> {
        let sources = self
            .sources
            .iter()
            .rev()
            .filter(|source| source.url.contains(repository));
        sources.max_by_key(|source| source.url.identity().len())
    }

    /// Checks that the host may fetch a job's images and repository.
    pub fn permit(&self, job: &MachineJob) -> Result<(), String> {
        let services = job.services.values().map(|service| &service.image);
        services
            .chain([&job.image])
            .try_for_each(|image| self.permit_image(image))?;
        if job.nested_virtualization == Some(true) && !self.nested_virtualization {
            return Err("this host does not allow nested virtualization; set machines.nested_virtualization, or select another host by a label".into());
        }
        job.repository
            .iter()
            .try_for_each(|url| self.permit_repository(url))
    }

    fn permit_image(&self, image: &str) -> Result<(), String> {
        let image = image_source(image)?;
        if let Some(name) = image.repository()
            && !self
                .registries
                .iter()
                .any(|registry| is_below(&name, registry))
        {
            return Err(format!(
                "this host does not allow the image {name}; add its registry to machines.registries"
            ));
        }
        if image.path().is_some_and(|path| !self.has_image_at(path)) {
            return Err(format!(
                "this host does not allow the image {image}; its path must be absolute, and in one of machines.image_folders"
            ));
        }
        Ok(())
    }

    /// Checks that the host may fetch a repository.
    pub fn permit_repository(&self, url: &RepositoryUrl) -> Result<(), String> {
        match url.url().scheme() == "https" || self.source(url).is_some() {
            true => Ok(()),
            false => Err(format!(
                "this host does not allow the repository {url}; use https, or add its url to a [[machines.source]]"
            )),
        }
    }

    fn has_image_at(&self, path: &Path) -> bool {
        path.components().all(|part| part != Component::ParentDir)
            && self
                .image_folders
                .iter()
                .any(|folder| path.starts_with(folder))
    }
}

fn within(key: &str, value: u32, min: u32, max: u32) -> Result<(), String> {
    match (min..=max).contains(&value) {
        true => Ok(()),
        false => Err(format!("{key} = {value} is out of range ({min} to {max})")),
    }
}

impl MachineJob {
    /// Returns what the services leave of a size for the job's own machine.
    ///
    /// # Errors
    ///
    /// If that is too little.
    pub fn own_size(&self, size: Size) -> Result<Size, String> {
        let left = |key: &str, total: u32, least: u32, of: fn(&Service) -> u32| {
            let taken = self.services.values().map(of).fold(0, u32::saturating_add);
            let left = total.checked_sub(taken);
            left.filter(|left| taken == 0 || *left >= least)
                .ok_or_else(|| {
                    format!(
                        "the services take {taken} of the size's {key} = {total}, and must leave \
                     {least}; lower their {key}, or choose a larger size"
                    )
                })
        };
        Ok(Size {
            cpus: size.cpus.saturating_sub(self.services.len() as u8).max(1),
            memory_mib: left("memory_mib", size.memory_mib, MEMORY_MIB_MIN, |it| {
                it.memory_mib
            })?,
            disk_mib: left("disk_mib", size.disk_mib, DISK_MIB_MIN, |it| it.disk_mib)?,
        })
    }
}
