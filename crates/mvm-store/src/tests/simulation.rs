//! A cluster under everything that happens to one, and clients whose view of it is judged (`mvm-check`): nodes are killed
//! and lose power in the midst of a write, disks fill up, fail and hang, links are cut, lose and delay, clocks jump, leaders
//! hand over. One seed, one run.
//!
//! In the end all databases must be the same, to the last row.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
    time::Duration,
};

use mvm_check::{
    Action, Ask, At, Consistency, Drained, Ends, JobSeen, Plan, Recorder, Rules, Target, Token,
    Told, Violation, judge,
};
use mvm_queue::{
    Answer as Read, Change, Command, Effect, Filter, JobId, JobSpec, Order, PAGE_MAX, Query,
    RequestId, UnixMillis, sql,
};
use openraft::CommittedLeaderId;
use tokio::{
    task::JoinSet,
    time::{Instant, advance, sleep, timeout},
};

use super::{disk::SimulatedDisk, network::Network};
use crate::{
    Answer, Ended, Incarnation, OpenError, Options, Replica,
    log::Log,
    planted::{self, Bug},
    state::{Position, first_path},
    types::{LogId, Membership, StoredMembership},
};

const NODES: u64 = 3;
/// What clients wait for, as at a node.
const GIVE_UP: Duration = Duration::from_millis(2_700);
const CONNECT: Duration = Duration::from_millis(20);
const TROUBLE: Duration = Duration::from_secs(8);
const CALM: Duration = Duration::from_secs(30);
const HOUR_MS: u32 = 3_600_000;

struct Cluster {
    network: Network,
    folder: PathBuf,
    disks: BTreeMap<u64, SimulatedDisk>,
    began: Instant,
    /// By how many milliseconds the wall clocks of nodes are wrong.
    clocks: Mutex<BTreeMap<u64, i64>>,
    /// What broke that no client can see.
    broken: Mutex<Option<String>>,
}

/// Gives the statements that drop what never runs here: clients only submit and cancel, without concurrency keys. Each connection
/// parses all procedures of a database, which would take a third of a run.
const DROP_UNUSED: &str = "
    SELECT group_concat(format('DROP %s %s', type, name), ';') FROM sqlite_schema
    WHERE name GLOB 'jobs_key_*' AND type = 'trigger'
       OR name = 'admit'
       OR name GLOB 'call_*' AND type = 'view' AND name NOT GLOB 'call_submit*' AND name NOT GLOB 'call_cancel*'";

/// A database with the queue's tables, which all nodes begin with.
fn template(folder: &Path) -> PathBuf {
    let path = folder.join("template.db");
    let connection = rusqlite::Connection::open(&path).unwrap();
    for statement in sql::upgrade(0) {
        connection.execute_batch(&statement.sql).unwrap();
    }
    let unused = connection.query_row(DROP_UNUSED, (), |row| row.get::<_, String>(0));
    connection.execute_batch(&unused.unwrap()).unwrap();
    // Shows what is applied twice, which the queue itself does not mind.
    let count =
        "CREATE TABLE applied (number INTEGER NOT NULL) STRICT; INSERT INTO applied VALUES (0)";
    connection.execute_batch(count).unwrap();
    let first = LogId::new(CommittedLeaderId::new(1, 1), 1);
    let members: BTreeMap<u64, Incarnation> =
        (1..=NODES).map(|node| (node, Incarnation(node))).collect();
    let voters = vec![members.keys().copied().collect()];
    let position = Position {
        applied: Some(first),
        membership: StoredMembership::new(Some(first), Membership::new(voters, members)),
        log_from: 1,
    };
    Position::read(&connection).unwrap();
    position.write(&connection).unwrap();
    // Less is written, and a full disk is met sooner.
    let small_pages = "PRAGMA page_size = 1024; VACUUM";
    connection.execute_batch(small_pages).unwrap();
    path
}

impl Cluster {
    fn new(seed: u64, folder: &Path, template: &Path) -> Self {
        let folder = folder.join(seed.to_string());
        let mut disks = BTreeMap::new();
        for node in 1..=NODES {
            let store = folder.join(node.to_string());
            fs::create_dir_all(&store).unwrap();
            fs::copy(template, first_path(&store)).unwrap();
            let disk = SimulatedDisk::default();
            let mut log = Log::open(Arc::new(disk.clone())).unwrap();
            log.purge(LogId::new(CommittedLeaderId::new(1, 1), 1))
                .unwrap();
            disks.insert(node, disk);
        }
        Self {
            network: Network::new(seed),
            folder,
            disks,
            began: Instant::now(),
            clocks: Mutex::default(),
            broken: Mutex::default(),
        }
    }

    fn options(&self, node: u64) -> Options {
        let folder = self.folder.join(node.to_string());
        Options {
            node,
            incarnation: Incarnation(node),
            backups: folder.clone(),
            folder,
            heartbeat: Duration::from_millis(100),
            election_min: Duration::from_millis(400),
            election_max: Duration::from_millis(800),
        }
    }

    fn wall_clock(&self, node: u64) -> UnixMillis {
        let off = self.clocks.lock().unwrap().get(&node).copied();
        let since = i64::try_from(self.began.elapsed().as_millis()).unwrap();
        UnixMillis(i64::from(HOUR_MS) + since + off.unwrap_or(0))
    }

    /// A node as it runs: whatever ends it but a kill, it starts again.
    async fn live(&self, node: u64) {
        loop {
            let (options, wire) = (self.options(node), self.network.wire(node));
            let disk = Arc::new(self.disks[&node].clone());
            let reason = match Replica::open_on(options.clone(), Arc::clone(&wire), disk).await {
                Ok(replica) => {
                    self.network.join(Arc::clone(&replica));
                    let ended = replica.ended().await;
                    self.network.leave(node);
                    replica.close().await;
                    match ended {
                        Ended::Damaged(detail) => OpenError::DatabaseDamaged(detail),
                        Ended::Failed(detail) => OpenError::Host(detail),
                        Ended::Hangs(_) => continue,
                        Ended::Stopped => return,
                    }
                }
                Err(error) => error,
            };
            if !matches!(reason, OpenError::Host(_)) {
                *self.broken.lock().unwrap() = Some(format!("node {node}: {reason}"));
            }
            sleep(Duration::from_millis(200)).await;
        }
    }

    /// Copies the database as it is, for a power loss that takes back what came after.
    fn note_database(&self, node: u64) {
        let store = self.folder.join(node.to_string());
        let noted = store.join("noted");
        let _ = fs::remove_dir_all(&noted);
        fs::create_dir(&noted).unwrap();
        for file in fs::read_dir(&store).unwrap().map(|file| file.unwrap()) {
            let name = file.file_name().into_string().unwrap();
            if name.ends_with(".db") || name.ends_with("-wal") {
                fs::copy(file.path(), noted.join(name)).unwrap();
            }
        }
    }

    fn lose_power(&self, node: u64) {
        let store = self.folder.join(node.to_string());
        let network = self.network.clone();
        self.disks[&node].crash(Some(move || network.below(2) == 0));
        for file in fs::read_dir(&store).unwrap().map(|file| file.unwrap()) {
            if file.path().is_file() {
                fs::remove_file(file.path()).unwrap();
            }
        }
        for file in fs::read_dir(store.join("noted"))
            .unwrap()
            .map(|file| file.unwrap())
        {
            fs::copy(file.path(), store.join(file.file_name())).unwrap();
        }
    }

    async fn propose(&self, node: u64, command: Command) -> Told {
        let refused = |detail: &str| Told::Refused {
            detail: detail.to_owned(),
        };
        let unknown = || Told::Unknown {
            detail: "no answer".to_owned(),
        };
        let Some(asked) = self.network.replica(node) else {
            return unknown();
        };
        let Some(leader) = asked.view().leader else {
            return refused("no leader");
        };
        if leader != node && !self.network.reaches(node, leader) {
            return refused("the leader is out of reach");
        }
        let Some(leader) = self.network.replica(leader) else {
            return refused("the leader is gone");
        };
        if leader.view().leader != Some(leader.node()) {
            return refused("it leads no more");
        }
        sleep(CONNECT).await;
        let commands = [command];
        let mut statements = sql::statements(&commands);
        statements.push(sql::Statement {
            sql: "UPDATE applied SET number = number + 1".into(),
            parameters: Vec::new(),
        });
        let written = leader.write(statements, Some(sql::outcomes(&commands)));
        let Ok(Ok(Answer::Done(rows))) = timeout(GIVE_UP, written).await else {
            return unknown();
        };
        if !self.network.reaches(leader.node(), node) && leader.node() != node {
            return unknown();
        }
        match sql::interpret(&commands, rows).unwrap().pop().flatten() {
            Some(Ok(Effect::Submitted { job, .. })) => Told::Submitted {
                job: mvm_check::JobId(job.0),
            },
            Some(Ok(Effect::Cancelled { state, .. })) => Told::Moved {
                state: state.to_string(),
            },
            Some(Ok(other)) => panic!("{other:?}"),
            Some(Err(refusal)) => Told::Rejected {
                status: 409,
                detail: refusal.to_string(),
            },
            None => unknown(),
        }
    }

    async fn list(&self, node: u64, consistency: Consistency) -> Told {
        let refused = |detail: &str| Told::Refused {
            detail: detail.to_owned(),
        };
        let Some(asked) = self.network.replica(node) else {
            return Told::Unknown {
                detail: "nobody answers".to_owned(),
            };
        };
        let from = match (consistency, asked.view().leader) {
            (Consistency::Local, _) => asked,
            (Consistency::Linearizable, Some(leader)) => {
                let leader = self.network.replica(leader);
                match leader.filter(|leader| {
                    leader.node() == node || self.network.reaches(node, leader.node())
                }) {
                    Some(leader) => leader,
                    None => return refused("the leader is out of reach"),
                }
            }
            (Consistency::Linearizable, None) => return refused("no leader"),
        };
        if consistency == Consistency::Linearizable
            && from.catch_up(Instant::now() + GIVE_UP / 2).await.is_err()
        {
            return refused("no quorum");
        }
        let query = Query::List {
            after: None,
            limit: PAGE_MAX,
            order: Order::OldestFirst,
            filter: Filter::default(),
        };
        let rows = from.read(&sql::select(&query)).await;
        // Who was killed meanwhile has said nothing.
        let still = self.network.replica(from.node());
        if !still.is_some_and(|still| Arc::ptr_eq(&still, &from)) {
            return Told::Unknown {
                detail: "it was killed".to_owned(),
            };
        }
        let rows = match rows {
            Ok(rows) => rows,
            // It is about to start again.
            Err(detail) if consistency == Consistency::Local => return Told::Unknown { detail },
            Err(detail) => panic!("{detail}"),
        };
        let Ok(Read::Jobs { jobs, .. }) = sql::answer(&query, rows) else {
            panic!("the store answered another question");
        };
        let seen = jobs.into_iter().map(|job| JobSeen {
            id: mvm_check::JobId(job.id.0),
            key: job.spec.idempotency_key.unwrap_or_default(),
            state: job.state.to_string(),
            token: Token(job.token.0),
            claimed_by: job.claimed_by,
        });
        Told::Listed {
            jobs: seen.collect(),
        }
    }

    /// One misfortune after another, and then none.
    async fn trouble(&self, nodes: &mut BTreeMap<u64, JoinSet<()>>, me: &Arc<Self>) {
        let below = |bound| self.network.below(bound);
        // A power loss takes the database back to before the misfortune that precedes it, or to after that.
        let draw = || {
            let (node, misfortune) = (u64::from(1 + below(NODES as u32)), below(10));
            let loses_power = misfortune <= 2 && below(2) == 0;
            if loses_power {
                self.note_database(node);
            }
            (node, misfortune, loses_power)
        };
        let mut next = draw();
        while self.began.elapsed() < TROUBLE {
            let (node, misfortune, loses_power) = std::mem::replace(&mut next, draw());
            if loses_power && below(2) == 0 {
                self.note_database(node);
            }
            sleep(Duration::from_millis(u64::from(100 + below(500)))).await;
            match misfortune {
                0..=2 => {
                    // Without a word, in the midst of whatever it does.
                    nodes.remove(&node);
                    if let Some(replica) = self.network.leave(node) {
                        replica.state().kill();
                    }
                    match loses_power {
                        true => self.lose_power(node),
                        false => self.disks[&node].crash(None::<fn() -> bool>),
                    }
                    sleep(Duration::from_millis(u64::from(below(1_000)))).await;
                    start(nodes, me, node);
                }
                3 => {
                    let other = 1 + node % NODES;
                    self.network.cut(node, other);
                    if below(2) == 0 {
                        self.network.cut(other, node);
                    }
                }
                4 => {
                    // The node is mute, deaf, or both.
                    let ways = below(4);
                    for other in (1..=NODES).filter(|other| *other != node) {
                        if ways != 0 {
                            self.network.cut(node, other);
                        }
                        if ways != 1 {
                            self.network.cut(other, node);
                        }
                    }
                }
                5 => self.network.lose_one_in(
                    5 + below(20),
                    Duration::from_millis(u64::from(1 + below(150))),
                ),
                6 => {
                    let replica = self.network.replica(node);
                    match (&replica, below(3)) {
                        (Some(replica), 0) => replica.state().fill(true),
                        (_, 1) => self.disks[&node].fail(true),
                        _ => self.disks[&node].fill(true),
                    }
                    sleep(Duration::from_millis(u64::from(below(1_500)))).await;
                    self.disks[&node].fill(false);
                    self.disks[&node].fail(false);
                    if let Some(replica) = replica {
                        replica.state().fill(false);
                    }
                }
                7 => {
                    // Some for longer than a replica waits, and meanwhile other things happen.
                    let (hanging, lasts) = (self.disks[&node].hang(), below(9_000));
                    tokio::spawn(async move {
                        sleep(Duration::from_millis(u64::from(lasts))).await;
                        drop(hanging);
                    });
                }
                8 => {
                    let off = i64::from(below(2 * HOUR_MS)) - i64::from(HOUR_MS);
                    self.clocks.lock().unwrap().insert(node, off);
                    // Monotonic clocks jump as on a host that stood still: all that waits for a time is due at once.
                    advance(Duration::from_millis(u64::from(below(2_000)))).await;
                }
                _ => {
                    if let Some(replica) = self.network.replica(node) {
                        replica.hand_over().await;
                    }
                }
            }
            if below(2) == 0 {
                self.network.heal();
            }
        }
        self.network.heal();
    }

    /// Waits until all nodes have the same entries, and looks whether they hold the same.
    async fn agree(&self) -> Result<(), String> {
        let (began, mut last) = (Instant::now(), String::new());
        loop {
            for replica in self.network.replicas() {
                let compared = timeout(Duration::from_secs(5), replica.compare()).await;
                if let Ok(Ok(_)) | Err(_) = compared {
                    let told = |replica: &Arc<Replica>| {
                        let digest = replica.state().digest().borrow().map(|digest| digest.index);
                        format!("{} {:?} {digest:?}", replica.node(), replica.view())
                    };
                    let all: Vec<_> = self.network.replicas().iter().map(told).collect();
                    last = format!("{compared:?}; {all:#?}");
                }
                if let Ok(Ok(compared)) = compared
                    && compared.silent.is_empty()
                    && compared.same.len() + compared.differ.len() == NODES as usize
                {
                    return match compared.differ.is_empty() {
                        true => Ok(()),
                        false => Err(format!("the databases differ: {compared:?}")),
                    };
                }
            }
            if began.elapsed() > CALM {
                return Err(format!("the nodes do not come together: {last}"));
            }
            sleep(Duration::from_millis(200)).await;
        }
    }
}

fn start(nodes: &mut BTreeMap<u64, JoinSet<()>>, cluster: &Arc<Cluster>, node: u64) {
    let cluster = Arc::clone(cluster);
    let mut incarnation = JoinSet::new();
    incarnation.spawn(async move { cluster.live(node).await });
    nodes.insert(node, incarnation);
}

impl Target for Cluster {
    async fn ask(&self, ask: &Ask) -> Told {
        let change = match &ask.action {
            Action::Submit { key, spec } => {
                let mut spec: JobSpec = serde_json::from_value(spec.clone()).unwrap();
                spec.idempotency_key = Some(key.clone());
                Change::Submit {
                    job: JobId(format!("{key}-{}-{}", ask.node, self.now())),
                    submitted_on: ask.node.0,
                    spec: Box::new(spec),
                    tick: None,
                }
            }
            Action::Cancel { job } => Change::Cancel {
                job: JobId(job.0.clone()),
                reason: None,
            },
            Action::List { consistency } => return self.list(ask.node.0, *consistency).await,
            other => panic!("nobody works here: {other}"),
        };
        let command = Command {
            request: RequestId(ask.request.clone()),
            at: self.wall_clock(ask.node.0),
            change,
        };
        self.propose(ask.node.0, command).await
    }

    fn now(&self) -> At {
        At::from(self.began.elapsed())
    }

    async fn sleep(&self, duration: Duration) {
        sleep(duration.max(Duration::from_millis(1))).await;
    }
}

fn run(seed: u64, folder: &Path, template: &Path) -> Result<(), String> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .unwrap();
    let _inside = runtime.enter();
    let cluster = Arc::new(Cluster::new(seed, folder, template));
    let ran = runtime.block_on(async {
        let mut nodes = BTreeMap::new();
        for node in 1..=NODES {
            start(&mut nodes, &cluster, node);
        }
        while cluster.network.replicas().len() < NODES as usize {
            sleep(Duration::from_millis(1)).await;
        }
        let plan = Plan {
            seed,
            nodes: NODES,
            submitters: 3,
            jobs_each: 12,
            until_calm: false,
            shared_jobs: 6,
            workers: 0,
            pace: Duration::from_millis(300),
            lease: Duration::from_secs(6),
            misbehave: true,
            reads_one_in: 3,
        };
        let recorder = Recorder::new(seed);
        let trouble = cluster.trouble(&mut nodes, &cluster);
        let ((), drained) = mvm_check::run(&*cluster, &recorder, &plan, trouble, CALM).await;
        if drained == Drained::TimeIsOver {
            return Err("after all was healed the cluster did not go on".to_owned());
        }
        cluster.agree().await?;
        if let Some(broken) = cluster.broken.lock().unwrap().take() {
            return Err(broken);
        }
        let rules = Rules {
            lease: None,
            ends: Ends::Kept,
        };
        let violations: Vec<Violation> = judge(&recorder.history(), rules);
        match violations.first() {
            None => Ok(()),
            Some(violation) => Err(violation.to_string()),
        }
    });
    // Nodes know the network, and it knows them.
    (1..=NODES).for_each(|node| drop(cluster.network.leave(node)));
    let _ = fs::remove_dir_all(folder.join(seed.to_string()));
    ran
}

/// Runs seeds on all processors, until one of them fails.
fn search(seeds: std::ops::Range<u64>, bug: Option<Bug>) -> Option<String> {
    crate::tune();
    // In memory where there is such a place: nothing here has to outlive the host.
    let memory = Path::new("/dev/shm");
    let folder = match memory.is_dir() {
        true => tempfile::tempdir_in(memory).unwrap(),
        false => tempfile::tempdir().unwrap(),
    };
    let template = template(folder.path());
    let found = Mutex::new(None);
    let seeds = Mutex::new(seeds);
    let next = || seeds.lock().unwrap().next();
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| {
                planted::plant(bug);
                while let Some(seed) = next() {
                    if found.lock().unwrap().is_some() {
                        return;
                    }
                    if let Err(problem) = run(seed, folder.path(), &template) {
                        *found.lock().unwrap() = Some(format!("seed {seed}: {problem}"));
                    }
                }
            });
        }
    });
    found.into_inner().unwrap()
}

/// More by hand: `MVM_STORE_SEEDS=0..5000 cargo test -p mvm-store whatever_happens`. With one seed, everything is logged.
#[test]
fn whatever_happens_clients_are_told_the_truth() {
    let seeds = std::env::var("MVM_STORE_SEEDS").unwrap_or_else(|_| "0..100".to_owned());
    let (first, last) = seeds.split_once("..").unwrap();
    let seeds = first.parse().unwrap()..last.parse().unwrap();
    if seeds.end - seeds.start == 1 {
        let log = tracing_subscriber::fmt().with_max_level(tracing::Level::DEBUG);
        log.with_ansi(false).without_time().init();
    }
    assert_eq!(search(seeds, None), None);
}

/// What brings back entries is found with the log alone, where they are compared one by one.
#[test]
fn each_planted_bug_is_found() {
    for bug in [
        Bug::AppliesTwice,
        Bug::Skips,
        Bug::ForgetsVotes,
        Bug::ForgetsEntries,
    ] {
        let began = std::time::Instant::now();
        let found = search(0..500, Some(bug));
        println!("{bug:?} after {:?}: {found:?}", began.elapsed());
        assert!(found.is_some(), "{bug:?} went unnoticed");
    }
}
