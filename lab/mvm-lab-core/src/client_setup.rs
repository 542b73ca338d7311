//! The command, directory and search variables of a client program, and their place on today's host
//! when a run is repeated from another shell or checkout.

use std::{
    collections::{BTreeMap, BTreeSet},
    env,
    path::{Path, PathBuf},
};

use mvm_share::HostFiles;
use mvm_text::listed;
use serde::{Deserialize, Serialize};

/// The host's variables that locate interpreters and libraries.
pub(crate) const VARIABLES: [&str; 12] = [
    "CLASSPATH",
    "GEM_HOME",
    "GEM_PATH",
    "HOME",
    "JAVA_HOME",
    "LD_LIBRARY_PATH",
    "NODE_PATH",
    "PATH",
    "PERL5LIB",
    "PYTHONHOME",
    "PYTHONPATH",
    "VIRTUAL_ENV",
];
/// These and their ancestors never move with a test.
const SYSTEM: [&str; 4] = ["/etc", "/opt", "/usr/local", "/var"];

/// The way in which a run started its client program.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientSetup {
    pub(crate) command: Vec<String>,
    pub(crate) directory: PathBuf,
    pub(crate) variables: BTreeMap<String, String>,
    /// The directories that the clients of a deterministic run found.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) visited: BTreeSet<PathBuf>,
    /// The permissions of the files that they found.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) modes: BTreeMap<PathBuf, u32>,
}

impl ClientSetup {
    /// Describes a command in `directory` with the variables of this process.
    pub fn current(command: &[String], directory: &Path) -> ClientSetup {
        let variable = |name: &&str| Some(((*name).to_owned(), env::var(name).ok()?));
        // Different spellings of the path must give the same run.
        let resolved = Path::new(".").join(directory).canonicalize();
        let directory = resolved.as_deref().unwrap_or(directory).to_string_lossy();
        ClientSetup {
            command: command.to_vec(),
            directory: directory.into_owned().into(),
            variables: VARIABLES.iter().filter_map(variable).collect(),
            ..ClientSetup::default()
        }
    }

    /// Takes the variables of `earlier` for clients on the host, with paths into today's checkout,
    /// and returns the changes as `NAME=VALUE`. `HOME` stays, because programs write there.
    pub fn adopt(&mut self, earlier: Option<&ClientSetup>) -> Vec<String> {
        let Some(earlier) = earlier else {
            return Vec::new();
        };
        let (files, mut changes) = (earlier.files_for(self), Vec::new());
        let fits = earlier.fits(self, &files);
        for name in VARIABLES.into_iter().filter(|name| fits && *name != "HOME") {
            let paths = earlier.paths(name).map(|path| files.locate(path));
            let value = Vec::from_iter(paths.map(|path| path.display().to_string())).join(":");
            if !value.is_empty() && self.variables.get(name) != Some(&value) {
                changes.push(format!("{name}={value}"));
                self.variables.insert(name.to_owned(), value);
            }
        }
        changes
    }

    /// Says which value these clients get of each variable that differs from that of `earlier`.
    pub(crate) fn describe_variables(&self, earlier: &ClientSetup) -> Option<String> {
        let choices = Vec::from_iter(VARIABLES.into_iter().filter_map(|name| {
            let today = env::var(name).ok();
            let is_todays = |setup: &ClientSetup| setup.variables.get(name) == today.as_ref();
            let whose = if is_todays(self) {
                "this shell's"
            } else {
                "the recorded"
            };
            (!is_todays(earlier)).then(|| format!("{whose} {name}"))
        }));
        (!choices.is_empty()).then(|| format!("clients get {}", listed(choices)))
    }

    /// Returns whether `today` has the same command, and these variables still find what it needs.
    pub(crate) fn fits(&self, today: &ClientSetup, files: &HostFiles) -> bool {
        let exists = |path: &Path| today.directory.join(files.locate(path)).exists();
        let is_found = |program: &String| {
            program.contains('/') || self.paths("PATH").any(|path| exists(&path.join(program)))
        };
        let is_same = |(old, new): (&String, &String)| {
            let is_path = old.starts_with('/');
            (is_path || old == new) && files.locate(old.as_ref()) == Path::new(new)
        };
        let libraries = (VARIABLES.into_iter()).filter(|name| !matches!(*name, "HOME" | "PATH"));
        let mut used = (libraries.flat_map(|name| self.paths(name)))
            .filter(|path| self.visited.is_empty() || self.visited.contains(*path));
        let is_hidden = |path: &Path| path.is_absolute() && path.exists() && !exists(path);
        self.command.len() == today.command.len()
            && self.command.iter().zip(&today.command).all(is_same)
            && self.command.first().is_some_and(is_found)
            && used.all(exists)
            && !today.paths("PATH").any(is_hidden)
    }

    /// Returns the host's files, with the checkout of `today` in the place of this one.
    pub(crate) fn files_for(&self, today: &ClientSetup) -> HostFiles {
        let (old, new) = (&self.directory, &today.directory);
        let homes = self.paths("HOME").zip(today.paths("HOME")).next();
        // Without git, the checkout reaches as far up as the names agree.
        let names = old.iter().rev().zip(new.iter().rev());
        let agreeing = names.take_while(|(old, new)| old == new).count().max(1);
        let in_git = new.ancestors().position(|path| path.join(".git").exists());
        let ups = self.command.iter().map(|word| word.matches("../").count());
        let certain = ups.chain(in_git).max().unwrap_or(0);
        let mut moves = BTreeMap::<PathBuf, PathBuf>::new();
        let children = |of| (self.visited.iter()).filter(move |path| path.parent() == Some(of));
        let counterpart = |child: &PathBuf, parent: &Path| {
            let moved = parent.join(child.file_name()?).canonicalize().ok()?;
            (!old.starts_with(child)).then(|| (child.clone(), moved))
        };
        if let Some((old, new)) = homes {
            let gone = children(old).filter(|child| !child.exists());
            moves.extend(gone.filter_map(|child| counterpart(child, new)));
        }
        for (level, (old, new)) in old.ancestors().zip(new.ancestors()).enumerate() {
            let contains = |path: &Path| path.starts_with(old);
            if old == new || SYSTEM.into_iter().map(Path::new).any(contains) {
                break;
            }
            let is_shared = old.ends_with("tmp") || self.paths("HOME").any(contains);
            if level <= certain || in_git.is_none() && level <= agreeing && !is_shared {
                moves.insert(old.into(), new.into());
                // Today's checkout may be within the old one, and have absolute paths to itself.
                if contains(new) && !self.directory.starts_with(new) {
                    moves.entry(new.into()).or_insert_with(|| new.into());
                }
            } else {
                moves.extend(children(old).filter_map(|child| counterpart(child, new)));
            }
        }
        let mut files = HostFiles {
            moves,
            modes: self.modes.clone(),
            ..HostFiles::default()
        };
        // A search must pass the same directories, also those in which it found nothing.
        let is_searched = |path: &&PathBuf| {
            self.paths("PATH").any(|entry| entry.starts_with(path))
                || homes.is_some_and(|(home, _)| {
                    home.starts_with(path) || path.starts_with(home.join(".local"))
                })
        };
        let searched = self.visited.iter().filter(is_searched);
        let gone = searched.filter(|path| !files.locate(path).exists());
        files.directories = (gone.cloned().chain(old.ancestors().map(Path::to_owned))).collect();
        files
    }

    fn paths(&self, name: &str) -> impl Iterator<Item = &Path> + use<'_> {
        let value = self.variables.get(name).into_iter();
        value.flat_map(|value| value.split(':')).map(Path::new)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn setup(directory: impl Into<PathBuf>, home: &str, path: &str) -> ClientSetup {
        ClientSetup {
            command: vec!["sh".into()],
            directory: directory.into(),
            variables: [("HOME".into(), home.into()), ("PATH".into(), path.into())].into(),
            ..ClientSetup::default()
        }
    }

    #[test]
    fn the_checkout_moves_but_not_the_home_or_the_system() {
        let earlier = setup("/u/ann/kv/tests/a", "/u/ann", "/bin");
        for (today, seen, host) in [
            ("/b/kv/tests/a", "/u/ann/kv/target/c", "/b/kv/target/c"),
            ("/b/kv/tests/a", "/u/ann/.pyenv", "/u/ann/.pyenv"),
            ("/b/kv/tests/a", "/usr/lib", "/usr/lib"),
            ("/b/copy", "/u/ann/kv/tests/a/c.py", "/b/copy/c.py"),
            ("/b/copy", "/u/ann/kv/tests/lib", "/b/lib"),
            ("/u/ann/kv/w/tests/a", "/u/ann/kv/c", "/u/ann/kv/w/c"),
            ("/u/ann/kv/w/tests/a", "/u/ann/kv/w/c", "/u/ann/kv/w/c"),
        ] {
            let files = earlier.files_for(&setup(today, "/u/bob", ""));
            assert_eq!(files.locate(Path::new(seen)), Path::new(host), "{today}");
            assert!(files.directories.contains(Path::new("/u/ann")));
        }
    }

    #[test]
    fn recorded_variables_are_used_only_if_they_fit() {
        let earlier = setup("/old/a", "/u/ann", "/old/bin:/bin");
        let adopted = |earlier| setup("/new/a", "/u/bob", "/usr/bin").adopt(Some(&earlier));
        assert_eq!(adopted(earlier.clone()), ["PATH=/new/bin:/bin"]);
        assert!(adopted(setup("/old/a", "/u/ann", "/gone")).is_empty());
        let said = |used: &ClientSetup| used.describe_variables(&earlier).unwrap();
        assert!(said(&earlier).contains("the recorded PATH"));
        assert!(said(&ClientSetup::current(&[], Path::new("."))).contains("this shell's PATH"));
        let command = vec!["ls".into()];
        assert!(adopted(ClientSetup { command, ..earlier }).is_empty());
    }
}
