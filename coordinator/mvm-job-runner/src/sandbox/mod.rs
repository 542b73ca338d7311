//! A lab with a container machine for a command that is not trusted, and one for each service.
//!
//! The machine has no shared directory and no control socket. Files enter and leave it only on
//! disks of fixed sizes: `vdb` carries tar archives, and `vdc` and up are caches, whose file
//! systems the host never reads. All its files are in the current directory.

mod artifacts;
mod caches;
mod command;
mod link_records;
mod memory;
mod relay;
mod services;
mod workspace;

use std::{
    collections::BTreeMap,
    fmt::Display,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use mvm_agent::{
    client::{Command, ExitStatus},
    container::{BASH, TOOLS},
};
use mvm_clock::{Instant, sleep};
use mvm_disk::{Chain, Layer};
use mvm_job_core::{Machines, Service};
use mvm_lab_core::{
    MemoryError,
    container::{
        self,
        images::{self, Freshness},
    },
    environment::{Environment, EnvironmentOptions, refresh_accelerator},
    event::Recorder,
    lab::{Lab, LabError, StartBy},
    machine::Machine,
    run_folder::RunFolder,
    seed::Seed,
    wait::POLL_INTERVAL,
};
use mvm_machine_core::{
    accelerator::Accelerator,
    arch,
    cache::{Cache, Lease},
    container::Root,
    data_disk::DataDisk,
};
use mvm_topology::{
    Container, Content, HealthOverrides, Hook, MachineConfig, Mount, ServiceStart, Topology,
};

pub(crate) use self::caches::CacheDisk;
use self::workspace::STAGED_INPUTS;
use crate::output::print_status;

const SCRIPT: &str = include_str!("guest.sh");
/// Long enough to pack or unpack a whole disk under emulation.
const STEP_TIMEOUT: Duration = Duration::from_secs(15 * 60);
/// The module that does not fit the CPU fails to load, which does no harm.
const KVM_MODULES: [&str; 2] = ["kvm-amd", "kvm-intel"];
/// A trial repeats an older accelerator probe; with `require_kvm`, it repeats any.
const PROBE_AGE_MAX: Duration = Duration::from_secs(2 * 60);
/// The exit code of the script if the job is the cause.
const INVALID_JOB_STATUS: i32 = 64;

/// An error in preparing or running a job's machine.
#[derive(Debug, thiserror::Error)]
pub enum SandboxError {
    /// The job's image or files are the cause.
    #[error("{0}")]
    Invalid(String),
    /// The host, the lab or a registry is the cause.
    #[error("{0}")]
    Host(String),
}

pub(crate) fn host_error(error: impl Display) -> SandboxError {
    SandboxError::Host(error.to_string())
}

/// The description of a sandbox.
pub(crate) struct SandboxPlan {
    /// The machine's name, size and network.
    pub(crate) machine: MachineConfig,
    /// The size of the private disk.
    pub(crate) disk_mib: u32,
    /// The container image.
    pub(crate) image: String,
    /// Whether the image's tag is looked up again.
    pub(crate) pull: bool,
    /// See [`mvm_job_core::MachineJob::nested_virtualization`].
    pub(crate) nested_virtualization: Option<bool>,
    /// The program and its arguments.
    pub(crate) command: Vec<String>,
    /// Whether the command's stderr goes to its stdout. Only that keeps every order exactly.
    pub(crate) merges_streams: bool,
    /// The command's environment variables.
    pub(crate) environment: BTreeMap<String, String>,
    /// The command's working directory.
    pub(crate) workspace: String,
    /// A folder of the host, which is moved into the workspace.
    pub(crate) source: Option<PathBuf>,
    /// A directory of the host, whose files are moved over those of the source and the caches.
    pub(crate) inputs: Option<PathBuf>,
    /// The caches to mount.
    pub(crate) caches: Vec<CacheDisk>,
    /// The services by name, each with its secrets among its variables.
    pub(crate) services: BTreeMap<String, Service>,
    /// The limit of the command, which also limits the start of the services.
    pub(crate) time_limit: Duration,
}

/// A machine that is ready for its command. Dropping it kills the machine.
pub(crate) struct Sandbox {
    lab: Lab,
    plan: SandboxPlan,
    /// The empty file systems of new caches.
    leases: Vec<Lease>,
}

/// Boots a minimal machine, to show that this host can run sandboxes.
pub(crate) async fn trial(host: &Machines, logs: &Path) -> Result<(), SandboxError> {
    let machine = MachineConfig {
        memory_mib: host.default_size().memory_mib,
        ..MachineConfig::new("trial").with_data_disk_mib(16)
    };
    let lab = build(vec![machine], None, host, logs).await?;
    lab.start_all().await.map_err(host_error)?;
    lab.end().await;
    Ok(())
}

impl Sandbox {
    /// Obtains the image, starts the machine, and fills its workspace. A guest can make `logs` grow
    /// without bound.
    pub(crate) async fn start(
        mut plan: SandboxPlan,
        host: &Machines,
        logs: &Path,
    ) -> Result<Sandbox, SandboxError> {
        // Outer folders are mounted first.
        plan.caches
            .sort_by(|one, other| one.target.cmp(&other.target));
        // The digest is pinned, since another job may pull the same tag meanwhile.
        let (digest, root) = obtain_image(&plan.image, plan.pull).await?;
        let (mut machines, mut roots) = (vec![machine(&plan, digest)], vec![root]);
        for (name, service) in &plan.services {
            let (digest, root) = obtain_image(&service.image, plan.pull).await?;
            machines.push(services::machine(name, service, digest));
            roots.push(root);
        }
        let nested = plan.nested_virtualization;
        let lab = build(machines, nested, host, logs).await?;
        let mut sandbox = Sandbox {
            lab,
            plan,
            leases: Vec::new(),
        };
        sandbox.insert_caches()?;
        let inputs = sandbox.plan.inputs.clone();
        let links = mvm_clock::blocking(move || inputs.as_deref().map(link_records::take));
        let links = links.await.map_err(host_error)?.transpose()?;
        let has_staged_inputs = sandbox
            .stage_inputs()
            .map_err(|error| host_error(format_args!("could not move the inputs: {error}")))?;
        let source_bytes = sandbox.insert_source().await?;
        sandbox.start_machines().await?;
        let owner = sandbox.owner().await?;
        sandbox
            .step(&["enter", &owner, &source_bytes.to_string()])
            .await?;
        sandbox.mount_caches(&owner).await?;
        let place = if has_staged_inputs {
            STAGED_INPUTS
        } else {
            "."
        };
        // The size of a program's arguments is limited.
        for batch in links.unwrap_or_default().chunks(25) {
            let mut words = vec!["restore_links", place, &owner];
            words.extend(batch.iter().flatten().map(String::as_str));
            sandbox.step(&words).await?;
        }
        if has_staged_inputs {
            sandbox.step(&["place_inputs", STAGED_INPUTS]).await?;
        }
        if nested == Some(true) && sandbox.step(&["share_kvm"]).await?.trim() == "missing" {
            tracing::warn!(
                "there is no /dev/kvm, because this host offers no nested virtualization"
            );
        }
        if let Err(error) = sandbox.await_services().await {
            sandbox.print_service_logs().await;
            return Err(error);
        }
        Ok(sandbox)
    }

    /// Kills the machines, and keeps the lab's cache within its limit.
    pub(crate) async fn end(self) {
        self.lab.end().await;
    }

    fn machine(&self) -> &Machine {
        self.lab.machine(&self.plan.machine.name)
    }

    fn disk(&self, index: usize) -> DataDisk {
        self.machine().empty_disk(index)
    }

    /// Backs a disk with `file`, copy-on-write.
    fn insert(&self, index: usize, file: Arc<Layer>) -> Result<(), SandboxError> {
        let empty = self.disk(index);
        let chain = Chain::new(empty.bytes, vec![file]).map_err(host_error)?;
        let disk = empty.with_content(chain).map_err(host_error)?;
        self.machine().replace_empty_disk(index, disk);
        Ok(())
    }

    /// Returns the image's user as `UID:GID`.
    async fn owner(&self) -> Result<String, SandboxError> {
        if self
            .machine()
            .container()
            .is_some_and(|container| container.image_user().is_empty())
        {
            return Ok("0:0".to_owned());
        }
        let mut ids = Vec::new();
        for flag in ["-u", "-g"] {
            let hook = Hook {
                command: vec![format!("{TOOLS}/id"), flag.to_owned()],
                ..Hook::default()
            };
            let output = self
                .machine()
                .run_in_container(&hook, STEP_TIMEOUT)
                .await
                .map_err(host_error)?;
            if !output.success() {
                return Err(SandboxError::Invalid(container::failure_message(
                    &output.stderr,
                    output.status,
                )));
            }
            ids.push(String::from_utf8_lossy(&output.stdout).trim().to_owned());
        }
        Ok(ids.join(":"))
    }

    /// Returns the command that calls a function of the guest's script.
    fn script(&self, words: &[&str]) -> Result<Command, SandboxError> {
        let agent = self.machine().agent().map_err(host_error)?;
        let command = agent.command(format!("{TOOLS}/env"));
        let command = command.args(clean_bash(SCRIPT)).arg(&self.plan.workspace);
        Ok(command.args(words.iter().copied()).cwd("/"))
    }

    /// Calls a function of the guest's script, and returns its standard output.
    async fn step(&self, words: &[&str]) -> Result<String, SandboxError> {
        let output = self
            .script(words)?
            .timeout(STEP_TIMEOUT)
            .output()
            .await
            .map_err(host_error)?;
        let failure_message = container::failure_message(&output.stderr, output.status);
        match output.status {
            ExitStatus::Code(0) => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
            ExitStatus::Code(INVALID_JOB_STATUS) => Err(SandboxError::Invalid(failure_message)),
            ExitStatus::Code(_) | ExitStatus::Signal(_) | ExitStatus::TimedOut => {
                Err(host_error(failure_message))
            }
        }
    }
}

/// Returns the arguments for `env` that run a script. The job's variables, such as `BASH_ENV` and
/// `LANG`, must not reach the static bash.
fn clean_bash(script: &str) -> [String; 9] {
    let path = format!("PATH={TOOLS}");
    [
        "-i", &path, "SHELL=sh", "HOME=/", BASH, "--norc", "-c", script, "mvm-ci",
    ]
    .map(str::to_owned)
}

/// Returns a container that shares nothing with the host.
fn container(image: &str, digest: String, environment: &BTreeMap<String, String>) -> Container {
    let variables = environment.clone().into_iter();
    Container {
        digest: Some(digest),
        environment: variables.map(|(name, value)| (name, Some(value))).collect(),
        lacks_shared_folder: true,
        lacks_sdk: true,
        is_sandbox: true,
        ..Container::new(image)
    }
}

fn machine(plan: &SandboxPlan, digest: String) -> MachineConfig {
    let workspace = Mount {
        target: plan.workspace.clone(),
        read_only: false,
        content: Content::Volume {
            name: None,
            is_empty: true,
        },
    };
    let container = Container {
        entrypoint: Some(plan.command.clone()),
        working_dir: Some(plan.workspace.clone()),
        mounts: vec![workspace],
        // The command is no server, so the check of its image does not apply.
        health: HealthOverrides {
            command: Some(Vec::new()),
            ..HealthOverrides::default()
        },
        ..container(&plan.image, digest, &plan.environment).with_init()
    };
    let mut machine = plan
        .machine
        .clone()
        .with_container(container)
        .with_data_disk_mib(plan.disk_mib);
    machine.services[0].start = ServiceStart::WhenAsked;
    machine.disks_mib = [plan.disk_mib]
        .into_iter()
        .chain(plan.caches.iter().map(|cache| 2 * cache.mib))
        .collect();
    machine
}

async fn build(
    mut machines: Vec<MachineConfig>,
    nested_virtualization: Option<bool>,
    host: &Machines,
    logs: &Path,
) -> Result<Lab, SandboxError> {
    if let [alone] = &mut machines[..] {
        alone.segments.clear();
    }
    let is_trial = !machines.iter().any(MachineConfig::is_sandbox);
    let mut topology = Topology::new(machines);
    let folder = RunFolder::create(logs, "sandbox").map_err(host_error)?;
    let recorder = Recorder::create(&folder.events(), Vec::new(), None).map_err(host_error)?;
    let mut options = EnvironmentOptions::default();
    let hiding = arch::GUEST.no_nested_virtualization;
    if !host.nested_virtualization || nested_virtualization == Some(false) {
        // Snapshots are keyed by QEMU's options, so none is shared with a machine that has it.
        options
            .qemu_options
            .extend(hiding.iter().map(ToString::to_string));
    } else if nested_virtualization == Some(true) && !hiding.is_empty() {
        // Only x86 has extensions to hide, and these modules.
        topology
            .image
            .modules
            .extend(KVM_MODULES.map(str::to_owned));
    }
    let began = Instant::now();
    let mut environment = Environment::prepare(&options, &topology, folder.path())
        .await
        .map_err(host_error)?;
    if is_trial {
        let age_max = if host.require_kvm {
            began.elapsed()
        } else {
            PROBE_AGE_MAX
        };
        refresh_accelerator(&mut environment, age_max, folder.path()).await;
    }
    if host.require_kvm && environment.accelerator.accelerator != Accelerator::Kvm {
        return Err(host_error(format_args!(
            "require_kvm is set, but KVM does not work: {}",
            environment.accelerator.reason
        )));
    }
    let (environment, mut has_warned) = (Arc::new(environment), false);
    loop {
        // A sandbox injects no faults, so the seed is irrelevant.
        match Lab::build(
            &topology,
            &environment,
            StartBy::Snapshot,
            Seed(0),
            &folder,
            &recorder,
        )
        .await
        {
            // Other jobs will end. The caller limits the wait.
            Err(LabError::Memory(short @ MemoryError::TooMany { .. })) if !is_trial => {
                if !std::mem::replace(&mut has_warned, true) {
                    tracing::warn!("waiting for memory: {short}");
                }
                sleep(POLL_INTERVAL).await;
            }
            built => return built.map_err(host_error),
        }
    }
}

/// Finds or pulls the image, and returns its digest, and its root as a lease on the cache.
async fn obtain_image(name: &str, pull: bool) -> Result<(String, Root), SandboxError> {
    let cache = Cache::for_user().map_err(host_error)?;
    let container = Container {
        is_sandbox: true,
        ..Container::new(name)
    };
    let freshness = if pull {
        Freshness::Newest
    } else {
        Freshness::Cached
    };
    let obtaining = mvm_clock::blocking(move || {
        images::obtain(&cache, &(&container).into(), freshness, None).map_err(|error| {
            match error.is_permanent() {
                true => SandboxError::Invalid(error.to_string()),
                false => host_error(error),
            }
        })
    });
    let (image, root) = obtaining.await.map_err(host_error)??;
    print_status(&format!("the image {name} is {}", image.digest));
    Ok((image.digest, root))
}
