//! Jobs in machines, on a real node.

mod buildah;
mod cancel;
mod checkout;
mod files;
mod host;
mod images;
mod inputs;
mod local;
mod network;
mod pushes;
mod results;
mod services;
mod statuses;
mod triggers;
mod tutorial;

use std::{
    fs::{self, File},
    process::{Child, Stdio},
    time::{Duration, Instant},
};

use serde_json::{Value, json};

use super::{Project, assert_has, shell};
use crate::ports::free_ports;

/// Only a hang takes this long.
const ALLOWED: Duration = Duration::from_secs(240);

/// A process that ends with the test.
struct Daemon(Child);

impl Drop for Daemon {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// A node with two slots, beside the image `image.tar` and the repository `repo`.
struct Ci {
    node: Daemon,
    server: String,
    project: Project,
}

impl Ci {
    /// `settings` continue the table `[machines]`; `$PROJECT` in them is the folder.
    fn start(settings: &str) -> Ci {
        Ci::start_with(2, settings)
    }

    fn start_with(slots: u32, settings: &str) -> Ci {
        let image =
            json!({ "User": "app", "Entrypoint": ["unused"], "Env": ["PATH=/bin:/.mvm/tools"] });
        Ci::start_for(&image, slots, settings)
    }

    /// `image` is the configuration of `image.tar`.
    fn start_for(image: &Value, slots: u32, settings: &str) -> Ci {
        let project = Project::new(image);
        project.write("repo/folder/file", "from the commit\n");
        shell(
            &project.path().join("repo"),
            "git init -qb main && git add . && git -c user.name=t -c user.email=t@example.org commit -qm first",
        );
        let machines = format!(
            "[machines]\nimage_folders = ['.']\ncache_mib = 16\nsizes.default = {{ memory_mib = 256, disk_mib = 64 }}\n{settings}\n\
             [[machines.source]]\nurl = '{}'\n",
            project.path().display()
        );
        project.write("worker.toml", &machines);
        project.write(
            "mvm-ci.toml",
            &format!(
                "public_url = 'https://ci.example'\n{}",
                machines.replace("$PROJECT", project.path().to_str().unwrap())
            ),
        );
        let ports = free_ports(3);
        let members = format!("1=127.0.0.1:{}:{}:{}", ports[0], ports[1], ports[2]);
        let node = spawn(
            &project,
            &[
                "serve",
                "--slots",
                &slots.to_string(),
                "--data-dir",
                "data",
                "--members",
                &members,
            ],
        );
        let ci = Ci {
            node,
            server: format!("http://127.0.0.1:{}", ports[0]),
            project,
        };
        ci.wait("the node is ready", || {
            ci.project
                .command(&["job", "--server", &ci.server, "list"])
                .output()
                .unwrap()
                .status
                .success()
        });
        ci
    }

    #[track_caller]
    fn job(&self, arguments: &[&str], code: i32) -> String {
        let text = self.project.check(
            &[&["job", "--server", &self.server], arguments].concat(),
            code,
        );
        // The notice that a node is slow.
        text.split_inclusive('\n')
            .filter(|line| !line.contains("; trying for "))
            .collect()
    }

    fn path(&self, name: &str) -> String {
        self.project.path().join(name).to_str().unwrap().to_owned()
    }

    /// Submits a script for the image, and returns the job's id.
    #[track_caller]
    fn submit(&self, flags: &[&str], script: &str) -> String {
        let printed = self.job(
            &[
                &["submit", "--image", "image.tar", "--script", script],
                flags,
            ]
            .concat(),
            0,
        );
        printed.lines().next().unwrap().to_owned()
    }

    /// Submits a script for the image and the repository, with further fields of the payload.
    #[track_caller]
    fn submit_fields(&self, mut fields: Value, script: &str) -> String {
        fields["image"] = json!(self.path("image.tar"));
        fields["repository"] = json!(self.path("repo"));
        fields["command"] = json!(["sh", "-ec", script]);
        let payload = fields.to_string();
        let id = self.job(&["submit", "--kind", "machine", "--payload", &payload], 0);
        id.trim().to_owned()
    }

    /// Runs shell commands in the repository, with an author for commits.
    fn in_repository(&self, script: &str) -> String {
        let git = r#"git() { command git -c user.name=t -c user.email=t@example.org -c protocol.file.allow=always "$@"; }"#;
        shell(
            self.path("repo").as_ref(),
            &format!("set -e; {git}; {script}"),
        )
    }

    fn show(&self, id: &str) -> Value {
        serde_json::from_str(self.job(&["--json", "show", id], 0).lines().next().unwrap()).unwrap()
    }

    /// Waits for a job to end in this state, and returns its last output and its error.
    #[track_caller]
    fn ends(&self, id: &str, state: &str) -> String {
        // One command waits, because each start of the program costs CPU time.
        let mut command = self
            .project
            .command(&["job", "--server", &self.server, "wait", id]);
        let mut waiter = Daemon(command.stdout(Stdio::null()).spawn().unwrap());
        self.wait("the job ends", || waiter.0.try_wait().unwrap().is_some());
        let job = &self.show(id)["job"];
        assert!(!job["finished_at_ms"].is_null(), "{job}");
        let text = self.job(&["logs", id], 0) + job["error"].as_str().unwrap_or_default();
        assert_eq!(job["state"], state, "{text}");
        text
    }

    #[track_caller]
    fn wait_for_output(&self, id: &str, text: &str) {
        self.wait("the job starts", || self.show(id)["job"]["attempts"] != 0);
        self.wait(text, || self.job(&["logs", id], 0).contains(text));
    }

    fn log(&self) -> String {
        fs::read_to_string(self.path("serve.log")).unwrap()
    }

    #[track_caller]
    fn wait(&self, what: &str, mut holds: impl FnMut() -> bool) {
        let began = Instant::now();
        while !holds() {
            assert!(
                began.elapsed() < ALLOWED,
                "waited for: {what}\n{}",
                self.log()
            );
            std::thread::sleep(Duration::from_millis(200));
        }
    }
}

fn spawn(project: &Project, arguments: &[&str]) -> Daemon {
    let log = File::create(project.path().join(format!("{}.log", arguments[0]))).unwrap();
    let mut command = project.command(arguments);
    Daemon(
        command
            .env("MVM_CI_SECRET_RAFT", "raft-secret-for-tests")
            .stdin(Stdio::null())
            .stderr(log)
            .spawn()
            .unwrap(),
    )
}
