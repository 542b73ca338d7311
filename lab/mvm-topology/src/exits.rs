//! The key `workload.exits`: the effect on the verdict when a service exits with an error.

use std::collections::BTreeMap;

use mvm_verdict::{Code, Level, Rule};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{machine::MachineConfig, service::is_same_service};

/// The effect of a service's exit with an error. It does not apply to crashes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ExitPolicy {
    /// The exit is listed beside the verdict.
    #[default]
    Listed,
    /// The exit is normal for this system.
    Expected,
    /// The exit fails the run.
    Failure,
}

/// The exit policies of a workload.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
#[serde(
    expecting = r#"expected "listed", "expected" or "failure", or a table of these by service"#
)]
pub enum Exits {
    /// One policy for all services.
    All(ExitPolicy),
    /// Policies by service, unit, machine or group.
    ByName(BTreeMap<String, ExitPolicy>),
}

impl Default for Exits {
    fn default() -> Exits {
        Exits::All(ExitPolicy::default())
    }
}

impl Exits {
    /// Returns it as rules for the verdict.
    pub fn rules(&self) -> Vec<Rule> {
        let rule = |name: Option<&String>, policy: &ExitPolicy| Rule {
            code: Code::Exit,
            name: name.cloned(),
            level: match policy {
                ExitPolicy::Listed => Level::Default,
                ExitPolicy::Expected => Level::Allow,
                ExitPolicy::Failure => Level::Deny,
            },
            is_of_workload: true,
        };
        match self {
            Exits::All(policy) => vec![rule(None, policy)],
            Exits::ByName(policies) => policies
                .iter()
                .map(|(name, policy)| rule(Some(name), policy))
                .collect(),
        }
    }

    /// Returns the policy of a service or unit: its own, or else its machine's or its group's.
    pub fn policy(&self, machine: &MachineConfig, service: &str) -> ExitPolicy {
        let policies = match self {
            Exits::All(policy) => return *policy,
            Exits::ByName(policies) => policies,
        };
        let own = policies.keys().find(|name| is_same_service(name, service));
        // If a group has the name of one of its services, the name means the service.
        let wider = [machine.name.as_str(), machine.role()]
            .into_iter()
            .filter(|name| !machine.declares(name));
        let mut names = own.map(String::as_str).into_iter().chain(wider);
        names
            .find_map(|name| policies.get(name).copied())
            .unwrap_or_default()
    }
}
