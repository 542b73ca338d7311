//! Nodes that require their local token, because their settings show that other hosts reach them.

mod local;
mod nginx;

use std::{
    fs::{self, File},
    path::PathBuf,
    process::Command,
};

use tempfile::TempDir;

use crate::{
    http::{Answer, exchange, request},
    ports::free_ports,
    served::Served,
    shell::{program, said},
};

const PUBLIC: &str = "public_url = 'https://ci.example.org'\n";

struct Node {
    served: Served,
    flow_port: u16,
}

impl Node {
    fn start(settings: &str) -> Node {
        let node = Node::spawn(tempfile::tempdir().unwrap(), free_ports(1)[0], settings);
        node.wait_until_ready();
        node
    }

    /// Variables give it ports and a data directory, so `settings` are the whole file.
    fn spawn(folder: TempDir, port: u16, settings: &str) -> Node {
        let flow_port = free_ports(1)[0];
        fs::write(folder.path().join("node.toml"), settings).unwrap();
        let process = program(&["serve", "--config", "node.toml", "--data-dir", "data"])
            .env("MVM_CI_LISTEN", format!("127.0.0.1:{port}"))
            .env("MVM_CI_FLOW_LISTEN", format!("127.0.0.1:{flow_port}"))
            .current_dir(folder.path())
            .stderr(File::create(folder.path().join("log")).unwrap())
            .spawn()
            .unwrap();
        let folder = Some(folder);
        Node {
            served: Served {
                process,
                port,
                folder,
            },
            flow_port,
        }
    }

    fn wait_until_ready(&self) {
        self.served.wait("the node is ready", || {
            match self.served.ask("GET", "/ready", &().into()) {
                Some((200, _)) => Ok(()),
                other => Err(format!("{other:?}")),
            }
        });
    }

    fn path(&self, name: &str) -> PathBuf {
        self.served.folder.as_ref().unwrap().path().join(name)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name))
            .unwrap()
            .trim()
            .to_owned()
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = program(arguments);
        command.env(
            "MVM_CI_SERVER",
            format!("http://127.0.0.1:{}", self.served.port),
        );
        command.env(
            "MVM_CI_FLOW_SERVER",
            format!("http://localhost:{}", self.flow_port),
        );
        command
    }

    #[track_caller]
    fn succeed(&self, arguments: &[&str]) -> String {
        let text = said(self.command(arguments));
        assert!(text.ends_with("exit 0\n"), "{arguments:?}: {text}");
        text
    }
}

/// Sends a request for `ci.example.org` to a port of loopback.
fn ask(port: u16, method: &str, path: &str, headers: &[(&str, &str)], body: &str) -> Answer {
    let text = String::from_utf8(request(method, path, headers, body.as_bytes())).unwrap();
    let text = text.replacen("host: node", "host: ci.example.org", 1);
    exchange(([127, 0, 0, 1], port).into(), text.as_bytes()).unwrap()
}
