//! Looks up credentials in Docker's and Podman's files, and in the helpers that these name.
//!
//! A broken file or helper must not prevent the pull of a public image, so it is reported only if the registry denies access.

use std::path::PathBuf;
use std::time::Duration;
use std::{io, thread};

use docker_credential::{CredentialRetrievalError, DockerCredential, get_credential_from_reader};
use mvm_text::quoted;
use tokio::sync::oneshot;

use crate::reference::DOCKER_HUB;

pub(super) const ANONYMOUS: &str = "without credentials";

pub(super) struct Credentials {
    pub(super) secret: Option<DockerCredential>,
    /// Continues "access denied". It contains no secret.
    pub(super) description: String,
}

pub(super) async fn find(files: &[PathBuf], host: &str, limit: Duration) -> Credentials {
    let (files, host) = (files.to_vec(), host.to_owned());
    let (sender, receiver) = oneshot::channel();
    // A helper may wait for a passphrase forever. The runtime would not shut down while one of its own threads waits for that.
    let _ = thread::Builder::new().spawn(move || drop(sender.send(search(&files, &host))));
    match tokio::time::timeout(limit, receiver).await {
        Ok(Ok(credentials)) => credentials,
        Ok(Err(_)) | Err(_) => anonymous(Some("the credential helper did not respond".into())),
    }
}

fn search(files: &[PathBuf], host: &str) -> Credentials {
    let keys: &[&str] = match host {
        DOCKER_HUB => &["https://index.docker.io/v1/", DOCKER_HUB],
        _ => &[host],
    };
    let mut problem = None;
    for file in files {
        let shown = file.display();
        let text = match mvm_text::read(file) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            Err(error) => {
                problem = Some(format!("{shown}: {error}"));
                continue;
            }
        };
        for key in keys {
            match get_credential_from_reader(text.as_bytes(), key) {
                Ok(secret) => {
                    return Credentials {
                        secret: Some(secret),
                        description: format!("with the credentials from {shown}"),
                    };
                }
                Err(error) => {
                    problem = describe(&error)
                        .map(|why| format!("{shown}: {why}"))
                        .or(problem)
                }
            }
        }
    }
    anonymous(problem)
}

/// The library's own messages would include a helper's output.
fn describe(error: &CredentialRetrievalError) -> Option<String> {
    match error {
        CredentialRetrievalError::NoCredentialConfigured => None,
        CredentialRetrievalError::HelperFailure { stdout, .. }
            if stdout.contains("credentials not found") =>
        {
            None
        }
        CredentialRetrievalError::HelperFailure { helper, .. } => {
            Some(format!("{} failed", quoted(helper)))
        }
        CredentialRetrievalError::HelperCommunicationError => {
            Some("its credential helper could not be run".into())
        }
        CredentialRetrievalError::MalformedHelperResponse => {
            Some("its credential helper gave an invalid response".into())
        }
        _ => Some("the file is invalid".into()),
    }
}

fn anonymous(problem: Option<String>) -> Credentials {
    Credentials {
        secret: None,
        description: problem.map_or(ANONYMOUS.into(), |problem| {
            format!("{ANONYMOUS} ({problem})")
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn docker_hub_is_found_under_dockers_and_podmans_keys() {
        let folder = tempfile::tempdir().unwrap();
        let files = [
            folder.path().join("absent"),
            folder.path().join("auth.json"),
        ];
        for key in ["https://index.docker.io/v1/", "docker.io"] {
            std::fs::write(
                &files[1],
                format!(r#"{{"auths":{{"{key}":{{"auth":"dTpw"}}}}}}"#),
            )
            .unwrap();
            assert_eq!(
                search(&files, DOCKER_HUB).secret,
                Some(DockerCredential::UsernamePassword("u".into(), "p".into()))
            );
            assert_eq!(search(&files, "other.test").secret, None);
        }
    }
}
