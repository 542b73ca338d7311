//! A replicated register with optional bugs, and its workload client. `cargo xtask bench hunt` measures how soon workloads find them.
//!
//! `raft` and `journal` decide and do no I/O; `server` and `disk` act for them. `bug` lists the bugs and the faults that expose each.

#![forbid(unsafe_code)]

mod bug;
mod client;
mod disk;
mod frame;
mod journal;
mod members;
mod message;
mod operation;
mod process;
mod proxy;
mod raft;
mod server;
mod state;
#[cfg(test)]
mod tests;
mod version;

use std::error::Error;
use std::fs;
use std::io::{self, Write};
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use crate::members::{Change, SLOTS_MAX};
use crate::raft::Settings;

/// Only `store` adds to this size, so a workload without records never truncates a log.
const SNAPSHOT_BYTES: usize = 256 << 10;

const USAGE: &str = "usage:
  mvm-yardstick serve DIR ADDRESS MEMBER... [--leader-timeout SECONDS] [--version 1|2] [--bug NAME]
      run the server at ADDRESS, which is one of the members
  mvm-yardstick member SERVER add SLOT | promote ID | remove ID
      change the members; SLOT counts serve's members from 0, and is also a founder's ID
  mvm-yardstick proxy PORT SERVER...
      run a proxy for these servers
  mvm-yardstick client [--no-leader] [--bug NAME]
      run a workload client on standard input and output
  mvm-yardstick init FOLDER [--bug NAME[@LAYOUT]]
      write a test: a topology and a copy of this program
  mvm-yardstick versions
      list the values of init's --bug that the benchmark runs";

fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    if let Err(error) = run(&arguments) {
        process::exit(error);
    }
}

fn run(arguments: &[&str]) -> Result<(), Box<dyn Error>> {
    let (arguments, name) = last_option(arguments, "--bug");
    let bug = name.map(str::parse).transpose();
    match arguments {
        ["serve", folder, own, rest @ ..] => {
            let (rest, version) = last_option(rest, "--version");
            let (members, seconds) = last_option(rest, "--leader-timeout");
            let settings = Settings {
                slots: members.len(),
                version: version.map_or(Ok(1), str::parse)?,
                leader_timeout: Duration::from_secs(seconds.map_or(Ok(0), str::parse)?),
                snapshot_bytes: SNAPSHOT_BYTES,
            };
            if settings.slots > SLOTS_MAX || !matches!(settings.version, 1 | 2) {
                return Err(USAGE.into());
            }
            let id = members.iter().position(|member| member == own);
            let id = id.ok_or_else(|| format!("{own} is not among the members"))?;
            server::serve(Path::new(folder), id, &addresses(members)?, settings, bug?)?;
        }
        ["member", server, verb, number] => {
            let change = match (*verb, number.trim().parse()) {
                ("add", Ok(slot)) => Change::Add { slot },
                ("promote", Ok(id)) => Change::Promote(id),
                ("remove", Ok(id)) => Change::Remove(id),
                _ => return Err(USAGE.into()),
            };
            if let Some(id) = client::change_members(server, change)? {
                writeln!(io::stdout(), "{id}")?;
            }
        }
        ["proxy", port, servers @ ..] if !servers.is_empty() => {
            proxy::run(port.parse()?, &addresses(servers)?)?
        }
        ["client", flags @ ..] if matches!(flags, [] | ["--no-leader"]) => {
            client::run(flags.is_empty(), bug?)?
        }
        ["init", folder] => {
            let topology = version::topology(name.unwrap_or(version::CORRECT))?;
            init(Path::new(folder), &topology)
                .map_err(|error| format!("could not write a test to {folder}: {error}"))?;
        }
        ["versions"] => writeln!(io::stdout(), "{}", version::benchmarked().join("\n"))?,
        _ => return Err(USAGE.into()),
    }
    Ok(())
}

/// Splits off the value of `flag`, if the arguments end with it.
fn last_option<'a>(arguments: &'a [&'a str], flag: &str) -> (&'a [&'a str], Option<&'a str>) {
    match arguments {
        [rest @ .., name, value] if *name == flag => (rest, Some(value)),
        _ => (arguments, None),
    }
}

fn addresses(words: &[&str]) -> Result<Vec<SocketAddr>, String> {
    let address = |word: &&str| {
        word.parse()
            .map_err(|_| format!("{word} is not an IP address with a port"))
    };
    words.iter().map(address).collect()
}

fn init(folder: &Path, topology: &str) -> io::Result<()> {
    fs::create_dir_all(folder.join("bin"))?;
    fs::copy(std::env::current_exe()?, folder.join(version::PROGRAM))?;
    fs::write(folder.join("topology.toml"), topology)
}
