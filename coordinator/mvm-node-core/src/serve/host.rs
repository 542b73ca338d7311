//! What a node takes of its host before anything else: its data directory and its ports.

use std::{
    fs::{DirBuilder, File, TryLockError},
    net::SocketAddr,
    os::unix::fs::{DirBuilderExt, FileExt as _},
    path::Path,
};

use tokio::net::TcpListener;

use super::ServeError;
use crate::{config::Config, join::LOCK_FILE, restore::lock_mark};

/// Open ports that nobody serves yet.
pub(super) struct Ports {
    pub(super) clients: TcpListener,
    /// If there are other nodes, or some can be added.
    pub(super) nodes: Option<TcpListener>,
    /// If the node runs any and its configuration names a port for them.
    pub(super) workflows: Option<TcpListener>,
}

impl Ports {
    pub(super) async fn open(config: &Config) -> Result<Self, ServeError> {
        let own = SocketAddr::new(config.cluster_listen, config.this_member().raft_port);
        let nodes = if config.accepts_nodes() {
            Some(listen(own, "other nodes", "raft_port").await?)
        } else {
            None
        };
        let clients = listen(config.listen, "HTTP", "listen").await?;
        let workflows = match config.flow_listen.filter(|_| config.flow_slots > 0) {
            Some(address) => Some(listen(address, "workflows", "flow_listen").await?),
            None => None,
        };
        Ok(Self {
            clients,
            nodes,
            workflows,
        })
    }
}

async fn listen(
    address: SocketAddr,
    purpose: &'static str,
    key: &'static str,
) -> Result<TcpListener, ServeError> {
    TcpListener::bind(address)
        .await
        .map_err(|source| ServeError::Listen {
            address,
            purpose,
            key,
            source,
        })
}

/// Creates the directory, for this user alone since jobs have secrets; proves that files can be written in it, and keeps
/// other nodes out.
pub(super) fn prepare_data_directory(path: &Path) -> Result<File, ServeError> {
    let failed = |source| ServeError::DataDirectory {
        path: path.to_owned(),
        source,
    };
    let mut builder = DirBuilder::new();
    builder.recursive(true).mode(0o700);
    builder.create(path).map_err(failed)?;
    let lock = File::create(path.join(LOCK_FILE)).map_err(failed)?;
    // A node must start on a full disk. Without the mark, a restore only needs `--replace`.
    let _ = lock_mark(&lock, path).and_then(|mark| lock.write_all_at(mark.as_bytes(), 0));
    match lock.try_lock() {
        Ok(()) => Ok(lock),
        Err(TryLockError::WouldBlock) => Err(ServeError::DataDirectoryInUse {
            path: path.to_owned(),
        }),
        Err(TryLockError::Error(source)) => Err(failed(source)),
    }
}

#[cfg(test)]
mod tests {
    use std::{
        fs::{self, Permissions},
        os::unix::fs::PermissionsExt,
    };

    use super::prepare_data_directory;

    #[test]
    fn a_new_data_directory_is_its_users_alone() {
        let folder = tempfile::tempdir().unwrap();
        let mode_of = |name: &str| {
            let path = folder.path().join(name);
            drop(prepare_data_directory(&path).unwrap());
            fs::metadata(&path).unwrap().permissions().mode() & 0o777
        };
        assert_eq!(mode_of("new"), 0o700);
        let there = folder.path().join("there");
        fs::create_dir(&there).unwrap();
        fs::set_permissions(&there, Permissions::from_mode(0o750)).unwrap();
        assert_eq!(mode_of("there"), 0o750, "it is the operator's");
    }
}
