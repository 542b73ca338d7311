//! The key `x-mvm-ci` of a compose file and of its services.

use std::time::Duration;

use mvm_compose::{Placed, Problem};
use mvm_property::Rules;
use mvm_text::quoted;
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::Value;

use crate::{
    file::{
        ScriptTable, duration_or_none, suggestion,
        upgrade::UpgradeTable,
        workload::{FaultTable, WorkloadTable},
    },
    topology::WallClock,
    verdict_section::VerdictSection,
};

/// The sizes are defaults for all services. The rest is as in a topology file.
#[derive(Default, Deserialize)]
#[serde(
    deny_unknown_fields,
    default,
    expecting = "a mapping such as { memory_mib: 512 }"
)]
pub(super) struct ProjectExtension {
    pub(super) memory_mib: Option<u32>,
    pub(super) cpus: Option<u8>,
    pub(super) data_disk_mib: Option<u32>,
    #[serde(deserialize_with = "duration_or_none")]
    pub(super) boot_timeout: Option<Duration>,
    pub(super) wall_clock: Option<WallClock>,
    pub(super) script: ScriptTable,
    pub(super) workload: Option<WorkloadTable>,
    pub(super) faults: FaultTable,
    pub(super) properties: Rules,
    pub(super) verdict: VerdictSection,
}

#[derive(Default, Deserialize)]
#[serde(
    deny_unknown_fields,
    default,
    expecting = "a mapping such as { memory_mib: 512 }"
)]
pub(super) struct ServiceExtension {
    pub(super) memory_mib: Option<u32>,
    pub(super) cpus: Option<u8>,
    pub(super) data_disk_mib: Option<u32>,
    pub(super) one_shot: bool,
    pub(super) once: bool,
    pub(super) collect: Vec<String>,
    pub(super) version: Option<String>,
    pub(super) upgrades: Vec<UpgradeTable>,
}

pub(super) fn read<T: DeserializeOwned + Default>(
    extension: Option<&Placed<Value>>,
) -> Result<T, Problem> {
    let Some(Placed { value, place }) = extension.filter(|extension| !extension.value.is_null())
    else {
        return Ok(T::default());
    };
    serde_path_to_error::deserialize(value).map_err(|error| {
        let key = format!("x-mvm-ci.{}", error.path());
        let why = error.inner().to_string();
        let meant = suggestion(&why).map(|word| format!("; did you mean {}?", quoted(word)));
        place.problem(format_args!(
            "{}: {why}{}",
            key.trim_end_matches('.'),
            meant.unwrap_or_default()
        ))
    })
}
