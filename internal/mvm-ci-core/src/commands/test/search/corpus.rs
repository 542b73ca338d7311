//! The earliest point of each feature, and the choice of the next branch. No I/O happens here.

use std::{collections::BTreeMap, time::Duration};

use mvm_clock::derive_seed;
use mvm_lab_core::{seed::Seed, simulation::Change};

use super::features::Feature;

/// The share of branches for properties, which abstract states would otherwise outnumber.
const PROPERTY_SHARE: f64 = 2.0 / 3.0;

/// A moment of a run, after the last change of its path.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Point {
    pub(super) root: Seed,
    pub(super) path: Vec<Change>,
    pub(super) at: Duration,
}

#[derive(Default)]
pub(super) struct Corpus(BTreeMap<Feature, Entry>);

#[derive(Default)]
struct Entry {
    /// Absent while the feature was seen only where no branch can begin.
    point: Option<Point>,
    seen: u32,
    chosen: u32,
}

impl Corpus {
    /// Returns whether a point at this time would be kept. An earlier one has a shorter tape.
    pub(super) fn wants(&self, feature: &Feature, at: Duration) -> bool {
        let known = self.0.get(feature).and_then(|entry| entry.point.as_ref());
        known.is_none_or(|point| at < point.at)
    }

    /// Adds a feature that a run has shown `count` times.
    pub(super) fn add(&mut self, feature: Feature, count: u32, point: Option<Point>) {
        let point = point.filter(|point| self.wants(&feature, point.at));
        let entry = self.0.entry(feature).or_default();
        entry.seen = entry.seen.saturating_add(count);
        entry.point = point.or(entry.point.take());
    }

    /// Drops the points of this root and time.
    pub(super) fn forget(&mut self, root: Seed, at: Duration) {
        for entry in self.0.values_mut() {
            entry
                .point
                .take_if(|point| (point.root, point.at) == (root, at));
        }
    }

    /// Draws a feature, preferring those that were rarely seen and rarely chosen.
    pub(super) fn choose(&mut self, seed: u64) -> Option<(Feature, Point)> {
        let prefers_property = fraction(seed, "class") < PROPERTY_SHARE;
        let usable = self.0.iter_mut().filter(|(_, entry)| entry.point.is_some());
        let (preferred, others): (Vec<_>, Vec<_>) = usable
            .partition(|(feature, _)| matches!(feature, Feature::Property(_)) == prefers_property);
        let class = if preferred.is_empty() {
            others
        } else {
            preferred
        };
        let total: f64 = class.iter().map(|(_, entry)| entry.weight()).sum();
        let mut left = fraction(seed, "feature") * total;
        let (feature, entry) = class.into_iter().find(|(_, entry)| {
            left -= entry.weight();
            left <= 0.0
        })?;
        entry.chosen += 1;
        Some((feature.clone(), entry.point.clone()?))
    }
}

impl Entry {
    /// Rarity counts more, because the next rare event may need many branches.
    fn weight(&self) -> f64 {
        1.0 / (f64::from(self.seen).powi(2) * f64::from(self.chosen + 1))
    }
}

/// Returns a number from 0 to below 1 that follows from its arguments.
pub(super) fn fraction(seed: u64, purpose: &str) -> f64 {
    (derive_seed(seed, purpose) >> 32) as f64 / (1_u64 << 32) as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    fn property(name: &str) -> Feature {
        Feature::Property(name.to_owned())
    }

    fn point(seconds: u64) -> Option<Point> {
        Some(Point {
            root: Seed(seconds),
            path: Vec::new(),
            at: Duration::from_secs(seconds),
        })
    }

    /// Returns how many of 100 choices are the property `name`.
    fn percent(corpus: &mut Corpus, name: &str) -> usize {
        (0..100)
            .filter(|seed| corpus.choose(*seed).unwrap().0 == property(name))
            .count()
    }

    #[test]
    fn the_earliest_point_is_kept_until_it_is_forgotten() {
        let mut corpus = Corpus::default();
        corpus.add(property("a"), 1, None);
        assert_eq!(corpus.choose(0), None);
        for point in [point(9), point(4), point(6), None] {
            corpus.add(property("a"), 1, point);
        }
        assert_eq!(corpus.choose(0).map(|(_, point)| point), point(4));
        corpus.forget(Seed(4), Duration::from_secs(4));
        assert_eq!(corpus.choose(0), None);
    }

    #[test]
    fn a_rare_feature_gets_most_branches_but_not_all() {
        let mut corpus = Corpus::default();
        corpus.add(property("common"), 10, point(1));
        corpus.add(property("rare"), 1, point(2));
        assert!((80..100).contains(&percent(&mut corpus, "rare")));
    }

    #[test]
    fn a_new_feature_catches_up_with_one_that_was_often_chosen() {
        let mut corpus = Corpus::default();
        corpus.add(property("old"), 1, point(1));
        for _ in 0..5 {
            assert_eq!(percent(&mut corpus, "old"), 100);
        }
        corpus.add(property("new"), 1, point(2));
        assert!(percent(&mut corpus, "new") > 75);
    }

    #[test]
    fn other_features_do_not_crowd_out_a_property() {
        let mut corpus = Corpus::default();
        corpus.add(property("a"), 1, point(1));
        for number in 0..100 {
            corpus.add(Feature::Random(number), 1, point(1));
        }
        assert!((50..85).contains(&percent(&mut corpus, "a")));
    }
}
