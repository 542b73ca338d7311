//! The parts of a system that faults hit and spared, and whether it was seen to fail over.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    time::Duration,
};

use mvm_lab_core::fault::NemesisKind::{self, Kill, Power};
use mvm_text::{duration::show, listed};
use mvm_verdict::{Code, Evidence};
use serde::{Deserialize, Serialize};

use crate::faults::{Site, Sites, millis};

/// After a hold of this length, a failover may have happened without being seen.
const LONG_HOLD: Duration = Duration::from_secs(20);
/// The longest time without errors that the final reads wait for.
const RECONCILIATION_MAX: Duration = Duration::from_secs(20);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct SystemCoverage {
    /// The number of faults by role and kind.
    roles: BTreeMap<String, BTreeMap<NemesisKind, u64>>,
    /// The number of faults of each machine and further service that the topology lets them hit.
    hits: BTreeMap<String, u64>,
    /// Clauses about the others.
    pub(super) spared: BTreeSet<String>,
    /// The roles and kinds of faults that happened but do not count. Drawing them again is futile.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    discounted: BTreeSet<(String, NemesisKind)>,
    /// The kinds that can hit only other machines, by reason.
    partly_left_out: BTreeMap<String, BTreeSet<NemesisKind>>,
    /// The longest cut or pause of a machine that another one may take over from.
    longest_hold_ms: Option<u64>,
    slowest_failover_ms: Option<u64>,
    has_leader_changed: bool,
}

fn never_restarts(site: &Site) -> bool {
    let restarts = |kind: &NemesisKind| kind.reboots() || *kind == Kill;
    site.omitted.contains_key(&Power) && !site.kinds.iter().any(restarts)
}

impl SystemCoverage {
    pub(crate) fn expect(&mut self, sites: &Sites) {
        self.spared.extend(sites.caveats());
        let others = sites.0.iter().filter(|site| !site.is_exempt());
        let (targets, spared): (Vec<_>, Vec<_>) = others.partition(|site| site.is_target);
        if !spared.is_empty() {
            let (names, them) = (
                listed(spared.iter().map(|site| site.name())),
                if spared.len() == 1 { "it" } else { "them" },
            );
            self.spared.insert(format!(
                "no faults for {names} (faults.machines = \"all\" includes {them})"
            ));
        }
        for site in targets {
            if let (Some(_), [], Some(reason)) =
                (&site.service, &site.kinds[..], site.omitted.values().next())
            {
                self.spared
                    .insert(format!("no faults for {} ({reason})", site.role_name()));
                continue;
            }
            if never_restarts(site) {
                let (same, others): (Vec<_>, Vec<_>) = (sites.0.iter())
                    .filter(|other| other.role_name() == site.role_name())
                    .partition(|other| never_restarts(other));
                let names = match others[..] {
                    [] => site.role.clone(),
                    _ => listed(same.iter().map(|site| site.name())),
                };
                self.spared
                    .insert(format!("no kill or power loss for {names}"));
            }
            self.roles.entry(site.role_name()).or_default();
            self.hits.entry(site.name()).or_default();
            for (kind, reason) in &site.omitted {
                if sites.why_not(*kind).is_none() {
                    self.partly_left_out
                        .entry(reason.clone())
                        .or_default()
                        .insert(*kind);
                }
            }
        }
    }

    pub(super) fn count(&mut self, kind: NemesisKind, hit: &[&Site]) {
        for site in hit {
            *self.hits.entry(site.name()).or_default() += 1;
        }
        for role in BTreeSet::from_iter(hit.iter().map(|site| site.role_name())) {
            *self.roles.entry(role).or_default().entry(kind).or_default() += 1;
        }
    }

    /// Counts a fault of the whole machine for one of its further services.
    pub(super) fn count_bystander(&mut self, site: &Site) {
        self.hits.entry(site.name()).and_modify(|count| *count += 1);
    }

    /// Takes one fault back from each of `roles`.
    pub(super) fn discount(&mut self, kind: NemesisKind, roles: BTreeSet<&String>) {
        for role in roles {
            let counts = self.roles.entry(role.clone()).or_default();
            counts.entry(kind).and_modify(|count| *count -= 1);
            counts.retain(|_, count| *count > 0);
            self.discounted.insert((role.clone(), kind));
        }
    }

    pub(super) fn discount_all(&mut self) {
        self.roles.values_mut().for_each(BTreeMap::clear);
        self.hits.values_mut().for_each(|count| *count = 0);
    }

    pub(super) fn has_discounted(&self, kind: NemesisKind) -> bool {
        self.discounted.iter().any(|(_, other)| *other == kind)
    }

    pub(crate) fn has_hit(&self, role: &str, kind: NemesisKind) -> bool {
        self.roles
            .get(role)
            .is_some_and(|kinds| kinds.contains_key(&kind))
            || self.discounted.contains(&(role.to_owned(), kind))
    }

    /// Returns the essential kinds that have not hit a role, such as `kill of db`.
    pub(crate) fn missing(&self, sites: &Sites) -> BTreeSet<String> {
        let missing = sites.0.iter().flat_map(|site| {
            let (role, mut kinds) = (site.role_name(), site.essential_kinds());
            kinds.retain(|kind| !kind.damages() && !self.has_hit(&role, *kind));
            kinds
                .into_iter()
                .map(move |kind| format!("{kind} of {role}"))
        });
        missing.collect()
    }

    pub(crate) fn note_hold(&mut self, lasted: Duration) {
        self.longest_hold_ms = self.longest_hold_ms.max(Some(millis(lasted)));
    }

    pub(crate) fn note_failovers(&mut self, slowest: Option<Duration>, leader_changes: u64) {
        self.slowest_failover_ms = slowest.map(millis);
        self.has_leader_changed = leader_changes > 0;
    }

    pub(super) fn add(&mut self, other: SystemCoverage) {
        for (role, kinds) in other.roles {
            add_counts(self.roles.entry(role).or_default(), kinds);
        }
        add_counts(&mut self.hits, other.hits);
        self.discounted.extend(other.discounted);
        self.spared.extend(other.spared);
        self.partly_left_out.extend(other.partly_left_out);
        self.longest_hold_ms = self.longest_hold_ms.max(other.longest_hold_ms);
        self.slowest_failover_ms = self.slowest_failover_ms.max(other.slowest_failover_ms);
        self.has_leader_changed |= other.has_leader_changed;
    }

    /// Returns whether a failover was awaited, and none was seen.
    pub(crate) fn lacks_failover(&self) -> bool {
        self.longest_hold_ms.is_some()
            && self.slowest_failover_ms.is_none()
            && !self.has_leader_changed
    }

    /// Returns the time for which all members should serve before the final reads, if a cut or a
    /// pause may have outlasted a failover: a quarter of the longest one.
    pub(crate) fn reconciliation(&self) -> Option<Duration> {
        let hold = Duration::from_millis(self.longest_hold_ms?);
        (!self.lacks_failover() || hold >= LONG_HOLD).then(|| RECONCILIATION_MAX.min(hold / 4))
    }

    pub(crate) fn gaps(&self) -> Vec<Evidence> {
        let gap = |text: String| Evidence::new(Code::PartialCoverage, &text).about(text);
        self.remarks().into_iter().map(gap).collect()
    }

    /// Returns clauses for the verdict line about what no fault hit.
    pub(crate) fn remarks(&self) -> Vec<String> {
        let missed = self.hits.iter().filter(|(_, count)| **count == 0);
        let missed = Vec::from_iter(missed.map(|(name, _)| {
            let further = format!("{name}/");
            if self.hits.keys().any(|other| other.starts_with(&further)) {
                format!("the main server of {name}")
            } else {
                name.clone()
            }
        }));
        let missed = (!missed.is_empty()).then(|| format!("no fault hit {}", listed(missed)));
        self.spared.iter().cloned().chain(missed).collect()
    }
}

pub(super) fn add_counts<K: Ord>(sums: &mut BTreeMap<K, u64>, counts: BTreeMap<K, u64>) {
    for (key, count) in counts {
        let sum = sums.entry(key).or_default();
        *sum = sum.saturating_add(count);
    }
}

impl fmt::Display for SystemCoverage {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (reason, kinds) in &self.partly_left_out {
            writeln!(out, "partly left out: {}, because {reason}", listed(kinds))?;
        }
        if self.roles.len() > 1 {
            for (role, kinds) in &self.roles {
                let counts = kinds.iter().map(|(kind, count)| format!("{kind} {count}"));
                writeln!(out, "faults of role {role}: {}", listed(counts))?;
            }
        }
        let rounded = |ms: u64| show(Duration::from_secs(ms.div_ceil(1000)));
        match (self.slowest_failover_ms, self.longest_hold_ms) {
            (Some(ms), _) => writeln!(out, "failovers took up to {}", rounded(ms)),
            (None, Some(ms)) if self.lacks_failover() => writeln!(
                out,
                "no failover was seen in cuts and pauses of up to {}; faults.failover sets the longest wait",
                rounded(ms)
            ),
            (None, _) => Ok(()),
        }
    }
}
