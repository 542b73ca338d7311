//! The part of a workload that only clients have: their program, and the check of their history.

use std::{ffi::OsString, ops::Deref, sync::Arc};

use mvm_check_core::checkers::{Level, Settings};
use mvm_lab_core::client_setup::ClientSetup;
use mvm_topology::{ClientPlan, ClientSection, Reads, Topology};

use super::{Request, Spec, SpecError};
use crate::{clients, models::Model};

/// The largest default size of a machine's private disk.
const DEFAULT_DISK_MIB_MAX: u32 = 16384;

/// A workload that has clients.
#[derive(Clone, Debug)]
pub(crate) struct ClientSpec {
    spec: Spec,
    pub(crate) client: ClientSection,
    /// The client's program and its arguments.
    pub(crate) command: Vec<OsString>,
    pub(crate) level: Level,
    pub(crate) model: Arc<Model>,
}

impl ClientSpec {
    /// Fails for a workload of test commands. The first call runs a user's model, and blocks.
    pub(crate) fn new(spec: Spec) -> Result<ClientSpec, SpecError> {
        let mut client = spec.section.client().ok_or(SpecError::NoWorkload)?.clone();
        let (level, command) = complete(&mut client, &spec.request)?;
        let model = spec.loaded_model.get_or_init(|| Model::load(&client));
        Ok(ClientSpec {
            model: model.clone().map_err(SpecError::Model)?,
            spec,
            client,
            command,
            level,
        })
    }

    /// Returns how the history is checked.
    pub(crate) fn settings(&self) -> Settings {
        self.model.settings(self.level, self.client.at_least_once)
    }
}

impl Deref for ClientSpec {
    type Target = Spec;

    fn deref(&self) -> &Spec {
        &self.spec
    }
}

/// Checks the section, and adds what its client implies. Returns the level and the command.
pub(super) fn complete(
    section: &mut ClientSection,
    request: &Request,
) -> Result<(Level, Vec<OsString>), SpecError> {
    let (kind, consistency) = (section.kind, section.consistency);
    let model = Model::of(kind);
    let level = model.level_for(consistency);
    let level = level.ok_or(SpecError::Consistency { kind, consistency })?;
    if section.reads == Reads::Local && !model.has_plain_reads {
        return Err(SpecError::Reads(kind));
    }
    Ok((level, command(section, request)?))
}

fn command(section: &mut ClientSection, request: &Request) -> Result<Vec<OsString>, SpecError> {
    let name = match &section.client {
        ClientPlan::Program(program) => {
            let mut setup = ClientSetup::current(program, &section.folder);
            let mut words = setup.adopt(request.client_setup.as_ref());
            if !words.is_empty() {
                words.insert(0, "/usr/bin/env".to_owned());
            }
            return Ok(words.iter().chain(program).map(OsString::from).collect());
        }
        ClientPlan::BuiltIn(name) => name.clone(),
    };
    let known = clients::models(&name).ok_or_else(|| SpecError::Client(name.clone()))?;
    if !known.contains(&section.kind) {
        let kind = section.kind;
        return Err(SpecError::Kind { name, kind, known });
    }
    if section.preload.is_some() && !clients::has_records(&name) {
        return Err(SpecError::Records(name));
    }
    section.at_least_once |= clients::may_deliver_again(&name);
    Ok(vec![
        request.program.clone().into(),
        "client".into(),
        name.into(),
    ])
}

/// Refuses records that would not fit even if they were compressed and spread over all machines.
pub(super) fn check_preload(section: &ClientSection, topology: &Topology) -> Result<(), SpecError> {
    let Some(size) = section.preload else {
        return Ok(());
    };
    let needed_mib = (u64::from(size.records) * u64::from(size.value_bytes)) >> 20;
    let sizes = topology.machines.iter().flat_map(|machine| {
        let private = machine.data_disk_mib.unwrap_or(DEFAULT_DISK_MIB_MAX);
        machine
            .disks_mib
            .iter()
            .copied()
            .chain([private, machine.memory_mib])
    });
    if needed_mib > 2 * sizes.map(u64::from).sum::<u64>() {
        return Err(SpecError::PreloadSize(needed_mib));
    }
    Ok(())
}
