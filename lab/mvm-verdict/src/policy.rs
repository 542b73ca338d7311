//! The part of the policy that depends on the test: its rules that allow or deny codes.

use std::collections::BTreeMap;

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
        self.rule_for(evidence)
            .map_or(Level::Default, |rule| rule.level)
    }

    fn rule_for(&self, evidence: &Evidence) -> Option<&Rule> {
        let rules = self.rules.iter().filter(|rule| {
            rule.code == evidence.code
                && rule.code.is_configurable()
                && !(rule.is_of_workload && evidence.context == Context::Script)
        });
        let machine = evidence.machine.as_ref();
        let group = machine.and_then(|machine| self.groups.get(machine));
        let names = [evidence.subject.as_ref(), machine, group];
        let names = names.into_iter().flatten().map(|name| Some(stem(name)));
        names.chain([None]).find_map(|name| {
            let named = |rule: &&Rule| rule.name.as_deref().map(stem) == name;
            let rules = rules.clone().filter(named);
            rules.max_by_key(|rule| (!rule.is_of_workload, rule.level))
        })
    }

    /// Returns the instruction that makes this evidence a remark, if there is one.
    pub(crate) fn way_to_allow(&self, evidence: &Evidence) -> Option<String> {
        if !evidence.code.is_configurable() || evidence.context == Context::Fatal {
            return None;
        }
        let code = evidence.code.name();
        let name = evidence.subject.as_ref().or(evidence.machine.as_ref());
        let is_denied_by_name = self.rule_for(evidence).is_some_and(|rule| {
            !rule.is_of_workload && rule.name.as_deref().map(stem) == name.map(|name| stem(name))
        });
        if is_denied_by_name {
            return Some(format!("remove it from deny.{code}"));
        }
        // TOML and YAML both accept this JSON.
        let names = name.map_or(true.into(), |name| serde_json::json!([name]));
        Some(match self.syntax {
            Syntax::Toml => format!("add to [verdict]: allow.{code} = {names}"),
            Syntax::Compose => format!("add to x-mvm-ci: verdict: {{allow: {{{code}: {names}}}}}"),
        })
    }
}

/// A unit may be named without its suffix.
fn stem(name: &str) -> &str {
    name.strip_suffix(".service").unwrap_or(name)
}
