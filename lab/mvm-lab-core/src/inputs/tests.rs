//! Keeps and extracts a test's files, without machines.

use std::{
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    sync::Arc,
};

use mvm_inputs::Index;
use mvm_machine_core::cache::{Cache, ContentKey};
use mvm_topology::{Container, Definition, PathRole, Selection};
use tempfile::TempDir;

use super::{
    InputsError, TestFiles,
    capture::Capture,
    keep::Writer,
    manifest::{Kept, KeptFiles, Tools},
    recorded::Reader,
};
use crate::container::{Access, CopyRules, content_key};

const ACCESS: Access = Access {
    mode: 0o644,
    owner: (7, 7),
};

struct Fixture {
    folder: TempDir,
    cache: Cache,
    test: TestFiles,
    sources: KeptFiles,
    copies: KeptFiles,
    index: Index,
}

/// Keeps a test whose program is rebuilt during the run.
fn kept(bytes_max: u64) -> Fixture {
    let folder = tempfile::tempdir().unwrap();
    let test = folder.path().join("test");
    for (name, text) in [
        ("topology.toml", "machines.a.files.'/p'.host = 'program'"),
        ("program", "old"),
        ("test.py", "from lib import steps"),
        ("lib/__init__.py", ""),
        ("lib/steps.py", "open(here / 'rows.csv')"),
        ("rows.csv", ""),
        ("private.py", ""),
        ("read", ""),
        (".netrc", ""),
        ("copied/.git/config", "token"),
    ] {
        fs::create_dir_all(test.join(name).parent().unwrap()).unwrap();
        fs::write(test.join(name), text).unwrap();
    }
    let files = TestFiles {
        definitions: vec![Definition::read(&test, &Selection::default()).unwrap()],
        files: vec![test.join("topology.toml")],
    };
    let mut capture = Capture::of(files, CopyRules::default());
    capture.add_source(&test.join("copied"));
    for opened in ["read", ".netrc", "/etc/passwd"] {
        capture.add_opened(&test.join(opened));
    }
    fs::write(test.join("program"), "rebuilt").unwrap();
    let cache = Cache::at(folder.path().join("cache")).unwrap();
    let mut writer = Writer::new(&cache, bytes_max);
    let manifest = br#"{"tools": {"mvm_ci": "0.0.1", "qemu": "1", "agent": "a"}}"#;
    Fixture {
        sources: writer.files(&capture.sources).unwrap(),
        copies: writer.files(&capture.copies).unwrap(),
        index: writer.finish(manifest).unwrap(),
        test: capture.test,
        cache,
        folder,
    }
}

impl Fixture {
    fn extract(&self, is_own: bool) -> Result<Definition, InputsError> {
        let tree = tempfile::tempdir_in(&self.folder).unwrap().keep();
        let (reader, mut test) = (
            Reader::new(&self.cache, &self.index, is_own),
            self.test.clone(),
        );
        reader.extract_test(&mut test, &self.sources, &self.copies, &tree)?;
        Ok(test.definitions.remove(0))
    }
}

fn program(definition: &Definition) -> PathBuf {
    let mut paths = definition.topology.paths().into_iter();
    paths.find(|(role, _)| *role == PathRole::Copied).unwrap().1
}

#[test]
fn a_run_keeps_the_files_that_it_began_with_and_no_others() {
    let kept = kept(u64::MAX);
    let names = kept
        .index
        .files
        .keys()
        .filter_map(|it| it.rsplit('/').next());
    assert_eq!(
        Vec::from_iter(names).join(" "),
        "__init__.py steps.py program read rows.csv test.py topology.toml"
    );
    for is_own in [true, false] {
        let test = kept.extract(is_own).unwrap();
        assert_eq!(fs::read(program(&test)).unwrap(), b"old");
        for name in ["private.py", "copied/.git/config"] {
            assert_eq!(test.script.with_file_name(name).exists(), is_own);
        }
    }
}

#[test]
fn todays_file_never_stands_in_for_one_beyond_the_limit() {
    let kept = kept(0);
    assert!(
        kept.index
            .left_out
            .concat()
            .contains("program: a run keeps at most")
    );
    let error = kept.extract(true).unwrap_err();
    assert!(matches!(error, InputsError::Missing(name) if name.ends_with("program")));
}

#[test]
fn a_manifest_reaches_neither_the_host_nor_other_blobs() {
    let mut kept = kept(u64::MAX);
    let (outside, program) = (
        kept.folder.path().to_owned(),
        program(&kept.test.definitions[0]),
    );
    kept.sources
        .insert("../../escaped".into(), (ACCESS, Kept::Directory));
    kept.extract(false).unwrap();
    let listed = std::mem::take(&mut kept.index.files);
    assert!(kept.extract(false).is_err());
    kept.index.files = listed;
    let link = |target: &Path| (ACCESS, Kept::Link(target.to_owned()));
    kept.copies.insert(program.clone(), link(&program));
    assert!(kept.extract(false).is_err());
    kept.copies
        .extend(["/a", "/a/escaped"].map(|it| (it.into(), link(&outside))));
    assert!(kept.extract(false).is_err());
    assert!(!outside.join("escaped").exists());
}

#[test]
fn another_agent_is_refused_with_both_versions() {
    let kept = kept(0);
    let now = Tools {
        mvm_ci: "0.0.2".to_owned(),
        qemu: "1".to_owned(),
        agent: ContentKey::of("b").finish(),
    };
    let error = Reader::new(&kept.cache, &kept.index, true)
        .check_tools(&now)
        .unwrap_err();
    assert!(error.to_string().ends_with("0.0.1, and this is 0.0.2"));
}

#[test]
fn a_bind_mount_has_its_recorded_owners() {
    let (kept, folder) = (kept(0), tempfile::tempdir().unwrap());
    let link = folder.path().join("link");
    symlink("nowhere", &link).unwrap();
    let container = Container::new("a").with_copy(folder.path(), "/a");
    let key = |rules| content_key(&kept.cache, &container, &rules, u64::MAX).unwrap();
    let access = Arc::new([(link, ACCESS)].into());
    assert_ne!(
        key(CopyRules::default()),
        key(CopyRules {
            access,
            excluded: Vec::new()
        })
    );
}
