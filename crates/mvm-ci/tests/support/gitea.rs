//! A real Gitea on loopback, with the private repository `team/app`. It needs `git` and `curl`, and `gitea` or else `micromamba`.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::{Child, Command},
    time::{Duration, Instant},
};

use serde_json::{Value, json};

const HANG: Duration = Duration::from_secs(240);

pub(crate) struct Gitea {
    process: Child,
    address: String,
    folder: PathBuf,
    pub(crate) token: String,
}

impl Gitea {
    /// Starts it in a folder, whose subfolder `clone` is the working tree for [`Gitea::push`].
    pub(crate) fn start(folder: &Path, port: u16) -> Gitea {
        let settings = format!(
            "I_AM_BEING_UNSAFE_RUNNING_AS_ROOT = true\n\
             [server]\nHTTP_ADDR = 127.0.0.1\nHTTP_PORT = {port}\nROOT_URL = http://127.0.0.1:{port}/\nPUBLIC_URL_DETECTION = auto\nDISABLE_SSH = true\nOFFLINE_MODE = true\n\
             [database]\nDB_TYPE = sqlite3\nSQLITE_TIMEOUT = 60000\n[security]\nINSTALL_LOCK = true\n[webhook]\nALLOWED_HOST_LIST = loopback\n\
             [cron.update_checker]\nENABLED = false\n"
        );
        fs::write(folder.join("app.ini"), settings).unwrap();
        let program = program();
        let gitea = |line: &str| {
            let mut command = Command::new(&program);
            command
                .arg("--work-path")
                .arg(folder)
                .arg("--config")
                .arg(folder.join("app.ini"))
                .args(line.split(' '))
                .env("HOME", folder);
            command
        };
        succeed(&mut gitea("migrate"));
        succeed(&mut gitea(
            "admin user create --admin --username team --random-password --email team@example.org --must-change-password=false",
        ));
        let token = succeed(&mut gitea(
            "admin user generate-access-token --username team --scopes all --raw",
        ));
        let process = gitea("web")
            .stdout(File::create(folder.join("gitea.log")).unwrap())
            .spawn()
            .unwrap();
        let gitea = Gitea {
            process,
            address: format!("127.0.0.1:{port}"),
            folder: folder.to_owned(),
            token,
        };
        wait("Gitea answers", || {
            gitea
                .curl("version")
                .output()
                .unwrap()
                .status
                .success()
                .then_some(())
        });
        gitea.post("user/repos", &json!({ "name": "app", "private": true }));
        fs::write(folder.join("token"), &gitea.token).unwrap();
        fs::write(folder.join("secret"), "the webhook's secret\n").unwrap();
        succeed(
            Command::new("git")
                .args(["init", "clone"])
                .current_dir(folder),
        );
        gitea
    }

    /// Returns the table for a node's configuration, without jobs.
    pub(crate) fn repository(&self) -> String {
        let (address, folder) = (&self.address, self.folder.display());
        format!(
            "[[repository]]\nurl = 'http://{address}/team/app'\nforge = 'gitea'\nwebhook_secret_file = '{folder}/secret'\ntoken_file = '{folder}/token'\n"
        )
    }

    pub(crate) fn add_webhook(&self, server: &str) {
        let config = json!({ "url": format!("{server}/api/v1/webhooks"), "content_type": "json", "secret": "the webhook's secret" });
        self.post("repos/team/app/hooks", &json!({ "type": "gitea", "active": true, "events": ["push", "pull_request"], "config": config }));
    }

    /// Commits `script` as `ci.sh`, pushes that to a branch of `OWNER/app`, and returns the commit.
    pub(crate) fn push(&self, owner: &str, branch: &str, script: &str) -> String {
        fs::write(self.folder.join("clone/ci.sh"), script).unwrap();
        self.git(&["add", "."]);
        self.git(&["commit", "--allow-empty", "-m", "a change"]);
        self.set_branch(owner, branch, "HEAD");
        self.git(&["rev-parse", "HEAD"])
    }

    pub(crate) fn set_branch(&self, owner: &str, branch: &str, revision: &str) {
        self.push_ref(owner, &format!("+{revision}:refs/heads/{branch}"));
    }

    pub(crate) fn push_ref(&self, owner: &str, refspec: &str) {
        let url = format!("http://team:{}@{}/{owner}/app", self.token, self.address);
        self.git(&["push", &url, refspec]);
    }

    pub(crate) fn git(&self, words: &[&str]) -> String {
        let settings = "-c user.name=t -c user.email=t@example.org -c credential.helper=";
        succeed(
            Command::new("git")
                .args(settings.split(' '))
                .args(words)
                .current_dir(self.folder.join("clone")),
        )
    }

    /// Waits until the status of a commit's job `test` has this state, and returns its link.
    pub(crate) fn wait_for_status(&self, commit: &str, state: &str) -> String {
        self.wait_for_status_of("test", commit, state)
    }

    pub(crate) fn wait_for_status_of(&self, job: &str, commit: &str, state: &str) -> String {
        let context = format!("mvm-ci/{job}");
        wait(&format!("the status {state} of {job}"), || {
            let output = self
                .curl(&format!("repos/team/app/commits/{commit}/status"))
                .output()
                .unwrap();
            let combined: Value = serde_json::from_slice(&output.stdout).ok()?;
            let statuses = combined["statuses"].as_array()?;
            let status = statuses.iter().find(|it| it["context"] == context)?;
            (status["status"] == state).then(|| status["target_url"].as_str().unwrap().to_owned())
        })
    }

    pub(crate) fn get(&self, path: &str) -> Value {
        serde_json::from_str(&succeed(&mut self.curl(path))).unwrap()
    }

    pub(crate) fn patch(&self, path: &str, body: &Value) {
        succeed(
            self.curl(path)
                .args(["-X", "PATCH", "--json", &body.to_string()]),
        );
    }

    pub(crate) fn post(&self, path: &str, body: &Value) {
        succeed(self.curl(path).args(["--json", &body.to_string()]));
    }

    fn curl(&self, path: &str) -> Command {
        let mut command = Command::new("curl");
        command
            .args([
                "-sS",
                "--fail-with-body",
                "--noproxy",
                "*",
                "--oauth2-bearer",
                &self.token,
            ])
            .arg(format!("http://{}/api/v1/{path}", self.address));
        command
    }
}

impl Drop for Gitea {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

pub(crate) fn program() -> PathBuf {
    if Command::new("gitea").arg("--version").output().is_ok() {
        return "gitea".into();
    }
    let prefix = Path::new(env!("CARGO_TARGET_TMPDIR")).join("gitea");
    let lock = std::fs::File::create(prefix.with_extension("lock")).unwrap();
    lock.lock().unwrap();
    if !prefix.join("bin/gitea").exists() {
        succeed(
            Command::new("micromamba")
                .args(["create", "-y", "-c", "conda-forge", "gitea=1.25", "-p"])
                .arg(&prefix),
        );
    }
    prefix.join("bin/gitea")
}

/// Returns the last line of the output, since Gitea logs there too.
fn succeed(command: &mut Command) -> String {
    let output = command
        .output()
        .unwrap_or_else(|error| panic!("{command:?}: {error}"));
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8_lossy(&output.stdout)
        .lines()
        .last()
        .unwrap_or_default()
        .to_owned()
}

fn wait<T>(what: &str, probe: impl Fn() -> Option<T>) -> T {
    let began = Instant::now();
    loop {
        if let Some(found) = probe() {
            return found;
        }
        assert!(began.elapsed() < HANG, "waited for: {what}");
        std::thread::sleep(Duration::from_millis(100));
    }
}
