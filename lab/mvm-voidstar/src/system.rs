//! Linux's system calls on x86-64 and AArch64. They leave the program's `errno` unchanged.

use core::{
    arch::asm,
    ffi::CStr,
    ptr,
    sync::atomic::{AtomicPtr, Ordering::Relaxed},
};

const OPENAT: usize = number(257, 56);
const CLOSE: usize = number(3, 57);
const WRITE: usize = number(1, 64);
const MMAP: usize = number(9, 222);
const GETRANDOM: usize = number(318, 278);
const NANOSLEEP: usize = number(35, 101);
const CLOCK_GETTIME: usize = number(228, 113);
const EXIT_GROUP: usize = number(231, 94);

const CLOCK_MONOTONIC: usize = 1;
const EINTR: isize = 4;
const STDERR: usize = 2;
const O_RDWR_CLOEXEC: usize = 0o2_000_002;
const PROT_READ_WRITE: usize = 3;
const MAP_SHARED: usize = 1;

/// An open file.
pub(crate) struct File(usize);

impl File {
    /// Opens an absolute path for reading and writing.
    pub(crate) fn open(path: &CStr) -> Option<File> {
        // SAFETY: the path is a C string.
        unsafe { retry(OPENAT, [0, path.as_ptr() as usize, O_RDWR_CLOEXEC, 0, 0]) }.map(File)
    }

    pub(crate) fn write_all(&self, mut bytes: &[u8]) -> Option<()> {
        while !bytes.is_empty() {
            bytes = bytes.get(write(self.0, bytes)?..)?;
        }
        Some(())
    }
}

impl Drop for File {
    fn drop(&mut self) {
        // SAFETY: the descriptor is ours.
        unsafe { call(CLOSE, [self.0, 0, 0, 0, 0]) };
    }
}

/// Points a null `place` at the first of `paths` that opens, shared with other processes. Threads
/// that race here map the same pages.
pub(crate) fn map_once<T>(place: &AtomicPtr<T>, paths: [&CStr; 2]) {
    if place.load(Relaxed).is_null()
        && let Some(file) = paths.into_iter().find_map(File::open)
    {
        let arguments = [0, size_of::<T>(), PROT_READ_WRITE, MAP_SHARED, file.0];
        // SAFETY: the kernel chooses an unused address.
        if let Some(address) = unsafe { retry(MMAP, arguments) } {
            place.store(ptr::with_exposed_provenance_mut(address), Relaxed);
        }
    }
}

/// Returns the monotonic clock in nanoseconds.
pub(crate) fn now() -> Option<u64> {
    let mut time = [0_u64; 2];
    let arguments = [CLOCK_MONOTONIC, &raw mut time as usize, 0, 0, 0];
    // SAFETY: the kernel writes two words.
    unsafe { retry(CLOCK_GETTIME, arguments) }?;
    Some(time[0] * 1_000_000_000 + time[1])
}

/// Sleeps for less than a second, or until a signal.
pub(crate) fn sleep(nanoseconds: u64) {
    let time = [0, nanoseconds];
    // SAFETY: the kernel reads two words.
    unsafe { call(NANOSLEEP, [&raw const time as usize, 0, 0, 0, 0]) };
}

pub(crate) fn exit(code: u8) {
    // SAFETY: it takes no pointer.
    unsafe { call(EXIT_GROUP, [code.into(), 0, 0, 0, 0]) };
}

pub(crate) fn warn(line: &[u8]) {
    write(STDERR, line);
}

/// Returns a random number of the kernel.
pub(crate) fn random() -> u64 {
    let mut number = 0_u64;
    // SAFETY: the kernel writes at most eight bytes.
    unsafe { retry(GETRANDOM, [&raw mut number as usize, 8, 0, 0, 0]) };
    number
}

fn write(descriptor: usize, bytes: &[u8]) -> Option<usize> {
    let arguments = [descriptor, bytes.as_ptr() as usize, bytes.len(), 0, 0];
    // SAFETY: the kernel only reads the slice.
    unsafe { retry(WRITE, arguments) }
}

const fn number(x86_64: usize, aarch64: usize) -> usize {
    if cfg!(target_arch = "x86_64") {
        x86_64
    } else {
        aarch64
    }
}

/// Repeats a call that a signal interrupts. Returns `None` for any other error.
unsafe fn retry(number: usize, arguments: [usize; 5]) -> Option<usize> {
    loop {
        // SAFETY: the caller guarantees it.
        let result = unsafe { call(number, arguments) };
        if result != -EINTR {
            return usize::try_from(result).ok();
        }
    }
}

/// The arguments must be valid for the call. The sixth is always 0.
unsafe fn call(number: usize, [a, b, c, d, e]: [usize; 5]) -> isize {
    let result;
    // SAFETY: the registers are those of syscall(2).
    unsafe {
        #[cfg(target_arch = "x86_64")]
        asm!(
            "syscall",
            inlateout("rax") number => result,
            in("rdi") a, in("rsi") b, in("rdx") c, in("r10") d, in("r8") e, in("r9") 0_usize,
            lateout("rcx") _, lateout("r11") _,
            options(nostack),
        );
        #[cfg(target_arch = "aarch64")]
        asm!(
            "svc 0",
            in("x8") number,
            inlateout("x0") a => result,
            in("x1") b, in("x2") c, in("x3") d, in("x4") e, in("x5") 0_usize,
            options(nostack),
        );
    }
    result
}
