//! The functions that SDKs look up for messages and random numbers. `edges` has the others.

use core::{
    ffi::CStr,
    mem::MaybeUninit,
    ptr, slice,
    sync::atomic::{AtomicBool, AtomicPtr, AtomicU64, Ordering::Relaxed},
};

use crate::{
    pauses::mix,
    system::{self, File},
};

/// The paths in a container machine, and in any other.
const MESSAGES: [&CStr; 2] = [
    c"/.mvm/run/mvm/sdk/output/sdk.jsonl",
    c"/run/mvm/sdk/output/sdk.jsonl",
];
const RANDOM: [&CStr; 2] = [c"/.mvm/run/mvm/sdk/random", c"/run/mvm/sdk/random"];
/// The lab does not use guidance, which some assertions send at each evaluation.
const GUIDANCE: &[u8] = br#"{"antithesis_guidance""#;
/// Enough for most messages, and small enough for any thread's stack.
const CHUNK_BYTES: usize = 2048;
/// The step of SplitMix64.
const GOLDEN_RATIO: u64 = 0x9e37_79b9_7f4a_7c15;

/// Sends a message, and returns when the lab has it. `message` must point to `length` bytes.
#[unsafe(no_mangle)]
unsafe extern "C" fn fuzz_json_data(message: *const u8, length: usize) {
    static HAS_WARNED: AtomicBool = AtomicBool::new(false);
    if message.is_null() {
        return;
    }
    // SAFETY: the caller guarantees it.
    let message = unsafe { slice::from_raw_parts(message, length) };
    if message.iter().take(GUIDANCE.len()).eq(GUIDANCE) {
        return;
    }
    if send(message).is_none() && !HAS_WARNED.swap(true, Relaxed) {
        system::warn(b"mvm-ci: could not write sdk.jsonl, so this process loses assertions\n");
    }
}

/// The agent keeps the parts of a line together, because they come from one open file.
fn send(message: &[u8]) -> Option<()> {
    let file = MESSAGES.into_iter().find_map(File::open)?;
    // In JSON, a line end can only be white space.
    let on_one_line = |byte: &u8| if *byte == b'\n' { b' ' } else { *byte };
    let mut line = message.iter().map(on_one_line).chain(Some(b'\n'));
    let mut chunk = [MaybeUninit::<u8>::uninit(); CHUNK_BYTES];
    loop {
        let mut count = 0;
        for (place, byte) in chunk.iter_mut().zip(&mut line) {
            place.write(byte);
            count += 1;
        }
        if count == 0 {
            return Some(());
        }
        // SAFETY: the loop has initialised `count` bytes.
        file.write_all(unsafe { slice::from_raw_parts(chunk.as_ptr().cast(), count) })?;
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn fuzz_json_data_unfilterable(message: *const u8, length: usize) {
    // SAFETY: the contract is the same.
    unsafe { fuzz_json_data(message, length) }
}

/// Defines functions that do nothing. The calling conventions let them ignore any arguments.
macro_rules! ignored {
    ($($name:ident)*) => {$(
        #[unsafe(no_mangle)]
        extern "C" fn $name() {}
    )*};
}

// Messages are not buffered, and the other output has no assertions.
ignored! {
    fuzz_flush fuzz_set_source_name fuzz_info_message fuzz_info_data fuzz_error_message
    fuzz_error_data fuzz_png fuzz_bytes fuzz_kv32_pairs __sanitizer_cov_pcs_init
}

#[unsafe(no_mangle)]
extern "C" fn fuzz_exit(code: i32) {
    system::exit(code as u8);
}

/// Advances SplitMix64, whose state all processes of the machine share.
#[unsafe(no_mangle)]
extern "C" fn fuzz_get_random() -> u64 {
    static STATE: AtomicPtr<AtomicU64> = AtomicPtr::new(ptr::null_mut());
    system::map_once(&STATE, RANDOM);
    // SAFETY: the page is never unmapped.
    match unsafe { STATE.load(Relaxed).as_ref() } {
        Some(state) => mix(state.fetch_add(GOLDEN_RATIO, Relaxed)),
        None => system::random(),
    }
}

#[unsafe(no_mangle)]
extern "C" fn fuzz_getchar() -> i32 {
    (fuzz_get_random() as u8).into()
}

#[unsafe(no_mangle)]
extern "C" fn fuzz_coin_flip() -> bool {
    fuzz_get_random() & 1 == 1
}

/// Fills `buffer`, which must have room for `size` bytes.
#[unsafe(no_mangle)]
unsafe extern "C" fn fuzz_getblob(buffer: *mut u8, size: usize) -> usize {
    // SAFETY: the caller guarantees it.
    (0..size).for_each(|place| unsafe { buffer.add(place).write(fuzz_get_random() as u8) });
    size
}

/// A library without `std` must have one, although no code here can panic.
#[cfg(not(test))]
#[panic_handler]
fn panic(_: &core::panic::PanicInfo<'_>) -> ! {
    loop {
        core::hint::spin_loop();
    }
}
