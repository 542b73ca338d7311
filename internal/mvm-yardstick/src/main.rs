//! A replicated register with eight optional bugs, and its workload client. `cargo xtask bench hunt` measures how soon workloads find them.
//!
//! `raft` and `journal` decide and do no I/O; `server` and `disk` act for them. `bug` lists the bugs and the faults that expose each.

#![forbid(unsafe_code)]

mod bug;
mod client;
mod disk;
mod frame;
mod journal;
mod message;
mod process;
mod raft;
mod register;
mod server;
#[cfg(test)]
mod tests;

use std::error::Error;
use std::fs;
use std::io::{self, Write};
use std::net::SocketAddr;
use std::path::Path;

use crate::bug::Bug;

const USAGE: &str = "usage:
  mvm-yardstick serve FOLDER ADDRESS MEMBER... [--bug NAME]   run the server at ADDRESS, which is one of the members
  mvm-yardstick client                                        run a workload client on standard input and output
  mvm-yardstick init FOLDER [--bug NAME]                      write a test: a topology and a copy of this program
  mvm-yardstick bugs                                          list the bugs";

const TOPOLOGY: &str = include_str!("../topology.toml");
/// The path by which `TOPOLOGY` names this program.
const BUILT: &str = "../../target/debug/mvm-yardstick";
/// Its path in a test that `init` writes. Machines find a program by name only if its path is relative.
const COPY: &str = "bin/mvm-yardstick";

fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    if let Err(error) = run(&arguments) {
        process::exit(error);
    }
}

fn run(arguments: &[&str]) -> Result<(), Box<dyn Error>> {
    let (arguments, bug) = match arguments {
        [rest @ .., "--bug", name] => (rest, Some(name.parse()?)),
        _ => (arguments, None),
    };
    match (arguments, bug) {
        (["serve", folder, own, members @ ..], _) => {
            let id = members.iter().position(|member| member == own);
            let id = id.ok_or_else(|| format!("{own} is not among the members"))?;
            let members = members.iter().map(|member| address(member));
            let members: Vec<_> = members.collect::<Result<_, _>>()?;
            server::serve(Path::new(folder), id, &members, bug)?;
        }
        (["client"], None) => client::run()?,
        (["init", folder], _) => init(Path::new(folder), bug)
            .map_err(|error| format!("could not write a test to {folder}: {error}"))?,
        (["bugs"], None) => writeln!(io::stdout(), "{}", Bug::ALL.map(Bug::name).join("\n"))?,
        _ => return Err(USAGE.into()),
    }
    Ok(())
}

fn address(text: &str) -> Result<SocketAddr, String> {
    text.parse()
        .map_err(|_| format!("{text} is not an IP address with a port"))
}

fn init(folder: &Path, bug: Option<Bug>) -> io::Result<()> {
    fs::create_dir_all(folder.join("bin"))?;
    fs::copy(std::env::current_exe()?, folder.join(COPY))?;
    fs::write(folder.join("topology.toml"), topology(bug))
}

fn topology(bug: Option<Bug>) -> String {
    let text = TOPOLOGY.replace(BUILT, COPY);
    match bug {
        Some(bug) => text.replace(
            ":7000\"]",
            &format!(":7000\", \"--bug\", \"{}\"]", bug.name()),
        ),
        None => text,
    }
}
