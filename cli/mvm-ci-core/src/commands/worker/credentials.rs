//! A remote worker's token and CA certificates, which are read again when their files change.
//!
//! New contents replace the old ones only after a node has accepted them. So a half-written file,
//! or a token that the nodes do not know yet, costs no job.

use std::{convert::Infallible, error::Error, path::PathBuf, time::Duration};

use mvm_client::{Client, Options, OptionsError, Token};
use tokio::time::sleep;

use super::contact::{ClusterContact, FatalError};
use crate::{
    cli::WorkerArgs,
    command_error::CommandResult,
    commands::{connect, output::printable},
};

/// The interval between reads of the files.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

const REVOKED: &str = "the cluster refuses this worker's token; a running deployment continues, \
    but can be neither cancelled nor reported; to kill it, send this worker SIGTERM twice";
/// A token may be revoked just before its successor arrives, so the files get this many more reads.
const READS_AFTER_REFUSAL: u32 = 5;

pub(super) struct Credentials {
    /// The options of the client in use.
    options: Options,
    token_file: Option<PathBuf>,
    ca: Option<PathBuf>,
    /// The last warning, without its times.
    logged: String,
}

impl Credentials {
    /// Reads the files, and also returns the first client.
    pub(super) fn open(arguments: &WorkerArgs) -> CommandResult<(Self, Client)> {
        let (token_file, ca) = (arguments.token_file.clone(), arguments.ca.clone());
        let mut options = connect::options(
            arguments.servers.clone(),
            token_file.as_deref(),
            ca.as_deref(),
        )?;
        // Failing over through several unresponsive nodes is slow, so log the progress.
        options.when_waiting =
            Some(|waiting| tracing::warn!("no answer yet: {}", connect::causes(waiting)));
        let client = client(&options)?;
        let credentials = Self {
            options,
            // A pipe can be read only once.
            token_file: token_file.filter(|path| path.is_file()),
            ca: ca.filter(|path| path.is_file()),
            logged: String::new(),
        };
        Ok((credentials, client))
    }

    /// Sends heartbeats and follows the files, until an error that the files do not resolve.
    pub(super) async fn stay_connected(mut self, contact: &ClusterContact) -> FatalError {
        loop {
            let fatal = tokio::select! {
                fatal = contact.send_heartbeats() => fatal,
                never = self.follow(contact) => match never {},
            };
            let is_revoked = matches!(
                fatal,
                FatalError::Token {
                    has_worked: true,
                    ..
                }
            );
            if is_revoked {
                tracing::warn!(error = printable(&fatal.to_string()), "{REVOKED}");
            }
            if !(is_revoked && self.token_file.is_some() && self.recover(contact).await) {
                return fatal;
            }
        }
    }

    async fn follow(&mut self, contact: &ClusterContact) -> Infallible {
        loop {
            self.poll(contact).await;
        }
    }

    /// Returns whether the cluster accepts the worker again.
    async fn recover(&mut self, contact: &ClusterContact) -> bool {
        for _ in 0..READS_AFTER_REFUSAL {
            self.poll(contact).await;
            if contact.connect_with(contact.client()).await.is_ok() {
                return true;
            }
        }
        false
    }

    async fn poll(&mut self, contact: &ClusterContact) {
        sleep(POLL_INTERVAL).await;
        let Err(error) = self.reload(contact).await else {
            return self.logged.clear();
        };
        let error = printable(&error.to_string());
        let gist = error.replace(|character: char| character.is_ascii_digit(), "");
        if gist != self.logged {
            tracing::warn!(
                error,
                "could not use the changed --token-file or --ca yet; the previous contents stay in use"
            );
            self.logged = gist;
        }
    }

    async fn reload(&mut self, contact: &ClusterContact) -> Result<(), Box<dyn Error>> {
        let mut next = self.options.clone();
        if let Some(path) = &self.token_file {
            let secret = mvm_text::decode(connect::file("the token", path)?)?;
            next.token = Some(Token::new(&secret)?);
        }
        if let Some(path) = &self.ca {
            next.ca_pem = Some(connect::file("certificates", path)?);
        }
        let token = |options: &Options| options.token.as_ref().map(Token::header).cloned();
        if token(&next) != token(&self.options) || next.ca_pem != self.options.ca_pem {
            contact.connect_with(client(&next)?).await?;
            self.options = next;
            tracing::info!("reloaded the token and the CA certificates");
        }
        Ok(())
    }
}

fn client(options: &Options) -> Result<Client, OptionsError> {
    let client = Client::new(options.clone())?.with_local_tokens();
    Ok(client.asking_all().giving_each(options.answer_timeout))
}
