//! The part of the policy that depends on the test: its rules that allow or deny codes.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{
    evidence::{Context, Evidence},
    table::Code,
};

/// A test's changes to the table.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Policy {
    /// The rules, in any order. The one with the narrowest name applies, and then the strictest.
    pub rules: Vec<Rule>,
    /// The group of each machine that has one.
    pub groups: BTreeMap<String, String>,
    /// Machines, each with its own name or its group's if that also names one of its services. For
    /// the exit of a service, such a name means the service.
    pub shadowed: BTreeSet<(String, String)>,
    /// The language in which rules are suggested.
    pub syntax: Syntax,
}

/// Sets the level of a code.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rule {
    /// The code.
    pub code: Code,
    /// A subject, machine or group. `None` stands for all.
    pub name: Option<String>,
    /// The level.
    pub level: Level,
    /// Whether it is a key of `[workload]`, which does not apply while a script is in control.
    pub is_of_workload: bool,
}

/// The effect that a rule gives a code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Level {
    /// The table's, despite a wider rule.
    Default,
    /// It is a remark, and excuses nothing.
    Allow,
    /// It is harm, and excuses nothing.
    Deny,
}

/// The language of a test's file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Syntax {
    /// A topology file.
    #[default]
    Toml,
    /// A compose file.
    Compose,
}

/// The part of a test that evidence stands for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Scope {
    /// A single run, or all of a hunt.
    #[default]
    Whole,
    /// An episode or a shard. Others may close its gaps in coverage.
    Part,
}

impl Policy {
    /// Returns the level that the rules give this evidence.
    pub fn level(&self, evidence: &Evidence) -> Level {
        // A script that may not have an exit may not have the worse end either.
        let denied_exit = || {
            let applies = evidence.code == Code::Crash && evidence.context == Context::Script;
            self.rule_for(Code::Exit, evidence)
                .filter(|rule| applies && rule.level == Level::Deny)
        };
        self.rule_for(evidence.code, evidence)
            .or_else(denied_exit)
            .map_or(Level::Default, |rule| rule.level)
    }

    fn rule_for(&self, code: Code, evidence: &Evidence) -> Option<&Rule> {
        let rules = self.rules.iter().filter(|rule| {
            rule.code == code
                && rule.code.is_configurable()
                && !(rule.is_of_workload && evidence.context == Context::Script)
        });
        let machine = evidence.machine.as_ref();
        let group = machine.and_then(|machine| self.groups.get(machine));
        let is_shadowed = |name: &String| {
            code == Code::Exit
                && evidence.subject.is_some()
                && machine.is_some_and(|own| self.shadowed.contains(&(own.clone(), name.clone())))
        };
        let wider = machine
            .into_iter()
            .chain(group)
            .filter(|name| !is_shadowed(name));
        let names = evidence
            .subject
            .iter()
            .chain(wider)
            .map(|name| Some(stem(name)));
        names.chain([None]).find_map(|name| {
            let named = |rule: &&Rule| rule.name.as_deref().map(stem) == name;
            let rules = rules.clone().filter(named);
            rules.max_by_key(|rule| (!rule.is_of_workload, rule.level))
        })
    }

    /// Returns the instruction that makes all this evidence of one code remarks. Its line also has
    /// the names that are allowed already, because a key may occur only once.
    pub(crate) fn way_to_allow(&self, code: Code, evidence: &[&Evidence]) -> String {
        let named_by = |level| {
            let rules = self.rules.iter().filter(move |rule| {
                (rule.code, rule.level) == (code, level) && !rule.is_of_workload
            });
            rules.map(|rule| rule.name.as_deref())
        };
        let names = evidence
            .iter()
            .map(|one| one.subject.as_deref().or(one.machine.as_deref()));
        let is_needed =
            |denied: Option<&str>| names.clone().any(|name| name.map(stem) == denied.map(stem));
        if named_by(Level::Deny).any(is_needed) {
            return format!("move it from deny.{code} to allow.{code}");
        }
        let names: Option<BTreeSet<&str>> = names
            .chain(named_by(Level::Allow).filter(Option::is_some))
            .collect();
        // TOML and YAML both accept this JSON.
        let names = names.map_or("true".to_owned(), |names| {
            serde_json::json!(names).to_string()
        });
        match self.syntax {
            Syntax::Toml => format!("add to [verdict]: allow.{code} = {names}"),
            Syntax::Compose => format!("add to x-mvm-ci: verdict: {{allow: {{{code}: {names}}}}}")
                .replace('$', "$$"),
        }
    }
}

/// A unit may be named without its suffix.
fn stem(name: &str) -> &str {
    name.strip_suffix(".service").unwrap_or(name)
}
