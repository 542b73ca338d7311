//! The guest's side of [`crate::container`].

mod cgroup;
mod entrypoint;
mod interleave;
mod process;
mod renewal;
mod resolver;
mod root;
mod tmpfs;
mod user;
mod volumes;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fmt::Display;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

pub(super) use self::entrypoint::{KILL, SUPERVISOR};
pub(super) use self::root::{enter, is_entered};
use crate::container::{
    AGENT, BASH, COPY, EXEC, INTERLEAVE, JOIN, MODE, PID_FILE, Plan, RUN, SET_UP, TOOLS,
};
use crate::daemon::sdk;
use crate::protocol::Program;

const PLAN_FILE: &str = "/.mvm/run/container.json";
/// The mode of PID 1 in the new namespaces.
const INIT: &str = "init";
/// The exit code if a step of ours fails, as in Docker.
const FAILED: u8 = 125;

/// Runs the mode [`MODE`] with its arguments, and returns the exit code.
pub fn container(words: &[&str]) -> u8 {
    let done = match words {
        [JOIN] => volumes::join_shared().map(|()| 0),
        [SET_UP] => set_up().map(|()| 0),
        [COPY, key] => plan()
            .and_then(|plan| volumes::store_copy(&plan, key))
            .map(|()| 0),
        [RUN] => plan().and_then(|plan| entrypoint::supervise(&plan)),
        [INTERLEAVE] => {
            let mut command = std::process::Command::new(AGENT);
            command.args([MODE, RUN]);
            interleave::run(command)
        }
        [INIT] => plan().and_then(|plan| entrypoint::init(&plan)),
        [EXEC] => plan().and_then(|plan| process::exec(&plan, &plan.entrypoint)),
        [EXEC, other] => {
            cgroup::join();
            plan().and_then(|plan| process::exec(&plan, &serde_json::from_slice(other.as_bytes())?))
        }
        _ => Err(io::Error::other("unknown arguments")),
    };
    done.unwrap_or_else(|error| {
        say(error);
        FAILED
    })
}

fn set_up() -> io::Result<()> {
    fs::write(PLAN_FILE, io::read_to_string(io::stdin())?)?;
    let plan = plan()?;
    let missing = volumes::missing_copies(&plan);
    if missing.is_empty() {
        volumes::mount_all(&plan)?;
        match plan.has_sdk {
            true => trying("mount the files for SDKs", sdk::add_to_container())?,
            false => trying("remove the files for SDKs", sdk::remove())?,
        }
        root::configure(&plan)?;
    }
    missing
        .iter()
        .try_for_each(|key| writeln!(io::stdout(), "{key}"))
}

fn plan() -> io::Result<Plan> {
    Ok(serde_json::from_slice(&fs::read(PLAN_FILE)?)?)
}

/// Returns whether this is a container machine, also in other processes than the daemon.
pub(super) fn is_container_machine() -> bool {
    Path::new(AGENT).exists()
}

/// Returns the variables of the image, which commands get too.
pub(super) fn variables() -> BTreeMap<String, String> {
    let mut variables = plan()
        .map(|plan| plan.entrypoint.environment)
        .unwrap_or_default();
    // Otherwise the static bash looks its user up, with libraries of the image that may not fit it.
    variables
        .entry("SHELL".to_owned())
        .or_insert_with(|| BASH.to_owned());
    variables
}

/// Puts our tools last in a `PATH`.
pub(super) fn add_tools(path: &mut OsString) {
    path.push(":");
    path.push(TOOLS);
}

/// Returns the shell of terminals: the image's own if it has one.
pub(super) fn shell() -> Program {
    let mut shells = ["/bin/bash", "/bin/sh"].into_iter();
    Program {
        directory: plan().ok().map(|plan| plan.entrypoint.directory),
        ..Program::new(
            shells
                .find(|shell| Path::new(shell).exists())
                .unwrap_or(BASH),
        )
    }
}

/// Returns whether a program is the agent in [`MODE`] with this first argument.
pub(super) fn is_step(program: &Program, step: &str) -> bool {
    program.name == AGENT && program.arguments.iter().take(2).eq([MODE, step])
}

/// Opens the PID and mount namespaces that a command joins: those of the entrypoint while it runs. Faults stay outside, since they
/// must outlive what they kill.
pub(super) fn namespaces_for(program: &Program) -> Option<[File; 2]> {
    if !is_entered() || program.name == AGENT && !is_step(program, EXEC) {
        return None;
    }
    let pid = fs::read_to_string(PID_FILE).ok()?;
    let open = |kind: &str| File::open(format!("/proc/{pid}/ns/{kind}")).ok();
    Some([open("pid")?, open("mnt")?])
}

/// Says what was tried in the error of a step.
fn trying<T>(what: impl Display, result: Result<T, impl Into<io::Error>>) -> io::Result<T> {
    result.map_err(|error| io::Error::other(format!("could not {what}: {}", error.into())))
}

/// Writes a line among the entrypoint's output.
fn say(text: impl Display) {
    // Nobody may be reading any more.
    let _ = writeln!(io::stderr(), "{}{text}", crate::container::OWN_LINE_PREFIX);
}
