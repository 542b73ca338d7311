//! Container machines on the host's side: their images, copied files and plans for the agent.
//!
//! [`mvm_topology::Container`] describes one, and `mvm_agent::container` runs it in the guest.

mod build;
mod copies;
pub mod images;
mod origin;
pub(crate) mod plan;
pub(crate) mod shared_volumes;

use mvm_agent::{
    client::ExitStatus,
    container::{AGENT, EXEC, MODE, RUN},
};

pub(crate) use self::copies::{Access, content_key, list};
pub use self::copies::{CopyRules, archive};

/// The settings of a container image.
#[derive(Clone, serde::Serialize, serde::Deserialize)]
pub(crate) struct ImageSettings {
    /// Its name in the topology.
    pub(crate) name: String,
    pub(crate) digest: String,
    pub(crate) config: mvm_oci::Config,
}

/// Returns the shell command that runs the entrypoint on the shell's standard streams. With a
/// terminal, the entrypoint replaces the shell.
pub fn entrypoint_line(has_terminal: bool) -> String {
    format!(
        "exec {AGENT} {MODE} {}",
        if has_terminal { EXEC } else { RUN }
    )
}

/// Returns the error output of an agent command, or its exit status if it printed nothing.
pub fn failure_message(stderr: &[u8], status: ExitStatus) -> String {
    match String::from_utf8_lossy(stderr)
        .trim()
        .replace("mvm-ci: ", "")
    {
        message if message.is_empty() => status.to_string(),
        message => message,
    }
}
