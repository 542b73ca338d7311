//! Programs that use `mvm-node`, with the types of `mvm-queue` and `mvm-api` that pass through it.

use std::{
    future::{pending, ready},
    panic::{RefUnwindSafe, UnwindSafe},
    sync::Arc,
    time::Duration,
};

use futures_util::future::BoxFuture;
use mvm_node::{
    Reload, ServeError,
    auth::{self, NewGrant, Scope, Token, Tokens},
    config::{Config, NodeConfig, Settings, Sources},
    consensus::{Barrier, Proposal, Reading, Unavailable},
    http::{self, App},
    join::Standing,
    metrics::Metrics,
    store::{
        Backup, BackupContents, BackupMade, BackupsUnread, Deadline, Glance, MemoryStore, Status,
        Store,
    },
    worker::{self, Directive, Failure, Update, Worker},
};
use mvm_queue::{
    Answer, Backoff, Change, Claim, Command, DependencyFailure, Effect, FencingToken, Job, JobId,
    JobSpec, Keeper, KeeperConfig, Query, Queue, Report, RequestId, UnixMillis,
};
use serde_json::json;
use tokio::sync::mpsc;

const LEASE: Duration = Duration::from_secs(15);

fn job_id() -> JobId {
    JobId("job".into())
}

fn spec() -> JobSpec {
    JobSpec {
        kind: "build".into(),
        payload: json!({"payload": "[1]", "data": [1.5, null]}),
        labels: [].into(),
        priority: 0,
        run_after_ms: None,
        attempts_max: 1,
        losses_max: 3,
        backoff: Backoff::default(),
        timeout_ms: None,
        concurrency: None,
        dependencies: Vec::new(),
        on_dependency_failure: DependencyFailure::Cancel,
        idempotency_key: None,
    }
}

fn claim() -> Claim {
    Claim {
        job: job_id(),
        token: FencingToken(1),
        submitted_on: 1,
        spec: spec(),
    }
}

fn submit_and_claim() -> Command {
    let submit = Change::Submit {
        job: job_id(),
        submitted_on: 1,
        spec: Box::new(spec()),
        tick: None,
    };
    let claim = Change::Claim {
        node: 1,
        worker: "worker".into(),
        slots: 1,
        labels: [].into(),
        kinds: [].into(),
        start: true,
    };
    Command {
        request: RequestId("request".into()),
        at: UnixMillis(0),
        change: Change::All {
            changes: vec![submit, claim],
        },
    }
}

fn claims_of(effect: Effect) -> Vec<Claim> {
    use Effect::*;
    match effect {
        Claimed { claims } => claims,
        All { outcomes } => outcomes.into_iter().flatten().flat_map(claims_of).collect(),
        Submitted {
            job: _,
            existing: _,
            state: _,
            waits_for: _,
        }
        | Started
        | Renewed {
            renewals: _,
            cancel: _,
            pause: _,
        }
        | Logged {
            next: _,
            dropped_bytes: _,
        }
        | Ended {
            state: _,
            waits_for: _,
            pause_ms: _,
            dependents: _,
        }
        | Cancelled {
            state: _,
            dependents: _,
        }
        | Retried
        | Ready
        | Due {
            count: _,
            next_ms: _,
        }
        | Settled {
            count: _,
            more: _,
            next_ms: _,
        }
        | ScheduleSet { revision: _ }
        | TickSkipped
        | ScheduleRemoved
        | Pruned { count: _ }
        | Paused { state: _ }
        | Resumed {
            waits_for: _,
            next_ms: _,
        }
        | Appended { next: _ }
        | Sent {
            number: _,
            waits_for: _,
        }
        | Parked {
            state: _,
            waits_for: _,
            dependents: _,
        }
        | ChunkPut
        | Deployed { existing: _ } => Vec::new(),
    }
}

fn job_of(answer: Answer) -> Option<Box<Job>> {
    match answer {
        Answer::Job { job } => job,
        Answer::Jobs { jobs: _, next: _ }
        | Answer::Stats { counts: _ }
        | Answer::Ready { count: _ }
        | Answer::Attempts { attempts: _ }
        | Answer::Log { chunks: _ }
        | Answer::Schedules { schedules: _ }
        | Answer::Keeper { facts: _ }
        | Answer::Execution { execution: _ }
        | Answer::Frames { frames: _ }
        | Answer::Inbox { messages: _ }
        | Answer::Modules { modules: _ }
        | Answer::Module { module: _ }
        | Answer::Chunk { chunk: _ } => None,
    }
}

#[test]
fn the_model_and_the_keeper_use_parsed_payloads() {
    let (mut queue, command) = (Queue::new(), submit_and_claim());
    let outcome = queue.apply(&command);
    assert_eq!(command.outcomes(&outcome)[1].0.request.0, "request/1");
    let mut keeper = Keeper::new(KeeperConfig {
        node: 1,
        lease: LEASE,
        timeout_grace: LEASE,
        cancel_grace: LEASE,
        repeat: LEASE,
        retention: None,
    });
    keeper.elected(&[], Duration::ZERO);
    keeper.applied(&command, &outcome, Duration::ZERO);
    let changes = keeper.poll(2 * LEASE, UnixMillis(0), &mut |_| job_id());
    assert!(
        matches!(changes[..], [Change::Expire { .. }]),
        "{changes:?}"
    );
    assert_eq!(claims_of(outcome.unwrap()), [claim()]);
    let job = job_of(queue.answer(&Query::Job { job: job_id() }));
    assert_eq!(job.as_deref(), queue.job(&job_id()));
}

struct UserStore(MemoryStore);

impl Store for UserStore {
    async fn propose(&self, command: Command, deadline: Deadline) -> Proposal {
        self.0.propose(command, deadline).await
    }

    async fn read(&self, barrier: Barrier, query: Query, deadline: Deadline) -> Reading {
        self.0.read(barrier, query, deadline).await
    }

    async fn status(&self) -> Status {
        self.0.status().await
    }

    async fn glance(&self) -> Glance {
        self.0.glance().await
    }

    fn metrics(&self) -> &Arc<Metrics> {
        self.0.metrics()
    }

    async fn propose_forwarded(&self, command: Command, deadline: Deadline) -> Proposal {
        self.0.propose_forwarded(command, deadline).await
    }

    async fn read_forwarded(&self, query: Query, deadline: Deadline) -> Reading {
        self.0.read_forwarded(query, deadline).await
    }

    async fn applied(&self, beyond: u64) -> u64 {
        self.0.applied(beyond).await
    }

    async fn lead(&self) -> Result<(), Unavailable> {
        self.0.lead().await
    }

    async fn back_up(&self) -> BackupMade {
        self.0.back_up().await
    }

    async fn back_up_forwarded(&self) -> BackupMade {
        self.0.back_up_forwarded().await
    }

    async fn backups(&self) -> Result<Vec<Backup>, BackupsUnread> {
        self.0.backups().await
    }

    async fn open_backup(&self, name: &str) -> Result<Option<BackupContents>, BackupsUnread> {
        self.0.open_backup(name).await
    }

    fn standing(&self) -> Standing {
        self.0.standing()
    }
}

#[tokio::test]
async fn a_store_of_the_user_is_served_over_http() {
    let (store, deadline) = (UserStore(MemoryStore::new()), Deadline::starting_now());
    match store.propose(submit_and_claim(), deadline).await {
        Proposal::Committed { effect } => assert_eq!(claims_of(effect), [claim()]),
        Proposal::Rejected { refusal: _ }
        | Proposal::Unavailable { cause: _ }
        | Proposal::Unknown
        | Proposal::Broken { detail: _ } => panic!("not committed"),
    }
    let query = Query::Job { job: job_id() };
    match store.read(Barrier::Local, query, deadline).await {
        Reading::Done { answer, log_index } => {
            assert_eq!((job_of(answer).unwrap().spec, log_index), (spec(), 1))
        }
        Reading::Unavailable { cause: _ } | Reading::Broken { detail: _ } => panic!("not read"),
    }

    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let router = App::new(Arc::new(store), 1, "secret").router();
    let limits = http::Limits {
        connections_max: 64,
        head_timeout: http::HEAD_TIMEOUT,
    };
    tokio::spawn(http::serve(listener, router, None, limits, pending()));
    let options = mvm_client::Options::new(vec![url.parse().unwrap()]);
    let request = mvm_client::http_client(&options)
        .unwrap()
        .get(url + "/api/v1/jobs");
    let body = request.send().await.unwrap().bytes().await.unwrap();
    let mvm_api::Jobs { jobs, next } = serde_json::from_slice(&body).unwrap();
    assert_eq!((&jobs[0].spec, next), (&spec(), None));
}

struct UserQueue(mpsc::UnboundedSender<Update>);

impl worker::Queue for UserQueue {
    fn lease(&self) -> Duration {
        LEASE
    }

    fn members(&self) -> Vec<String> {
        Vec::new()
    }

    fn ready(&self) -> BoxFuture<'_, ()> {
        Box::pin(ready(()))
    }

    fn claim<'a>(&'a self, _: &'a RequestId, _: u32) -> BoxFuture<'a, Result<Vec<Claim>, Failure>> {
        Box::pin(ready(Ok(vec![claim()])))
    }

    fn spec(&self, _: &Claim) -> JobSpec {
        JobSpec::new("expanded", "payload".into())
    }

    fn update<'a>(
        &'a self,
        _: &'a RequestId,
        _: &'a JobId,
        _: FencingToken,
        update: Update,
    ) -> BoxFuture<'a, Result<Directive, Failure>> {
        self.0.send(update).unwrap();
        Box::pin(pending())
    }

    fn long_output(&self, _: &JobId, _: FencingToken, _: &str) -> String {
        String::new()
    }
}

#[tokio::test]
async fn a_worker_runs_the_spec_that_its_queue_returns() {
    let directory = tempfile::tempdir().unwrap();
    let isolation = mvm_exec::Isolation::untried("/no/such/program");
    let worker = Worker::new(1, isolation, directory.path()).unwrap();
    let (sender, mut updates) = mpsc::unbounded_channel();
    tokio::spawn(async move { worker.run(Arc::new(UserQueue(sender))).await });
    let Some(Update::Finish(Report::Failed { error, .. })) = updates.recv().await else {
        panic!("the job did not fail")
    };
    assert_eq!(error, "this worker does not run jobs of kind expanded");
}

#[tokio::test]
async fn a_configuration_reaches_each_serve_function() {
    // A file is no data directory, so the node fails before it opens a port.
    let file = tempfile::NamedTempFile::new().unwrap();
    let flags = Settings {
        node_id: None,
        data_dir: Some(file.path().into()),
        listen: None,
        cluster_listen: None,
        members: None,
        secret_raft: None,
        secret_store: None,
        heartbeat_ms: None,
        election_min_ms: None,
        election_max_ms: None,
        lease_ms: None,
        backup_keep_days: None,
        slots: None,
        labels: None,
        flow_listen: None,
        flow_slots: None,
        flow_secrets: None,
        flow_limits: None,
        stop_grace_ms: None,
        retain_jobs: None,
        retain_days: None,
        auth: None,
        tokens: None,
        tls_cert: None,
        tls_key: None,
        tls_ca: None,
        cluster_tls: None,
        allowed_hosts: None,
        rate_limit_per_s: None,
        connections_max: None,
    };
    let variables = [("MVM_CI_SLOTS", "3"), ("MVM_CI_P2P", "invalid")];
    let variables = variables.map(|(name, value)| (name.into(), value.into()));
    let sources = Sources {
        file: Some(file.path().into()),
        environment: Vec::new(),
        flags: Settings::from_environment(&variables)
            .unwrap()
            .overridden_by(flags),
    };
    let loaded = Config::load(sources).unwrap();
    let config = Config {
        node_id: loaded.node_id,
        data_dir: loaded.data_dir,
        listen: loaded.listen,
        cluster_listen: loaded.cluster_listen,
        members: loaded.members,
        secret_raft: loaded.secret_raft,
        secret_store: loaded.secret_store,
        heartbeat: loaded.heartbeat,
        election_min: loaded.election_min,
        election_max: loaded.election_max,
        lease: loaded.lease,
        backup_keep: loaded.backup_keep,
        slots: loaded.slots,
        labels: loaded.labels,
        flow_listen: loaded.flow_listen,
        flow_slots: loaded.flow_slots,
        flow_secrets: loaded.flow_secrets,
        flow_limits: loaded.flow_limits,
        stop_grace: loaded.stop_grace,
        retain_jobs: loaded.retain_jobs,
        retain_for: loaded.retain_for,
        access: loaded.access,
        cluster_tls: loaded.cluster_tls,
    };
    assert_eq!((config.slots, config.this_member().id), (3, 1));
    let (whole, reload) = (NodeConfig::from(config.clone()), Reload::default);
    for node in [
        tokio::spawn(mvm_node::serve(config.clone(), pending())),
        tokio::spawn(mvm_node::serve_reloading(config, None, reload(), pending())),
        tokio::spawn(mvm_node::serve_node(whole, None, reload(), pending())),
    ] {
        let error = node.await.unwrap().unwrap_err();
        assert!(matches!(error, ServeError::DataDirectory { path, .. } if path == file.path()));
    }
}

#[test]
fn a_grant_is_appended() {
    let directory = tempfile::tempdir().unwrap();
    let (path, token) = (directory.path().join("tokens"), Token::generate().unwrap());
    let grant = NewGrant {
        name: "worker".into(),
        scopes: vec![Scope::Worker],
        hash: token.hash(),
        created_at: Default::default(),
        expires_at: None,
    };
    auth::append(&path, &grant).unwrap();
    let identity = Tokens::open(&path)
        .unwrap()
        .identify(token.expose(), UnixMillis(0));
    assert!(identity.unwrap().may(Scope::Worker));
    assert!(
        grant
            .entry_with_labels(Some(&["gpu".into()].into()))
            .contains("gpu")
    );
}

const _: fn(mvm_client::Claimed) -> mvm_api::Claimed = |claimed| claimed;

const _: () = {
    const fn has_auto_traits<T: Send + Sync + Unpin + UnwindSafe + RefUnwindSafe>() {}
    has_auto_traits::<(App<()>, NodeConfig, Worker, Keeper, Queue)>();
    has_auto_traits::<(http::Guard, http::Names, mvm_node::tls::ServerTls)>();
};

#[test]
fn released_machine_settings_keep_their_json_and_lose_no_new_key() {
    assert_eq!(
        json!(mvm_job::Machines::default()),
        json!(mvm_job_core::Machines::default())
    );
    let file = tempfile::NamedTempFile::new().unwrap();
    let read = |key| {
        std::fs::write(&file, format!("machines.{key} = true")).unwrap();
        mvm_node::config::read_worker_file(file.path())
    };
    assert!(read("require_kvm").unwrap().unwrap().require_kvm);
    let error = read("nested_virtualization").unwrap_err().to_string();
    assert!(error.contains("only by the program"), "{error}");
}

#[test]
fn a_released_machine_job_keeps_its_json_and_loses_no_new_field() {
    let mut payload = json!({
        "name": "test", "image": "rust:1", "command": ["true"], "network": "public",
        "repository": "https://forge.example/a", "revision": "HEAD", "branch": "main",
        "environment": { "A": "a" }, "secret_environment": { "B": "b" },
        "caches": { "build": "target" }, "artifacts": ["out"],
    });
    let job = mvm_job::MachineJob::parse(&payload).unwrap();
    assert_eq!(job.spec().payload, payload);
    payload["pull"] = json!(true);
    let error = mvm_job::MachineJob::parse(&payload).unwrap_err();
    assert!(error.contains("unknown field `pull`"), "{error}");
}
