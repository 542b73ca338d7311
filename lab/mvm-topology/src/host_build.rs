//! The table `build`: paths of the host, and the commands that create them. `mvm-lab-core` runs
//! these; loading a topology never does.

use std::{
    ffi::OsString,
    path::{self, Component, Path, PathBuf},
};

use serde::{Deserialize, Serialize};

/// A path of the host that shell commands create.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostBuild {
    /// The topology's absolute directory. Unlike a path, it serializes also if it is not UTF-8.
    pub(crate) directory: OsString,
    /// The path as the topology has it.
    pub name: String,
    /// The commands for `sh -e`.
    pub commands: String,
    /// Whether they run once in each process, even if the path exists.
    pub always: bool,
}

impl HostBuild {
    pub(crate) fn check(&self) -> Result<(), &'static str> {
        // A failed build's path is removed, and `new/../old` is missing only until `new` exists.
        let parts = Path::new(&self.name).components();
        let mut parts = parts
            .skip_while(|part| matches!(part, Component::CurDir | Component::ParentDir))
            .peekable();
        if parts.peek().is_none() || !parts.all(|part| matches!(part, Component::Normal(_))) {
            return Err(
                "expected a relative path such as \"bin/serve\", with \"..\" only at its start",
            );
        }
        if self.commands.trim().is_empty() {
            return Err("expected the shell commands that create this path");
        }
        Ok(())
    }

    /// Returns the directory in which the commands run.
    pub fn directory(&self) -> &Path {
        Path::new(&self.directory)
    }

    /// Returns the absolute path that the commands create.
    pub fn path(&self) -> PathBuf {
        self.directory().join(&self.name).components().collect()
    }

    /// Returns the directory after the path's leading `..`. It has the lock and the marker, so that
    /// sibling tests can share `../bin`.
    pub fn base(&self) -> PathBuf {
        let mut base = self.directory().to_owned();
        base.extend(self.name.split('/').filter(|part| *part == ".."));
        base
    }

    /// Returns the file that exists while the path may be incomplete, also after a killed run.
    pub fn marker(&self) -> PathBuf {
        let parts = self.name.split('/');
        let name = Vec::from_iter(parts.filter(|part| !matches!(*part, "" | "." | ".."))).join("%");
        self.base().join(format!(".mvm-ci-building-{name}"))
    }

    /// Returns whether the path exists and is complete.
    pub fn is_built(&self) -> bool {
        // Another run may begin a build, or clean up after one, between any two of these checks.
        self.path().exists() && !self.marker().exists() && self.path().exists()
    }
}

/// Returns whether `host` is, or is below, a path that has yet to be built.
pub(crate) fn is_pending(builds: &[HostBuild], host: &Path) -> bool {
    path::absolute(host).is_ok_and(|host| {
        builds
            .iter()
            .any(|build| host.starts_with(build.path()) && (build.always || !build.is_built()))
    })
}

#[cfg(test)]
mod tests {
    use crate::Topology;

    #[test]
    fn paths_may_be_missing_until_they_are_built() {
        let directory = tempfile::tempdir().unwrap();
        let text = "build = { './a/kv' = 'touch ran', b = 'touch ran' }
            image.programs = ['b/tool']
            [machines.n]
            files.'/wheel'.host = './b/wheel'
            services.kv.command = ['a/kv']";
        let parse = || Topology::parse(text, &directory.path().join("t.toml"));
        let topology = parse().unwrap();
        assert!(topology.warnings.is_empty());
        assert_eq!(
            topology.machines[0].services[0].command,
            ["/usr/local/bin/kv"]
        );
        assert!(!directory.path().join("ran").exists());
        std::fs::create_dir(directory.path().join("b")).unwrap();
        assert!(parse().unwrap_err().to_string().contains("b/wheel"));
        let text = text.replace("b = 'touch ran'", "b = { run = 'make', always = true }");
        Topology::parse(&text, &directory.path().join("t.toml")).unwrap();
    }

    #[test]
    fn bad_entries_are_refused() {
        for entry in [
            "'' = 'x'",
            "'..' = 'x'",
            "'/a' = 'x'",
            "'a/../b' = 'x'",
            "a = ' '",
            "a = { always = true }",
            "a = { run = 'x', alway = true }",
        ] {
            let text = format!("build.{entry}\n[machines.n]");
            let error = Topology::parse(&text, "t.toml".as_ref()).unwrap_err();
            assert!(error.to_string().contains(": expected "), "{error}");
        }
    }
}
