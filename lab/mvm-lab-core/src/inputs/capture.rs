//! Finds a test's files and holds their content, which the user may replace during the run. Nothing
//! is written or hashed here, because most runs pass.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File, Metadata},
    io::{self, Read, Seek as _},
    path::{Path, PathBuf},
    time::SystemTime,
};

use mvm_topology::{Driver, PathRole};

use super::manifest::{TestFiles, is_of_git, remove_builds};
use crate::container::{CopyRules, list};

/// The content that one run holds in memory.
const HELD_BYTES_MAX: u64 = 32 << 20;
/// A larger file is not source code.
const SOURCE_BYTES_MAX: u64 = 1 << 20;
/// Larger files beyond this number are not held open.
const OPEN_FILES_MAX: usize = 32;

#[derive(Default)]
pub(super) struct Capture {
    /// The test, with absolute paths and without builds.
    pub(super) test: TestFiles,
    pub(super) sources: BTreeMap<PathBuf, HeldFile>,
    pub(super) copies: BTreeMap<PathBuf, HeldFile>,
    rules: CopyRules,
    held_bytes: u64,
    open_files: usize,
}

pub(super) struct HeldFile {
    pub(super) metadata: Metadata,
    bytes: Option<Vec<u8>>,
    /// Linkers replace their output, which leaves an open file as it is.
    file: Option<File>,
}

impl HeldFile {
    pub(super) fn is_at(&self, path: &Path) -> bool {
        path.metadata()
            .is_ok_and(|now| stamp(&now) == stamp(&self.metadata))
    }

    /// Returns the content that the file at `path` had.
    pub(super) fn content(&self, path: &Path) -> io::Result<Box<dyn Read + '_>> {
        let mut file = match (&self.bytes, &self.file) {
            (Some(bytes), _) => return Ok(Box::new(&bytes[..])),
            (None, Some(file)) => file.try_clone()?,
            (None, None) => File::open(path)?,
        };
        if stamp(&file.metadata()?) != stamp(&self.metadata) {
            return Err(io::Error::other("it changed during the run"));
        }
        file.rewind()?;
        Ok(Box::new(file))
    }
}

impl Capture {
    /// Blocks. The run itself reports the files that cannot be read.
    pub(super) fn of(mut test: TestFiles, rules: CopyRules) -> Capture {
        let mut capture = Capture {
            rules,
            ..Capture::default()
        };
        let mut copied = BTreeSet::new();
        for definition in &mut test.definitions {
            remove_builds(definition);
            definition.visit_paths(&mut |role, path| match role {
                PathRole::Copied | PathRole::ClientDirectory => {
                    *path = resolve(path);
                    copied.extend((role == PathRole::Copied).then(|| path.clone()));
                }
                PathRole::Script => {
                    *path = resolve_parent(path);
                    capture.add_program(path, &path.with_file_name(""));
                }
                PathRole::Image | PathRole::Unused => {}
            });
            if let Some(workload) = &definition.topology.workload
                && let Driver::Clients(section) = &workload.driver
            {
                let words = section.host_words();
                // Also for `sh -c "./client -v"`, `--config=a.json` and `python3 -m pkg.client`.
                let parts = words.iter().flat_map(|word| word.split([' ', ':', '=']));
                for word in parts.chain(words.iter().map(String::as_str)) {
                    let module = word.replace('.', "/");
                    let names = [word.into(), format!("{module}.py"), module + "/__main__.py"];
                    for name in names.iter().filter(|name| !name.starts_with('/')) {
                        capture.add_program(&section.folder.join(name), &section.folder);
                    }
                }
            }
        }
        for file in &mut test.files {
            *file = resolve_parent(file);
            capture.add_source(file);
        }
        for source in copied {
            for file in list(&source, &capture.rules, u64::MAX).unwrap_or_default() {
                let held = capture.hold(&file.path, file.metadata);
                capture.copies.insert(file.path, held);
            }
        }
        Capture { test, ..capture }
    }

    /// Adds a file or a whole directory, and follows links.
    pub(super) fn add_source(&mut self, source: &Path) {
        for file in list(source, &self.rules, u64::MAX).unwrap_or_default() {
            let is_special = !file.metadata.is_file() && !file.metadata.is_dir();
            if file.metadata.is_symlink() {
                // A link to one of its own parents has no end.
                if !resolve_parent(&file.path).starts_with(resolve(&file.path)) {
                    self.add_source(&file.path);
                }
            } else if !is_special && !self.sources.contains_key(&file.path) {
                let held = self.hold(&file.path, file.metadata);
                self.sources.insert(file.path, held);
            }
        }
    }

    /// Adds a file that the script has opened, unless it is hidden or outside the checkout: such a
    /// file may have credentials, and a replay would not look for it among the kept ones.
    pub(super) fn add_opened(&mut self, file: &Path) {
        let directory = self.test.directory();
        let checkout = directory.ancestors().find(|it| it.join(".git").exists());
        let root = checkout.or(directory.parent()).unwrap_or(directory);
        let name = file.strip_prefix(directory).or(file.strip_prefix(root));
        if name.is_ok_and(|name| name.iter().all(|it| it.as_encoded_bytes()[0] != b'.')) {
            self.add_source(file);
        }
    }

    /// Adds a program, and the files around it and `root` that its text names: modules by
    /// their stems, and other files in strings. Unrelated files must not get into a pack.
    fn add_program(&mut self, program: &Path, root: &Path) {
        if !program.is_file() || self.sources.contains_key(program) {
            return;
        }
        self.add_source(program);
        let bytes = self
            .sources
            .get(program)
            .and_then(|held| held.bytes.clone());
        let bytes = bytes.filter(|bytes| bytes.len() as u64 <= SOURCE_BYTES_MAX);
        let Some(text) = bytes.and_then(|bytes| String::from_utf8(bytes).ok()) else {
            return;
        };
        let strings = BTreeSet::from_iter(text.split(['"', '\'', '/']));
        let words = text.split(|it: char| !it.is_alphanumeric() && it != '_');
        let words = BTreeSet::from_iter(words.chain(["__init__"]).chain(strings.iter().copied()));
        let mut visited = BTreeSet::from_iter(self.rules.excluded.iter().map(|it| resolve(it)));
        let mut open = vec![root.to_owned(), program.with_file_name("")];
        if strings.contains("..") || words.contains("parents") || text.contains("parent.parent") {
            open.extend(root.parent().map(Path::to_owned));
        }
        // `--runs` may be the test's own directory.
        visited.remove(root);
        while let Some(directory) = open.pop() {
            let listed = fs::read_dir(&directory).ok();
            let listed = listed.filter(|_| visited.insert(resolve(&directory)));
            for entry in listed.into_iter().flatten().flatten() {
                let (path, name) = (entry.path(), entry.file_name());
                let stem = path.file_stem().unwrap_or_default().to_string_lossy();
                if path.is_dir() {
                    open.extend(words.contains(&*name.to_string_lossy()).then_some(path));
                } else if path.extension() == program.extension().or(Some("py".as_ref()))
                    && words.contains(&*stem)
                {
                    self.add_program(&path, root);
                } else if strings.contains(&*name.to_string_lossy()) {
                    self.add_source(&path);
                }
            }
        }
    }

    fn hold(&mut self, path: &Path, metadata: Metadata) -> HeldFile {
        let (is_kept, size) = (metadata.is_file() && !is_of_git(path), metadata.len());
        let (mut bytes, mut file) = (None, None);
        if is_kept && self.held_bytes + size <= HELD_BYTES_MAX {
            self.held_bytes += size;
            bytes = fs::read(path).ok();
        } else if is_kept && size > SOURCE_BYTES_MAX && self.open_files < OPEN_FILES_MAX {
            self.open_files += 1;
            file = File::open(path).ok();
        }
        HeldFile {
            metadata,
            bytes,
            file,
        }
    }
}

fn stamp(metadata: &Metadata) -> (u64, Option<SystemTime>) {
    (metadata.len(), metadata.modified().ok())
}

pub(super) fn resolve(path: &Path) -> PathBuf {
    let resolved = Path::new(".").join(path).canonicalize();
    resolved.unwrap_or_else(|_| path.to_owned())
}

/// Keeps the file's own name, which is also that of its input in a deterministic run.
pub(super) fn resolve_parent(path: &Path) -> PathBuf {
    let parts = path.parent().zip(path.file_name());
    parts.map_or_else(
        || resolve(path),
        |(parent, name)| resolve(parent).join(name),
    )
}
