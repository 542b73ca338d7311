//! A node as a service of systemd. The test plays systemd: it hears how the node is, has it read its configuration again, and
//! keeps its log.

use std::{
    fs::{self, File},
    io::{Read as _, Write as _},
    net::TcpStream,
    os::unix::{fs::MetadataExt as _, net::UnixDatagram},
    process::{Child, Stdio},
    time::{Duration, Instant},
};

use rustix::process::{Pid, Signal, kill_process};

use crate::{
    ports::free_ports,
    shell::{program, said},
};

/// Only a hang takes this long.
const ALLOWED: Duration = Duration::from_secs(60);

struct Service {
    process: Child,
    systemd: UnixDatagram,
    port: u16,
    folder: tempfile::TempDir,
}

impl Service {
    /// Starts a node that finds its tokens among its credentials; returns it with a token.
    fn start() -> (Self, String) {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name);
        let systemd = UnixDatagram::bind(path("notify")).unwrap();
        systemd.set_read_timeout(Some(ALLOWED)).unwrap();
        let log = File::create(path("log")).unwrap();
        let journal = log.metadata().unwrap();
        let journal = format!("{}:{}", journal.dev(), journal.ino());
        let port = free_ports(1)[0];
        fs::create_dir(path("credentials")).unwrap();
        let token = new_token(path("credentials/tokens").to_str().unwrap());
        let configuration = configuration(port, "credential:tokens");
        fs::write(path("node.toml"), configuration).unwrap();
        let process = program(&["serve", "--config", "node.toml"])
            .env("NOTIFY_SOCKET", path("notify"))
            .env("WATCHDOG_USEC", "1000000")
            .env("JOURNAL_STREAM", journal)
            .env("CREDENTIALS_DIRECTORY", path("credentials"))
            .current_dir(folder.path())
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .unwrap();
        let service = Self {
            process,
            systemd,
            port,
            folder,
        };
        (service, token)
    }

    /// Waits for a message with a line that begins so.
    #[track_caller]
    fn hears(&self, words: &str) -> String {
        let began = Instant::now();
        let mut bytes = [0; 4096];
        loop {
            let count = self.systemd.recv(&mut bytes).unwrap();
            let message = String::from_utf8(bytes[..count].to_vec()).unwrap();
            if message.lines().any(|line| line.starts_with(words)) {
                return message;
            }
            assert!(began.elapsed() < ALLOWED, "no {words}; last: {message}");
        }
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.process), signal).unwrap();
    }

    /// What `systemctl reload` does.
    #[track_caller]
    fn reload(&self, configuration: &str) {
        fs::write(self.folder.path().join("node.toml"), configuration).unwrap();
        self.signal(Signal::HUP);
        assert!(self.hears("RELOADING=1").contains("\nMONOTONIC_USEC="));
        self.hears("READY=1");
    }

    /// The status of an answer.
    fn ask(&self, path: &str, token: &str) -> String {
        let mut stream = TcpStream::connect(("127.0.0.1", self.port)).unwrap();
        let request = format!(
            "GET {path} HTTP/1.1\r\nhost: node\r\nconnection: close\r\nauthorization: Bearer {token}\r\n\r\n"
        );
        stream.write_all(request.as_bytes()).unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        answer.split(' ').nth(1).unwrap().to_owned()
    }

    fn knows(&self, token: &str) -> bool {
        self.ask("/cluster", token) != "401"
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn configuration(port: u16, tokens: &str) -> String {
    format!("listen = \"127.0.0.1:{port}\"\ndata_dir = \"data\"\ntokens = \"{tokens}\"\n")
}

fn new_token(file: &str) -> String {
    let arguments = ["token", "new", "test", "--scope", "read", "--file", file];
    let text = said(program(&arguments));
    text.strip_suffix("\nexit 0\n").unwrap().to_owned()
}

#[test]
fn systemd_hears_how_a_node_is_and_has_it_read_its_configuration_again() {
    let (mut service, first) = Service::start();
    service.hears("READY=1");
    assert_eq!(service.ask("/health", ""), "200", "HTTP answers by now");
    assert!(service.knows(&first));
    service.hears("STATUS=leads the cluster");
    service.hears("WATCHDOG=1");

    let second = new_token(service.folder.path().join("second").to_str().unwrap());
    assert!(!service.knows(&second));
    let configuration = configuration(service.port, "second");
    service.reload(&format!("{configuration}flow_slots = 1\n"));
    assert!(service.knows(&second) && !service.knows(&first));

    service.reload("slots = \"many\"\n");
    assert!(service.knows(&second), "the configuration before counts");

    service.signal(Signal::TERM);
    service.hears("STOPPING=1");
    assert!(service.process.wait().unwrap().success());

    let log = fs::read_to_string(service.folder.path().join("log")).unwrap();
    let has = |priority: &str, words: &str| {
        let mut lines = log.lines();
        lines.any(|line| line.starts_with(priority) && line.contains(words))
    };
    assert!(has("<6>", "node starting"), "{log}");
    assert!(has("<4>", "need a restart"), "{log}");
    assert!(has("<3>", "could not use the new configuration"), "{log}");
    // After the priority comes who says it, and no time.
    let is_plain = |line: &str| matches!(line.as_bytes(), [b'<', _, b'>', b'a'..=b'z', ..]);
    assert!(log.lines().all(is_plain), "{log}");
}

#[test]
fn repositories_and_sources_take_credentials() {
    let (service, _) = Service::start();
    service.hears("READY=1");
    let path = |name: &str| service.folder.path().join(name);
    let url = format!("http://127.0.0.1:{}", service.port);
    let machines =
        format!("machines.source = [{{ url = '{url}/a', token_file = 'credential:key' }}]");

    fs::write(path("worker.toml"), &machines).unwrap();
    let mut worker = program(&["worker", "--server", &url, "--config"]);
    worker
        .arg(path("worker.toml"))
        .env("CREDENTIALS_DIRECTORY", path("credentials"));
    let error = said(worker);
    assert!(error.contains("/credentials/key"), "{error}");

    // A reload applies the new tokens only if it can read all secrets.
    fs::write(path("credentials/key"), "a-secret-of-the-forge").unwrap();
    let token = new_token(path("second").to_str().unwrap());
    let node = configuration(service.port, "second");
    service.reload(&format!(
        "{node}{machines}
        public_url = '{url}'
        [[repository]]
        url = '{url}/a/b'
        forge = 'gitea'
        poll_interval = '0s'
        webhook_secret_file = 'credential:key'
        token_file = 'credential:key'
        allow = [{{ tags = ['*'], secrets.KEY = 'credential:key' }}]
        job = [{{ name = 'a', image = 'a', command = 'a', secrets.KEY = 'credential:key' }}]"
    ));
    let log = fs::read_to_string(path("log")).unwrap();
    assert!(service.knows(&token), "{log}");
}

#[test]
fn an_error_that_ends_a_service_has_its_priority() {
    let folder = tempfile::tempdir().unwrap();
    let log = File::create(folder.path().join("log")).unwrap();
    let journal = log.metadata().unwrap();
    let status = program(&["serve", "--config", "none"])
        .env(
            "JOURNAL_STREAM",
            format!("{}:{}", journal.dev(), journal.ino()),
        )
        .current_dir(folder.path())
        .stderr(log)
        .status()
        .unwrap();
    assert_eq!(status.code(), Some(2), "which has systemd not try again");
    let log = fs::read_to_string(folder.path().join("log")).unwrap();
    assert!(log.contains("<3>mvm-ci: could not read none"), "{log}");
}
