//! A machine's use of the lab's shared volumes, and its consequences for the verdict.

use std::{io, sync::Arc};

use mvm_agent::container::{DIVERGED_FILE, JOIN, SHARED_VOLUMES, TOOLS};
use mvm_share::{MachineId, Observation, SharedVolumes, VolumeSession};
use mvm_text::quoted;
use mvm_topology::{Content, SharedMount};
use mvm_verdict::{Code, Evidence};

use super::DependencyWait;
use crate::{
    container::shared_volumes,
    event::Event,
    machine::{Common, ContainerError, Machine, START},
    wait::POLL_INTERVAL,
};

impl Common {
    /// Gives the shared volumes their initial content. No machine may run. Blocks.
    pub(crate) fn reset_volumes(&self) -> io::Result<()> {
        let members = Vec::from_iter(self.members.values());
        let new = shared_volumes::create(&members, self.scratch.path(), |container| {
            self.copy_rules(container)
        })?;
        match (new, self.volumes.get()) {
            (Some(new), Some(volumes)) => volumes.replace(new),
            (Some(new), None) => drop(self.volumes.set(Arc::new(new))),
            (None, _) => {}
        }
        Ok(())
    }
}

impl Machine {
    /// Returns a file on a shared volume in which the machine keeps data. Power and disk faults do
    /// not reach such files.
    pub fn shared_data(&self) -> Option<String> {
        let (volumes, id) = self.volumes()?;
        let mut all = volumes.observations(id).into_iter();
        all.find_map(|(observation, path)| (observation == Observation::Data).then_some(path))
    }

    /// Returns the target of a copy that the machine had changed before its renewal.
    pub(crate) async fn diverged_copy(&self) -> Option<String> {
        self.volumes()?;
        self.read_file(DIVERGED_FILE).await.ok()?
    }

    /// Returns the lines of `fdinfo` files about watches and locks in served volumes.
    pub(crate) async fn volume_descriptors(&self) -> Option<Vec<(MachineId, String)>> {
        let (_, id) = self.volumes().filter(|_| !self.has_stalled_disk())?;
        let mut mounts = self.container()?.config.shared_mounts.values();
        mounts.find(|it| !it.is_copy).and(self.awake_agent().ok())?;
        let command = format!(
            r#"PATH={TOOLS}; set -- $(grep ' {SHARED_VOLUMES} ' /proc/self/mountinfo)
            printf -v ours 'sdev:%x |FLOCK.* 00:%02x:' ${{3#0:}} ${{3#0:}}
            echo /proc/[0-9]*/fdinfo/* | xargs grep -Ehs "$ours""#
        );
        let output = self.execute(&command).await.ok()?;
        let text = String::from_utf8_lossy(&output.stdout);
        Some(text.lines().map(|line| (id, line.to_owned())).collect())
    }

    /// Observes the stale copies of a server.
    pub(crate) fn check_copies(&self) {
        if let Some(((volumes, id), own)) = self.volumes().zip(self.container())
            && !own.config.is_one_shot
        {
            for (target, _) in own.config.shared_mounts.iter().filter(|it| it.1.is_copy) {
                volumes.check_copy(id, target.as_ref());
            }
        }
    }

    /// Returns the limits of shared volumes that the machine has met, and that Docker lacks.
    pub fn volume_limits_met(&self) -> Vec<Evidence> {
        let all = self
            .volumes()
            .into_iter()
            .flat_map(|(volumes, id)| volumes.observations(id));
        all.filter(|(observation, _)| *observation != Observation::Data)
            .map(|(observation, path)| describe(self.name(), observation, &path))
            .map(|text| Evidence::new(Code::VolumeLimit, text).on(self.name()))
            .collect()
    }

    pub(in crate::machine) fn connect_volumes(&self) -> Option<VolumeSession> {
        let (volumes, id) = self.volumes()?;
        let (name, recorder) = (self.name().to_owned(), self.common.recorder.clone());
        let is_one_shot = self.container()?.config.is_one_shot;
        Some(volumes.connect(id, move |observation, path| {
            if !(is_one_shot && observation == Observation::Data) {
                let text = describe(&name, observation, path);
                recorder.record(Event::Warning { text });
            }
        }))
    }

    /// Closes the machine's shared files, and releases its locks.
    pub(in crate::machine) fn leave_volumes(&self) {
        if let Some((volumes, id)) = self.volumes() {
            volumes.end_machine(id);
        }
    }

    /// Waits until the shared files can be mounted or copied, in the order of Docker Compose: it
    /// fills volumes before any service starts, and resolves sources when their service starts.
    pub(super) async fn prepare_volumes(
        &self,
        plan: &[u8],
        was_on: bool,
        ordering: DependencyWait,
    ) -> Result<(), ContainerError> {
        let Some((volumes, id)) = self.volumes() else {
            return Ok(());
        };
        if !volumes.has_joined(id) {
            self.wait_for_fills(|is_earlier| is_earlier).await;
            let printed = self.send_plan(JOIN, plan).await?.concat();
            let user = serde_json::from_str(&printed).map_err(|error| {
                self.impossible(START, format!("its agent named no user: {error}"))
            })?;
            volumes.join(id, user);
            self.wait_for_fills(|_| true).await;
        }
        self.wait_for_dependencies(was_on && volumes.has_mounted(id), ordering)
            .await?;
        for (target, shared) in &self.contained()?.config.shared_mounts {
            volumes
                .mount(id, shared.path.as_ref(), target.as_ref())
                .map_err(|error| {
                    self.impossible(START, format!("could not mount {target}: {error}"))
                })?;
        }
        Ok(())
    }

    /// Waits for the starting machines that may fill one of this machine's volumes. `is_awaited`
    /// gets whether their turn is before this machine's.
    async fn wait_for_fills(&self, is_awaited: fn(bool) -> bool) {
        let own = self.named_volumes();
        for other in self.common.machines() {
            let is_relevant = other.named_volumes().iter().any(|theirs| {
                own.iter().any(|ours| {
                    ours.path == theirs.path
                        && is_awaited(
                            (theirs.fill_order, other.name()) < (ours.fill_order, self.name()),
                        )
                })
            });
            while is_relevant
                && other.is_starting()
                && other
                    .volumes()
                    .is_some_and(|(volumes, id)| !volumes.has_joined(id))
            {
                mvm_clock::sleep(POLL_INTERVAL).await;
            }
        }
    }

    fn named_volumes(&self) -> Vec<&SharedMount> {
        let Some(config) = &self.member().config.container else {
            return Vec::new();
        };
        let volumes = config
            .mounts
            .iter()
            .filter(|mount| matches!(mount.content, Content::Volume { .. }));
        volumes
            .filter_map(|mount| config.shared_mounts.get(&mount.target))
            .collect()
    }

    pub(crate) fn volumes(&self) -> Option<(&Arc<SharedVolumes>, MachineId)> {
        self.container()?.config.shared_mounts.first_key_value()?;
        let id = self
            .common
            .members
            .keys()
            .position(|name| name == self.name())?;
        Some((self.common.volumes.get()?, id))
    }
}

fn describe(machine: &str, observation: Observation, path: &str) -> String {
    let path = match path {
        "" => "a removed file".to_owned(),
        _ => quoted(path).to_string(),
    };
    match observation {
        Observation::Data => format!(
            "{machine} writes {path} on a shared volume, which power and disk faults do not reach; \
             to test them, give its data a volume of its own, or use --without for the other \
             services that mount it"
        ),
        Observation::Unrelayed => format!(
            "{machine} used the socket or pipe {path} in a way that works only within one kernel; \
             between services, use stream sockets, with at most 4096 connections and no passed \
             descriptors"
        ),
        Observation::MappingConflict => format!(
            "{machine} wrote {path} through a mapping while another service changed it; machines \
             share no memory, so changes to the same page may be lost"
        ),
        Observation::SharedMemory => format!(
            "{machine} and another service have opened {path}, the shared memory of a database; \
             machines share no memory, so only one service at a time can use that database"
        ),
        Observation::MissedEvent => format!(
            "{machine} watches {path}, which another service has changed; inotify works only \
             within one machine, so make the program poll"
        ),
        Observation::FolderLock => format!(
            "{machine} and another service have both locked the directory {path}; between \
             machines, only locks of files exclude"
        ),
        Observation::StaleCopy => format!(
            "{machine} has a copy of {path}, and missed a later change by a one-shot service; \
             give that x-mvm-ci: {{once: true}}, or depend on it with service_started"
        ),
        Observation::Full => format!(
            "{machine} could not write {path}, because the shared volumes are full; they hold a \
             million files, and as much as the data_disk_mib of their services together"
        ),
        Observation::HostError => format!(
            "{machine} could not use {path}, because the disk of the host's cache is full or failed"
        ),
    }
}
