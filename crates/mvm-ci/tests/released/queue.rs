//! Programs that use `mvm-store` and `mvm-flow`, with statements of `mvm-queue`.

use std::{
    collections::BTreeMap,
    panic::{RefUnwindSafe, UnwindSafe},
    path::Path,
    sync::{Arc, OnceLock, Weak},
    time::Duration,
};

use axum::body::Bytes;
use futures_util::future::BoxFuture;
use mvm_flow::{
    SqliteJournal,
    abi::{Answer as GuestAnswer, Command},
    guest::{CannotRun, Guests, Host, Limits, Stopped},
    id::{ExecutionId, ModuleHash},
    limits::ModuleLimits,
    record::Digest,
};
use mvm_queue::sql::Statement;
use mvm_store::{Answer, Ended, Folder, Incarnation, NoAnswer, Options, Replica, Sending, Wire};

/// Delivers messages to nodes 1 and 2 within this process.
#[derive(Debug, Default)]
struct LocalWire(OnceLock<BTreeMap<u64, Weak<Replica>>>);

impl Wire for LocalWire {
    fn send(&self, node: u64, message: Bytes, _within: Duration) -> Sending {
        let replica = self.0.get().and_then(|nodes| nodes.get(&node)?.upgrade());
        Box::pin(async move {
            let replica = replica.ok_or(NoAnswer::NotSent("it is down".into()))?;
            let response = replica.answer(message).await;
            response.map_err(|error| NoAnswer::NotSent(error.to_string()))
        })
    }
}

fn options(folder: &Path, node: u64) -> Options {
    Options {
        node,
        incarnation: Incarnation(node),
        folder: folder.join(node.to_string()),
        backups: folder.join("backups"),
        heartbeat: Duration::from_millis(100),
        // No second election may start on a busy host.
        election_min: Duration::from_secs(20),
        election_max: Duration::from_secs(30),
    }
}

fn statement(sql: &'static str) -> Statement {
    Statement {
        sql: sql.into(),
        parameters: Vec::new(),
    }
}

async fn replicate(folder: &Path) {
    let wire = Arc::new(LocalWire::default());
    let leader = Replica::open(options(folder, 1), wire.clone())
        .await
        .unwrap();
    let disk = Arc::new(Folder::open(&folder.join("2/log")).unwrap());
    let follower = Replica::open_on(options(folder, 2), wire.clone(), disk)
        .await
        .unwrap();
    let nodes = [&leader, &follower].map(|replica| (replica.node(), Arc::downgrade(replica)));
    wire.0.set(nodes.into()).unwrap();
    leader
        .initialize([1, 2].map(|node| (node, Incarnation(node))).into())
        .await
        .unwrap();
    leader.wait_for_leader(|node, _term| node == Some(1)).await;

    let create = statement("CREATE TABLE words AS SELECT 'hello' AS word");
    let select = statement("SELECT word FROM words");
    match leader
        .write(vec![create], Some(select.clone()))
        .await
        .unwrap()
    {
        Answer::Done(rows) => assert_eq!(rows, ["hello"]),
        Answer::Refused(reason) => panic!("{reason}"),
    }
    let index = leader.view().last_log_index;
    follower
        .applied()
        .wait_for(|applied| *applied >= index)
        .await
        .unwrap();
    assert_eq!(follower.read(&select).await.unwrap(), ["hello"]);

    follower.close().await;
    leader.close().await;
    match leader.ended().await {
        Ended::Failed(reason) => assert!(reason.ends_with("closed"), "{reason}"),
        ended @ (Ended::Stopped | Ended::Hangs(_) | Ended::Damaged(_)) => panic!("{ended:?}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_is_replicated_over_a_custom_wire() {
    let folder = tempfile::tempdir().unwrap();
    // Spawning also checks that the futures are `Send`.
    let task = tokio::spawn(async move { replicate(folder.path()).await });
    tokio::time::timeout(Duration::from_secs(120), task)
        .await
        .unwrap()
        .unwrap();
}

#[tokio::test]
async fn a_rebuild_reports_the_error_of_a_custom_wire() {
    let folder = tempfile::tempdir().unwrap();
    let wire: Arc<dyn Wire> = Arc::new(LocalWire::default());
    let result = mvm_store::rebuild(&options(folder.path(), 1), &wire, &[2]).await;
    assert_eq!(result.unwrap_err(), "node 2: it is down");
}

struct PausingHost;

impl Host for PausingHost {
    fn submit(&mut self, _command: Command) -> BoxFuture<'_, Result<GuestAnswer, Stopped>> {
        Box::pin(async { Err(Stopped::Paused) })
    }
}

#[tokio::test]
async fn the_workflow_crate_compiles_modules() {
    let guests = Guests::<PausingHost>::new(None).unwrap();
    let bytes = b"\0asm\x01\0\0\0";
    let hash = ModuleHash::of(bytes);
    let module = guests.module::<CannotRun>(&hash, async { Ok(bytes.to_vec()) });
    assert!(!module.await.unwrap().has("main"));
}

#[test]
fn workflow_items_keep_their_paths() {
    let limits = ModuleLimits {
        guest: Limits {
            memory_bytes: 256 << 20,
            instructions: 20_000_000_000,
        },
        journal_bytes: mvm_flow::journal::JOURNAL_BYTES_MAX,
        run_time: None,
        runs: None,
    };
    assert_eq!(limits, ModuleLimits::default());
    let child =
        |digest: &str| ExecutionId::of_child(ExecutionId::new(1), 0, &Digest(digest.into()));
    assert_ne!(child("a"), child("b"));

    let client = mvm_flow::http::client(reqwest::Client::builder).unwrap();
    let error = client.get("no URL").build().unwrap_err();
    assert_eq!(
        mvm_flow::http::in_full(&error),
        "builder error: relative URL without a base"
    );
}

const _: () = {
    const fn is_unwind_safe<T: UnwindSafe + RefUnwindSafe>() {}
    is_unwind_safe::<SqliteJournal>();
    is_unwind_safe::<mvm_flow::callers::Callers>();
    is_unwind_safe::<mvm_flow::hub::Hub>();
    is_unwind_safe::<mvm_flow::limits::Room>();
};
