//! The agent's services as if systemd had them: enough for scripts that start, stop and watch
//! their services.

use std::{collections::BTreeMap, time::Duration};

use mvm_agent::client::{ExitStatus, Output};

use super::{SERVICE_SUFFIX, UnitState};
use crate::{
    machine::{Machine, MachineError},
    service::Service,
};

/// systemd's own default for `TimeoutStopSec`, after which it kills.
const STOP_TIMEOUT: Duration = Duration::from_secs(90);
/// Exit codes of systemctl (its manual page), beside 0 for success.
const FAILED: i32 = 1;
const NOT_ACTIVE: i32 = 3;
const NO_SUCH_UNIT: i32 = 5;

/// Returns the name that a unit would have as a service of the agent.
pub(super) fn service_name(unit: &str) -> &str {
    unit.strip_suffix(SERVICE_SUFFIX).unwrap_or(unit)
}

impl Machine {
    /// Returns the state of a service or target. All targets of a running machine are active, and
    /// there are no user units.
    pub(super) async fn service_unit(
        &self,
        name: &str,
        user: Option<&str>,
    ) -> Result<UnitState, MachineError> {
        self.agent()?;
        if name.ends_with(".target") && user.is_none() {
            return Ok(state(name, "loaded", "active", "active"));
        }
        let name = service_name(name);
        let id = format!("{name}{SERVICE_SUFFIX}");
        if user.is_some() || !self.has_service(name) {
            return Ok(state(&id, "not-found", "inactive", "dead"));
        }
        let (active, sub) = match self.services.inspect(name, Service::ended).await {
            None => ("inactive", "dead"),
            Some(None) => ("active", "running"),
            Some(Some(_)) if self.has_service_succeeded(name).await => ("inactive", "dead"),
            Some(Some(_)) => ("failed", "failed"),
        };
        Ok(state(&id, "loaded", active, sub))
    }

    /// Emulates `systemctl` for the agent's services.
    pub(super) async fn services_control(&self, words: &[String]) -> Result<Output, MachineError> {
        self.agent()?;
        let mut words = words.iter().map(|word| word.trim_matches(['"', '\'']));
        let verb = words.by_ref().find(|word| !word.starts_with('-'));
        let units: Vec<&str> = words.filter(|word| !word.starts_with('-')).collect();
        let mut answer = SystemctlOutput::default();
        match verb {
            Some("daemon-reload" | "reset-failed" | "daemon-reexec") => {}
            Some("is-system-running") => answer.print("running"),
            Some("list-jobs") => answer.print("No jobs running."),
            Some(verb @ ("start" | "stop" | "restart" | "is-active" | "is-failed" | "show")) => {
                for unit in units {
                    self.control(verb, unit, &mut answer).await?;
                }
            }
            verb => answer.fail(
                FAILED,
                &format!(
                    "{} is not supported on machines without systemd; set image = \"debian\"",
                    verb.unwrap_or("no verb")
                ),
            ),
        }
        Ok(answer.into())
    }

    async fn control(
        &self,
        verb: &str,
        unit: &str,
        answer: &mut SystemctlOutput,
    ) -> Result<(), MachineError> {
        let UnitState {
            active_state,
            properties,
            ..
        } = self.service_unit(unit, None).await?;
        let name = service_name(unit);
        let is_known = self.has_service(name);
        match verb {
            "show" => {
                for (key, value) in properties {
                    answer.print(&format!("{key}={value}"));
                }
            }
            "is-active" | "is-failed" => {
                answer.print(&active_state);
                let wanted = verb.strip_prefix("is-").unwrap_or(verb);
                if active_state != wanted {
                    answer.code = NOT_ACTIVE;
                }
            }
            _ if !is_known => {
                let message = format!("Failed to {verb} {unit}: Unit {name}.service not found.");
                answer.fail(NO_SUCH_UNIT, &message);
            }
            "start" if active_state == "active" => {}
            "start" => self.start_service(name).await?,
            _ => {
                if active_state == "active" {
                    self.stop_service(name, STOP_TIMEOUT).await?;
                }
                if verb == "restart" {
                    self.start_service(name).await?;
                }
            }
        }
        Ok(())
    }

    pub(in crate::machine) fn has_service(&self, name: &str) -> bool {
        let mut services = self.member().config.services.iter();
        services.any(|service| service.name == name)
    }
}

fn state(id: &str, load: &str, active: &str, sub: &str) -> UnitState {
    let properties = [
        ("Id", id),
        ("LoadState", load),
        ("ActiveState", active),
        ("SubState", sub),
    ];
    let owned = properties.map(|(key, value)| (key.to_owned(), value.to_owned()));
    UnitState {
        name: id.to_owned(),
        active_state: active.to_owned(),
        properties: BTreeMap::from(owned),
        has_job: false,
    }
}

/// The output of the emulated `systemctl`.
#[derive(Default)]
struct SystemctlOutput {
    code: i32,
    stdout: String,
    stderr: String,
}

impl SystemctlOutput {
    fn print(&mut self, line: &str) {
        self.stdout.push_str(line);
        self.stdout.push('\n');
    }

    fn fail(&mut self, code: i32, line: &str) {
        self.code = code;
        self.stderr.push_str(line);
        self.stderr.push('\n');
    }
}

impl From<SystemctlOutput> for Output {
    fn from(answer: SystemctlOutput) -> Output {
        Output {
            status: ExitStatus::Code(answer.code),
            stdout: answer.stdout.into_bytes(),
            stderr: answer.stderr.into_bytes(),
            stdout_truncated: false,
            stderr_truncated: false,
            duration: Duration::ZERO,
        }
    }
}
