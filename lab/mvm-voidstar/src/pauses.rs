//! Decides at which edges threads pause. `docs/design/assertions.md` has the rule.
//!
//! Counters of hits are loaded and stored apart: that is cheaper, and a lost count does no harm.

use core::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};

use crate::system;

pub(crate) const MILLISECOND: u64 = 1_000_000;
/// A fault aims at this number of pauses, divided by its longest pause in milliseconds. Its seed
/// chooses one: high aims spend all time early in a request, and low ones miss rare edges.
const AIMS_MS: [u64; 4] = [6000, 12_000, 18_000, 48_000];
/// The most unused time that later pauses can spend. Half of it is kept for rare edges.
const CREDIT: u64 = 300 * MILLISECOND;
const RARE_HITS_MAX: u32 = 16;
/// A paused thread notices the end of the fault within this time.
const SLICE: u64 = 10 * MILLISECOND;

/// The file `pauses`, which all processes of a machine map. The agent's `fault/threads.rs` knows
/// the places of the first six fields. Times are nanoseconds of the monotonic clock.
#[repr(C)]
pub(crate) struct Pauses {
    /// 0 unless a fault may come.
    pub(crate) is_expected: AtomicU64,
    /// The end of the fault in force, or 0.
    until: AtomicU64,
    longest_ms: AtomicU64,
    seed: AtomicU64,
    /// The number of faults so far. It is also the generation of leases.
    pub(crate) faults: AtomicU64,
    /// The number of pauses in the latest fault.
    count: AtomicU64,
    /// The number of different edges that faults have seen.
    edges: AtomicU64,
    /// The time up to which pauses have spent their share.
    spent_until: AtomicU64,
    /// The hits during all faults, by edge. Edges may share a counter.
    hits: [AtomicU32; 1 << 16],
}

impl Pauses {
    #[inline(always)]
    pub(crate) fn is_on(&self) -> bool {
        self.until.load(Relaxed) != 0
    }

    /// Counts a hit after `skipped` others, and may pause. Returns how many the caller may skip.
    #[inline(never)]
    pub(crate) fn hit(&self, edge: usize, skipped: u64) -> u64 {
        let counter = &self.hits[edge % self.hits.len()];
        let before = counter.load(Relaxed);
        if before == 0 {
            self.edges.fetch_add(1, Relaxed);
        }
        // Any further hits were skipped between faults.
        let skippable = u64::from(before / 64);
        let weight = 1 + skipped.min(skippable);
        let hits = before.wrapping_add(weight as u32);
        counter.store(hits, Relaxed);
        let seed = self.seed.load(Relaxed);
        let aim_ms = AIMS_MS[seed as usize % AIMS_MS.len()];
        let drawn = mix(seed ^ ((edge as u64) << 32) ^ u64::from(hits));
        let longest_ms = self.longest_ms.load(Relaxed);
        let odds = u64::from(hits) * self.edges.load(Relaxed) * longest_ms;
        // At most every other hit pauses, so that one thread can overtake another.
        if below(drawn, odds) < (aim_ms * self.faults.load(Relaxed) * weight).min(odds / 2) {
            self.pause(below(mix(drawn), longest_ms * MILLISECOND), hits);
        }
        skippable
    }

    /// Sleeps, unless the machine's pauses would add up to more than half of the time.
    #[cold]
    #[inline(never)]
    fn pause(&self, length: u64, hits: u32) -> Option<()> {
        let (mut now, until) = (system::now()?, self.until.load(Relaxed));
        if now >= until {
            let _ = self.until.compare_exchange(until, 0, Relaxed, Relaxed);
            return None;
        }
        let reserve = if hits > RARE_HITS_MAX { CREDIT / 2 } else { 0 };
        let spend = |spent: u64| {
            (spent + reserve <= now).then(|| spent.max(now.saturating_sub(CREDIT)) + 2 * length)
        };
        self.spent_until.try_update(Relaxed, Relaxed, spend).ok()?;
        self.count.fetch_add(1, Relaxed);
        let end = until.min(now + length);
        while now < end && self.is_on() {
            system::sleep(SLICE.min(end - now));
            now = system::now()?;
        }
        Some(())
    }
}

/// The output function of SplitMix64.
#[inline(always)]
pub(crate) fn mix(number: u64) -> u64 {
    let number = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let number = (number ^ (number >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ (number >> 31)
}

fn below(random: u64, limit: u64) -> u64 {
    ((u128::from(random) * u128::from(limit)) >> 64) as u64
}
