//! Builders for the sections of a topology.

use std::time::Duration;

use crate::{
    document::{DocumentEdit, key_part},
    value::{Value, strings},
};

/// A machine or a group of machines: the section `[machines.NAME]` of `docs/topology.md`.
///
/// ```
/// use mvm_test::{MachineSpec, Topology};
///
/// let servers = MachineSpec::new("web")
///     .count(3)
///     .service("http", ["httpd", "-f", "-h", "/srv"])
///     .file("/srv/index.html", "I am {{ name }}")
///     .set("files.'/srv/index.html'.mode", "0444");
/// Topology::new().machine(servers).validate()?;
/// # Ok::<(), mvm_test::Error>(())
/// ```
#[derive(Clone, Debug)]
#[must_use]
pub struct MachineSpec {
    section: String,
    pub(crate) edits: Vec<DocumentEdit>,
}

impl MachineSpec {
    /// Describes a machine with this host name.
    pub fn new(name: &str) -> Self {
        let section = format!("machines.{}", key_part(name));
        let key = section.clone();
        let edits = vec![DocumentEdit { key, value: None }];
        Self { section, edits }
    }

    /// Makes this a group of machines, named `NAME1` and up. Its commands, environment variables
    /// and files are then Jinja templates.
    pub fn count(self, count: usize) -> Self {
        self.set("count", count)
    }

    /// Sets the image: `minimal`, `debian`, or a container image such as `postgres:17`.
    pub fn image(self, image: &str) -> Self {
        self.set("image", image)
    }

    /// Sets the size of the memory.
    pub fn memory_mib(self, mib: u32) -> Self {
        self.set("memory_mib", mib)
    }

    /// Adds a private disk of this size at `/data`. Faults call it `data`.
    pub fn data_disk_mib(self, mib: u32) -> Self {
        self.set("data_disk_mib", mib)
    }

    /// Adds a service that starts with the machine. `command` is a program and its arguments.
    pub fn service(self, name: &str, command: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        self.set(
            &format!("services.{}.command", key_part(name)),
            strings(command),
        )
    }

    /// Adds a file, which is written at each start. `path` is absolute.
    pub fn file(self, path: &str, text: &str) -> Self {
        self.set(&format!("files.{}.text", key_part(path)), text)
    }

    /// Sets an environment variable of commands and services.
    pub fn env(self, name: &str, value: &str) -> Self {
        self.set(&format!("environment.{}", key_part(name)), value)
    }

    /// Sets any key of this section, as [`Topology::set`](crate::Topology::set) does.
    pub fn set(mut self, key: &str, value: impl Into<Value>) -> Self {
        let key = format!("{}.{key}", self.section);
        self.edits.push(DocumentEdit::set(key, value));
        self
    }
}

/// Clients whose history is checked, and the faults that happen meanwhile: the sections
/// `[workload]` and `[faults]` of `docs/topology.md`.
///
/// ```
/// use mvm_test::{MachineSpec, Topology, Workload};
///
/// Topology::new()
///     .machine(MachineSpec::new("db").image("redis:7"))
///     .workload(Workload::new("register").client("redis").faults(["kill", "power"]))
///     .set("faults.every", "10s")
///     .validate()?;
/// # Ok::<(), mvm_test::Error>(())
/// ```
#[derive(Clone, Debug)]
#[must_use]
pub struct Workload {
    pub(crate) edits: Vec<DocumentEdit>,
}

impl Workload {
    /// Describes a workload of a kind such as `register` or `append`. It needs either a
    /// [`client`](Self::client) or a [`program`](Self::program).
    pub fn new(kind: &str) -> Self {
        Self { edits: Vec::new() }.set("kind", kind)
    }

    /// Uses a built-in client, such as `etcd`. These are part of the program `mvm-ci`; see
    /// [`Topology::mvm_ci_path`](crate::Topology::mvm_ci_path).
    pub fn client(self, name: &str) -> Self {
        self.set("client", name)
    }

    /// Uses a client of your own: a program of the host and its arguments. `docs/clients.md` has
    /// the protocol.
    pub fn program(self, command: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        self.set("program", strings(command))
    }

    /// Sets the port of the servers.
    pub fn port(self, port: u16) -> Self {
        self.set("port", port)
    }

    /// Sets the duration of the fault phase.
    pub fn time(self, time: Duration) -> Self {
        self.set("time", time)
    }

    /// Replaces the default fault kinds. A run passes only if each named kind has happened.
    /// `["none"]` injects no faults.
    pub fn faults(mut self, kinds: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        self.edits
            .push(DocumentEdit::set("faults.kinds", strings(kinds)));
        self
    }

    /// Sets any key of `[workload]`, as [`Topology::set`](crate::Topology::set) does.
    pub fn set(mut self, key: &str, value: impl Into<Value>) -> Self {
        self.edits
            .push(DocumentEdit::set(format!("workload.{key}"), value));
        self
    }
}
