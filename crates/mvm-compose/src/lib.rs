//! Reads compose files into typed values, as `docker compose config` does. It starts nothing and knows no virtual machines.
//!
//! A key is honoured, or has no effect where each service has a machine of its own, or is refused with its line and a remedy.

mod options;
mod problem;
mod project;

pub use self::options::{Options, find};
pub use self::problem::{Error, Place, Placed, Problem};
pub use self::project::{
    Attachment, Condition, Dependency, Healthcheck, Hook, Mount, MountKind, Network, Port, Project,
    Restart, Service, Ulimit,
};

/// Reads, merges and checks the files of a project.
pub fn load(options: &Options) -> Result<Project, Error> {
    let file = options.paths.first().cloned().unwrap_or_default();
    Err(Place { file, line: 0 }
        .problem("this version reads no compose files")
        .into())
}
