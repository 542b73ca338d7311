//! The pulling half of the OCI distribution protocol: mirrors, retries and checked downloads.
//!
//! [`http`] follows redirects itself: each host has its own certificates and tokens, and
//! credentials must never reach the host of a redirect.

mod auth;
mod credentials;
mod endpoint;
mod failure;
mod http;
mod meter;
mod tls;

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use mvm_text::duration;
use reqwest::StatusCode;

use self::endpoint::Endpoint;
use self::failure::Failure;
pub(crate) use self::failure::Failures;
use self::http::Http;
pub(crate) use self::meter::Meter;
use crate::digest::{Digest, Hasher};
use crate::error::Cause;
use crate::manifest::{self, DOCUMENT_BYTES_MAX, Descriptor};
use crate::reference::Reference;
use crate::store::Store;

/// One repository, in a registry and its mirrors.
pub(crate) struct Registry {
    store: Store,
    name: String,
    http: Http,
    /// The mirrors, and the registry last.
    endpoints: Vec<Endpoint>,
    /// The endpoint that last succeeded, so that a broken mirror delays only one request.
    preferred: AtomicUsize,
}

/// The endpoints that one request may still try, and why the others failed.
struct Attempts<'a> {
    registry: &'a Registry,
    what: String,
    /// The rest of the current round, last first.
    round: Vec<usize>,
    retries: usize,
    failures: Vec<Option<Failure>>,
}

/// The part of a blob that has arrived.
#[derive(Default)]
struct Received {
    bytes: u64,
    hasher: Hasher,
}

impl Registry {
    pub(crate) fn new(store: &Store, reference: &Reference) -> Result<Self, Cause> {
        Ok(Self {
            store: store.clone(),
            name: reference.to_string(),
            http: Http::new(&store.options, reference.registry()),
            endpoints: endpoint::all(reference, &store.options)?,
            preferred: AtomicUsize::new(0),
        })
    }

    /// The host of the registry or mirror that last succeeded.
    pub(crate) fn last_host(&self) -> &str {
        &self.endpoints[self.preferred.load(Ordering::Relaxed)].host
    }

    /// Fetches a manifest or a configuration. `route` is `manifests` or `blobs`.
    pub(crate) async fn document(
        &self,
        route: &str,
        version: &str,
        digest: Option<&Digest>,
    ) -> Result<Vec<u8>, Cause> {
        let mut attempts = Attempts::new(self, version);
        loop {
            let index = attempts.next().await?;
            let result = self
                .try_document(
                    &self.endpoints[index],
                    &format!("{route}/{version}"),
                    digest,
                )
                .await;
            if let Some(bytes) = attempts.record(index, result) {
                return Ok(bytes);
            }
        }
    }

    /// Downloads a blob into `file`, and checks its digest. A retry continues where the download stopped.
    /// Only attempts without progress count towards the limit.
    pub(crate) async fn blob(
        &self,
        blob: &Descriptor,
        file: &File,
        meter: &Meter,
    ) -> Result<(), Cause> {
        let mut attempts = Attempts::new(self, &blob.digest.to_string());
        let mut received = Received::default();
        let mut furthest = 0;
        loop {
            let index = attempts.next().await?;
            let result = match self
                .try_blob(&self.endpoints[index], blob, file, &mut received, meter)
                .await
            {
                Err(Failure::Store(error)) => return Err(self.store.folder.error(error)),
                result => result,
            };
            if received.bytes > furthest {
                furthest = received.bytes;
                attempts.retries = 0;
            }
            if attempts.record(index, result).is_some() {
                return file
                    .set_len(received.bytes)
                    .map_err(|error| self.store.folder.error(error));
            }
        }
    }

    async fn try_document(
        &self,
        endpoint: &Endpoint,
        path: &str,
        digest: Option<&Digest>,
    ) -> Result<Vec<u8>, Failure> {
        let response = endpoint.get(&self.http, path, 0).await?;
        let stated = http::header(&response, "docker-content-digest")
            .and_then(|stated| Digest::parse(stated).ok());
        let bytes = self.http.body(response, DOCUMENT_BYTES_MAX).await?;
        let bytes = bytes.ok_or_else(|| Failure::Protocol(manifest::too_large().to_string()))?;
        // A proxy's page is no reason to skip the next endpoint. Schema 1 states another digest, and gets its own message later.
        let Ok(json) = serde_json::from_slice::<serde_json::Value>(&bytes) else {
            return Err(Failure::Protocol("the response is not JSON".into()));
        };
        if let Some(expected) = digest.or(stated.as_ref().filter(|_| json["schemaVersion"] != 1)) {
            verify(expected, Digest::of(&bytes))?;
        }
        Ok(bytes)
    }

    async fn try_blob(
        &self,
        endpoint: &Endpoint,
        blob: &Descriptor,
        file: &File,
        received: &mut Received,
        meter: &Meter,
    ) -> Result<(), Failure> {
        let restart = |received: &mut Received| meter.subtract(std::mem::take(received).bytes);
        if received.bytes == blob.size {
            restart(received);
        }
        let mut response = endpoint
            .get(
                &self.http,
                &format!("blobs/{}", blob.digest),
                received.bytes,
            )
            .await?;
        if response.status() != StatusCode::PARTIAL_CONTENT {
            restart(received);
        }
        while let Some(chunk) = self.http.chunk(&mut response).await? {
            let length = chunk.as_ref().len() as u64;
            if received.bytes + length > blob.size {
                restart(received);
                return Err(Failure::TooLong(blob.size));
            }
            file.write_all_at(chunk.as_ref(), received.bytes)
                .map_err(Failure::Store)?;
            received.hasher.update(chunk.as_ref());
            received.bytes += length;
            meter.add(length);
        }
        verify(&blob.digest, received.hasher.clone().finish()).inspect_err(|_| restart(received))
    }
}

impl<'a> Attempts<'a> {
    fn new(registry: &'a Registry, what: &str) -> Self {
        let mut round: Vec<usize> = (0..registry.endpoints.len()).collect();
        round.rotate_left(registry.preferred.load(Ordering::Relaxed));
        round.reverse();
        Self {
            registry,
            what: what.to_owned(),
            failures: round.iter().map(|_| None).collect(),
            round,
            retries: 0,
        }
    }

    /// The next endpoint to try. After a round it pauses, and starts another with the endpoints whose failures may pass.
    async fn next(&mut self) -> Result<usize, Cause> {
        loop {
            if let Some(index) = self.round.pop() {
                return Ok(index);
            }
            let pauses = self.failures.iter().enumerate().rev();
            let pauses = pauses
                .filter_map(|(index, failure)| Some((index, failure.as_ref()?.retry_after()?)));
            let (round, pauses): (Vec<usize>, Vec<Duration>) = pauses.unzip();
            let store = &self.registry.store;
            let Some(&delay) = store
                .options
                .retry_delays
                .get(self.retries)
                .filter(|_| !round.is_empty())
            else {
                return Err(self.give_up());
            };
            let delay = pauses.into_iter().fold(delay, Duration::max);
            if let Some(failure) = &self.failures[round[0]] {
                (store.progress)(&format!(
                    "pulling {}: {failure}; retrying in {}",
                    self.registry.name,
                    duration::show(delay)
                ));
            }
            tokio::time::sleep(delay).await;
            self.retries += 1;
            self.round = round;
        }
    }

    fn record<T>(&mut self, index: usize, result: Result<T, Failure>) -> Option<T> {
        match result {
            Ok(value) => {
                self.registry.preferred.store(index, Ordering::Relaxed);
                Some(value)
            }
            Err(failure) => {
                self.failures[index] = Some(failure);
                None
            }
        }
    }

    fn give_up(&mut self) -> Cause {
        let hosts = self
            .registry
            .endpoints
            .iter()
            .map(|endpoint| endpoint.host.clone());
        let failures = hosts.zip(self.failures.drain(..));
        Cause::Registry(Failures {
            what: self.what.clone(),
            attempts: self.retries + 1,
            by_host: failures
                .filter_map(|(host, failure)| Some((host, failure?)))
                .collect(),
        })
    }
}

fn verify(expected: &Digest, found: Digest) -> Result<(), Failure> {
    match *expected == found {
        true => Ok(()),
        false => Err(Failure::WrongDigest(found)),
    }
}
