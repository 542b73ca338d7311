//! Checks the section `[verdict]`, and combines it with its other spellings into a policy.

#[cfg(test)]
mod tests;

use mvm_fault_core::NemesisKind;
use mvm_property::Rules;
use mvm_text::quoted;
use mvm_verdict::{Code, Level, Policy, Rule};

use crate::{
    service::SERVICE_SUFFIX, suggestion::is_near_miss, topology::Topology,
    verdict_section::VerdictSection,
};

/// The topology declares all names that evidence with these codes can have.
const MACHINE_CODES: &[Code] = &[
    Code::MemberDown,
    Code::CatchingUp,
    Code::NeedsMember,
    Code::CommandFiles,
    Code::KernelCrash,
    Code::MachineBusy,
    Code::HostStarved,
    Code::DamageNotApplied,
];
/// Evidence with these codes may also name a process that the topology does not declare.
const PROCESS_CODES: &[Code] = &[
    Code::Crash,
    Code::Exit,
    Code::Panic,
    Code::ExpectedCrash,
    Code::ForbiddenLog,
    Code::OutOfMemory,
    Code::OutOfSpace,
    Code::Symptom,
];
const PROPERTY_CODES: &[Code] = &[Code::Property, Code::UnreachedProperty];
const ALL_PROPERTIES: &str = "*";

/// An error or a warning about a rule.
pub(crate) struct RuleProblem {
    pub(crate) keys: [&'static str; 3],
    pub(crate) text: String,
}

impl Topology {
    /// Returns its rules for the verdict, in all their spellings.
    pub fn policy(&self) -> Policy {
        let allowed = self.verdict.allow.entries();
        let allowed = allowed.filter(|(code, _)| !PROPERTY_CODES.contains(code));
        let allowed = allowed.chain(self.allowed_properties());
        let denied = self.verdict.deny.entries();
        let rules = allowed
            .map(|(code, name)| rule(code, name, Level::Allow))
            .chain(denied.map(|(code, name)| rule(code, name, Level::Deny)))
            .chain(self.workload.iter().flat_map(|it| it.exits.rules()));
        let machines = self.machines.iter();
        let groups = machines.filter_map(|it| Some((it.name.clone(), it.group.clone()?)));
        let shadowed = self.machines.iter().flat_map(|machine| {
            let names = [machine.name.as_str(), machine.role()].into_iter();
            let names = names.filter(|name| machine.declares(name));
            names.map(|name| (machine.name.clone(), name.to_owned()))
        });
        Policy {
            rules: rules.collect(),
            groups: groups.collect(),
            shadowed: shadowed.collect(),
            syntax: self.syntax,
        }
    }

    /// Leaves out the names of machines, since a policy would allow all of their properties.
    fn allowed_properties(&self) -> impl Iterator<Item = (Code, Option<&str>)> {
        let known = self.properties.known_failures.iter();
        let excused = self.properties.excused.iter();
        known
            .map(|name| (Code::Property, name.as_str()))
            .chain(excused.map(|name| (Code::UnreachedProperty, name.as_str())))
            .filter(|(_, name)| !self.machines.iter().any(|it| it.is_named(name)))
            .map(|(code, name)| (code, (name != ALL_PROPERTIES).then_some(name)))
    }

    /// Sets the section, after the machines and before the workload. Returns warnings.
    pub(crate) fn set_verdict(
        &mut self,
        section: VerdictSection,
    ) -> Result<Vec<RuleProblem>, RuleProblem> {
        let patterns = |wanted| {
            let entries = section.allow.entries().filter(|(code, _)| *code == wanted);
            Vec::from_iter(entries.map(|(_, name)| name.unwrap_or(ALL_PROPERTIES).to_owned()))
        };
        self.properties.merge(&Rules {
            excused: patterns(Code::UnreachedProperty),
            known_failures: patterns(Code::Property),
        });
        self.verdict = section;
        let mut warnings = Vec::new();
        let at = |level, code: Code| {
            let keys = ["verdict", level, code.name()];
            move |text| RuleProblem { keys, text }
        };
        for (code, name) in self.verdict.allow.entries() {
            let at = at("allow", code);
            warnings.extend(self.check_allowed(code, name).map_err(at)?.map(at));
        }
        for (code, name) in self.verdict.deny.entries() {
            let at = at("deny", code);
            warnings.extend(self.check_denied(code, name).map_err(at)?.map(at));
        }
        Ok(warnings)
    }

    /// Returns a warning, if any. It must accept each name that a verdict can suggest.
    fn check_allowed(&self, code: Code, name: Option<&str>) -> Result<Option<String>, String> {
        if PROPERTY_CODES.contains(&code) {
            let machine = name.filter(|name| self.machines.iter().any(|it| it.is_named(name)));
            return Ok(machine.map(|name| {
                format!(
                    "{} is a machine or group, but this rule matches only names of properties",
                    quoted(name)
                )
            }));
        }
        let Some((name, problem)) = self.undeclared(name) else {
            return Ok(None);
        };
        if MACHINE_CODES.contains(&code) {
            return Err(problem);
        }
        let is_misspelt = self.machines.iter().any(|machine| {
            let services = machine.services.iter().map(|it| it.name.as_str());
            let mut known = services.chain([machine.name.as_str(), machine.role()]);
            known.any(|known| is_near_miss(name, known))
        });
        Ok((is_misspelt && PROCESS_CODES.contains(&code)).then_some(problem))
    }

    /// Returns a warning, if any. A misspelt name would let the test pass.
    fn check_denied(&self, code: Code, name: Option<&str>) -> Result<Option<String>, String> {
        let mut allowed = self.verdict.allow.entries();
        let property = name.unwrap_or(ALL_PROPERTIES);
        if allowed.any(|other| other.0 == code && other.1.map(stem) == name.map(stem))
            || code == Code::Property && self.properties.is_known_failure(property)
            || code == Code::UnreachedProperty && self.properties.is_excused(property)
        {
            let name = name.map(|name| format!(" for {}", quoted(name)));
            return Err(format!(
                "{code} is both allowed and denied{}; remove one rule, or set it to false",
                name.unwrap_or_default()
            ));
        }
        let Some((name, problem)) = self.undeclared(name) else {
            return Ok(None);
        };
        if MACHINE_CODES.contains(&code) {
            return Err(problem);
        }
        if PROCESS_CODES.contains(&code) {
            return Err(format!("{problem}; for another process, name its machine"));
        }
        let mut operations = self.faults.declared.operations.keys();
        let is_fault = NemesisKind::BUILT_IN.iter().any(|kind| kind.name() == name)
            || operations.any(|operation| NemesisKind::Operation(*operation).name() == name);
        let warning = format!(
            "{} is no machine, service or fault kind, so its spelling cannot be checked",
            quoted(name)
        );
        Ok((!is_fault).then_some(warning))
    }

    /// Returns the name with an explanation, if it is no group, machine or service in any version.
    fn undeclared<'n>(&self, name: Option<&'n str>) -> Option<(&'n str, String)> {
        let mut versions = self.machines.iter().flat_map(|machine| machine.versions());
        let name = name.filter(|name| !versions.any(|version| version.declares(name)))?;
        Some((name, self.check_name(name).err()?))
    }
}

fn stem(name: &str) -> &str {
    name.trim_end_matches(SERVICE_SUFFIX)
}

fn rule(code: Code, name: Option<&str>, level: Level) -> Rule {
    Rule {
        code,
        name: name.map(str::to_owned),
        level,
        is_of_workload: false,
    }
}
