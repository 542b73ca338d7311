//! Runs a node: checks the host, opens the ports, joins the cluster, and shuts down.
//!
//! ```text
//!  check data directory and ports ──▶ open HTTP ──▶ take part ──▶ serve
//!                                       /health 200, /ready 503    /ready 200
//!                                       systemd: started
//!  shutdown: clients get 503 ──▶ another node leads (others are still served) ──▶ close HTTP
//! ```

mod access;
mod announce;
mod error;
mod expiry;
mod first_release;
mod host;
mod members;
mod p2p;
mod part;
mod pulse;
mod reload;
mod work;

use std::{future::Future, sync::Arc, time::Duration};

use async_recursion::async_recursion as boxed;
use tokio::{
    sync::{oneshot, watch},
    task::JoinSet,
};

use self::{
    access::AccessControl,
    announce::Announcer,
    host::{Ports, prepare_data_directory},
    p2p::Peers,
    reload::Reloadable,
    work::NodeWorker,
};
pub use self::{error::ServeError, reload::Reload};
use crate::{
    artifacts::Artifacts,
    config::Config,
    descriptors, disk, flow, forge,
    http::{self, App, HEAD_TIMEOUT, Host, Limits},
    join::{self, Directory},
    notify::Manager,
    reload::Live,
    restore::{self, Restore, Source},
    store::{BACKUPS, ClusterStore, Store, keep_space, prepare_backups},
    worker::{Control, GIVE_BACK_TIMEOUT, Outputs},
};

/// The limit on connections from other nodes. Each opens a few dozen.
const NODE_CONNECTIONS_MAX: usize = 1024;

/// The time that requests in flight get after everything else has stopped.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(4);

/// A generous bound on a shutdown, without the grace periods of jobs and workflows.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);

/// Runs a node until `shutdown` completes, then closes it in order.
///
/// Fails within a second or so if the host is unfit: the data directory cannot be written or is in
/// use, or a port is taken. Forming a cluster has no time limit; `/ready` reports the progress.
///
/// A shutdown takes about as long as the jobs take to end, and a leader hands over at once. A
/// caller may stop waiting for it; nothing acknowledged is lost.
///
/// With a `backup`, the node founds a cluster with its contents. This is only for a node with an
/// empty data directory; the other nodes start without data, as for a new cluster. An incomplete
/// backup fails before anything is written. `backup` may also be the data directory of a stopped
/// node.
///
/// If this process is a systemd service, it reports its status to systemd.
///
/// Must be called in a multi-threaded Tokio runtime with I/O and time.
pub async fn serve(
    config: Config,
    backup: Option<Restore<'_>>,
    reload: Reload,
    shutdown: impl Future<Output = ()>,
) -> Result<(), ServeError> {
    let (stop, stop_request) = oneshot::channel();
    let mut node = run(config, backup.as_ref(), reload, stop_request);
    tokio::select! {
        ended = &mut node => return ended,
        () = shutdown => {}
    }
    // The node may have just ended.
    let _ = stop.send(());
    node.await
}

#[boxed]
async fn run(
    config: Config,
    backup: Option<&Restore<'_>>,
    reload: Reload,
    mut shutdown: oneshot::Receiver<()>,
) -> Result<(), ServeError> {
    let manager = Manager::from_environment();
    mvm_store_core::tune();
    mvm_store_core::properties::register();
    descriptors::make_room(config.access.connections_max);
    let file = backup.map(|it| it.from).filter(|path| !path.is_dir());
    let mut source = file.map(Source::backup).transpose()?;
    let _lock = prepare_data_directory(&config.data_dir)?;
    let mut directory = Directory::open(&config.data_dir, config.node_id)?;
    if let Some(backup) = backup {
        restore::check_target(&directory, &config.data_dir)?;
        directory.begin_restore()?;
        let salvage = || Source::salvage(backup.from, &config.data_dir);
        let found = source.take().map_or_else(salvage, Ok);
        let found = found.and_then(|it| it.prepare(backup, &config.data_dir));
        source = Some(found.inspect_err(|_refused| directory.end_restore())?);
        if source.as_ref().and_then(Source::replaced).is_none() {
            tracing::warn!(
                "restoring without --replace: deployments, and statuses of commits without a new \
                 webhook, are held until a `job release`; other jobs run, so drill without slots"
            );
        }
    }
    let access = AccessControl::open(&config)?;
    // It outlives the ports, so that no command reaches this node without finding its token.
    let announcer = Arc::new(Announcer::bind(&config));
    let Ports {
        clients: listener,
        nodes: node_listener,
        workflows: flow_listener,
    } = Ports::open(&config).await?;
    tracing::info!(
        node = config.node_id,
        listen = %config.listen,
        data_dir = %config.data_dir.display(),
        members = config.members.len(),
        "node starting"
    );
    access::warn(&config, config.listen);
    let peers = Peers::open(&config).await?;

    let backups = config.data_dir.join(BACKUPS);
    prepare_backups(&backups)
        .await
        .map_err(|source| ServeError::DataDirectory {
            path: backups.clone(),
            source,
        })?;
    // Persist the standing first, so that other nodes can rely on it.
    if !directory.has_lost_store() {
        directory.note(directory.standing().clone())?;
    }
    let store = ClusterStore::new(&config, directory.standing().clone(), access.client.clone());
    let record_file = directory.record_file();
    store.reset_record(record_file.record());
    store.succession.set(directory.succession()?);
    store
        .restores
        .set(directory.check_no_restore().is_err() && !directory.had_data());
    // This precedes serving other nodes, which must not mistake this node for a new one.
    part::give_up_store(&config, &store, &directory).await?;
    let control = Arc::new(Control::new(config.slots));
    let outputs = Arc::new(Outputs::new(&config.data_dir));
    let artifacts = Artifacts::new(&config, Arc::clone(&store.peers));
    let (mut node_worker, jobs) =
        NodeWorker::new(&config, &store, &control, Arc::clone(&outputs), &artifacts);
    node_worker.prepare(&config)?;
    node_worker.apply(&config);
    let repositories = Live::new(Arc::clone(&config.repositories));
    let flow_limits = flow::limits(config.flow_limits.as_deref())?;
    let forges = Arc::default();
    let host = Host {
        control: Arc::clone(&control),
        outputs,
        artifacts: artifacts.clone(),
        repositories: repositories.clone(),
        forges: Arc::clone(&forges),
        speaks_tls: access.server.is_some(),
        flow_limits: flow_limits.clone(),
        lease: config.lease,
        p2p: peers.listener.clone(),
    };
    let app = App::on_host(
        Arc::clone(&store),
        config.node_id,
        config.secret_store.expose(),
        access.guard(),
        host,
    );
    let limits = Limits {
        connections_max: config.access.connections_max,
        head_timeout: HEAD_TIMEOUT,
    };
    let tls = access.server.clone();
    let (close_http, http_closing) = watch::channel(());
    let closing = || {
        let mut closed = http_closing.clone();
        // It fails when the sender is dropped.
        async move { drop(closed.changed().await) }
    };
    let mut http = JoinSet::new();
    let names = access.names.clone();
    let for_own_pages = move |router| match &names {
        Some(names) => names.clone().guard(router),
        None => router,
    };
    let router = for_own_pages(Arc::clone(&app).router());
    if let Some(streams) = peers.clients {
        http.spawn(http::serve_peers(
            streams,
            router.clone(),
            limits,
            closing(),
        ));
    }
    http.spawn(http::serve(listener, router, tls, limits, closing()));
    let mut keeper = JoinSet::new();
    keeper.spawn(artifacts.clone().clean_up(Arc::clone(&store)));
    if let Some(listener) = peers.listener.clone() {
        keeper.spawn(async move { listener.run().await });
    }
    keeper.spawn(members::follow(
        Arc::clone(&store),
        record_file,
        access.nodes.clone(),
    ));
    if let Some(listener) = node_listener {
        let limits = Limits {
            connections_max: NODE_CONNECTIONS_MAX,
            head_timeout: HEAD_TIMEOUT,
        };
        let router = Arc::clone(&app).router_for_nodes();
        let tls = access.nodes.clone();
        keeper.spawn(http::serve(
            listener,
            router,
            tls,
            limits,
            std::future::pending(),
        ));
    }
    keeper.spawn({
        let store = Arc::clone(&store);
        async move { store.keep().await }
    });
    keeper.spawn({
        let (data_dir, metrics) = (config.data_dir.clone(), Arc::clone(store.metrics()));
        async move { disk::probe(data_dir, &metrics).await }
    });
    keeper.spawn(keep_space(
        config.data_dir.clone(),
        config.data_dir.join(join::STORE),
        Arc::clone(store.metrics()),
    ));
    if let Some(server) = access.server.clone() {
        keeper.spawn(expiry::watch(
            server,
            access.nodes.clone(),
            Arc::clone(store.metrics()),
        ));
    }
    let (tokens, flow_tls) = (access.tokens.clone(), access.server.clone());
    let client_tls = access.client.clone();
    keeper.spawn(Arc::clone(&announcer).run(Arc::clone(&tokens), Arc::clone(&store)));
    keeper.spawn(forge::run(
        Arc::clone(&store),
        config.node_id,
        config.lease,
        repositories.clone(),
        forges,
    ));
    keeper.spawn(Arc::clone(&app).monitor_forges());
    let reloadable = Reloadable {
        artifacts: artifacts.clone(),
        access,
        worker: node_worker,
        repositories,
        store: Arc::clone(&store),
    };
    keeper.spawn(reloadable.keep(reload, manager.clone()));

    let mut worker = JoinSet::from_iter([jobs]);

    let mut workflows = JoinSet::new();
    let (stop_workflows, workflows_stop) = watch::channel(false);
    if config.flow_slots > 0 {
        let engine = Arc::new(work::engine(&config, &store, &control, flow_limits)?);
        let journal = Arc::clone(engine.journal());
        keeper.spawn(async move {
            journal.keep().await;
        });
        let router = mvm_flow_core::api::router(Arc::clone(&engine));
        let router = for_own_pages(flow::guarded(router, tokens));
        if let Some(streams) = peers.workflows {
            keeper.spawn(http::serve_peers(
                streams,
                router.clone(),
                limits,
                std::future::pending(),
            ));
        }
        if let Some(listener) = flow_listener {
            // Requests in flight are aborted at shutdown, and their clients retry.
            keeper.spawn(http::serve(
                listener,
                router,
                flow_tls,
                limits,
                std::future::pending(),
            ));
        }
        workflows.spawn(async move { engine.run(workflows_stop).await });
    }

    // HTTP is up. The cluster may be waiting for nodes that start after this one, so only `/ready`
    // reports on it.
    manager.ready().await;
    keeper.spawn({
        let (manager, node) = (manager.clone(), config.node_id);
        let (store, control) = (Arc::clone(&store), Arc::clone(&control));
        async move { pulse::beat(manager, node, &*store, &control).await }
    });

    let outcome = tokio::select! {
        outcome = part::take_part(&config, &store, &mut directory, source, client_tls) => match outcome {
            Err(error) => Err(error),
            Ok(never) => match never {},
        },
        never = join::report_lost_majority(&store, backup.is_some()) => match never {},
        _ = &mut shutdown => Ok(()),
        ended = http.join_next() => Err(http_ended(ended)),
    };

    tracing::info!(node = config.node_id, "node stopping");
    // Jobs and workflows each get a grace period. The engine keeps the one of its start.
    let stop_grace = store.config.get().stop_grace;
    let at_most = stop_grace + config.stop_grace + STOP_TIMEOUT;
    manager.stopping(at_most).await;
    // This is needed without a worker too, because `/ready` and the workflows depend on it.
    control.stop(stop_grace).await;
    let deploying = || tokio::time::timeout(STOP_TIMEOUT / 6, control.deployments_ended());
    while deploying().await.is_err() {
        manager.stopping(at_most).await;
    }
    // Jobs that were not given back end with the worker, and are free when their leases expire.
    let _ = tokio::time::timeout(GIVE_BACK_TIMEOUT, worker.join_next()).await;
    worker.shutdown().await;
    stop_workflows.send_replace(true);
    // The engine enforces the grace period itself.
    workflows.join_next().await;
    artifacts.announce(&*store, true).await;
    store.refuse_clients();
    app.end_streams();
    store.shut_down().await;
    keeper.shutdown().await;
    drop(close_http);
    let drained = async { while http.join_next().await.is_some() {} };
    if tokio::time::timeout(DRAIN_TIMEOUT, drained).await.is_err() {
        tracing::warn!("closed connections that were still busy");
    }
    if let Some(listener) = peers.listener {
        listener.close().await;
    }
    tracing::info!(node = config.node_id, "node stopped");
    outcome
}

fn http_ended(ended: Option<Result<(), tokio::task::JoinError>>) -> ServeError {
    let detail = match ended {
        Some(Ok(())) | None => "it ended without an error".to_owned(),
        Some(Err(error)) => error.to_string(),
    };
    ServeError::Http { detail }
}
