//! The file points that traces have seen, the faults that were aimed at each, and the choice of the
//! next one. The tables of episodes and shards add up.

use std::{collections::BTreeMap, fmt};

use fastrand::Rng;
use mvm_lab_core::{
    fault::NemesisKind,
    machine::{FileCall, FilePoint, TraceTarget},
};
use mvm_text::{counted, listed};
use mvm_verdict::{Code, Evidence};
use serde::{Deserialize, Serialize};

use super::system::add_counts;
use crate::faults::{AIMED_KINDS, Activity};

/// The limit for one role and activity, so that a round over all points stays short.
const POINTS_MAX: usize = 64;
/// The ending of a point that stands for all files below a directory.
const MERGED: &str = "/**";
const MISSED_SHOWN: usize = 3;

/// The points of each role and activity that was traced.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PointTable(Vec<PointSet>);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PointSet {
    role: String,
    during: Activity,
    points: Vec<PointCount>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct PointCount {
    point: FilePoint,
    /// The most calls in one trace. A replay may try a point that has none.
    calls: u64,
    tries: BTreeMap<NemesisKind, u64>,
    hits: BTreeMap<NemesisKind, u64>,
}

impl PointCount {
    fn new(point: FilePoint, calls: u64) -> PointCount {
        let (tries, hits) = Default::default();
        PointCount {
            point,
            calls,
            tries,
            hits,
        }
    }

    fn tries(&self, kind: NemesisKind) -> u64 {
        self.tries.get(&kind).copied().unwrap_or(0)
    }

    /// The lowest is next: the least tried, and then the likeliest to be within an update.
    fn rank(&self, kind: NemesisKind) -> u64 {
        let class = match self.point.call {
            _ if self.point.file.ends_with(FilePoint::NEW) => 0,
            _ if self.point.file.contains(FilePoint::AFTER) => 1,
            FileCall::Rename | FileCall::Remove | FileCall::Mkdir => 0,
            FileCall::Create | FileCall::Resize => 1,
            FileCall::Write | FileCall::Sync => 2,
        };
        self.tries(kind).saturating_mul(3).saturating_add(class)
    }

    fn covers(&self, other: &FilePoint) -> bool {
        let directory = self.point.file.strip_suffix(MERGED);
        let rest = directory.and_then(|directory| other.file.strip_prefix(directory));
        self.point == *other
            || self.point.call == other.call && rest.is_some_and(|rest| rest.starts_with('/'))
    }

    fn add(&mut self, other: PointCount) {
        self.calls = self.calls.max(other.calls);
        add_counts(&mut self.tries, other.tries);
        add_counts(&mut self.hits, other.hits);
    }
}

impl PointSet {
    pub(crate) fn learn(&mut self, seen: Vec<(FilePoint, u64)>) {
        for (point, calls) in seen {
            self.insert(PointCount::new(point, calls));
        }
    }

    pub(crate) fn count_try(&mut self, point: FilePoint, kind: NemesisKind, is_hit: bool) {
        let mut count = PointCount::new(point, is_hit.into());
        count.tries.insert(kind, 1);
        count.hits.extend(is_hit.then_some((kind, 1)));
        self.insert(count);
    }

    fn seen(&self) -> impl Iterator<Item = &PointCount> + Clone {
        self.points.iter().filter(|it| it.calls > 0)
    }

    /// Returns whether `target` was missed, and no trace has had as many calls as it needs.
    pub(crate) fn has_lost(&self, target: &TraceTarget) -> bool {
        let mut missed = self.points.iter().filter(|it| it.tries != it.hits);
        missed.any(|it| it.covers(&target.point) && it.calls < target.occurrence)
    }

    /// Returns the next rank, while a point lacks a try at its first, last or a random call. The
    /// first calls often come from clients, before an operation has changed anything.
    ///
    /// Earlier tries raise the rank, or an activity with many points would get nearly all faults.
    pub(crate) fn best_untried(&self, kind: NemesisKind) -> Option<u64> {
        let is_open = self
            .points
            .iter()
            .any(|it| it.tries(kind) < it.calls.min(3));
        let best = self.seen().map(|it| it.rank(kind)).min();
        let tries = self.points.iter().map(|it| it.tries(kind));
        // A fault in recovery needs a second restart.
        let spent =
            tries.fold(0, u64::saturating_add) >> u8::from(self.during != Activity::Recovery);
        Some(best.filter(|_| is_open)?.saturating_add(spent))
    }

    /// Takes the rarest point of the lowest rank. Its tries go through the first call, the last one
    /// and a random one.
    pub(crate) fn choose(&self, kind: NemesisKind, random: &mut Rng) -> Option<TraceTarget> {
        let points = self.seen();
        let count =
            points.min_by_key(|it| (it.rank(kind), it.tries.len(), it.calls, random.u32(..)))?;
        // Normal work has no last call, and seldom reaches its highest count again.
        let last = (count.calls >> u8::from(self.during == Activity::Work)).max(1);
        Some(TraceTarget {
            point: count.point.clone(),
            is_glob: count.point.file.ends_with(MERGED),
            occurrence: [1, last, random.u64(1..=last)][(count.tries(kind) % 3) as usize],
            // The other threads may acknowledge a write meanwhile, or repair the files.
            hold_ms: u64::from(random.bool()) << random.u32(0..10),
        })
    }

    fn insert(&mut self, mut new: PointCount) {
        if let Some(known) = self.points.iter_mut().find(|it| it.covers(&new.point)) {
            return known.add(new);
        }
        while let Some(place) = self.points.iter().position(|it| new.covers(&it.point)) {
            new.add(self.points.remove(place));
        }
        self.points.push(new);
        if self.points.len() > POINTS_MAX
            && let Some(merged) = (1..POINTS_MAX).find_map(|levels| self.fullest_directory(levels))
        {
            self.insert(PointCount::new(merged, 0));
        }
    }

    /// Returns the merged point, so many `levels` above the files, that replaces the most points.
    fn fullest_directory(&self, levels: usize) -> Option<FilePoint> {
        let mut sizes = BTreeMap::<_, usize>::new();
        for PointCount { point, .. } in &self.points {
            let directory = point.file.rsplitn(levels + 1, '/').last()?;
            *sizes.entry((point.call, directory)).or_default() += 1;
        }
        let ((call, directory), size) = sizes.into_iter().max_by_key(|(_, size)| *size)?;
        let file = format!("{directory}{MERGED}");
        (size > 1).then_some(FilePoint { call, file })
    }
}

impl PointTable {
    pub(crate) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether an activity was traced, and made no file call.
    pub(crate) fn has_no_calls(&self, during: Activity) -> bool {
        let sets = self.0.iter().filter(|set| set.during == during);
        sets.map(|set| set.seen().count()).max() == Some(0)
    }

    pub(crate) fn get(&self, role: &str, during: Activity) -> Option<&PointSet> {
        self.0
            .iter()
            .find(|it| it.role == role && it.during == during)
    }

    pub(crate) fn entry(&mut self, role: &str, during: Activity) -> &mut PointSet {
        let place = self
            .0
            .iter()
            .position(|it| it.role == role && it.during == during);
        let place = place.unwrap_or_else(|| {
            let (role, points) = (role.to_owned(), Vec::new());
            self.0.push(PointSet {
                role,
                during,
                points,
            });
            self.0.len() - 1
        });
        &mut self.0[place]
    }

    pub(crate) fn add(&mut self, other: &PointTable) {
        for set in &other.0 {
            let own = self.entry(&set.role, set.during);
            set.points.iter().for_each(|it| own.insert(it.clone()));
        }
    }

    pub(super) fn remark(&self, activities: impl Iterator<Item = Activity>) -> Option<Evidence> {
        let mut roles = BTreeMap::<_, usize>::new();
        for set in &self.0 {
            *roles.entry(&set.role).or_default() += set.seen().count();
        }
        roles.retain(|_, points| *points == 0);
        let points = self.0.iter().flat_map(PointSet::seen);
        let (seen, hit) = (
            points.clone().count(),
            points.filter(|it| !it.hits.is_empty()).count(),
        );
        let is_untraced = |it: &Activity| self.0.iter().all(|set| set.during != *it);
        let untraced = Vec::from_iter(activities.filter(is_untraced));
        let mut gaps = Vec::new();
        if 2 * hit < seen {
            gaps.push(format!(
                "faults hit only {hit} of the {seen} file points seen"
            ));
        }
        if !roles.is_empty() {
            let names = listed(roles.keys());
            gaps.push(format!(
                "no fault was aimed at {names}, because no file call was seen there"
            ));
        }
        if !self.is_empty() && !untraced.is_empty() {
            gaps.push(format!("no fault was aimed during {}", listed(&untraced)));
        }
        let text = Some(gaps.join(", and ")).filter(|it| !it.is_empty())?;
        Some(Evidence::new(Code::Note, text).about("file points"))
    }
}

impl fmt::Display for PointTable {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all = self
            .0
            .iter()
            .flat_map(|set| set.seen().map(move |it| (set, it)));
        let seen = counted(all.clone().count(), "file point", "file points");
        for kind in AIMED_KINDS {
            let hits = all
                .clone()
                .filter_map(|(_, it)| it.hits.get(&kind).copied());
            if let points @ 1.. = hits.clone().count() {
                let faults = counted(
                    hits.fold(0, u64::saturating_add),
                    "aimed fault",
                    "aimed faults",
                );
                writeln!(out, "{kind} hit {points} of {seen} seen, in {faults}")?;
            }
        }
        let missed = all.filter(|(_, it)| it.hits.is_empty());
        let count = missed.clone().count();
        if count > 0 {
            writeln!(out, "not hit: {count} of {seen} seen, such as:")?;
        }
        missed.take(MISSED_SHOWN).try_for_each(|(set, it)| {
            let line = format!("{}: {}, during {}", set.role, it.point, set.during);
            writeln!(out, "  {}", line.replace(char::is_control, " "))
        })
    }
}

#[cfg(test)]
mod tests {
    use mvm_lab_core::fault::NemesisKind::Kill;

    use super::*;
    use crate::{coverage::Coverage, faults::Activity::Recovery};

    fn write(file: &str, calls: u64) -> (FilePoint, u64) {
        let (call, file) = (FileCall::Write, file.to_owned());
        (FilePoint { call, file }, calls)
    }

    #[test]
    fn episodes_go_round_the_points_and_only_hits_count() {
        let (mut hunt, mut random) = (Coverage::default(), Rng::with_seed(1));
        hunt.points.entry("db", Recovery);
        assert!(hunt.aiming_remark().is_some());
        let seen = vec![write("/log", 9), write("/meta", 2)];
        hunt.points.entry("db", Recovery).learn(seen);
        for expected in [("/meta", 1), ("/log", 1), ("/meta", 2), ("/log", 9)] {
            let target = hunt.points.0[0].choose(Kill, &mut random).unwrap();
            assert_eq!((target.point.file.as_str(), target.occurrence), expected);
            let mut episode = Coverage::default();
            let set = episode.points.entry("db", Recovery);
            set.count_try(target.point, Kill, expected.0 == "/log");
            hunt.add(&serde_json::from_value(serde_json::json!(episode)).unwrap());
        }
        assert_eq!(hunt.points.0[0].best_untried(Kill), Some(12));
        hunt.points.0[0].count_try(write("/log", 1).0, Kill, false);
        assert_eq!(hunt.points.0[0].best_untried(Kill), None);
        let remark = hunt.aiming_remark().unwrap().message;
        assert_eq!(remark, "no fault was aimed during normal work");
        assert_eq!(hunt.points.remark([Recovery].into_iter()), None);
        assert_eq!(
            hunt.points.to_string(),
            "kill hit 1 of 2 file points seen, in 2 aimed faults\n\
             not hit: 1 of 2 file points seen, such as:\n  db: write /meta, during recovery\n"
        );
    }

    #[test]
    fn an_activity_with_many_points_does_not_displace_the_others() {
        let (mut table, mut random) = (PointTable::default(), Rng::with_seed(1));
        let many = (0..20).map(|file| write(&format!("/{file} (new)"), 1));
        table.entry("db", Recovery).learn(many.collect());
        let few = (0..4).map(|file| write(&format!("/{file}"), 9));
        table.entry("db", Activity::Work).learn(few.collect());
        let aimed = [(); 20].map(|()| {
            let sets = table.0.iter_mut();
            let set = sets
                .min_by_key(|it| it.best_untried(Kill).unwrap_or(u64::MAX))
                .unwrap();
            set.count_try(set.choose(Kill, &mut random).unwrap().point, Kill, true);
            set.during
        });
        assert_eq!(aimed.iter().filter(|it| **it == Recovery).count(), 12);
    }

    #[test]
    fn a_new_file_comes_before_rarer_appends_and_no_hit_is_remarked() {
        let mut table = PointTable::default();
        let set = table.entry("db", Recovery);
        set.learn(vec![write("/log", 1), write("/log (new)", 5)]);
        let target = set.choose(Kill, &mut Rng::with_seed(1)).unwrap();
        assert_eq!(target.point.file, "/log (new)");
        let remark = table.remark([].into_iter()).unwrap().message;
        assert_eq!(remark, "faults hit only 0 of the 2 file points seen");
    }

    #[test]
    fn a_missed_target_is_lost_until_its_call_is_seen() {
        let (mut old, mut new, random) = (
            PointTable::default(),
            PointTable::default(),
            &mut Rng::with_seed(1),
        );
        old.entry("db", Recovery).learn(vec![write("/old", 1)]);
        let mut target = old.0[0].choose(Kill, random).unwrap();
        target.occurrence = 2;
        assert!(!old.0[0].has_lost(&target) && !new.has_no_calls(Recovery));
        let set = new.entry("db", Recovery);
        set.count_try(target.point.clone(), Kill, false);
        for calls in 0..3 {
            new.0[0].learn(vec![write("/old", calls)]);
            assert_eq!(new.0[0].has_lost(&target), calls < 2);
            assert_eq!(new.0[0].choose(Kill, random).is_none(), calls == 0);
            assert_eq!(new.has_no_calls(Recovery), calls == 0);
        }
    }

    #[test]
    fn too_many_names_are_merged_within_their_directory() {
        let mut table = PointTable::default();
        let set = table.entry("db", Recovery);
        set.learn(vec![write("/d/keys.sum", 1)]);
        set.learn(Vec::from_iter(
            (0..99).map(|key| write(&format!("/d/keys/{key}/v"), 1)),
        ));
        let files = Vec::from_iter(set.points.iter().map(|it| &it.point.file));
        assert_eq!(files, ["/d/keys.sum", "/d/keys/**"]);
    }
}
