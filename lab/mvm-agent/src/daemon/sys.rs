//! The few system calls for which `rustix` has no safe function. Nothing else in the crate is unsafe.
#![expect(
    unsafe_code,
    reason = "signalfd, ptrace, starting programs with all that they are to be, signals and limits by number, ioctls of the random device and of disks, packet addresses, the clocks' speed and adopting an inherited descriptor"
)]

use std::convert::Infallible;
use std::ffi::{CStr, CString};
use std::io;
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd, OwnedFd};
use std::sync::OnceLock;

use rustix::process::Pid;
use rustix::thread::move_into_link_name_space;

/// Lets children have no higher priority than the usual one: sched(7).
const SCHED_RESET_ON_FORK: libc::c_int = 0x4000_0000;
/// One more than the highest number of a standard signal (signal(7)).
const SIGNALS_END: i32 = 32;

/// Adopts a descriptor that the process inherited.
///
/// The caller names each number once, at start, before opening anything: that is what makes the descriptor
/// the caller's own.
pub(super) fn adopt(number: i32) -> io::Result<OwnedFd> {
    // SAFETY: F_GETFD only looks the number up.
    if unsafe { libc::fcntl(number, libc::F_GETFD) } < 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the descriptor is open, and by the contract above nobody else owns it.
    Ok(unsafe { OwnedFd::from_raw_fd(number) })
}

/// Blocks these signals for the process (for its only thread) and returns a non-blocking descriptor that
/// yields them. Programs inherit the block: see [`reset_signals`].
pub(super) fn signal_fd(signals: &[i32]) -> io::Result<OwnedFd> {
    let mut set = MaybeUninit::<libc::sigset_t>::uninit();
    // SAFETY: sigemptyset initialises the set; sigaddset refuses numbers that are no signals; the other two
    // read the set.
    let number = unsafe {
        libc::sigemptyset(set.as_mut_ptr());
        for signal in signals {
            libc::sigaddset(set.as_mut_ptr(), *signal);
        }
        if libc::sigprocmask(libc::SIG_BLOCK, set.as_ptr(), std::ptr::null_mut()) < 0 {
            return Err(io::Error::last_os_error());
        }
        libc::signalfd(-1, set.as_ptr(), libc::SFD_CLOEXEC | libc::SFD_NONBLOCK)
    };
    if number < 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: signalfd just made it.
    Ok(unsafe { OwnedFd::from_raw_fd(number) })
}

/// Has each write to a pipe queue `signal` for this process, with the number of `reader`.
pub(super) fn signal_writes(reader: &OwnedFd, signal: i32) -> io::Result<()> {
    const F_SETSIG: libc::c_int = 10;
    let number = reader.as_raw_fd();
    // SAFETY: these commands take only numbers.
    unsafe {
        check(libc::fcntl(number, libc::F_SETOWN, libc::getpid()))?;
        check(libc::fcntl(number, F_SETSIG, signal))?;
        check(libc::fcntl(number, libc::F_SETFL, libc::O_ASYNC))
    }
}

/// Returns the group of a process, or -1. That of a kernel thread is 0, which `rustix` forbids.
pub(super) fn group_of(pid: i32) -> i32 {
    // SAFETY: it takes only a number.
    unsafe { libc::getpgid(pid) }
}

/// The options of ptrace(2) that mark stops at calls, and follow threads, children and programs.
pub(super) const FOLLOW: usize = (libc::PTRACE_O_TRACESYSGOOD
    | libc::PTRACE_O_TRACECLONE
    | libc::PTRACE_O_TRACEFORK
    | libc::PTRACE_O_TRACEVFORK
    | libc::PTRACE_O_TRACEEXEC) as usize;

/// Traces a thread until the calling thread has ended.
pub(super) fn seize(thread: i32, options: usize) -> io::Result<()> {
    // SAFETY: this request takes only numbers.
    check(unsafe { libc::ptrace(libc::PTRACE_SEIZE, thread, 0_usize, options) } as _)
}

/// Asks a traced thread to stop. That fails only if it has ended.
pub(super) fn interrupt(thread: i32) {
    // SAFETY: this request takes only numbers.
    unsafe { libc::ptrace(libc::PTRACE_INTERRUPT, thread, 0_usize, 0_usize) };
}

/// The ways to end a stop of a traced thread.
pub(super) enum Resume {
    ToNextCall = libc::PTRACE_SYSCALL as isize,
    ToNextEvent = libc::PTRACE_CONT as isize,
    StayStopped = libc::PTRACE_LISTEN as isize,
    Detach = libc::PTRACE_DETACH as isize,
}

/// Resumes a thread with a signal, or with 0. That fails only if the thread was killed.
pub(super) fn resume(thread: i32, how: Resume, signal: i32) {
    // SAFETY: these requests take only numbers.
    unsafe { libc::ptrace(how as _, thread, 0_usize, signal as usize) };
}

/// Waits for a traced thread, and returns it with the code of its stop, or without one if it has
/// ended. The event stays until [`resume`] or [`consume_event`]. Fails if none is left, and after
/// [`wake_first_thread`].
pub(super) fn peek_tracee() -> io::Result<(i32, Option<i32>)> {
    wait_id(libc::P_ALL, 0, libc::WEXITED | libc::WNOWAIT)
}

/// Returns the signal for which a traced thread is stopped, if that stop was not consumed.
pub(super) fn stop_signal(thread: i32) -> Option<i32> {
    let options = libc::WSTOPPED | libc::WNOWAIT | libc::WNOHANG;
    let (_, stop) = wait_id(libc::P_PID, thread, options).ok()?;
    stop.filter(|stop| (1..=64).contains(stop))
}

/// Ends the present wait of this process's first thread with `EINTR`.
pub(super) fn wake_first_thread() {
    extern "C" fn ignore(_: libc::c_int) {}
    // SAFETY: all zeros is an action without flags, and its handler does nothing.
    unsafe {
        let (mut action, pid): (libc::sigaction, _) = (std::mem::zeroed(), libc::getpid());
        action.sa_sigaction = ignore as *const () as usize;
        libc::sigaction(libc::SIGURG, &raw const action, std::ptr::null_mut());
        libc::syscall(libc::SYS_tgkill, pid, pid, libc::SIGURG);
    }
}

/// Removes a thread's event of the kind `WEXITED` or `WSTOPPED`.
pub(super) fn consume_event(thread: i32, kind: i32) {
    let _ = wait_id(libc::P_PID, thread, kind | libc::WNOHANG);
}

fn wait_id(kind: libc::idtype_t, id: i32, options: i32) -> io::Result<(i32, Option<i32>)> {
    // SAFETY: all zeros is a value of this structure, and the call sets the fields that are read.
    unsafe {
        let (mut info, options) = (std::mem::zeroed(), options | libc::__WALL);
        check(libc::waitid(kind, id as _, &raw mut info, options))?;
        let stop = (info.si_code == libc::CLD_TRAPPED).then(|| info.si_status());
        Ok((info.si_pid(), stop))
    }
}

/// The stop of a thread at a 64-bit system call.
pub(super) enum CallStop {
    /// It enters the call with this number and these first arguments.
    Entry(i64, [u64; 4]),
    /// It leaves the call without an error.
    Success,
    /// It leaves the call with `EINTR`.
    Interrupted,
}

/// Returns `None` after a call with another error, and for any other stop.
pub(super) fn call_stop(thread: i32) -> Option<CallStop> {
    let (request, mut info) = (libc::PTRACE_GET_SYSCALL_INFO, [0_u64; 8]);
    // SAFETY: the kernel writes no more than the given size.
    unsafe { libc::ptrace(request, thread, size_of_val(&info), &raw mut info) };
    // `ptrace_syscall_info` begins with the kind of the stop and the architecture.
    let [head, _, _, number, arguments @ ..] = info;
    match head as u8 {
        _ if head >> 63 == 0 => None,
        libc::PTRACE_SYSCALL_INFO_ENTRY => Some(CallStop::Entry(number.cast_signed(), arguments)),
        // The result and `is_error` take the places of the number and the first argument.
        libc::PTRACE_SYSCALL_INFO_EXIT if arguments[0] as u8 == 0 => Some(CallStop::Success),
        libc::PTRACE_SYSCALL_INFO_EXIT if number as i32 == -libc::EINTR => {
            Some(CallStop::Interrupted)
        }
        _ => None,
    }
}

/// The general registers of a thread, in the order of `user_regs_struct`.
pub(super) type Registers = [u64; size_of::<libc::user_regs_struct>() / 8];

/// Returns the general registers of a stopped thread.
pub(super) fn registers(thread: i32) -> io::Result<Registers> {
    let mut registers = [0; _];
    transfer_registers(libc::PTRACE_GETREGSET as _, thread, &mut registers).map(|()| registers)
}

pub(super) fn set_registers(thread: i32, registers: &mut Registers) -> io::Result<()> {
    transfer_registers(libc::PTRACE_SETREGSET as _, thread, registers)
}

fn transfer_registers(request: i64, thread: i32, registers: &mut Registers) -> io::Result<()> {
    let (iov_base, iov_len) = (registers.as_mut_ptr().cast(), size_of_val(registers));
    let set = libc::NT_PRSTATUS as usize;
    let mut buffer = libc::iovec { iov_base, iov_len };
    // SAFETY: the kernel writes only to `buffer`, and within the bytes that it describes.
    check(unsafe { libc::ptrace(request as _, thread, set, &raw mut buffer) } as _)
}

/// What [`spawn`] starts.
#[derive(Debug, Clone, Copy)]
pub(super) struct Order<'a> {
    pub(super) path: &'a CStr,
    /// Its own name and its arguments.
    pub(super) words: &'a [CString],
    pub(super) environment: &'a [CString],
    pub(super) directory: &'a CStr,
    /// What become its standard input, output and error; these are none of them here.
    pub(super) streams: [BorrowedFd<'a>; 3],
    pub(super) leads: Leads<'a>,
    pub(super) namespaces: Namespaces<'a>,
}

/// The PID and mount namespaces of a program.
#[derive(Debug, Clone, Copy)]
pub(super) enum Namespaces<'a> {
    Same,
    New,
    Join {
        pids: BorrowedFd<'a>,
        mounts: BorrowedFd<'a>,
    },
}

/// What a program is the first member of.
#[derive(Debug, Clone, Copy)]
pub(super) enum Leads<'a> {
    Group,
    /// With this terminal.
    Session(&'a CStr),
}

/// Starts a program. It begins at the usual priority, with no signal blocked, whatever [`signal_fd`] blocked here, and none
/// ignored, whatever whoever started this daemon ignored: a shell could not change that.
///
/// As posix_spawn(3) does it: what prepares the program has this process's memory, and this process waits until it has
/// become the program. But of signals and memory only what is not as it is to be is touched: that is a quarter
/// millisecond under an emulator.
pub(super) fn spawn(order: &Order<'_>) -> io::Result<Pid> {
    let Namespaces::Join { pids, .. } = order.namespaces else {
        return clone(order);
    };
    // A process cannot change its PID namespace, only that of its next children.
    let own = std::fs::File::open("/proc/self/ns/pid")?;
    move_into_link_name_space(pids, None)?;
    let spawned = clone(order);
    move_into_link_name_space(own.as_fd(), None)?;
    spawned
}

fn clone(order: &Order<'_>) -> io::Result<Pid> {
    const STACK_BYTES: usize = 32 * 1024;
    #[repr(align(16))]
    struct Stack([MaybeUninit<u8>; STACK_BYTES]);

    let (words, environment) = (pointers(order.words), pointers(order.environment));
    let mut preparation = Preparation {
        order,
        words: &words,
        environment: &environment,
        ignored: IGNORED.get_or_init(ignored),
        // SAFETY: the call only tells.
        is_batch: unsafe { libc::sched_getscheduler(0) } & !SCHED_RESET_ON_FORK
            == libc::SCHED_BATCH,
        failure: 0,
    };
    let preparation = &raw mut preparation;
    let mut stack = Stack([MaybeUninit::uninit(); STACK_BYTES]);
    // SAFETY: the end of an array is within it; stacks grow downwards, and this one is aligned and large enough for calls
    // that keep little there. Both it and the preparation live until the call returns, which is when nobody uses them any
    // more: the program has its own memory, or there is none.
    let pid = unsafe {
        let end = stack.0.as_mut_ptr().add(STACK_BYTES);
        let namespaces = match order.namespaces {
            Namespaces::New => libc::CLONE_NEWPID | libc::CLONE_NEWNS,
            Namespaces::Same | Namespaces::Join { .. } => 0,
        };
        let flags = libc::CLONE_VM | libc::CLONE_VFORK | libc::SIGCHLD | namespaces;
        libc::clone(prepare, end.cast(), flags, preparation.cast())
    };
    if pid < 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: nobody else uses it any more. The other wrote it behind the compiler's back.
    let failure = unsafe { (&raw const (*preparation).failure).read_volatile() };
    if failure != 0 {
        // SAFETY: the call takes any number and may be told nothing.
        unsafe { libc::waitpid(pid, std::ptr::null_mut(), 0) };
        return Err(io::Error::from_raw_os_error(failure));
    }
    Pid::from_raw(pid).ok_or_else(|| io::Error::other("a program without a number"))
}

/// What is done in a program's place before it begins.
struct Preparation<'a> {
    order: &'a Order<'a>,
    words: &'a [*const libc::c_char],
    environment: &'a [*const libc::c_char],
    ignored: &'a libc::sigset_t,
    is_batch: bool,
    /// The number of the error.
    failure: libc::c_int,
}

extern "C" fn prepare(preparation: *mut libc::c_void) -> libc::c_int {
    // SAFETY: this is what `spawn` handed over, and it waits.
    let preparation = unsafe { &mut *preparation.cast::<Preparation<'_>>() };
    let Err(error) = preparation.become_program();
    preparation.failure = error.raw_os_error().unwrap_or(libc::EINVAL);
    libc::EXIT_FAILURE
}

impl Preparation<'_> {
    /// Takes no memory and no lock, since it has this process's.
    fn become_program(&self) -> io::Result<Infallible> {
        let order = self.order;
        // SAFETY: system calls alone, with numbers, and with texts and lists that end with a zero byte and a null pointer.
        unsafe {
            if let Namespaces::Join { mounts, .. } = order.namespaces {
                check(libc::setns(mounts.as_raw_fd(), libc::CLONE_NEWNS))?;
            }
            match order.leads {
                Leads::Group => check(libc::setpgid(0, 0))?,
                Leads::Session(terminal) => {
                    check(libc::setsid())?;
                    // Whoever leads a session and has no terminal gets the first that it opens.
                    check(libc::open(
                        terminal.as_ptr(),
                        libc::O_RDWR | libc::O_CLOEXEC,
                    ))?;
                }
            }
            if self.is_batch {
                let none = libc::sched_param { sched_priority: 0 };
                check(libc::sched_setscheduler(
                    0,
                    libc::SCHED_OTHER,
                    &raw const none,
                ))?;
            }
            for signal in 1..SIGNALS_END {
                if libc::sigismember(self.ignored, signal) == 1 {
                    libc::signal(signal, libc::SIG_DFL);
                }
            }
            for (target, stream) in (0..).zip(order.streams) {
                check(libc::dup2(stream.as_raw_fd(), target))?;
            }
            check(libc::chdir(order.directory.as_ptr()))?;
            let mut blocked = MaybeUninit::<libc::sigset_t>::uninit();
            libc::sigemptyset(blocked.as_mut_ptr());
            check(libc::sigprocmask(
                libc::SIG_SETMASK,
                blocked.as_ptr(),
                std::ptr::null_mut(),
            ))?;
            libc::execve(
                order.path.as_ptr(),
                self.words.as_ptr(),
                self.environment.as_ptr(),
            );
        }
        Err(io::Error::last_os_error())
    }
}

/// Pointers to texts, and a null pointer.
fn pointers(texts: &[CString]) -> Vec<*const libc::c_char> {
    let texts = texts.iter().map(|text| text.as_ptr());
    texts.chain([std::ptr::null()]).collect()
}

/// What a system call returned.
fn check(returned: libc::c_int) -> io::Result<()> {
    match returned {
        -1 => Err(io::Error::last_os_error()),
        _ => Ok(()),
    }
}

/// What this process ignores, by whoever started it or by Rust's own start; nothing here changes that.
static IGNORED: OnceLock<libc::sigset_t> = OnceLock::new();

fn ignored() -> libc::sigset_t {
    let mut set = MaybeUninit::uninit();
    // SAFETY: sigemptyset initialises the set; sigaction only tells, and leaves `action` as it was where it fails.
    unsafe {
        libc::sigemptyset(set.as_mut_ptr());
        for signal in 1..SIGNALS_END {
            let mut action = MaybeUninit::<libc::sigaction>::zeroed();
            libc::sigaction(signal, std::ptr::null(), action.as_mut_ptr());
            if action.assume_init().sa_sigaction == libc::SIG_IGN {
                libc::sigaddset(set.as_mut_ptr(), signal);
            }
        }
        set.assume_init()
    }
}

/// Keeps this process's priority to itself: what it starts has the usual one. And whoever runs when something comes for
/// this process may go on until he sleeps or his time is up, instead of being stopped each time: a small program that is
/// stopped for each thing that it does takes half as long again.
pub(super) fn step_back() -> io::Result<()> {
    let none = libc::sched_param { sched_priority: 0 };
    // SAFETY: the call reads the parameter.
    if unsafe {
        libc::sched_setscheduler(0, libc::SCHED_BATCH | SCHED_RESET_ON_FORK, &raw const none)
    } < 0
    {
        return Err(io::Error::last_os_error());
    }
    Ok(())
}

/// Makes this process's cgroup the root of a new cgroup namespace.
pub(super) fn unshare_cgroup_namespace() -> io::Result<()> {
    // SAFETY: this flag affects neither memory nor descriptors.
    check(unsafe { libc::unshare(libc::CLONE_NEWCGROUP) })
}

/// Sets a resource limit, by its number.
pub(super) fn set_limit(resource: u32, soft: u64, hard: u64) -> io::Result<()> {
    let limit = libc::rlimit {
        rlim_cur: soft,
        rlim_max: hard,
    };
    // SAFETY: the call reads the structure, and refuses numbers that are no resources.
    check(unsafe { libc::setrlimit(resource, &raw const limit) })
}

/// Sends a signal, by its number, to a process group.
pub(super) fn signal_group(group: Pid, signal: i32) -> io::Result<()> {
    // SAFETY: kill takes any numbers; a `Pid` is positive, so this addresses one group.
    if unsafe { libc::kill(-group.as_raw_nonzero().get(), signal) } < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(())
}

/// Sends a signal, by its number, to one process.
pub(super) fn signal_process(process: Pid, signal: i32) -> io::Result<()> {
    // SAFETY: kill takes any numbers; a `Pid` is positive, so this addresses one process.
    if unsafe { libc::kill(process.as_raw_nonzero().get(), signal) } < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(())
}

/// Sends a signal to every process but PID 1, which alone may call this.
pub(super) fn signal_everybody(signal: i32) {
    assert_eq!(std::process::id(), 1, "only PID 1 owns all processes");
    // SAFETY: kill takes any numbers. It fails only when there is nobody else.
    unsafe { libc::kill(-1, signal) };
}

/// Mixes bytes into the kernel's random pool, counts them as entropy, and reseeds its generator, so that
/// two machines restored from one snapshot go different ways at once.
pub(super) fn add_entropy(random: &impl AsRawFd, entropy: &[u8]) -> io::Result<()> {
    const POOL_BYTES_MAX: usize = 256;
    const RNDADDENTROPY: libc::c_ulong = 0x4008_5203;
    const RNDRESEEDCRNG: libc::c_ulong = 0x5207;
    /// The kernel's `struct rand_pool_info` with room for the bytes.
    #[repr(C)]
    struct PoolInfo {
        entropy_bits: libc::c_int,
        buffer_bytes: libc::c_int,
        buffer: [u8; POOL_BYTES_MAX],
    }
    let count = entropy.len().min(POOL_BYTES_MAX);
    let mut info = PoolInfo {
        entropy_bits: count as libc::c_int * 8,
        buffer_bytes: count as libc::c_int,
        buffer: [0; POOL_BYTES_MAX],
    };
    info.buffer[..count].copy_from_slice(&entropy[..count]);
    // SAFETY: the kernel reads the two numbers and `buffer_bytes` bytes after them, all within `info`.
    if unsafe { libc::ioctl(random.as_raw_fd(), RNDADDENTROPY as _, &raw const info) } < 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: this call has no argument.
    if unsafe { libc::ioctl(random.as_raw_fd(), RNDRESEEDCRNG as _) } < 0 {
        let error = io::Error::last_os_error();
        // A generator that was never seeded has nothing to forget: it takes from the pool each time.
        if error.raw_os_error() != Some(libc::ENODATA) {
            return Err(error);
        }
    }
    Ok(())
}

/// How fast the clocks run, as adjtimex(2) has it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Speed {
    /// How much time passes with each hundredth of a second, in microseconds.
    pub(super) tick_us: i64,
    /// What is added to that, in 65536ths of a millionth.
    pub(super) frequency: i64,
}

/// Has the wall clock jump by so much, and all clocks run as fast as told, if anything is. Both or neither is done.
pub(super) fn adjust_clock(jump_us: i64, speed: Option<Speed>) -> io::Result<()> {
    const MICROSECONDS: i64 = 1_000_000;
    // SAFETY: all zeros is a value of this structure of numbers.
    let mut change: libc::timex = unsafe { std::mem::zeroed() };
    if let Some(Speed { tick_us, frequency }) = speed {
        change.modes |= libc::ADJ_TICK | libc::ADJ_FREQUENCY;
        change.tick = tick_us;
        change.freq = frequency;
    }
    if jump_us != 0 {
        change.modes |= libc::ADJ_SETOFFSET;
        // The smaller part is never negative.
        change.time.tv_sec = jump_us.div_euclid(MICROSECONDS);
        change.time.tv_usec = jump_us.rem_euclid(MICROSECONDS);
    }
    // SAFETY: the kernel reads and writes the structure alone.
    if unsafe { libc::adjtimex(&raw mut change) } < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(())
}

/// Writes out and forgets what the kernel remembers of a block device's content.
pub(super) fn flush_block_device(device: &impl AsRawFd) -> io::Result<()> {
    const BLKFLSBUF: libc::c_ulong = 0x1261;
    // SAFETY: the call has no argument, and fails on what is no block device.
    if unsafe { libc::ioctl(device.as_raw_fd(), BLKFLSBUF as _, 0) } < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(())
}

/// Sends a whole frame, with its header, from the card with this index through a raw packet socket.
pub(super) fn send_on_link(socket: &impl AsRawFd, index: u32, frame: &[u8]) -> io::Result<()> {
    // SAFETY: all zeros is a value of this structure of numbers.
    let mut address: libc::sockaddr_ll = unsafe { std::mem::zeroed() };
    address.sll_family = libc::AF_PACKET as u16;
    address.sll_ifindex = index.cast_signed();
    // SAFETY: the kernel reads the frame and the address, each no further than the length told.
    let sent = unsafe {
        libc::sendto(
            socket.as_raw_fd(),
            frame.as_ptr().cast(),
            frame.len(),
            0,
            (&raw const address).cast(),
            size_of::<libc::sockaddr_ll>() as libc::socklen_t,
        )
    };
    if sent < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(())
}
