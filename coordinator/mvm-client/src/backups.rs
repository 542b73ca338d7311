//! Backups of the queue, which every node has on its disk.

use std::time::Duration;

use mvm_api_core::{BackupView, BackupsView};
use reqwest::StatusCode;

use crate::{calls::Client, download::Download, error::ClientError, exchange::Call};

/// A node waits so long for another one's backup, and a little longer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(45);

/// One try a second, for longer than an older leader returns its last backup.
const TRIES_MAX: u32 = 70;

const PATH: [&str; 3] = ["api", "v1", "backups"];
const NOTHING: Option<&()> = None;

impl Client {
    /// Makes a backup on every node, with all that was acknowledged before the call. Under a leader
    /// of release e267d37b or older, which makes only one a minute, this waits for the next.
    ///
    /// # Errors
    ///
    /// See [`ClientError`]; it is refused with 507 if the leader's disk does not take it.
    pub async fn back_up(&self) -> Result<BackupView, ClientError> {
        let client = self.patient(ANSWER_TIMEOUT);
        for _ in 0..TRIES_MAX {
            if let (StatusCode::CREATED, made) = client.write(&PATH, NOTHING).await? {
                return Ok(made);
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        Err(ClientError::Violation {
            server: client.answered_last().clone(),
            detail: "it returns only earlier backups".into(),
        })
    }

    /// The backups of the node that answers.
    ///
    /// # Errors
    ///
    /// See [`ClientError`].
    pub async fn backups(&self) -> Result<BackupsView, ClientError> {
        self.read(Call::get(PATH)).await
    }

    /// Begins to fetch a backup from the node that answers.
    ///
    /// # Errors
    ///
    /// See [`ClientError`]; it is refused with 404 if that node has no such backup.
    pub async fn fetch_backup(&self, name: &str) -> Result<Download, ClientError> {
        let [api, version, backups] = PATH;
        let call = Call::get([api, version, backups, name]);
        self.download(&call).await
    }
}
