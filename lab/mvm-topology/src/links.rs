//! Link plans: a mesh, a star, a ring, a line, or regions with delays between them.
//!
//! This module only computes links and delays from machine names. The lab's network applies them.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    time::Duration,
};

use mvm_fabric::{Latency, LatencyError};
use mvm_text::{duration::show, listed, quoted};
use serde::{Deserialize, Serialize};

/// The links between the machines of a segment, and their delays.
///
/// Only linked machines exchange frames, unless software in a guest forwards them. Machines are
/// ordered by number, that is, by name (`node10` before `node2`).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum LinkPlan {
    /// Links every pair of machines.
    #[default]
    FullMesh,
    /// Links each machine only to a central machine.
    Star {
        /// The name of the central machine.
        centre: String,
    },
    /// Links consecutive machines, and the last to the first.
    Ring,
    /// Links consecutive machines.
    Line,
    /// Links every pair of machines, with delays between regions.
    Regions(Regions),
}

/// Groups of machines, and the round-trip times between them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Regions {
    /// The regions; each machine is in one of them.
    pub regions: Vec<Region>,
    /// A symmetric square matrix of round-trip times, indexed like `regions`.
    ///
    /// Each direction takes half of the time. The diagonal applies to machines within a region.
    pub round_trips: Vec<Vec<Duration>>,
}

/// Machines that are close to one another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Region {
    /// The name used in error messages.
    pub name: String,
    /// The names of its machines.
    pub machines: Vec<String>,
}

impl Region {
    /// Creates a region that contains `machines`.
    pub fn new(name: &str, machines: &[&str]) -> Region {
        Region {
            name: name.to_owned(),
            machines: machines.iter().map(|name| (*name).to_owned()).collect(),
        }
    }
}

impl Regions {
    /// Creates the regions `west`, `centre` and `east`. A round trip takes 30 ms between west and
    /// centre, 80 ms between centre and east, 120 ms between west and east, and no time within a
    /// region.
    pub fn example(west: &[&str], centre: &[&str], east: &[&str]) -> Regions {
        let table = [[0, 30, 120], [30, 0, 80], [120, 80, 0]];
        Regions {
            regions: vec![
                Region::new("west", west),
                Region::new("centre", centre),
                Region::new("east", east),
            ],
            round_trips: table
                .iter()
                .map(|row| row.iter().copied().map(Duration::from_millis).collect())
                .collect(),
        }
    }
}

/// An error in a [`LinkPlan`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PlanError {
    /// The plan names an unknown machine.
    #[error("there is no machine {}, there are {}", quoted(.name), listed(.known))]
    UnknownMachine {
        /// The name in the plan.
        name: String,
        /// The names of the existing machines.
        known: Vec<String>,
    },
    /// A machine is in two regions, or twice in one.
    #[error("machine {} is in two regions", quoted(.name))]
    InTwoRegions {
        /// The machine.
        name: String,
    },
    /// A machine is in no region.
    #[error("machine {} is in no region", quoted(.name))]
    InNoRegion {
        /// The machine.
        name: String,
    },
    /// The matrix of round trips does not have one row and one column per region.
    #[error(
        "{regions} regions need {regions} rows of {regions} round trips; the rows have {}",
        listed(.rows)
    )]
    TableSize {
        /// The number of regions.
        regions: usize,
        /// The length of each row.
        rows: Vec<usize>,
    },
    /// The matrix of round trips is not symmetric.
    #[error(
        "the round trip from {one} to {other} takes {}, but from {other} to {one} {}",
        show(*.there),
        show(*.back)
    )]
    TableNotSymmetric {
        /// The first region.
        one: String,
        /// The second region.
        other: String,
        /// The round-trip time from `one` to `other`.
        there: Duration,
        /// The round-trip time from `other` to `one`.
        back: Duration,
    },
    /// A round trip exceeds the maximum latency.
    #[error("the delay from {one} to {other}, half the round trip, is too long: {source}")]
    TooFar {
        /// The first region.
        one: String,
        /// The second region.
        other: String,
        /// The cause.
        source: LatencyError,
    },
}

/// A [`LinkPlan`] applied to a list of machines. Directions are `(from, to)` indices into that
/// list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ResolvedLinks {
    /// The directions that have no link.
    pub missing: BTreeSet<(usize, usize)>,
    /// The nonzero one-way delays.
    pub delays: BTreeMap<(usize, usize), Latency>,
}

/// Computes the links between the machines in `names`, which must be in order.
pub fn resolve_links(plan: &LinkPlan, names: &[&str]) -> Result<ResolvedLinks, PlanError> {
    let last = names.len().saturating_sub(1);
    let adjacent = |from: usize, to: usize| from.abs_diff(to) == 1;
    let resolved = match plan {
        LinkPlan::FullMesh => ResolvedLinks::default(),
        LinkPlan::Star { centre } => {
            let centre = position(names, centre)?;
            links_where(names, |from, to| from == centre || to == centre)
        }
        LinkPlan::Ring => links_where(names, |from, to| {
            adjacent(from, to) || from.abs_diff(to) == last
        }),
        LinkPlan::Line => links_where(names, adjacent),
        LinkPlan::Regions(regions) => ResolvedLinks {
            delays: regions.delays(names)?,
            ..ResolvedLinks::default()
        },
    };
    Ok(resolved)
}

impl fmt::Display for LinkPlan {
    /// Formats a noun phrase that completes "the topology is a ...".
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            LinkPlan::FullMesh => write!(formatter, "full mesh"),
            LinkPlan::Star { centre } => write!(formatter, "star around {centre}"),
            LinkPlan::Ring => write!(formatter, "ring"),
            LinkPlan::Line => write!(formatter, "line"),
            LinkPlan::Regions(regions) => {
                let labels = regions.regions.iter();
                let labels: Vec<_> = labels
                    .map(|region| format!("{} ({})", region.name, region.machines.join(", ")))
                    .collect();
                write!(formatter, "mesh of regions {}", labels.join(", "))
            }
        }
    }
}

impl Regions {
    fn delays(&self, names: &[&str]) -> Result<BTreeMap<(usize, usize), Latency>, PlanError> {
        let one_way = self.one_way()?;
        let places = self.places(names)?;
        let delays = pairs(names.len()).map(|(from, to)| {
            let delay = one_way[places[from]][places[to]];
            ((from, to), delay)
        });
        Ok(delays
            .filter(|(_, delay)| *delay != Latency::ZERO)
            .collect())
    }

    /// Validates the matrix of round trips and converts it to one-way delays.
    fn one_way(&self) -> Result<Vec<Vec<Latency>>, PlanError> {
        let count = self.regions.len();
        let rows: Vec<_> = self.round_trips.iter().map(Vec::len).collect();
        if rows != vec![count; count] {
            return Err(PlanError::TableSize {
                regions: count,
                rows,
            });
        }
        let row = |one| (0..count).map(|other| self.half(one, other)).collect();
        (0..count).map(row).collect()
    }

    /// Returns the one-way delay between the regions at two indices.
    fn half(&self, one: usize, other: usize) -> Result<Latency, PlanError> {
        let name = |position: usize| self.regions[position].name.clone();
        let (there, back) = (self.round_trips[one][other], self.round_trips[other][one]);
        if there != back {
            return Err(PlanError::TableNotSymmetric {
                one: name(one),
                other: name(other),
                there,
                back,
            });
        }
        Latency::new(there / 2).map_err(|source| PlanError::TooFar {
            one: name(one),
            other: name(other),
            source,
        })
    }

    /// Returns the region index of each machine.
    fn places(&self, names: &[&str]) -> Result<Vec<usize>, PlanError> {
        let mut places = vec![None; names.len()];
        for (place, region) in self.regions.iter().enumerate() {
            for name in &region.machines {
                let machine = &mut places[position(names, name)?];
                if machine.replace(place).is_some() {
                    return Err(PlanError::InTwoRegions { name: name.clone() });
                }
            }
        }
        let placed = names.iter().zip(places).map(|(name, place)| {
            place.ok_or_else(|| PlanError::InNoRegion {
                name: (*name).to_owned(),
            })
        });
        placed.collect()
    }
}

fn links_where(names: &[&str], linked: impl Fn(usize, usize) -> bool) -> ResolvedLinks {
    let missing = pairs(names.len()).filter(|(from, to)| !linked(*from, *to));
    ResolvedLinks {
        missing: missing.collect(),
        delays: BTreeMap::new(),
    }
}

/// Returns all ordered pairs of distinct indices below `count`.
fn pairs(count: usize) -> impl Iterator<Item = (usize, usize)> {
    (0..count)
        .flat_map(move |from| (0..count).map(move |to| (from, to)))
        .filter(|(from, to)| from != to)
}

fn position(names: &[&str], name: &str) -> Result<usize, PlanError> {
    names
        .iter()
        .position(|known| *known == name)
        .ok_or_else(|| PlanError::UnknownMachine {
            name: name.to_owned(),
            known: names.iter().map(|known| (*known).to_owned()).collect(),
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    const NAMES: [&str; 5] = ["n1", "n2", "n3", "n4", "n5"];

    /// One row per machine: `+` where there is a link.
    #[track_caller]
    fn check(plan: &LinkPlan, names: &[&str], expected: &[&str]) {
        let missing = resolve_links(plan, names).unwrap().missing;
        let cell = |from: usize, to: usize| match (from == to, missing.contains(&(from, to))) {
            (true, _) => '.',
            (false, true) => '-',
            (false, false) => '+',
        };
        let rows: Vec<String> = (0..names.len())
            .map(|from| (0..names.len()).map(|to| cell(from, to)).collect())
            .collect();
        assert_eq!(rows, expected);
    }

    #[test]
    fn plans_mean_what_they_say() {
        let star = LinkPlan::Star {
            centre: "n2".to_owned(),
        };
        check(&star, &NAMES[..4], &[".+--", "+.++", "-+.-", "-+-."]);
        check(
            &LinkPlan::Line,
            &NAMES[..4],
            &[".+--", "+.+-", "-+.+", "--+."],
        );
        check(
            &LinkPlan::Ring,
            &NAMES[..4],
            &[".+-+", "+.+-", "-+.+", "+-+."],
        );
        check(&LinkPlan::Ring, &NAMES[..3], &[".++", "+.+", "++."]);
        check(&LinkPlan::Ring, &NAMES[..2], &[".+", "+."]);
        for plan in [LinkPlan::FullMesh, LinkPlan::Line, LinkPlan::Ring] {
            check(&plan, &NAMES[..1], &["."]);
        }
        check(&LinkPlan::FullMesh, &NAMES[..3], &[".++", "+.+", "++."]);
    }

    #[test]
    fn the_example_has_half_of_each_round_trip_in_either_direction() {
        let regions = Regions::example(&["n1", "n2"], &["n3"], &["n4", "n5"]);
        let resolved = resolve_links(&LinkPlan::Regions(regions), &NAMES).unwrap();
        assert!(resolved.missing.is_empty());
        let delay = |from: usize, to: usize| {
            let delay = resolved.delays.get(&(from - 1, to - 1));
            delay.map_or(0, |delay| delay.get().as_millis())
        };
        assert_eq!([delay(1, 2), delay(4, 5)], [0, 0]);
        assert_eq!([delay(1, 3), delay(3, 2)], [15, 15]);
        assert_eq!([delay(3, 4), delay(5, 3)], [40, 40]);
        assert_eq!([delay(1, 5), delay(4, 2)], [60, 60]);
    }

    #[track_caller]
    fn check_refused(change: impl FnOnce(&mut Regions), expected: &str) {
        let mut regions = Regions::example(&["n1", "n2"], &["n3"], &["n4", "n5"]);
        change(&mut regions);
        let error = resolve_links(&LinkPlan::Regions(regions), &NAMES).unwrap_err();
        assert_eq!(error.to_string(), expected);
    }

    #[test]
    fn plans_that_make_no_sense_are_refused() {
        let star = LinkPlan::Star {
            centre: "n9".to_owned(),
        };
        assert_eq!(
            resolve_links(&star, &NAMES[..2]).unwrap_err().to_string(),
            "there is no machine \"n9\", there are n1, n2"
        );
        check_refused(
            |regions| regions.regions[0].machines.push("n3".to_owned()),
            "machine \"n3\" is in two regions",
        );
        check_refused(
            |regions| regions.regions[2].machines.clear(),
            "machine \"n4\" is in no region",
        );
        check_refused(
            |regions| regions.regions[1].machines[0] = "n6".to_owned(),
            "there is no machine \"n6\", there are n1, n2, n3, n4, n5",
        );
        check_refused(
            |regions| regions.round_trips[1].truncate(2),
            "3 regions need 3 rows of 3 round trips; the rows have 3, 2, 3",
        );
        check_refused(
            |regions| regions.round_trips[0][1] = Duration::from_millis(31),
            "the round trip from west to centre takes 31ms, but from centre to west 30ms",
        );
        check_refused(
            |regions| regions.round_trips[1][1] = Duration::MAX,
            "the delay from centre to centre, half the round trip, is too long: \
             a delay of 9223372036854775807 s is longer than 3600 s",
        );
    }
}
