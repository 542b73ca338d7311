//! Nodes that require tokens and run no jobs, workers, and the commands of their administrator.

use std::{
    fs::{self, File},
    path::PathBuf,
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tempfile::TempDir;

use crate::ports::free_ports;

/// Only a hang takes this long.
const HANG: Duration = Duration::from_secs(60);

pub(super) struct Team {
    pub(super) nodes: Vec<Process>,
    /// Of HTTP, Raft and workflows.
    ports: Vec<[u16; 3]>,
    settings: String,
    /// What commands and workers connect to; at first the URLs of all nodes.
    pub(super) server: String,
    pub(super) admin: String,
    folder: TempDir,
}

impl Team {
    /// Starts nodes with further lines of configuration, and waits until they are a healthy cluster.
    pub(super) fn start(count: usize, settings: &str) -> Self {
        let mut team = Self::prepare(count, settings);
        team.nodes = (0..count).map(|index| team.node(index)).collect();
        team.wait_until_healthy();
        team
    }

    pub(super) fn prepare(count: usize, settings: &str) -> Self {
        let ports: Vec<[u16; 3]> = (0..count)
            .map(|_| free_ports(3).try_into().unwrap())
            .collect();
        let urls: Vec<_> = ports
            .iter()
            .map(|ports| format!("http://127.0.0.1:{}", ports[0]))
            .collect();
        let mut team = Self {
            nodes: Vec::new(),
            ports,
            settings: settings.to_owned(),
            server: urls.join(","),
            admin: String::new(),
            folder: tempfile::tempdir().unwrap(),
        };
        team.admin = team.token("admin", &["--scope", "admin"]);
        team
    }

    /// Starts a node, for the first time or again.
    pub(super) fn node(&self, index: usize) -> Process {
        let members = self.ports.iter().zip(1..).map(|([http, raft, _], id)| {
            format!("{{ id = {id}, host = '127.0.0.1', http_port = {http}, raft_port = {raft} }},")
        });
        let (id, members) = (index + 1, members.collect::<String>());
        let text = format!(
            "node_id = {id}\ndata_dir = 'node{id}'\ntokens = 'tokens.toml'\nmembers = [{members}]\n\
             flow_listen = '127.0.0.1:{}'\nsecret_raft = 'raft-secret-for-tests'\nsecret_store = 'store-secret-for-tests'\n{}",
            self.ports[index][2],
            self.settings
                .replace("{port}", &self.ports[index][0].to_string()),
        );
        let file = format!("node{id}.toml");
        fs::write(self.path(&file), text).unwrap();
        self.spawn(&format!("node{id}"), "", &["serve", "--config", &file])
    }

    pub(super) fn wait_until_healthy(&self) {
        wait("a healthy cluster", || {
            match self.run(&["cluster", "status"]) {
                (0, ..) => Ok(()),
                other => Err(format!("{other:?}\n{}", self.nodes[0].log())),
            }
        });
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    pub(super) fn token(&self, name: &str, flags: &[&str]) -> String {
        self.succeed(&[&["token", "new", name, "--file", "tokens.toml"], flags].concat())
    }

    /// Starts a worker with a token of its own.
    pub(super) fn worker(&self, name: &str, flags: &[&str]) -> Process {
        self.worker_as(&self.token(name, &["--scope", "worker"]), name, flags)
    }

    pub(super) fn worker_as(&self, token: &str, name: &str, flags: &[&str]) -> Process {
        self.spawn(
            name,
            token,
            &[&["worker", "--name", name, "--data-dir", name], flags].concat(),
        )
    }

    pub(super) fn command(&self, token: &str, arguments: &[&str]) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_mvm-ci"));
        command
            .args(arguments)
            .current_dir(self.folder.path())
            .stdin(Stdio::null());
        command
            .env("MVM_CI_SERVER", &self.server)
            .env_remove("MVM_CI_TOKEN");
        command.envs((!token.is_empty()).then_some(("MVM_CI_TOKEN", token)));
        command
    }

    fn spawn(&self, name: &str, token: &str, arguments: &[&str]) -> Process {
        let log = self.path(&format!("{name}.log"));
        let mut command = self.command(token, arguments);
        let child = command.stderr(File::create(&log).unwrap()).spawn().unwrap();
        Process { child, log }
    }

    /// Returns the exit code, the standard output and the standard error of a command.
    pub(super) fn run_as(&self, token: &str, arguments: &[&str]) -> (i32, String, String) {
        let output = self.command(token, arguments).output().unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        (
            output.status.code().unwrap(),
            text(output.stdout),
            text(output.stderr),
        )
    }

    pub(super) fn run(&self, arguments: &[&str]) -> (i32, String, String) {
        self.run_as(&self.admin, arguments)
    }

    #[track_caller]
    pub(super) fn succeed(&self, arguments: &[&str]) -> String {
        let (code, output, error) = self.run(arguments);
        assert_eq!(code, 0, "{arguments:?}: {error}");
        output.trim_end().to_owned()
    }

    /// Submits a script, and returns the job's id.
    pub(super) fn submit(&self, script: &str, flags: &[&str]) -> String {
        let output = self.succeed(&[&["job", "submit", "--script", script], flags].concat());
        output.lines().next().unwrap().to_owned()
    }

    /// Returns a line of script that waits until [`Team::open`] is called with this name.
    pub(super) fn gate(&self, name: &str) -> String {
        format!(
            "until [ -e {} ]; do sleep 0.05; done",
            self.path(name).display()
        )
    }

    pub(super) fn open(&self, name: &str) {
        fs::write(self.path(name), "").unwrap();
    }

    #[track_caller]
    pub(super) fn wait_for_output(&self, job: &str, expected: &str) {
        wait(expected, || match self.run(&["job", "logs", job]) {
            (0, output, _) if output == expected => Ok(()),
            other => Err(format!("{other:?}")),
        });
    }

    /// Waits until a job is in a state, and returns the worker and the outcome of each attempt.
    #[track_caller]
    pub(super) fn wait_for(&self, job: &str, state: &str) -> Vec<String> {
        wait(state, || {
            let (_, output, error) = self.run(&["job", "--json", "show", job]);
            let shown: Value = serde_json::from_str(&output).map_err(|_| error)?;
            if shown["job"]["state"] != state {
                return Err(output);
            }
            let attempts = shown["attempts"].as_array().unwrap().iter();
            Ok(attempts
                .map(|it| format!("{} {}", it["worker"], it["outcome"]).replace('"', ""))
                .collect())
        })
    }

    /// Returns a worker as `cluster status` lists it; null if it does not.
    pub(super) fn listed(&self, name: &str) -> Value {
        let (_, output, _) = self.run(&["cluster", "--json", "status"]);
        let status: Value = serde_json::from_str(&output).unwrap();
        let mut workers = status["workers"].as_array().unwrap().iter();
        workers
            .find(|it| it["worker"] == name)
            .cloned()
            .unwrap_or_default()
    }

    /// Shows that a job goes on when the node is killed to which its worker talks. Returns that node's index.
    pub(super) fn check_that_a_job_survives_its_node(&mut self, worker: &str) -> usize {
        let script = format!(
            "echo before; {}; echo after; {}",
            self.gate("killed"),
            self.gate("seen")
        );
        let job = self.submit(&script, &[]);
        self.wait_for_output(&job, "before\n");
        let index = usize::try_from(self.listed(worker)["node"].as_u64().unwrap()).unwrap() - 1;
        self.nodes[index].signal(Signal::KILL);
        self.nodes[index].child.wait().unwrap();
        self.open("killed");
        self.wait_for_output(&job, "before\nafter\n");
        self.open("seen");
        assert_eq!(
            self.wait_for(&job, "completed"),
            [format!("{worker} succeeded")]
        );
        index
    }
}

/// A node or a worker, which is killed when this is dropped.
pub(super) struct Process {
    pub(super) child: Child,
    pub(super) log: PathBuf,
}

impl Process {
    pub(super) fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap()
    }

    #[track_caller]
    pub(super) fn wait_for_log(&self, text: &str) {
        wait(text, || {
            self.log()
                .contains(text)
                .then_some(())
                .ok_or_else(|| self.log())
        });
    }

    pub(super) fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).unwrap();
    }

    /// Waits until it ends with this code, and checks that it said why.
    #[track_caller]
    pub(super) fn check_exit(&mut self, code: i32, text: &str) {
        let status = wait("the end", || {
            self.child.try_wait().unwrap().ok_or_else(|| self.log())
        });
        assert_eq!(status.code(), Some(code), "{}", self.log());
        assert!(self.log().contains(text), "{}", self.log());
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[track_caller]
pub(super) fn wait<T>(what: &str, mut probe: impl FnMut() -> Result<T, String>) -> T {
    let began = Instant::now();
    loop {
        match probe() {
            Ok(found) => return found,
            Err(seen) => assert!(began.elapsed() < HANG, "waited for {what}; saw {seen}"),
        }
        std::thread::sleep(Duration::from_millis(50));
    }
}
