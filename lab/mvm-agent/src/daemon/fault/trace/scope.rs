//! Attaches the tracer, and decides which threads belong to the traced service.
//!
//! To see a program from its first instruction, the tracer follows the forks of the process that
//! will start it: the daemon, a container's supervisor or systemd. These never stop at calls.

use std::collections::BTreeSet;
use std::os::{fd::OwnedFd, unix::process::parent_id};
use std::{fs, io};

use rustix::fs::{MemfdFlags, memfd_create};

use crate::daemon::fault::process::{self, Status, status_field, text};
use crate::daemon::fault::{select, waits};
use crate::daemon::sys;
use crate::trace::{TraceFrom, TraceOrder};

const START_MARK: &str = "mvm-start-";

/// Returns a descriptor that shows a tracer which service the daemon's next child will be.
pub(in crate::daemon) fn mark_start(service: &str) -> Option<OwnedFd> {
    memfd_create(format!("{START_MARK}{service}"), MemfdFlags::CLOEXEC).ok()
}

pub(super) enum Role {
    Member,
    /// It may start or become a member.
    Launcher,
    Unrelated,
}

pub(super) enum Scope {
    Running,
    NextService(String),
    NextUnit([String; 2]),
}

impl Scope {
    /// Also returns the attached threads, none of which was asked to stop yet.
    pub(super) fn attach(order: &TraceOrder) -> io::Result<(Scope, Vec<i32>)> {
        let (selector, mut threads) = (&order.selector, Vec::new());
        let scope = match (order.from, &order.service) {
            (TraceFrom::Now, _) => {
                let all = process::list()?;
                let selected = select::select(selector, &all).into_iter();
                let pids = Vec::from_iter(selected.map(|it| it.status.id.pid));
                waits::await_sends(&visit_families(pids.clone(), |thread| Ok(Some(thread)))?)?;
                threads = visit_families(pids, seize)?;
                if threads.is_empty() {
                    return Err(select::none_found(selector, &all));
                }
                Scope::Running
            }
            (TraceFrom::NextStart, Some(service)) => {
                threads.extend(seize(parent_id().cast_signed())?);
                let leader = selector
                    .services
                    .get(service)
                    .and_then(|it| Status::of(*it));
                if let Some(supervisor) = leader.filter(Status::is_supervisor) {
                    threads.extend(seize(supervisor.id.pid)?);
                }
                Scope::NextService(service.clone())
            }
            (TraceFrom::NextStart, None) => {
                threads.extend(seize(1)?);
                Scope::NextUnit(select::unit_names(selector))
            }
        };
        Ok((scope, threads))
    }

    pub(super) fn role_of(&self, thread: i32) -> Role {
        let program = || fs::read_link(format!("/proc/{thread}/exe")).unwrap_or_default();
        let daemon = parent_id().cast_signed();
        match self {
            // A child leaves the daemon's group after its first stop.
            Scope::NextService(name) if sys::group_of(thread) == sys::group_of(daemon) => {
                let mark = format!("/memfd:{START_MARK}{name} (deleted)");
                let is_start = process::descriptors(thread).any(|it| it.1.as_os_str() == &*mark);
                match (thread == daemon, is_start) {
                    (true, false) | (false, true) => Role::Launcher,
                    (true, true) | (false, false) => Role::Unrelated,
                }
            }
            Scope::NextUnit(names) => {
                if ["systemd", "systemd-executor"]
                    .iter()
                    .any(|it| program().ends_with(it))
                {
                    Role::Launcher
                } else if select::has_unit(&process::units_of(thread), names) {
                    Role::Member
                } else {
                    Role::Unrelated
                }
            }
            _ if fs::read_link("/proc/self/exe").is_ok_and(|it| it == program()) => Role::Launcher,
            Scope::Running | Scope::NextService(_) => Role::Member,
        }
    }
}

/// Visits all threads of these processes and their descendants, and collects the results.
fn visit_families(
    mut pids: Vec<i32>,
    visit: fn(i32) -> io::Result<Option<i32>>,
) -> io::Result<Vec<i32>> {
    let (mut seen, mut threads) = (BTreeSet::new(), Vec::new());
    while let Some(pid) = pids.pop() {
        let new = Vec::from_iter(process::thread_ids(pid).filter(|id| seen.insert(*id)));
        // They may start further threads until they are attached.
        pids.extend(new.first().map(|_| pid));
        for thread in new {
            threads.extend(visit(thread)?);
            let children = text(format!("/proc/{pid}/task/{thread}/children"));
            pids.extend(children.split(' ').flat_map(str::parse::<i32>));
        }
    }
    Ok(threads)
}

/// Returns `None` for a thread that is ending, or that the kernel has attached for us.
fn seize(thread: i32) -> io::Result<Option<i32>> {
    let Err(error) = sys::seize(thread, sys::FOLLOW) else {
        return Ok(Some(thread));
    };
    let why = match status_field(thread, "TracerPid:").parse().unwrap_or(0) {
        _ if Status::of(thread).is_none_or(|it| it.is_ending()) => return Ok(None),
        tracer if tracer == std::process::id() => return Ok(None),
        0 => error.to_string(),
        _ => "it is already traced".to_owned(),
    };
    Err(io::Error::other(format!("process {thread}: {why}")))
}
