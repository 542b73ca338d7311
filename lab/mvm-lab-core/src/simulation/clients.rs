//! The machine that runs the clients of a deterministic workload.
//!
//! It is not part of the topology and has no network interface. Its programs see the host's files
//! through an in-memory overlay, and reach the servers through the agents, like clients on the
//! host.

use std::{
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU16, Ordering},
    },
};

use async_recursion::async_recursion as boxed;
use mvm_agent::{
    boot::INIT_PATH,
    client::{Agent, Command, Identity},
    protocol::SHARED_FOLDER,
    sdk::{DIRECTORY, LIBRARY},
};
use mvm_inputs::Store;
use mvm_machine_core::{
    accelerator::Accelerator,
    cache::Cache,
    console::Console,
    machine::{Booting, MachineSpec, Memory, Running},
    snapshot::Snapshot,
};
use mvm_share::{HostFiles, HostView, OWN_PROGRAM, View, ViewSources};
use mvm_text::quoted;
use mvm_topology::{ClientPlan, ClientSection};
use mvm_verdict::{Code, Evidence};
use tokio::task::JoinSet;

use crate::{
    client_setup::ClientSetup,
    environment::CLIENTS as NAME,
    event::Event,
    lab::StartBy,
    machine::{ClientPort, Machine},
    replay::{ReplayTracker, files_of},
    reseeding::on_each_seed,
    runs_directory,
    scenario::{Failure, Outcome, Run},
};

/// The host allocates only the pages that the clients touch.
const MEMORY_MIB: u32 = 2048;
/// The directory that clients are chrooted into.
const ROOT: &str = "/clients";
/// The first forwarded port, below the kernel's ephemeral range.
const FIRST_PORT: u16 = 20_000;

/// A running machine for workload clients. Dropping it kills the machine.
pub struct ClientMachine {
    _serving: JoinSet<()>,
    running: Running,

    next_port: AtomicU16,
    setup: ClientSetup,
}

impl ClientMachine {
    /// Its name in events and properties.
    pub const NAME: &str = NAME;

    /// Starts the machine, or returns `None` if the run is not deterministic. `own_program` has
    /// the built-in clients, and `earlier` is from the run that this one repeats or branches from.
    #[boxed]
    pub async fn start(
        run: &Run,
        section: &ClientSection,
        own_program: &Path,
        earlier: Option<&ClientSetup>,
    ) -> Outcome<Option<ClientMachine>> {
        let announce = |setup: &ClientSetup| {
            if let Some(text) = earlier.and_then(|earlier| setup.describe_variables(earlier)) {
                run.recorder.record(Event::Note { text });
            }
        };
        let Some(tracker) = run.tracker.clone() else {
            if let ClientPlan::Program(words) = &section.client {
                let mut setup = ClientSetup::current(words, &section.folder);
                setup.adopt(earlier);
                announce(&setup);
                run.inputs.note_host_client();
            }
            return Ok(None);
        };
        let recorded = run.inputs.recorded_client_files();
        let (setup, mut host) = choose_setup(section, earlier, recorded.is_some());
        let is_built_in = matches!(section.client, ClientPlan::BuiltIn(_));
        if !is_built_in {
            announce(&setup);
            tracker.note_client_setup(&setup);
        }
        let folder = run.folder.path().canonicalize();
        host.unlisted = runs_directory::parents(&folder.unwrap_or_default());
        let sources = ViewSources {
            own_program: is_built_in.then(|| own_program.to_owned()),
            recorded: recorded.cloned().unwrap_or_default(),
            host: (recorded.is_none() || run.is_trusted()).then_some(host),
        };
        let started = ClientMachine::start_for(run, tracker, setup, sources).await;
        started.map(Some).map_err(|error| {
            let error =
                std::io::Error::other(format!("could not start the clients' machine: {error}"));
            Failure::trouble(&error)
        })
    }

    async fn start_for(
        run: &Run,
        tracker: ReplayTracker,
        setup: ClientSetup,
        sources: ViewSources,
    ) -> Result<ClientMachine, Box<dyn std::error::Error + Send + Sync>> {
        let common = &run.lab.common;
        let (environment, timeout) = (&common.environment, common.boot_timeout);
        let builder = Arc::clone(environment);
        let image = mvm_clock::blocking(move || builder.client_image());
        let (image, cache) = (Arc::new(image.await??), &environment.cache);

        let input = (format!("the image of {NAME}"), files_of(&image));
        tracker.note_files(cache, vec![input]).await?;
        let log = run.folder.path().join("client-machine.log");
        let spec = MachineSpec {
            name: NAME.to_owned(),
            memory_mib: MEMORY_MIB,
            cpus: 1,
            memory: Memory::Anonymous,
            image,
            nics: Vec::new(),
            gateway: None,
            data_disk: None,
            empty_disks: Vec::new(),
            accelerator: Accelerator::Tcg,
            kernel_parameters: Vec::new(),
            qemu_options: Vec::new(),
            console: Console::new(log.clone(), run.began()),
            qemu: environment.qemu.clone(),
            qemu_log: log,
        };
        let booting = match common.start {
            StartBy::ColdBoot => Booting::launch(spec, Vec::new()).await?,
            StartBy::Snapshot => {
                let (snapshot, _) = Snapshot::obtain(cache, &spec, timeout).await?;
                snapshot.resume(spec, Vec::new()).await?.go().await?
            }
        };
        let running = booting.ready(timeout).await?;
        let agent = running.agent();
        let identity = Identity {
            hostname: "clients".to_owned(),
            machine_id: None,
            interfaces: Vec::new(),
            hosts: Vec::new(),
            name_servers: Vec::new(),
            mounts: Vec::new(),
            layers: None,
        };
        agent.configure(identity).await?;
        agent.set_clock().await?;
        let mut serving = JoinSet::new();
        let (share, recorder) = (running.share_stream(), run.recorder.clone());
        let inputs = Arc::clone(&run.inputs);
        let (kept, reporter) = (Cache::for_user()?, recorder.clone());
        let store = Store::provisional(kept.clone());
        mvm_clock::blocking(move || store.enforce_limit()).await?;
        let view = HostView::new(sources, kept, move |path, entry| match entry {
            Some(entry) => {
                inputs.note_client_file(&path, &entry);
                tracker.note_client_file(path, entry);
            }
            None => {
                let path = quoted(path.display());
                let text = format!("a client needed {path}, which was not recorded or has changed");
                reporter.report(Evidence::new(Code::InputMissing, text));
            }
        });
        serving.spawn(mvm_share::serve(
            View::Host(Box::new(view)),
            share,
            NAME.to_owned(),
            mvm_share::ServedFolder {
                path: "/".into(),
                cores: None,
            },
            None,
            recorder.properties().receiver(NAME),
            move |text| recorder.record(Event::Warning { text }),
        ));
        serving.spawn(follow_path(agent.clone()));
        let mount = format!(
            "set -e; mkdir -p {ROOT} /run/work /run/changes/usr/lib /run/changes{DIRECTORY}
            for file in {INIT_PATH} {LIBRARY}; do cp $file /run/changes$file; done
            mount -t overlay -o lowerdir={SHARED_FOLDER},upperdir=/run/changes,workdir=/run/work host {ROOT}
            for folder in /dev /proc /sys {DIRECTORY}; do mount -o rbind $folder {ROOT}$folder; done"
        );
        let mounted = agent.shell(mount).timeout(timeout).output().await?;
        if !mounted.success() {
            let stderr = String::from_utf8_lossy(&mounted.stderr);
            return Err(format!(
                "it did not mount the host's files ({}): {}",
                mounted.status,
                stderr.trim()
            )
            .into());
        }
        Ok(ClientMachine {
            _serving: serving,
            running,

            next_port: AtomicU16::new(FIRST_PORT),
            setup,
        })
    }

    /// Connects a new port of its loopback to a port of a machine, as [`Machine::client_port`] does
    /// for the host.
    pub fn client_port(&self, machine: &Machine, port: u16) -> ClientPort {
        let own = self.next_port.fetch_add(1, Ordering::Relaxed);
        machine.client_port_in(self.running.agent().clone(), own, port)
    }

    /// Builds the command that starts a client in this machine.
    pub fn command(&self) -> Command {
        let mut command = self.running.agent().command("/bin/chroot");
        for (name, value) in &self.setup.variables {
            command = command.env(name, value);
        }
        command
            .args([ROOT, "/bin/sh", "-c", r#"cd "$0" && exec "$@""#])
            .arg(self.setup.directory.to_string_lossy())
            .args(&self.setup.command)
    }
}

/// Prefers the setup of an earlier run, unless today's files cannot work with it.
fn choose_setup(
    section: &ClientSection,
    earlier: Option<&ClientSetup>,
    has_recorded_files: bool,
) -> (ClientSetup, HostFiles) {
    let setup = match &section.client {
        ClientPlan::BuiltIn(name) => ClientSetup {
            command: vec![OWN_PROGRAM.into(), "client".into(), name.clone()],
            directory: "/".into(),
            ..ClientSetup::default()
        },
        // Not even a record without a setup gets the host's variables.
        ClientPlan::Program(_) if has_recorded_files => earlier.cloned().unwrap_or_default(),
        ClientPlan::Program(words) => {
            let today = ClientSetup::current(words, &section.folder);
            let moved = earlier.map(|earlier| (earlier.clone(), earlier.files_for(&today)));
            match moved {
                Some((earlier, files)) if earlier.fits(&today, &files) => return (earlier, files),
                _ => today,
            }
        }
    };
    (setup, HostFiles::default())
}

/// Gives the clients new random numbers with each seed of the run's path.
async fn follow_path(agent: Agent) {
    let agent = &agent;
    // If the machine has ended, its clients report that.
    on_each_seed(move |_| async move { _ = agent.reseed().await }).await;
}
