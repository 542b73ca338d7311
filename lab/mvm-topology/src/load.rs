//! Loads the test at a path: its topology file or compose files, its workload and its script.

use std::path::{Path, PathBuf};

use crate::{
    compose,
    definition::{Definition, SCRIPT_FILE, Selection, TOPOLOGY_FILE},
    file::{FileError, FilePlace},
    kubernetes,
    topology::{Topology, absolute},
};

impl Topology {
    /// Reads a topology from a TOML file, or from a compose file.
    ///
    /// # Errors
    ///
    /// Fails if the file is missing or invalid. The error includes the line and key if they are
    /// known.
    pub fn read(path: &Path) -> Result<Topology, FileError> {
        let selection = Selection::default();
        if compose::is_compose(path) {
            Ok(Definition::read(path, &selection)?.topology)
        } else {
            Topology::read_toml(path, &selection)
        }
    }
}

impl Definition {
    /// Reads the test at a path.
    ///
    /// # Errors
    ///
    /// Fails if a file is missing or invalid. The error includes the line.
    pub fn read(path: &Path, selection: &Selection) -> Result<Definition, FileError> {
        let path = test_at(path);
        let mut files = compose_files(path).unwrap_or_default();
        let file = Definition::file(path);
        let has_flags = !(selection.files.is_empty()
            && selection.profiles.is_empty()
            && selection.services.is_empty()
            && selection.without.is_empty()
            && selection.env_files.is_empty());
        if !selection.files.is_empty() && (path.is_dir() || !files.is_empty()) {
            files.retain(|_| !path.is_dir());
            files.extend_from_slice(&selection.files);
        }
        if !files.is_empty() {
            files.iter().try_for_each(|file| kubernetes::refuse(file))?;
            if selection.named_variant().is_some() {
                return Err(FileError::Form {
                    place: FilePlace::whole(&files[0]),
                    problem: "a compose file has no variants; use --file for overrides".to_owned(),
                    suggestion: None,
                });
            }
            return compose::read(files, selection);
        }
        if !file.exists() {
            kubernetes::refuse(path)?;
        }
        let topology = Topology::read_toml(&file, selection)?;
        if has_flags {
            return Err(FileError::Form {
                place: FilePlace::whole(&file),
                problem: "--service, --without, --file, --profile and --env-file are only for compose files".to_owned(),
                suggestion: None,
            });
        }
        Ok(Definition::with_topology(path, topology))
    }

    /// Returns the test at `path`, with `topology` in the place of its topology file's content.
    pub fn with_topology(path: &Path, mut topology: Topology) -> Definition {
        let path = test_at(path);
        let script = match &topology.script.path {
            Some(configured) => Definition::file(path).with_file_name("").join(configured),
            None if path.is_dir() => path.join(SCRIPT_FILE),
            None => path.with_extension("py"),
        };
        Definition {
            compose_inputs: Vec::new(),
            name: name_of(path),
            warnings: std::mem::take(&mut topology.warnings),
            topology,
            script: absolute(&script),
        }
    }

    /// Returns the topology file, or the first compose file, of the test at `path`.
    pub fn file(path: &Path) -> PathBuf {
        let path = test_at(path);
        match compose_files(path).and_then(|files| files.into_iter().next()) {
            Some(file) => file,
            None if path.is_dir() => path.join(TOPOLOGY_FILE),
            None if path
                .extension()
                .is_some_and(|extension| extension.eq_ignore_ascii_case("toml")) =>
            {
                path.to_owned()
            }
            None => path.with_extension("toml"),
        }
    }
}

/// Returns the compose files at `path`, unless a topology file takes precedence.
fn compose_files(path: &Path) -> Option<Vec<PathBuf>> {
    mvm_compose::find(path).filter(|_| !path.join(TOPOLOGY_FILE).exists())
}

/// Maps the topology file or script of a test folder to that folder. Returns other paths unchanged.
fn test_at(path: &Path) -> &Path {
    let folder = match path.parent() {
        Some(folder) if folder.as_os_str().is_empty() => Path::new("."),
        folder => folder.unwrap_or(path),
    };
    let is_test_file = path.ends_with(TOPOLOGY_FILE) || path.ends_with(SCRIPT_FILE);
    let has_topology = || {
        folder.join(TOPOLOGY_FILE).is_file()
            || path.ends_with(SCRIPT_FILE) && compose_files(folder).is_some()
    };
    if is_test_file && folder.join(SCRIPT_FILE).is_file() && has_topology() {
        folder
    } else {
        path
    }
}

fn name_of(path: &Path) -> String {
    let absolute = std::fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
    let name = absolute.file_stem().unwrap_or_default().to_string_lossy();
    let plain = |character: char| match character {
        'a'..='z' | 'A'..='Z' | '0'..='9' | '-' | '_' | '.' => character,
        _ => '_',
    };
    name.chars().map(plain).collect()
}

/// A [`Topology`], or the path of a topology file or of a folder that has a
/// `topology.toml`.
pub trait IntoTopology {
    /// Returns the topology; reads it if this is a path.
    ///
    /// # Errors
    ///
    /// If there is no such file, or it is not a topology.
    fn into_topology(self) -> Result<Topology, FileError>;
}

impl IntoTopology for Topology {
    fn into_topology(self) -> Result<Topology, FileError> {
        Ok(self)
    }
}

impl<P: AsRef<Path>> IntoTopology for P {
    fn into_topology(self) -> Result<Topology, FileError> {
        Topology::read(&Definition::file(self.as_ref()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(name: &str, text: &str) -> Definition {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join(name);
        std::fs::write(&path, text).unwrap();
        Definition::read(&path, &Selection::default()).unwrap()
    }

    #[test]
    fn flags_override_the_memory_of_all_machines_but_routers_and_the_flush() {
        let folder = tempfile::tempdir().unwrap();
        let selection = Selection {
            memory_mib: Some(777),
            no_flush: true,
            ..Selection::default()
        };
        for (name, text) in [
            (
                "a.toml",
                "machines.a = { image = 'a:1', memory_mib = 300, segments = [2] }\nsegments.2.nat = 'symmetric'",
            ),
            (
                "a.yaml",
                "name: a\nservices: { a: { image: a, mem_limit: 1g } }",
            ),
        ] {
            let path = folder.path().join(name);
            std::fs::write(&path, text).unwrap();
            for machine in Definition::read(&path, &selection)
                .unwrap()
                .topology
                .machines
            {
                assert_eq!(machine.memory_mib != 777, machine.is_nat_router());
                assert!(
                    machine
                        .container
                        .is_none_or(|container| container.skips_flush)
                );
            }
        }
    }

    #[test]
    fn kubernetes_is_refused_by_name_unless_there_is_a_test() {
        let pods = "# Pods\n---\nkind: Pod\napiVersion: v1\n---\napiVersion: v1\nkind: Pod";
        for (name, text) in [
            ("pods.yml", pods),
            ("config/manifests/db/pods.yaml", pods),
            ("pod.json", "{\n  \"apiVersion\": \"v1\"\n}"),
            ("Chart.yaml", "apiVersion: v2\nname: db"),
            ("templates/a.yaml", "{{- if .Values.a }}\napiVersion: v1"),
            ("base/kustomization.yaml", "resources: [../db]"),
        ] {
            let folder = tempfile::tempdir().unwrap();
            let (root, file) = (folder.path(), folder.path().join(name));
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
            std::fs::write(&file, text).unwrap();
            for path in [root, file.as_path()] {
                let error = Definition::read(path, &Selection::default()).unwrap_err();
                assert!(error.to_string().contains("Kubernetes is not"), "{error}");
            }
            let compose = "name: a\nservices: { a: { image: a } }\nx-pod:\n  apiVersion: v1";
            std::fs::write(root.join("compose.yaml"), compose).unwrap();
            Definition::read(root, &Selection::default()).unwrap();
        }
    }

    #[test]
    fn extensions_may_have_capitals() {
        assert_eq!(read("a.TOML", "[machines.a]").name, "a");
        assert_eq!(
            read("compose.YAML", "name: b\nservices: { a: { image: a } }").name,
            "b"
        );
    }

    #[test]
    fn only_an_escaped_carriage_return_reaches_a_machine() {
        let text = "[machines.a]\r\nfirst_start = \"\"\"\r\na\r\nb\\r\r\n\"\"\"\r\n";
        assert_eq!(
            read("a.toml", text).topology.machines[0].first_start.script,
            "a\nb\r\n"
        );
    }
}
