//! The directory that a lab's machines share with their host, with one FUSE server per machine.
//!
//! ```text
//!   process ─▶ guest kernel ─▶ agent ═ dedicated port ═▶ serve ─▶ FuseServer ─▶ host folder
//! ```
//!
//! Guests are untrusted: `fuse` validates their messages, `nodes` tracks the files that they may
//! name, and `server` confines them to the folder. `docs/design/shared-folder.md` explains why no
//! FUSE library is used.

mod fuse;
mod nodes;
mod server;
#[cfg(test)]
mod tests;
mod view;

use std::path::{Path, PathBuf};

use mvm_agent::{
    client::{AgentError, ChannelEnd, Share},
    protocol::SHARED_FOLDER,
};
use mvm_machine_core::machine::Stream;
use mvm_text::quoted;
use rustix::io::Errno;

pub use self::view::{HostInputs, View};
use self::{fuse::MalformedRequest, server::FuseServer};

/// An error that stops a server.
#[derive(Debug, thiserror::Error)]
enum ShareError {
    /// The machine has no shared directory, or its agent channel closed.
    #[error(transparent)]
    Agent(#[from] AgentError),
    /// The folder on the host cannot be used.
    #[error("could not open {}: {source}", quoted(.path.display()))]
    Folder { path: PathBuf, source: Errno },
    /// The guest violated the protocol.
    #[error("the guest's kernel sent a malformed FUSE request")]
    Malformed,
}

/// Serves `folder` to a machine until the machine or its agent channel ends. Any other error is
/// passed to `warn` as a message.
pub async fn serve(
    view: View,
    share: Result<Share<Box<dyn Stream>>, AgentError>,
    machine: String,
    folder: PathBuf,
    warn: impl FnOnce(String),
) {
    let Err(error) = serve_requests(view, share, &folder).await else {
        return;
    };
    // A channel closes normally when its machine stops or is checkpointed, or a new channel
    // replaces it.
    if let ShareError::Agent(AgentError::Closed(end)) = &error
        && !matches!(end, ChannelEnd::Violation(_))
    {
        return;
    }
    warn(format!(
        "machine {machine} cannot use {SHARED_FOLDER}: {error}"
    ));
}

async fn serve_requests(
    view: View,
    share: Result<Share<Box<dyn Stream>>, AgentError>,
    folder: &Path,
) -> Result<(), ShareError> {
    let mut share = share?;
    let mut server = FuseServer::open(folder, share.session())
        .map_err(|source| ShareError::Folder {
            path: folder.to_owned(),
            source,
        })?
        .with_view(view);
    while let Some(message) = share.next_request().await? {
        let answered = mvm_clock::blocking(move || {
            let answer = server.answer(&message);
            (server, answer)
        });
        let (same, answer) = answered
            .await
            .unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()));
        server = same;
        server.view().note_inputs();
        match answer {
            Ok(Some(answer)) => share.answer(&answer).await?,
            Ok(None) => {}
            Err(MalformedRequest) => return Err(ShareError::Malformed),
        }
    }
    Ok(())
}
