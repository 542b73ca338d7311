//! Stopping a child from outside, as a host does that has no processor for it: nothing of it runs, and time goes on.

use std::{io, os::fd::OwnedFd, sync::Arc, time::Duration};

use parking_lot::Mutex;
use rustix::{
    io::Errno,
    param::clock_ticks_per_second,
    process::{Signal, pidfd_send_signal},
};

use crate::stepping::Stepped;

/// Stops a child for as long as somebody holds it. Cheap to clone; it may outlive the child.
#[derive(Clone, Debug)]
pub struct Brake(Target);

#[derive(Clone, Debug)]
enum Target {
    Process(Arc<Braked>),
    /// The conductor keeps its guest from executing.
    Stepped(Stepped),
}

#[derive(Debug)]
struct Braked {
    pid: u32,
    pidfd: OwnedFd,
    /// How many hold it.
    holders: Mutex<usize>,
}

// The released API is unwind safe, and parking_lot's locks do not imply that.
impl std::panic::RefUnwindSafe for Braked {}

/// Keeps a child stopped until it is dropped. A child that is killed ends all the same.
#[derive(Debug)]
#[must_use = "the limit ends when this is dropped"]
pub struct Held(Target);

impl Brake {
    pub(super) fn new(pid: u32, pidfd: OwnedFd) -> Brake {
        let holders = Mutex::new(0);
        Brake(Target::Process(Arc::new(Braked {
            pid,
            pidfd,
            holders,
        })))
    }

    pub(crate) const fn stepped(machine: Stepped) -> Brake {
        Brake(Target::Stepped(machine))
    }

    /// A child that has ended already is no error.
    pub(super) fn kill(&self) {
        match &self.0 {
            Target::Process(process) => drop(process.signal(Signal::KILL)),
            Target::Stepped(machine) => machine.kill(),
        }
    }

    /// Stops the child, unless others have.
    ///
    /// # Errors
    ///
    /// If the child has ended.
    pub fn hold(&self) -> io::Result<Held> {
        match &self.0 {
            Target::Process(process) => {
                let mut holders = process.holders.lock();
                if *holders == 0 {
                    process.signal(Signal::STOP)?;
                }
                *holders += 1;
            }
            Target::Stepped(machine) => machine.hold().ok_or(Errno::SRCH)?,
        }
        Ok(Held(self.0.clone()))
    }

    /// Returns how much processor time the child has used, to a hundredth of a second. For a stepped machine it is virtual time.
    ///
    /// # Errors
    ///
    /// If the child has ended.
    pub fn processor_time(&self) -> io::Result<Duration> {
        let pid = match &self.0 {
            Target::Process(process) => process.pid,
            Target::Stepped(machine) => return Ok(machine.processor_time().ok_or(Errno::SRCH)?),
        };
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat"))?;
        let time = processor_time(&stat, clock_ticks_per_second());
        time.ok_or_else(|| io::Error::other("/proc/PID/stat has no CPU time"))
    }
}

impl Braked {
    fn signal(&self, signal: Signal) -> io::Result<()> {
        Ok(pidfd_send_signal(&self.pidfd, signal)?)
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        let process = match &self.0 {
            Target::Process(process) => process,
            Target::Stepped(machine) => return machine.let_go(),
        };
        let mut holders = process.holders.lock();
        *holders -= 1;
        if *holders == 0 {
            // One that has ended needs it no more.
            let _ = process.signal(Signal::CONT);
        }
    }
}

/// Adds fields 14 and 15 of `/proc/PID/stat`: what the process and the kernel for it have used, in ticks.
fn processor_time(stat: &str, ticks_per_second: u64) -> Option<Duration> {
    let after_name = stat.rsplit_once(')')?.1;
    let mut fields = after_name.split_ascii_whitespace().skip(11);
    let own: u64 = fields.next()?.parse().ok()?;
    let kernels: u64 = fields.next()?.parse().ok()?;
    let ticks = own.checked_add(kernels)?;
    Some(Duration::from_secs_f64(
        ticks as f64 / ticks_per_second as f64,
    ))
}

#[cfg(test)]
mod tests {
    use std::{process::Command, time::Instant};

    use super::*;
    use crate::process::{Child, Exit, Keeper};

    /// Only a hang takes this long.
    const ALLOWED: Duration = Duration::from_secs(20);

    fn sleeper() -> Child {
        let mut command = Command::new("sleep");
        command.arg("1000");
        Keeper::get().unwrap().spawn(command, Vec::new()).unwrap()
    }

    /// Waits until the kernel says that the child is in this state.
    #[track_caller]
    fn expect_state(child: &Child, expected: &str) {
        let began = Instant::now();
        loop {
            let stat = std::fs::read_to_string(format!("/proc/{}/stat", child.pid())).unwrap();
            let state = stat.rsplit_once(") ").unwrap().1;
            if state.starts_with(expected) {
                return;
            }
            assert!(began.elapsed() < ALLOWED, "{stat}");
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    #[test]
    fn a_child_stands_still_while_anybody_holds_it() {
        let child = sleeper();
        let one = child.brake().hold().unwrap();
        let other = child.brake().clone().hold().unwrap();
        expect_state(&child, "T");
        drop(one);
        expect_state(&child, "T");
        drop(other);
        expect_state(&child, "S");
    }

    #[test]
    fn a_child_that_stands_still_can_be_killed() {
        let child = sleeper();
        let brake = child.brake().clone();
        let held = brake.hold().unwrap();
        child.kill();
        assert_eq!(child.join(), Exit::Signal(9));
        drop(held);
        assert!(brake.hold().is_err());
        assert!(brake.processor_time().is_err());
    }

    #[test]
    fn processor_time_is_read() {
        let stat = "7 (a b) c) S 1 7 7 0 -1 4194560 100 0 0 0 150 25 0 0 20 0 1 0 99 0";
        assert_eq!(processor_time(stat, 100), Some(Duration::from_millis(1750)));
        assert_eq!(processor_time("7 (a) S 1", 100), None);
    }
}
