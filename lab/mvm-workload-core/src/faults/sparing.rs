//! Keeps faults away from the links of exempt machines and from the files of test commands, and
//! describes the targets that remain.

use std::collections::BTreeMap;

use mvm_lab_core::fault::{Directions, Fault, NemesisKind, NetworkFault};
use mvm_text::listed;

use super::{Site, Sites};

pub(super) const EXEMPT_NEIGHBOURS: &str = "has only exempt neighbours";
const COMMAND_FILES: &str =
    "test commands may keep unsynced files there (--servers overrides this)";

impl Site {
    /// Returns whether a kind may destroy files that test commands rely on.
    pub(crate) fn loses_command_files(&self, kind: NemesisKind) -> bool {
        self.has_command_files && (kind.reboots() || kind == NemesisKind::DiskFull)
    }
}

impl Sites {
    /// Rules out the kinds that lose such files, except `named` ones that have no other target.
    pub(crate) fn spare_command_files(&mut self, named: &[NemesisKind]) {
        let mut forced = named.to_vec();
        forced.retain(|kind| {
            self.0
                .iter()
                .all(|it| it.has_command_files || !it.kinds.contains(kind))
        });
        for site in &mut self.0 {
            let mut spared = site.kinds.clone();
            spared.retain(|kind| site.loses_command_files(*kind) && !forced.contains(kind));
            site.rule_out(|kind| spared.contains(&kind).then(|| COMMAND_FILES.to_owned()));
        }
    }

    /// Splits a network fault into faults of the links between neighbours.
    pub(crate) fn by_link(&self, whole: &Fault) -> Vec<Fault> {
        let Fault::Network { fault, .. } = whole else {
            return vec![whole.clone()];
        };
        let mut parts = Vec::new();
        for site in self.machines() {
            let others = site.neighbours.iter();
            parts.extend(others.filter_map(|other| part(fault, &site.machine, other)));
        }
        parts.into_iter().map(Fault::from).collect()
    }

    /// Returns a line for each set of sites that the same of `kinds` can hit.
    pub(crate) fn targets(&self, kinds: &[NemesisKind]) -> Vec<String> {
        self.lines(|site| {
            let kinds = listed(site.kinds.iter().filter(|kind| kinds.contains(kind)));
            Some(match site.is_target || site.is_exempt() {
                true => format!("can get these faults: {kinds}"),
                false => {
                    "not a target of faults (faults.machines = \"all\" overrides this)".to_owned()
                }
            })
        })
    }

    /// Returns a line for each role whose data may be damaged, because its members seem to be
    /// replicas.
    pub(crate) fn replicas(&self) -> Vec<String> {
        self.lines(|site| {
            let mut others = self.machines().filter(|it| it.machine != site.machine);
            let is_replica = site.service.is_none() && others.any(|it| it.role == site.role);
            (is_replica && site.kinds.iter().any(|kind| kind.damages())).then(|| {
                format!(
                    "taken for replicas of {}, whose data may be damaged (faults.only overrides this)",
                    site.role
                )
            })
        })
    }

    /// Returns clauses about the faults that machines are spared.
    pub(crate) fn caveats(&self) -> Vec<String> {
        let exempt = self.lines(|site| {
            let classes = listed(site.exemptions.iter().map(|class| class.name()));
            let text = format!("exempt from {classes} (by label or faults.exempt)");
            (!site.exemptions.is_empty()).then_some(text)
        });
        let with_files = self.lines(|site| {
            let mut spared = site.omitted.clone();
            spared.retain(|_, why| why == COMMAND_FILES);
            let text = format!("no {}, because {COMMAND_FILES}", listed(spared.keys()));
            (!spared.is_empty()).then_some(text)
        });
        let unlinked = self.lines(|site| {
            let mut reasons = site.omitted.values();
            (site.is_target && reasons.any(|why| why.ends_with(EXEMPT_NEIGHBOURS)))
                .then(|| "no network faults, because all neighbours are exempt".to_owned())
        });
        [exempt, unlinked, with_files].concat()
    }

    fn lines(&self, describe: impl Fn(&Site) -> Option<String>) -> Vec<String> {
        let mut alike = BTreeMap::<_, Vec<_>>::new();
        for (text, site) in self.0.iter().filter_map(|it| Some((describe(it)?, it))) {
            alike.entry(text).or_default().push(site.name());
        }
        Vec::from_iter(
            alike
                .iter()
                .map(|(text, names)| format!("{}: {text}", listed(names))),
        )
    }
}

/// Returns the part of a fault on one link, for only one order of its ends.
fn part(fault: &NetworkFault, near: &String, far: &String) -> Option<NetworkFault> {
    use NetworkFault::{BridgeBetween, Cut, Delay, Loss, OneWay, Partition, Rate};
    let (one, other, mut part) = (near.clone(), far.clone(), fault.clone());
    let is_hit = match &mut part {
        Partition { groups } => {
            let side = |name| groups.iter().position(|group| group.contains(name));
            return (side(near) > side(far)).then_some(Cut { one, other });
        }
        BridgeBetween { first, second } => {
            return (first.contains(near) && second.contains(far)).then_some(Cut { one, other });
        }
        Cut {
            one: from,
            other: to,
        }
        | OneWay { from, to } => *from == one && *to == other,
        Delay { directions, .. } | Loss { directions, .. } | Rate { directions, .. } => {
            let whole = std::mem::replace(directions, Directions::Link(one, other));
            whole == Directions::Of(near.clone()) || whole == Directions::All && near < far
        }
        // No action leads to the others.
        _ => false,
    };
    is_hit.then_some(part)
}
