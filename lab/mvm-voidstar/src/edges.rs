//! The functions that instrumented code calls at its edges. `pauses` decides what happens there.

use core::{
    ffi::CStr,
    ptr,
    sync::atomic::{
        AtomicPtr, AtomicU64, AtomicUsize,
        Ordering::{Acquire, Relaxed},
    },
};

use crate::{
    pauses::{MILLISECOND, Pauses, mix},
    system,
};

const PATHS: [&CStr; 2] = [c"/.mvm/run/mvm/sdk/pauses", c"/run/mvm/sdk/pauses"];
/// The version that added leases.
const ABI_VERSION: u64 = 2;
const LEASE_HITS_MAX: u64 = (1 << 20) - 1;

static PAUSES: AtomicPtr<Pauses> = AtomicPtr::new(ptr::null_mut());

#[inline(always)]
fn pauses() -> Option<&'static Pauses> {
    // SAFETY: the file is never unmapped.
    unsafe { PAUSES.load(Relaxed).as_ref() }
}

/// Returns the offset of a module's edges. It is the same in each process of a program.
#[unsafe(no_mangle)]
extern "C" fn init_coverage_module(edges: usize, _symbols: *const u8) -> usize {
    static EDGES: AtomicUsize = AtomicUsize::new(1);
    system::map_once(&PAUSES, PATHS);
    // Different programs should not all count their hits in the first counters.
    let gap = usize::from(mix(edges as u64) as u16);
    EDGES.fetch_add(gap + edges, Relaxed) + gap
}

/// Returns whether to report the edge again. The caller may take `false` as final.
#[unsafe(no_mangle)]
extern "C" fn notify_coverage(edge: usize) -> bool {
    static CALLS: AtomicU64 = AtomicU64::new(0);
    let Some(pauses) = pauses().filter(|pauses| pauses.is_expected.load(Relaxed) != 0) else {
        return false;
    };
    if pauses.is_on() {
        pauses.hit(edge, 0);
    }
    let calls = CALLS.load(Relaxed) + 1;
    CALLS.store(calls, Relaxed);
    // The hotter an edge, the likelier it is to be the sample.
    !calls.is_multiple_of(1024) || can_afford_calls()
}

/// Allows a process 1024 calls in 20 ms, on average over two seconds.
#[cold]
fn can_afford_calls() -> bool {
    static SPENT_UNTIL: AtomicU64 = AtomicU64::new(0);
    let now = system::now().unwrap_or(0);
    let spent = SPENT_UNTIL.load(Relaxed).max(now) + 20 * MILLISECOND;
    let limit = now + 2000 * MILLISECOND;
    SPENT_UNTIL.store(spent.min(limit), Relaxed);
    spent < limit
}

/// Returns a lease: its generation, and twice the number of hits that need no call.
#[unsafe(no_mangle)]
extern "C" fn notify_coverage_v2(edge: usize, skipped: u64) -> u64 {
    let generation = pauses().map_or(0, |pauses| pauses.faults.load(Acquire));
    let hits = match pauses() {
        Some(pauses) if pauses.is_on() => pauses.hit(edge, skipped).min(LEASE_HITS_MAX),
        _ => LEASE_HITS_MAX,
    };
    (generation << 40) | (hits << 20) | hits
}

/// Leases end when this number changes.
#[unsafe(no_mangle)]
extern "C" fn coverage_lease_generation_addr() -> &'static AtomicU64 {
    static CONSTANT: AtomicU64 = AtomicU64::new(0);
    system::map_once(&PAUSES, PATHS);
    pauses().map_or(&CONSTANT, |pauses| &pauses.faults)
}

#[unsafe(no_mangle)]
extern "C" fn instrumentation_max_abi_version() -> u64 {
    ABI_VERSION
}

#[unsafe(no_mangle)]
extern "C" fn instrumentation_request_abi_version(requested: u64) -> u64 {
    requested.min(ABI_VERSION)
}

/// Numbers the guards of a module, unless an earlier call has.
#[unsafe(no_mangle)]
unsafe extern "C" fn __sanitizer_cov_trace_pc_guard_init(start: *mut u32, stop: *mut u32) {
    if start == stop {
        return;
    }
    // SAFETY: the compiler passes the bounds of an array.
    let guards =
        unsafe { core::slice::from_raw_parts_mut(start, stop.offset_from_unsigned(start)) };
    if guards.first() == Some(&0) {
        let offset = init_coverage_module(guards.len(), ptr::null());
        for (guard, edge) in guards.iter_mut().zip(offset..) {
            *guard = edge as u32;
        }
    }
}

#[unsafe(no_mangle)]
extern "C" fn __sanitizer_cov_trace_pc_guard(guard: Option<&u32>) {
    hit_guard(guard);
}

#[unsafe(no_mangle)]
extern "C" fn __sanitizer_cov_trace_pc_guard_internal(guard: Option<&u32>, _address: u64) {
    hit_guard(guard);
}

#[inline(always)]
fn hit_guard(guard: Option<&u32>) {
    if let Some(pauses) = pauses().filter(|pauses| pauses.is_on()) {
        pauses.hit(guard.map_or(0, |edge| *edge as usize), 0);
    }
}
