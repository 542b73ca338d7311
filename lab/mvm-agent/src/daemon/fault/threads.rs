//! Begins and ends thread pauses, in the file that `mvm-voidstar` maps as its `Pauses`.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use rustix::time::{ClockId, clock_gettime};

use crate::daemon::sdk;
use crate::fault::ThreadPauses;
use crate::sdk::PAUSES;

/// The first words of the file.
enum Word {
    IsExpected,
    Until,
    LongestMs,
    Seed,
    Faults,
    Count,
}

/// Returns the number of pauses in the latest fault.
pub(super) fn set(state: ThreadPauses) -> io::Result<u64> {
    let path = sdk::path(PAUSES)?;
    let file = File::options().read(true).write(true).open(path)?;
    let write = |word: Word, value: u64| file.write_all_at(&value.to_ne_bytes(), 8 * word as u64);
    let read = |word: Word| {
        let mut bytes = [0; 8];
        file.read_exact_at(&mut bytes, 8 * word as u64)?;
        io::Result::Ok(u64::from_ne_bytes(bytes))
    };
    write(Word::Until, 0)?;
    write(Word::IsExpected, (state != ThreadPauses::Never).into())?;
    if let ThreadPauses::On { ms, seed, lasts_ms } = state {
        let now = clock_gettime(ClockId::Monotonic);
        let now_ms = (now.tv_sec * 1000 + now.tv_nsec / 1_000_000).unsigned_abs();
        let until_ms = now_ms.saturating_add(lasts_ms);
        write(Word::Count, 0)?;
        write(Word::LongestMs, ms)?;
        write(Word::Seed, seed.into())?;
        write(Word::Until, until_ms.saturating_mul(1_000_000))?;
        // Last, so that no lease of the new generation dates from before the fault.
        write(Word::Faults, read(Word::Faults)? + 1)?;
    }
    read(Word::Count)
}
