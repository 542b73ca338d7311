//! Rolling upgrades from the last release under load: on loopback with a worker and a client of
//! that release, and in machines under faults.
//!
//! The tests build the release from the history, unless `MVM_TEST_RELEASED` names its program.

mod pushes;

use std::{
    collections::BTreeSet,
    env, fs,
    path::{Path, PathBuf},
    process::{Child, Command},
    sync::mpsc,
    thread,
    time::Duration,
};

use mvm_queue_check::NodeId;
use serde_json::Value;

use crate::{loopback::Cluster, shell::said};

const RELEASE: &str = "e267d37b";
/// The number of jobs that must complete in each state of the cluster.
const JOBS_PER_STEP: usize = 12;
/// Only a hang takes this long.
const HANG: Duration = Duration::from_secs(120);

#[tokio::test]
#[ignore = "builds the last release"]
async fn nodes_are_upgraded_one_at_a_time_under_load() {
    let released = released_program();
    upgrade(&released, Leader::Old).await;
    upgrade(&released, Leader::New).await;
}

#[test]
#[ignore = "builds the last release"]
fn the_queue_loses_nothing_in_an_upgrade_under_faults() {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join("upgrade-under-faults");
    // The run folder of an earlier failure.
    let _ = fs::remove_dir_all(&folder);
    fs::create_dir_all(folder.join("released")).unwrap();
    fs::copy(released_program(), folder.join("released/mvm-ci")).unwrap();
    fs::write(folder.join("topology.toml"), include_str!("upgrade.toml")).unwrap();
    let mut test = Command::new(env!("CARGO_BIN_EXE_mvm-ci"));
    test.args(["test", "."]).env_remove("MVM_CI_RUNS");
    println!("{}", succeed(test.current_dir(&folder)));

    let runs = fs::read_dir(folder.join("mvm-ci-runs")).unwrap().flatten();
    let events: String = runs
        .filter_map(|run| fs::read_to_string(run.path().join("events.jsonl")).ok())
        .collect();
    let events = events
        .lines()
        .map(|line| serde_json::from_str::<Value>(line).unwrap());
    let upgrades = events.filter(|event| event["machine_version"] == "current");
    let upgraded = BTreeSet::from_iter(upgrades.map(|event| event["machine"].to_string()));
    assert_eq!(upgraded.len(), 3, "upgraded: {upgraded:?}");
}

fn released_program() -> PathBuf {
    let released = env::var_os("MVM_TEST_RELEASED").map_or_else(build_release, PathBuf::from);
    released.canonicalize().unwrap()
}

/// The version of the node that leads while the versions are mixed.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Leader {
    Old,
    New,
}

async fn upgrade(released: &Path, leader: Leader) {
    let mut cluster = Cluster::new(Duration::from_secs(15));
    let servers = Vec::from_iter(cluster.nodes().into_iter().map(|node| cluster.url(node)));
    let [old, new] = [released, &cluster.program].map(|path| Program {
        path: path.to_owned(),
        servers: servers.join(","),
    });
    cluster.program = old.path.clone();
    for node in cluster.nodes() {
        cluster.start_with(node, &[], &[]);
    }
    let first_leader = cluster.leader().await;
    let folder = tempfile::tempdir().unwrap();
    let _workers = [
        old.worker("old", folder.path()),
        new.worker("new", folder.path()),
    ];
    let gate = folder.path().join("upgraded");
    let script = format!("echo before; until [ -e {gate:?} ]; do sleep 0.1; done; echo after");
    let mut jobs = vec![(old.submit("old", &script), "before\nafter\n".to_owned())];
    let (sender, completed) = mpsc::channel();
    let clients =
        [(&old, "old"), (&old, "new"), (&new, "old"), (&new, "new")].map(|(client, worker)| {
            let (client, sender) = (client.clone(), sender.clone());
            let (gate, folder) = (gate.clone(), folder.path().to_owned());
            thread::spawn(move || {
                for number in (0..).take_while(|_| folder.exists() && !gate.exists()) {
                    let job = client.submit(worker, &format!("seq {number} {}", number + 500));
                    client.succeed(&["job", "wait", &job]);
                    let log = (number..=number + 500).map(|line| format!("{line}\n"));
                    sender.send((job, log.collect::<String>())).unwrap();
                }
            })
        });
    let mut serves = |cluster: &Cluster| {
        jobs.extend(completed.try_iter());
        for _ in 0..JOBS_PER_STEP {
            let job = completed.recv_timeout(HANG);
            jobs.push(job.unwrap_or_else(|_| panic!("no job completes\n{}", cluster.logs())));
        }
    };
    serves(&cluster);

    let order = [cluster.others(first_leader), vec![first_leader]].concat();
    for (index, node) in order.iter().enumerate() {
        restart(&mut cluster, *node, &new).await;
        let still_old = &order[index + 1..];
        let mut restarts = 0;
        // A leader hands over when it stops.
        while leader == Leader::New
            && let current = cluster.leader().await
            && still_old.contains(&current)
        {
            restarts += 1;
            assert!(restarts < 20, "no upgraded node becomes the leader");
            restart(&mut cluster, current, &old).await;
        }
        serves(&cluster);
        println!("{node} is upgraded; {} leads", cluster.leader().await);
        for client in [&old, &new] {
            let probe = async || {
                let text = said(client.command(&["cluster", "status"]));
                text.ends_with("exit 0\n").then_some(()).ok_or(text)
            };
            cluster.wait("a healthy cluster", probe).await;
        }
    }
    new.succeed(&["cluster", "remove", "1"]);
    serves(&cluster);
    new.succeed(&["cluster", "add", cluster.members.split(',').next().unwrap()]);

    fs::write(gate, "").unwrap();
    for client in clients {
        client.join().unwrap();
    }
    jobs.extend(completed.try_iter());
    old.succeed(&["job", "wait", &jobs[0].0]);
    for node in cluster.nodes() {
        check_replica(&cluster, node, &jobs).await;
    }
    println!("{leader:?} leader: {} jobs completed", jobs.len());
}

async fn restart(cluster: &mut Cluster, node: NodeId, program: &Program) {
    cluster.stop(node);
    cluster.program = program.path.clone();
    cluster.start_with(node, &[], &[]);
    cluster.ready(node).await;
}

/// Checks that each job completed in its first attempt, with exactly the expected log.
async fn check_replica(cluster: &Cluster, node: NodeId, jobs: &[(String, String)]) {
    cluster.ready(node).await;
    let read = async |path: String| -> Value { cluster.get(node, &path).await.unwrap().1 };
    for (id, expected) in jobs {
        let job = &read(format!("/api/v1/jobs/{id}?consistency=local")).await["job"];
        assert!(job["state"] == "completed" && job["attempts"] == 1, "{job}");
        let log = read(format!("/api/v1/jobs/{id}/log?attempt=1&consistency=local")).await;
        let chunks = log["chunks"].as_array().unwrap().iter();
        let text: String = chunks
            .map(|chunk| chunk["text"].as_str().unwrap())
            .collect();
        assert_eq!(text, *expected, "{id} on {node}");
    }
}

/// One version of mvm-ci, as a client of all nodes.
#[derive(Clone)]
struct Program {
    path: PathBuf,
    servers: String,
}

impl Program {
    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.path);
        command.args(arguments).env("MVM_CI_SERVER", &self.servers);
        command
    }

    fn succeed(&self, arguments: &[&str]) -> String {
        succeed(&mut self.command(arguments))
    }

    fn submit(&self, worker: &str, script: &str) -> String {
        self.succeed(&["job", "submit", "--label", worker, "--script", script])
    }

    fn worker(&self, name: &str, folder: &Path) -> Worker {
        let mut command =
            self.command(&["worker", "--name", name, "--label", name, "--slots", "3"]);
        command.arg("--data-dir").arg(folder.join(name));
        Worker(command.env("MVM_CI_LOG", "warn").spawn().unwrap())
    }
}

struct Worker(Child);

impl Drop for Worker {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Needs the whole history. Later runs reuse the build, since the archive has fixed file times.
fn build_release() -> PathBuf {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let tree = Path::new(env!("CARGO_TARGET_TMPDIR")).join(RELEASE);
    fs::create_dir_all(&tree).unwrap();
    let script = r#"git -C "$1" archive --output "$PWD/source.tar" "$2"
        tar -xf source.tar
        cargo build --locked --package mvm-ci --bin mvm-ci --target-dir target"#;
    let mut build = Command::new("sh");
    build.args(["-ec", script, "sh"]).arg(root).arg(RELEASE);
    succeed(build.current_dir(&tree).env_remove("RUSTC_WRAPPER"));
    tree.join("target/debug/mvm-ci")
}

fn succeed(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}
