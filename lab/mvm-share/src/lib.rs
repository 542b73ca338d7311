//! The directory that a lab's machines share with their host, with one FUSE server per machine.
//!
//! ```text
//!   process ─▶ guest kernel ─▶ agent ═ dedicated port ═▶ serve ─▶ FuseServer ─▶ host folder
//! ```
//!
//! Guests are untrusted: `fuse` validates their messages, `nodes` tracks the files that they may
//! name, and `server` confines them to the folder. `docs/design/shared-folder.md` explains why no
//! FUSE library is used. The same port carries the requests for [`SharedVolumes`], and the
//! messages of SDKs.
//!
//! Machines have the mount before they are frozen for their snapshot: under an emulator, mounting
//! it would take half of a resumed machine's CPU time. So the agent answers `FUSE_INIT` itself, and
//! refuses requests while there is no session.

mod fuse;
mod host;
mod nodes;
mod server;
#[cfg(test)]
mod tests;
mod view;
mod volumes;

use std::path::PathBuf;

use mvm_agent::{
    client::{AgentError, ChannelEnd, Share},
    container::VolumeLink,
    protocol::SHARED_FOLDER,
    sdk,
};
use mvm_machine_core::machine::Stream;
use mvm_text::quoted;
use rustix::io::Errno;

use self::{fuse::MalformedRequest, server::FuseServer};
pub use self::{
    host::{HostFiles, HostView, OWN_PROGRAM, ViewSources},
    server::ServedFolder,
    view::View,
    volumes::{MachineId, Observation, SharedVolumes, VolumeSession},
};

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

/// Serves `folder` and `volumes` to a machine until the machine or its agent channel ends. Any
/// other error is passed to `warn` as a message.
///
/// `receive` gets the lines that SDKs write, in parts. Their writer waits until it has returned.
pub async fn serve(
    view: View,
    share: Result<Share<Box<dyn Stream>>, AgentError>,
    machine: String,
    folder: ServedFolder,
    volumes: Option<VolumeSession>,
    receive: impl FnMut(&[u8]),
    warn: impl FnOnce(String),
) {
    let served = serve_requests(view, share, &folder, volumes.as_ref(), receive).await;
    // A checkpoint may close the agent channel, but only the end of QEMU closes the port.
    if let Ok(()) | Err(ShareError::Agent(AgentError::Closed(ChannelEnd::Io(_)))) = served {
        volumes.iter().for_each(VolumeSession::end);
    }
    let Err(error) = served else {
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
    folder: &ServedFolder,
    volumes: Option<&VolumeSession>,
    mut receive: impl FnMut(&[u8]),
) -> Result<(), ShareError> {
    let mut share = share?;
    let mut server = FuseServer::open(folder, share.session())
        .map_err(|source| ShareError::Folder {
            path: folder.path.clone(),
            source,
        })?
        .with_view(view);
    while let Some(message) = next_request(&mut share, volumes).await? {
        if let Some(bytes) = message.strip_prefix(&sdk::MARKER) {
            receive(bytes);
            share.answer(&sdk::MARKER).await?;
            continue;
        }
        let answered = mvm_clock::blocking(move || {
            let answer = server.answer(&message);
            (server, answer)
        });
        let (same, answer) = answered
            .await
            .unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()));
        server = same;
        if let View::Host(host) = server.view() {
            host.notify();
        }
        match answer {
            Ok(Some(answer)) => share.answer(&answer).await?,
            Ok(None) => {}
            Err(MalformedRequest) => return Err(ShareError::Malformed),
        }
    }
    Ok(())
}

/// Serves the volumes until another packet arrives.
async fn next_request(
    share: &mut Share<Box<dyn Stream>>,
    volumes: Option<&VolumeSession>,
) -> Result<Option<Vec<u8>>, ShareError> {
    let Some(volumes) = volumes else {
        return Ok(share.next_request().await?);
    };
    loop {
        while let Some(packet) = volumes.next_packet() {
            share.answer(&packet).await?;
        }
        let request = tokio::select! {
            biased;
            () = volumes.news.notified() => continue,
            request = share.next_request() => request?,
        };
        match request {
            Some(packet) if VolumeLink::owns(&packet) => volumes
                .receive(&packet)
                .map_err(|_| ShareError::Malformed)?,
            other => return Ok(other),
        }
    }
}
