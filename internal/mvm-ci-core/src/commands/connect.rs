//! From flags and environment to a client of the cluster; and values that are read from files.

use std::{
    fs,
    io::{self, Read as _},
    path::{Path, PathBuf},
};

use mvm_client::{Cause, Client, Options, ServerUrl, Token, Waiting};
use mvm_text::{listed, quoted};
use serde_json::Value;

use super::output;
use crate::{
    cli::NodeArgs,
    command_error::{CommandResult, exit_code},
};

/// The token, if no file is named.
const TOKEN_VARIABLE: &str = "MVM_CI_TOKEN";

/// Something that the command line names is not as it must be.
#[derive(Debug, thiserror::Error)]
pub(super) enum InputError {
    /// A file.
    #[error("could not read {what} from {}: {error}", path.display())]
    File {
        what: &'static str,
        path: PathBuf,
        error: io::Error,
    },
    /// Standard input.
    #[error("could not read {what} from standard input: {error}")]
    Stdin {
        what: &'static str,
        error: io::Error,
    },
    /// A payload, an input, a message.
    #[error("could not read {what} as JSON: {error}")]
    Json {
        what: &'static str,
        error: serde_json::Error,
    },
    /// A node.
    #[error("the cluster has no node {id}; its nodes are {}", listed(.known))]
    Node { id: u64, known: Vec<u64> },
    /// A backup.
    #[error("node {node} has no backup; `mvm-ci cluster backup now` makes one")]
    NoBackup { node: u64 },
    /// A file.
    #[error("could not write {}: it exists", path.display())]
    InTheWay { path: PathBuf },
    /// A name from elsewhere.
    #[error("{} is not a valid file name here; give one with --output", quoted(.name))]
    FileName { name: String },
    /// Flags that are each well-formed.
    #[error("{why}")]
    Flags { why: String },
    /// A time.
    #[error("the time is out of range")]
    Time,
}

exit_code!(USAGE for InputError);

/// The client that the flags ask for.
pub(super) fn client(arguments: &NodeArgs) -> CommandResult<Client> {
    let (token_file, ca) = (arguments.token_file.as_deref(), arguments.ca.as_deref());
    let mut options = options(arguments.servers.clone(), token_file, ca)?;
    options.deadline = arguments.timeout;
    options.when_waiting = Some(tell_waiting);
    Ok(Client::new(options)?.with_local_tokens())
}

/// The options for these servers, with the token and the certificates that the flags name.
pub(super) fn options(
    servers: Vec<ServerUrl>,
    token_file: Option<&Path>,
    ca: Option<&Path>,
) -> CommandResult<Options> {
    let mut options = Options::new(servers);
    let secret = secret(token_file, TOKEN_VARIABLE)?;
    options.token = secret.as_deref().map(Token::new).transpose()?;
    options.ca_pem = ca.map(|path| file("certificates", path)).transpose()?;
    Ok(options)
}

/// Says that a command looks for a node, and for how long it will.
fn tell_waiting(waiting: &Waiting) {
    let seconds = waiting.left.as_secs_f64().ceil();
    // The command goes on, whether somebody reads this or not.
    let _ = output::say(&format!("{}; trying for {seconds} s more", causes(waiting)));
}

/// What the servers that were asked have done so far.
pub(super) fn causes(waiting: &Waiting) -> String {
    let told = waiting.causes.iter().filter_map(|of| match of.cause {
        // Its turn comes when the one that was asked has had its time.
        Cause::NotAsked => None,
        // For a ticket, the cause tells whether it is the node or the relay.
        Cause::Connect { .. } if of.server.ticket().is_none() => {
            Some(format!("nothing answers at {}", of.server))
        }
        _ => Some(output::printable(&of.to_string())),
    });
    told.collect::<Vec<_>>().join("; ")
}

/// A token's text: that of the file, else that of the variable, if either is given.
pub(super) fn secret(path: Option<&Path>, variable: &str) -> Result<Option<String>, InputError> {
    match path {
        Some(path) => match mvm_text::read(path) {
            Ok(text) => Ok(Some(text)),
            Err(error) => Err(InputError::File {
                what: "the token",
                path: path.to_owned(),
                error,
            }),
        },
        None => Ok(std::env::var(variable)
            .ok()
            .filter(|secret| !secret.is_empty())),
    }
}

/// What is in a file.
pub(super) fn file(what: &'static str, path: &Path) -> Result<Vec<u8>, InputError> {
    fs::read(path).map_err(|error| InputError::File {
        what,
        path: path.to_owned(),
        error,
    })
}

/// JSON that is given, or in a file, or on standard input.
pub(super) fn json(what: &'static str, given: &str) -> Result<Value, InputError> {
    let text = value(what, given)?;
    serde_json::from_str(&text).map_err(|error| InputError::Json { what, error })
}

/// A value that is given, or in a file (`@FILE`), or on standard input (`-`).
pub(super) fn value(what: &'static str, given: &str) -> Result<String, InputError> {
    if given == "-" {
        let mut bytes = Vec::new();
        let read = io::stdin().read_to_end(&mut bytes);
        let text = read.and_then(|_| mvm_text::decode(bytes).map_err(io::Error::other));
        return text.map_err(|error| InputError::Stdin { what, error });
    }
    match given.strip_prefix('@') {
        Some(path) => mvm_text::read(path).map_err(|error| InputError::File {
            what,
            path: path.into(),
            error,
        }),
        None => Ok(given.to_owned()),
    }
}
