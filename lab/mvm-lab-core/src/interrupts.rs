//! The signals that end a run: `SIGINT`, `SIGTERM` and `SIGHUP`. [`crate::runner`] handles them.

use std::{
    fmt,
    future::poll_fn,
    io,
    sync::atomic::{AtomicUsize, Ordering},
    task::Poll,
};

use futures_util::FutureExt;
use tokio::signal::unix::{Signal, SignalKind, signal};

static CREATED: AtomicUsize = AtomicUsize::new(0);

/// A signal that ends a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Interrupt {
    /// `SIGINT`, from Ctrl-C.
    Keyboard,
    /// `SIGTERM`.
    Terminate,
    /// `SIGHUP`: the terminal or the SSH session was closed.
    HangUp,
}

impl fmt::Display for Interrupt {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Interrupt::Keyboard => "SIGINT",
            Interrupt::Terminate => "SIGTERM",
            Interrupt::HangUp => "SIGHUP",
        })
    }
}

/// Receives the signals that arrive after its creation. Each listener gets every signal.
pub struct Interrupts(Vec<(Interrupt, Signal)>);

impl Interrupts {
    /// Installs the handlers. `SIGHUP` stays ignored if it was ignored at startup, as under
    /// `nohup`.
    pub fn listen() -> io::Result<Interrupts> {
        let mut signals = vec![
            (Interrupt::Keyboard, signal(SignalKind::interrupt())?),
            (Interrupt::Terminate, signal(SignalKind::terminate())?),
        ];
        if !is_ignored(SignalKind::hangup()) {
            signals.push((Interrupt::HangUp, signal(SignalKind::hangup())?));
        }
        CREATED.fetch_add(1, Ordering::SeqCst);
        Ok(Interrupts(signals))
    }

    /// Returns the number of listeners that this process has had. Their handlers stay installed.
    pub fn created() -> usize {
        CREATED.load(Ordering::SeqCst)
    }

    /// Waits for the next signal. Cancel safe.
    pub async fn next(&mut self) -> Interrupt {
        poll_fn(|context| {
            let mut signals = self.0.iter_mut();
            let came = signals
                .find_map(|(name, signal)| signal.poll_recv(context).is_ready().then_some(*name));
            came.map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }

    /// Takes the signals that have come since the last call, without waiting.
    pub fn take(&mut self) -> Vec<Interrupt> {
        let signals = self.0.iter_mut();
        let came = signals.filter_map(|(name, signal)| signal.recv().now_or_never().map(|_| *name));
        came.collect()
    }
}

/// Reads the mask of ignored signals (proc_pid_status(5)), because sigaction(2) needs unsafe code.
fn is_ignored(kind: SignalKind) -> bool {
    let status = std::fs::read("/proc/self/status").unwrap_or_default();
    let status = String::from_utf8_lossy(&status);
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u128::from_str_radix(mask.trim(), 16).ok());
    mask.is_some_and(|mask| mask & (1 << (kind.as_raw_value() - 1)) != 0)
}
