//! The builder of topologies, and its conversion to the lab's definition of a test.

use std::{
    fmt,
    path::{Path, PathBuf},
};

use mvm_text::quoted;
use mvm_topology::{ClientPlan, Definition, FaultSection, FileError, Selection};
use mvm_workload_core::spec::{Request, Spec};

use crate::{
    document::DocumentEdit,
    error::{Error, Result},
    sections::{MachineSpec, Workload},
    value::Value,
};

/// Stands for the file's name in messages about a topology that has no file.
const INLINE_NAME: &str = "topology";
const MVM_CI: &str = "mvm-ci";
const MVM_CI_IN_GUEST: &str = "/usr/bin/mvm-ci";

/// The machines, network and workload of a test, with the keys of `docs/topology.md`.
///
/// ```
/// use mvm_test::{MachineSpec, Topology};
///
/// let topology = Topology::from_toml("[machines.relay]")
///     .machine(MachineSpec::new("alice").set("segments", [2]))
///     .set("segments.2.nat", "symmetric");
/// topology.validate()?;
///
/// let error = topology.set("machines.relay.cpu", 2).validate().unwrap_err();
/// assert!(error.to_string().contains("did you mean \"cpus\"?"));
/// # Ok::<(), mvm_test::Error>(())
/// ```
///
/// Relative paths in its keys start at the directory of its file. Without a file they start at the
/// current directory, which `cargo test` sets to that of the package.
#[derive(Clone, Default)]
#[must_use = "a topology does nothing until it is passed to `test_cluster` or `test_topology`"]
pub struct Topology {
    path: Option<PathBuf>,
    /// The document to start from if there is no path.
    text: String,
    edits: Vec<DocumentEdit>,
    selection: Selection,
    skips_workload: bool,
    mvm_ci_path: Option<PathBuf>,
}

impl Topology {
    /// Starts without machines.
    pub fn new() -> Self {
        Self::default()
    }

    /// Starts from a topology file, a compose file, or a directory with one of them. It is read
    /// when the topology is used.
    ///
    /// A compose file has other keys, so [`set`](Self::set), [`machine`](Self::machine) and
    /// [`workload`](Self::workload) cause an error. Use [`compose_file`](Self::compose_file).
    pub fn from_path(path: impl AsRef<Path>) -> Self {
        let path = Some(path.as_ref().to_owned());
        Self {
            path,
            ..Self::new()
        }
    }

    /// Starts from the content of a topology file.
    pub fn from_toml(text: &str) -> Self {
        let text = text.to_owned();
        Self {
            text,
            ..Self::new()
        }
    }

    /// Adds a machine or a group. If the name exists, only the keys that `machine` sets change.
    pub fn machine(mut self, machine: MachineSpec) -> Self {
        self.edits.extend(machine.edits);
        self
    }

    /// Adds the workload. If there is one, only the keys that `workload` sets change.
    pub fn workload(mut self, workload: Workload) -> Self {
        self.edits.extend(workload.edits);
        self
    }

    /// Sets any key of a topology file, and replaces its earlier value.
    ///
    /// `key` is a dotted key of TOML, such as `image.programs` or
    /// `machines.db.files.'/etc/db.conf'.host`.
    pub fn set(mut self, key: &str, value: impl Into<Value>) -> Self {
        self.edits.push(DocumentEdit::set(key, value));
        self
    }

    /// Leaves out the workload and its faults, for a test that needs only the machines of a file.
    pub fn without_workload(mut self) -> Self {
        self.skips_workload = true;
        self
    }

    /// Adds a compose file, as `--file` does: it overrides the compose file of
    /// [`from_path`](Self::from_path), or replaces the default files of a directory.
    pub fn compose_file(mut self, path: impl AsRef<Path>) -> Self {
        self.selection.files.push(path.as_ref().to_owned());
        self
    }

    /// Activates a profile of the compose files, as `--profile` does.
    pub fn compose_profile(mut self, profile: &str) -> Self {
        self.selection.profiles.push(profile.to_owned());
        self
    }

    /// Adds a file with variables for the compose files, as `--env-file` does.
    pub fn compose_env_file(mut self, path: impl AsRef<Path>) -> Self {
        self.selection.env_files.push(path.as_ref().to_owned());
        self
    }

    /// Sets the path of the program `mvm-ci`, which is otherwise searched in `PATH`. Only built-in
    /// workload clients and images with `programs = ["mvm-ci"]` need it.
    pub fn mvm_ci_path(mut self, path: impl AsRef<Path>) -> Self {
        self.mvm_ci_path = Some(absolute(path.as_ref()));
        self
    }

    /// Reads and checks the topology, without starting anything. Each test does this first.
    ///
    /// # Errors
    ///
    /// If the topology cannot be read, a key or value is invalid, or a named fault kind cannot
    /// happen. Programs are looked for only when a test starts.
    pub fn validate(&self) -> Result {
        self.define().map(drop)
    }

    /// Returns the test, and the request for its workload.
    pub(crate) fn load(&self) -> Result<(Definition, Request)> {
        let mut test = self.define()?;
        let mut request = Request {
            selection: self.selection.clone(),
            ..Request::default()
        };
        let Selection {
            files, env_files, ..
        } = &mut request.selection;
        for file in files.iter_mut().chain(env_files) {
            *file = absolute(file);
        }
        let topology = &mut test.topology;
        let client = topology
            .workload
            .as_ref()
            .and_then(|workload| Some(&workload.client()?.client));
        if matches!(client, Some(ClientPlan::BuiltIn(_))) || topology.lists_program(MVM_CI) {
            request.program = self.find_mvm_ci()?;
            topology.bring(MVM_CI, &request.program, MVM_CI_IN_GUEST);
        }
        Ok((test, request))
    }

    /// Reads it again, for a selection whose workload is test commands.
    pub(crate) fn load_commands(&self, selection: &Selection) -> Result<Definition> {
        let topology = if self.skips_workload {
            self.clone()
        } else if self.replay_path().is_some() {
            Self {
                selection: selection.clone(),
                ..self.clone()
            }
        } else {
            self.clone().set("workload.kind", "commands")
        };
        Ok(topology.load()?.0)
    }

    /// Returns the path from which `mvm-ci replay` would read the same topology, if there is one.
    pub(crate) fn replay_path(&self) -> Option<String> {
        let path = self.path.as_ref().filter(|_| self.edits.is_empty())?;
        Some(absolute(path).to_string_lossy().into_owned())
    }

    fn define(&self) -> Result<Definition> {
        let mut test = self.read()?;
        let topology = &mut test.topology;
        if self.skips_workload {
            (topology.workload, topology.faults) = (None, FaultSection::default());
        } else if topology.workload.is_some() {
            Spec::new(topology, Request::default()).map_err(Error::unknown)?;
        } else if topology.faults != FaultSection::default() || self.has_fault_section() {
            return Err(Error::unknown(
                "the topology has [faults], but no [workload] that would inject them; add one, or \
                 call Topology::without_workload and use Cluster::inject",
            ));
        }
        Ok(test)
    }

    /// A section that only repeats the defaults leaves no trace in the parsed topology.
    fn has_fault_section(&self) -> bool {
        self.document()
            .is_ok_and(|document| document.contains_key("faults"))
    }

    fn read(&self) -> Result<Definition> {
        if let Some(path) = &self.path
            && self.edits.is_empty()
        {
            return Definition::read(path, &self.selection).map_err(Error::unknown);
        }
        if self.selection != Selection::default() {
            return Err(Error::unknown(
                "compose_file, compose_profile and compose_env_file need Topology::from_path, \
                 and cannot be combined with keys of a topology file",
            ));
        }
        let topology = if self.edits.is_empty() {
            mvm_topology::Topology::parse(&self.text, &self.file())
        } else {
            let text = self.document()?.to_string();
            mvm_topology::Topology::parse(&text, &self.file()).map_err(without_line)
        };
        let topology = topology.map_err(Error::unknown)?;
        Ok(match &self.path {
            Some(path) => Definition::with_topology(path, topology),
            None => Definition {
                compose_inputs: Vec::new(),
                name: INLINE_NAME.to_owned(),
                script: topology
                    .script
                    .path
                    .as_deref()
                    .map(absolute)
                    .unwrap_or_default(),
                warnings: topology.warnings.clone(),
                topology,
            },
        })
    }

    fn file(&self) -> PathBuf {
        self.path
            .as_deref()
            .map_or(INLINE_NAME.into(), Definition::file)
    }

    /// Returns the TOML document with all edits.
    fn document(&self) -> Result<toml::Table> {
        let file = self.file();
        let name = quoted(file.display());
        let unreadable = |error: &dyn fmt::Display| {
            Error::unknown(format!("could not read the topology {name}: {error}"))
        };
        let text = if self.path.is_none() {
            self.text.clone()
        } else if file
            .extension()
            .is_some_and(|extension| extension.eq_ignore_ascii_case("toml"))
        {
            mvm_text::read(&file).map_err(|error| unreadable(&error))?
        } else {
            return Err(Error::unknown(format!(
                "could not set keys of the compose file {name}: \
                 override it with Topology::compose_file"
            )));
        };
        let mut document = text
            .replace("\r\n", "\n")
            .parse::<toml::Table>()
            .map_err(|error| unreadable(&error))?;
        for edit in &self.edits {
            edit.apply(&mut document)?;
        }
        Ok(document)
    }

    fn find_mvm_ci(&self) -> Result<PathBuf> {
        let name = self.mvm_ci_path.as_deref().unwrap_or(Path::new(MVM_CI));
        mvm_machine_core::elf::find_program(&name.to_string_lossy()).map_err(|_| {
            Error::unknown(format!(
                "could not find the program {}, which the workload's client or the image needs; \
                 install it, or name it with Topology::mvm_ci_path",
                quoted(name.display())
            ))
        })
    }
}

/// The same as [`Topology::from_path`].
impl<P: AsRef<Path>> From<P> for Topology {
    fn from(path: P) -> Self {
        Self::from_path(path)
    }
}

/// Reads the topology, and shows it as a test would get it, or else its error.
impl fmt::Debug for Topology {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.define() {
            Ok(test) => test.topology.fmt(formatter),
            Err(error) => write!(formatter, "invalid topology: {error}"),
        }
    }
}

/// Removes the line number, which refers to a generated document that the user cannot see.
fn without_line(mut error: FileError) -> FileError {
    match &mut error {
        FileError::Form { place, .. }
        | FileError::Topology { place, .. }
        | FileError::HostFile { place, .. } => place.line = 0,
        FileError::Read { .. } => {}
    }
    error
}

fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
}
