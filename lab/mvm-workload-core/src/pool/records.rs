//! Stores, rewrites and fetches the records of [`crate::dataset`], with clients of their own.

use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicU32, Ordering},
    time::Duration,
};

use async_recursion::async_recursion as boxed;
use futures_util::future::{join_all, try_join_all};
use mvm_clock::{Instant, sleep};
use mvm_topology::Preload;
use serde_json::{Value as Json, json};

use super::{
    ClientPool, OPERATION_TIMEOUT, PoolState,
    addresses::any_open,
    launcher::{ClientFailure, ClientLauncher, OPEN_TIMEOUT, is_unsupported},
    paced,
    setup::Session,
    state::ClientPhase,
};
use crate::{
    dataset::{self, Dataset, Mismatch, RecordVersion},
    load::Load,
    protocol::{FETCH, STORE},
};

/// More clients would only make a slow server's responses time out.
const LOADERS_MAX: usize = 16;
/// The longest time for which one `store` of the preload is repeated.
const STORE_TIMEOUT: Duration = Duration::from_secs(60);
/// The pause after a failed rewrite, and the shortest one between two rounds of fetches.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// A slow server gets no further records of a sample after this many and this time.
const SAMPLE_MIN: (usize, Duration) = (50, Duration::from_secs(5));

/// A comparison of records at each server.
pub(crate) struct Comparison<'a> {
    pub(crate) dataset: &'a Dataset,
    pub(crate) sample: Vec<u32>,
    /// The servers that are left out.
    pub(crate) except: Vec<String>,
    /// The time for which a failed `fetch` is repeated.
    pub(crate) error_timeout: Duration,
    /// The time for which old and missing records are fetched again, since one last got newer.
    pub(crate) lag_timeout: Duration,
}

/// The result of a comparison at one server.
#[derive(Debug, Default)]
pub(crate) struct ServerRecords {
    pub(crate) machine: String,
    /// 0 if its client does not support `fetch`.
    pub(crate) compared: usize,
    pub(crate) wrong: Vec<(Mismatch, u32)>,
}

fn store_request(stored: RecordVersion, size: Preload) -> String {
    let (key, value) = (
        dataset::key(stored.record),
        stored.content(size.value_bytes),
    );
    json!({ "f": STORE, "key": key, "value": value }).to_string()
}

impl ClientLauncher<'_> {
    /// Stores all records, and counts in `begun` those that a client has taken.
    #[boxed]
    pub(crate) async fn preload(
        &self,
        size: Preload,
        begun: &AtomicU32,
    ) -> Result<(), ClientFailure> {
        let loaders = (0..self.observer().min(LOADERS_MAX)).map(|loader| async move {
            let mut session = Session::new(self, self.machine_of(loader));
            loop {
                let record = begun.fetch_add(1, Ordering::Relaxed) + 1;
                if record > size.records {
                    return Ok(());
                }
                let line = store_request(RecordVersion { record, version: 0 }, size);
                self.store_anywhere(&mut session, &line).await?;
            }
        });
        try_join_all(loaders).await.map(drop)
    }

    /// Tries one server after the other, since only a primary may take changes.
    async fn store_anywhere(
        &self,
        session: &mut Session<'_>,
        line: &str,
    ) -> Result<(), ClientFailure> {
        let (began, mut unsupported) = (Instant::now(), BTreeSet::new());
        while unsupported.len() < self.addresses.servers.len() {
            match session.attempt(STORE, line, OPEN_TIMEOUT).await {
                Ok(answer) if is_unsupported(&answer) => _ = unsupported.insert(session.machine),
                Ok(_) => return Ok(()),
                Err(_) if began.elapsed() >= STORE_TIMEOUT.min(self.spec.section.setup) => {
                    return Err(session.timed_out());
                }
                Err(failure) => session.pause_after(failure).await?,
            }
            session.move_to(self.machine_of(session.machine + 1));
        }
        Err(ClientFailure::Broken(
            "the client does not support store, which preload and value_bytes need".to_owned(),
        ))
    }

    #[boxed]
    pub(crate) async fn compare(
        &self,
        comparison: &Comparison<'_>,
    ) -> Vec<Result<ServerRecords, ClientFailure>> {
        let mut servers = Vec::new();
        for (place, server) in self.addresses.servers.iter().enumerate() {
            if !comparison.except.contains(&server.machine) {
                servers.push(comparison.at(Session::new(self, place), server.machine.clone()));
            }
        }
        join_all(servers).await
    }
}

impl Comparison<'_> {
    async fn at(
        &self,
        mut session: Session<'_>,
        machine: String,
    ) -> Result<ServerRecords, ClientFailure> {
        let mut found = ServerRecords {
            machine,
            ..ServerRecords::default()
        };
        let mut round = Instant::now();
        for &record in &self.sample {
            if found.compared >= SAMPLE_MIN.0 && round.elapsed() >= SAMPLE_MIN.1 {
                break;
            }
            let Some(value) = self.fetch(&mut session, record).await? else {
                break;
            };
            found.compared += 1;
            found
                .wrong
                .extend(self.dataset.mismatch(record, &value).zip(Some(record)));
        }
        let mut advanced = round;
        while found.may_lag() && round < advanced + self.lag_timeout {
            // The server needs its processor to catch up.
            sleep((3 * round.elapsed()).min(self.lag_timeout).max(RETRY_PAUSE)).await;
            round = Instant::now();
            for (before, record) in std::mem::take(&mut found.wrong) {
                let value = self.fetch(&mut session, record).await?;
                let value = value.unwrap_or_default();
                match self.dataset.mismatch(record, &value) {
                    Some(now @ Mismatch::Corrupt(_)) => found.wrong.push((now, record)),
                    // A replica that replays its log passes through many versions of few records.
                    Some(now) if now.version() > before.version() => {
                        advanced = Instant::now();
                        found.wrong.push((now, record));
                    }
                    Some(_) => found.wrong.push((before, record)),
                    None => advanced = Instant::now(),
                }
            }
        }
        Ok(found)
    }

    /// Returns `None` if the client does not support it.
    async fn fetch(
        &self,
        session: &mut Session<'_>,
        record: u32,
    ) -> Result<Option<Json>, ClientFailure> {
        let line = json!({ "f": FETCH, "key": dataset::key(record), "value": null }).to_string();
        let began = Instant::now();
        loop {
            match session.attempt(FETCH, &line, OPEN_TIMEOUT).await {
                Ok(answer) => return Ok((!is_unsupported(&answer)).then_some(answer.value)),
                Err(_) if began.elapsed() >= self.error_timeout => return Err(session.timed_out()),
                Err(failure) => session.pause_after(failure).await?,
            }
        }
    }
}

impl ServerRecords {
    pub(crate) fn worst(&self) -> Option<&Mismatch> {
        self.wrong.iter().map(|(mismatch, _)| mismatch).max()
    }

    /// Returns whether records are wrong, and a delay would explain all of them.
    pub(crate) fn may_lag(&self) -> bool {
        matches!(
            self.worst(),
            Some(Mismatch::Stale { .. } | Mismatch::Missing)
        )
    }
}

impl<'s> ClientPool<'s> {
    pub(crate) const fn launcher(&self) -> &ClientLauncher<'s> {
        &self.launcher
    }

    /// Rewrites one record at a time while the clients work. Returns when the budget is spent.
    pub(super) async fn rewrite_records(&self) -> Option<()> {
        let (launcher, section) = (&self.launcher, &self.launcher.spec.client);
        let (size, mut session) = (section.preload?, Session::new(launcher, 0));
        // Under an idle load, no write may flush or replicate an earlier one.
        let is_due = |state: &PoolState| {
            matches!(state.phase, ClientPhase::Work) && state.load() != Load::Idle
        };
        loop {
            any_open(&launcher.addresses.servers).await;
            self.until(is_due).await;
            session.move_to(self.undisturbed(&self.state(), session.machine));
            let stored = self.state().dataset.as_mut()?.begin_rewrite()?;
            let (line, began) = (store_request(stored, size), Instant::now());
            let storing = session.attempt(STORE, &line, OPERATION_TIMEOUT);
            let pause = match self.unmetered(storing).await {
                Ok(answer) if !is_unsupported(&answer) => {
                    self.state().dataset.as_mut()?.acknowledge(stored);
                    // A slow system gets half the load of one client.
                    began.elapsed()
                }
                failed => {
                    if let Err(failure) = failed {
                        self.change(|state| state.record_failure(launcher.observer(), failure));
                    }
                    session.move_to(launcher.machine_of(session.machine + 1));
                    RETRY_PAUSE
                }
            };
            let interval = self
                .state()
                .dataset
                .as_ref()?
                .rewrite_interval(launcher.spec.section.time);
            sleep(paced(launcher.observer(), pause.max(interval))).await;
        }
    }
}
