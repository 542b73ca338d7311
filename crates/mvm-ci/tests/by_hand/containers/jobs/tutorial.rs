//! The coordinator's tutorial: its own commands, with a real Gitea and the image that we ship.

use std::{
    env,
    io::Write as _,
    path::{Path, PathBuf},
    process::Command,
};

use super::*;
use crate::{
    gitea,
    tutorial::{blocks, indented_blocks},
};

const PAGE: &str = include_str!("../../../../../../docs/tutorial-coordinator.md");
const NIGHTLY: &str = include_str!("../../../../../../docs/guides/hunt-every-night.md");
const PROGRAM: &str = env!("CARGO_BIN_EXE_mvm-ci");
/// Longer than the time limit of a job.
const PUSH_ALLOWED: Duration = Duration::from_secs(70 * 60);

#[test]
fn the_template_for_hunts_is_a_valid_jobs_file() {
    let template = "../../packaging/hunt/mvm-ci.toml";
    let directory = Path::new(env!("CARGO_MANIFEST_DIR"));
    shell(directory, &format!("'{PROGRAM}' job check {template}"));
}

#[test]
#[ignore = "builds the container image, installs Gitea, and runs machines inside machines"]
fn a_push_runs_shards_and_its_status_links_to_the_merged_report() {
    let blocks = blocks(PAGE, "sh");
    let [servers @ .., good_push, bad_push] = &blocks[..] else {
        panic!("the page must end with two pushes");
    };
    let mut terminal = Terminal::open(servers, "");
    terminal.run(good_push);
    let [first, second, merge] = terminal.wait_for_statuses("success");
    let mut jobs = String::new();
    for link in [first, second] {
        let id = link.rsplit('/').next().unwrap();
        jobs += &terminal.run(&format!("mvm-ci job show {id}"));
        let log = terminal.run(&format!("mvm-ci job logs {id}"));
        assert!(!log.contains("is unknown and ignored"), "{log}");
    }
    assert_has(&jobs, &["worker1", "worker2"]);
    let report = terminal.read_report(&merge);
    assert_has(&report, &["register: passed</title>"]);

    terminal.run(bad_push);
    let [.., merge] = terminal.wait_for_statuses("failure");
    assert_has(&terminal.read_report(&merge), &["is not linearizable"]);
}

#[test]
#[ignore = "builds the container image, installs Gitea, and runs machines inside machines"]
fn a_nightly_hunt_offers_the_pack_of_its_failure() {
    let tutorial = blocks(PAGE, "sh");
    let [servers @ .., good_push, bad_push] = &tutorial[..] else {
        panic!("the page must end with two pushes");
    };
    let [grant, jobs] = &indented_blocks(NIGHTLY, "toml")[..] else {
        panic!("the page must have a grant and jobs");
    };
    let mut terminal = Terminal::open(servers, grant);
    // The tutorial's test and flags, with its bug.
    let flags = "register --cold --faults stop --time 10s --for 5s";
    let image = terminal.directory.join("mvm-ci.tar");
    let jobs = (jobs.replace("tests/cluster --for 30m", flags))
        .replace("/var/lib/mvm-ci-images/mvm-ci.tar", image.to_str().unwrap())
        .replace("0 2 * * *", "* * * * *")
        .replace(
            "shards = 4",
            "shards = 2\nenvironment.MVM_CI_KVM_PROBE_TIMEOUT = '5m'",
        );
    fs::write(terminal.directory.join("nightly.toml"), jobs).unwrap();
    let plant = bad_push.lines().next().unwrap();
    let check = "mvm-ci job check";
    let edit = format!("{plant}\ncp nightly.toml app/.mvm-ci.toml\n{check}");
    terminal.run(&good_push.replace(check, &edit));

    let [shard, _, merge] = terminal.wait_for_statuses("failure");
    assert_has(&terminal.read_report(&merge), &["is not linearizable"]);
    assert_has(
        &terminal.run(&format!("curl -fsS {shard}")),
        &["shard-1.mvmpack"],
    );
    let id = shard.rsplit('/').next().unwrap();
    let log = terminal.run(&format!("mvm-ci job logs {id}"));
    assert!(!log.contains("is unknown and ignored"), "{log}");
    let commands = blocks(NIGHTLY, "sh")[0].trim().replace("ID", id);
    let said = terminal.run(&format!("{commands} || test $? = 1"));
    assert_has(&said, &["the failure recurred"]);
}

/// The reader's bash. Its directory stays until the next run, for the logs.
struct Terminal {
    bash: Child,
    directory: PathBuf,
    /// Those of Gitea and of the node come first.
    ports: Vec<u16>,
}

impl Terminal {
    /// Starts the servers. The node gets a further `grant`.
    fn open(servers: &[&str], grant: &str) -> Terminal {
        let directory = Path::new(env!("CARGO_TARGET_TMPDIR")).join("coordinator-tutorial");
        let _ = fs::remove_dir_all(&directory);
        fs::create_dir(&directory).unwrap();
        provide_image(&directory);
        let author = "[user]\nname = t\nemail = t@example.org\n";
        fs::write(directory.join("gitconfig"), author).unwrap();
        let path = format!(
            "{}:{}:{}",
            Path::new(PROGRAM).parent().unwrap().display(),
            env::var("PATH").unwrap(),
            gitea::program().parent().unwrap().display()
        );
        let ports = free_ports(3);
        let address = |index: usize| format!("127.0.0.1:{}", ports[index]);
        let bash = Command::new("bash")
            .arg("-e")
            .current_dir(&directory)
            .env("PATH", path)
            .env("no_proxy", "127.0.0.1")
            .env("GIT_CONFIG_GLOBAL", directory.join("gitconfig"))
            .env("GITEA_I_AM_BEING_UNSAFE_RUNNING_AS_ROOT", "true")
            .env("MVM_CI_SERVER", format!("http://{}", address(1)))
            .env("MVM_CI_LISTEN", address(1))
            .env("MVM_CI_FLOW_LISTEN", address(2))
            .stdin(Stdio::piped())
            .spawn()
            .unwrap();
        let mut terminal = Terminal {
            bash,
            directory,
            ports,
        };
        terminal.run("trap 'kill $(jobs -p); wait' EXIT");
        let table = "[[repository.allow]]";
        for block in servers {
            terminal.run(&block.replace(table, &format!("{grant}{table}")));
        }
        terminal
            .run("until [ $(mvm-ci cluster status | grep -c '^worker') = 2 ]; do sleep 1; done");
        terminal
    }

    /// Runs commands with free ports instead of the page's. All must succeed. Returns their output.
    fn run(&mut self, commands: &str) -> String {
        let commands = commands
            .replace("= 3000\n", &format!("= {}\n", self.ports[0]))
            .replace(":3000/", &format!(":{}/", self.ports[0]))
            .replace(":3020/", &format!(":{}/", self.ports[1]))
            .replace(":3020\"", &format!(":{}\"", self.ports[1]));
        let input = self.bash.stdin.as_mut().unwrap();
        writeln!(input, "{{\n{commands}\n}} </dev/null >output 2>&1; : >done").unwrap();
        let output = || fs::read_to_string(self.directory.join("output")).unwrap();
        let began = Instant::now();
        while fs::remove_file(self.directory.join("done")).is_err() {
            let runs = self.bash.try_wait().unwrap().is_none() && began.elapsed() < ALLOWED;
            assert!(runs, "{commands}\n{}", output());
            std::thread::sleep(Duration::from_millis(100));
        }
        output()
    }

    /// Waits until the statuses of the last commit end in `state`, and returns their links.
    fn wait_for_statuses(&mut self, state: &str) -> [String; 3] {
        let began = Instant::now();
        loop {
            let text = self.run("api repos/team/app/commits/$(git -C app rev-parse HEAD)/status");
            let combined: Value = serde_json::from_str(&text).unwrap();
            let mut ended = combined["statuses"].as_array().cloned().unwrap_or_default();
            ended.retain(|status| status["status"] != "pending");
            let is_right = ended.iter().all(|status| status["status"] == state);
            assert!(
                is_right && began.elapsed() < PUSH_ALLOWED,
                "{text}\n{}",
                self.run("for id in $(mvm-ci job list | grep -o '^0[^ ]*'); do mvm-ci job logs $id || :; done")
            );
            if ended.len() == 3 {
                assert_eq!(combined["state"], state);
                return ["mvm-ci/hunt (1/2)", "mvm-ci/hunt (2/2)", "mvm-ci/merge"].map(|name| {
                    let status = ended.iter().find(|status| status["context"] == name);
                    status.unwrap()["target_url"].as_str().unwrap().to_owned()
                });
            }
            std::thread::sleep(Duration::from_secs(3));
        }
    }

    /// Returns the merged report, whose links to the episodes of both shards must work.
    fn read_report(&mut self, link: &str) -> String {
        let report = self.run(&format!("curl -fsSL -w '\\n%{{url_effective}}' {link}"));
        let (base, _) = report.lines().last().unwrap().rsplit_once('/').unwrap();
        for shard in ["shard-1-of-2", "shard-2-of-2"] {
            let mut words = report.split('"');
            let episode = words.find(|it| it.contains(shard) && it.ends_with("/report.html"));
            let episode = episode.unwrap_or_else(|| panic!("no link to {shard} in {report}"));
            self.run(&format!("curl -fsS -o /dev/null '{base}/{episode}'"));
        }
        report
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        if let Ok(None) = self.bash.try_wait() {
            // Its trap stops the servers.
            shell(&self.directory, &format!("kill {}", self.bash.id()));
            let _ = self.bash.wait();
        }
    }
}

/// Packages the program under test, unless `MVM_TEST_IMAGE` names an image.
fn provide_image(directory: &Path) {
    if let Some(image) = env::var_os("MVM_TEST_IMAGE") {
        fs::copy(image, directory.join("mvm-ci.tar")).unwrap();
        return;
    }
    let packaged = Command::new(env!("CARGO"))
        .args(["xtask", "package", "--container", "--program", PROGRAM])
        .arg("--out")
        .arg(directory.join("package"))
        .status();
    assert!(packaged.unwrap().success());
    shell(directory, "mv package/*-container*.tar mvm-ci.tar");
}
