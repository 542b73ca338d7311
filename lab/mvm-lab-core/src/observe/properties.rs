//! Crashes and exits as the default properties of a workload of test commands.

use mvm_property::{Assertion, Kind};
use serde_json::json;

use super::incident::{Incident, IncidentKind};

/// The words after the name of a machine's group, for each kind that is a property.
const PROPERTIES: [(IncidentKind, &str); 2] = [
    (IncidentKind::Crash, "does not crash"),
    (IncidentKind::Exit, "does not exit unexpectedly"),
];

/// Returns the properties of a group or machine that runs.
pub fn default_properties(role: &str) -> [Assertion; 2] {
    PROPERTIES.map(|(_, words)| assertion(role, words, None))
}

impl Incident {
    /// Returns the violation of a default property that this is, on a machine of `role`.
    pub(crate) fn as_violation(&self, role: &str) -> Option<Assertion> {
        let (_, words) = PROPERTIES
            .into_iter()
            .find(|(kind, _)| self.fails && *kind == self.kind)?;
        Some(assertion(role, words, Some(self)))
    }
}

fn assertion(role: &str, words: &str, violation: Option<&Incident>) -> Assertion {
    let details = violation.map(|it| json!({ "service": it.service, "ended": it.status }));
    Assertion {
        name: format!("machine {role} {words}"),
        kind: Kind::Always,
        location: None,
        condition: Some(violation.is_none()),
        details: details.unwrap_or_default(),
    }
}
