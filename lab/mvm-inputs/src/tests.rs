//! Tests of the store and of packs.

use std::{fs, os::unix::fs::symlink, path::PathBuf};

use mvm_machine_core::cache::Cache;
use tar::{Builder, EntryType, Header};
use tempfile::TempDir;

use crate::{
    Blob, Index, Store,
    credentials::{Concern, concern, passwords},
    is_untrusted, pack,
};

/// Returns a user's directory, with a store and an empty run directory.
fn user() -> (TempDir, Store, PathBuf) {
    let home = tempfile::tempdir().unwrap();
    let store = Store::new(Cache::at(home.path().join("cache")).unwrap());
    let run = home.path().join("run");
    fs::create_dir(&run).unwrap();
    (home, store, run)
}

fn packed(has_inputs: bool) -> Vec<u8> {
    let (home, store, run) = user();
    let server = home.path().join("server");
    fs::write(&server, [&b"old"[..], &vec![0; 300_000]].concat()).unwrap();
    let index = Index {
        manifest: store.add(&b"{}"[..]).unwrap(),
        files: [("server".to_owned(), store.add_file(&server).unwrap())].into(),
        left_out: Vec::new(),
        is_untrusted: false,
    };
    index.write(&run).unwrap();
    assert!(!is_untrusted(&run).unwrap());
    fs::write(&server, "new").unwrap();
    fs::create_dir(run.join("shared")).unwrap();
    fs::write(run.join("shared").join("ä".repeat(100)), "log").unwrap();
    symlink(&server, run.join("shared/link")).unwrap();
    let mut bytes = Vec::new();
    let items = pack::items(&run, has_inputs.then_some(&index), &store);
    pack::write(&items.unwrap(), &mut bytes).unwrap();
    bytes
}

#[test]
fn another_user_gets_the_old_content_untrusted_and_without_links() {
    let (_home, store, run) = user();
    pack::unpack(&packed(true)[..], &run, Some(&store)).unwrap();
    let index = Index::read(&run).unwrap().unwrap();
    let server = fs::read(store.path(&index.files["server"]).unwrap()).unwrap();
    assert_eq!((&server[..3], server.len()), (&b"old"[..], 300_003));
    let shared = run.join("shared");
    assert_eq!(fs::read(shared.join("ä".repeat(100))).unwrap(), b"log");
    assert_eq!(fs::read_dir(&shared).unwrap().count(), 1);
    assert!(is_untrusted(&run).unwrap() && is_untrusted(&shared).unwrap());
    assert_eq!(index.missing(&user().1).len(), 2);
    let error = pack::unpack(&packed(false)[..], &run, Some(&store)).unwrap_err();
    assert!(error.to_string().contains("it lacks"), "{error}");
}

#[test]
fn a_truncated_pack_is_refused() {
    let whole = packed(true);
    for length in [0, 10, whole.len() / 2, whole.len() - 1] {
        let (_home, store, run) = user();
        assert!(
            pack::unpack(&whole[..length], &run, Some(&store))
                .is_err_and(|it| it.to_string().contains("damaged")),
            "{length}"
        );
    }
}

#[test]
fn only_plain_files_within_the_limits_are_unpacked() {
    for (path, kind, size, complaint) in [
        (
            "run/../outside",
            EntryType::Regular,
            0,
            "not a regular file",
        ),
        ("run/link", EntryType::Symlink, 0, "not a regular file"),
        ("run/link", EntryType::Link, 0, "not a regular file"),
        (
            "name",
            EntryType::GNULongName,
            1 << 40,
            "not a regular file",
        ),
        ("run/large", EntryType::Regular, 1 << 40, "limit of 8 GiB"),
        (
            "run/a.json",
            EntryType::Regular,
            1 << 30,
            "limit of 256 MiB",
        ),
        ("inputs/0123", EntryType::Regular, 5 << 30, "GiB of inputs"),
    ] {
        let mut archive = Builder::new(Vec::new());
        for (path, kind, size, text) in [
            ("mvm-ci-pack", EntryType::Regular, 2, "1\n"),
            (path, kind, size, ""),
        ] {
            let mut header = Header::new_gnu();
            header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
            header.set_entry_type(kind);
            header.set_size(size);
            header.set_cksum();
            archive.append(&header, text.as_bytes()).unwrap();
        }
        let bytes = zstd::encode_all(&archive.into_inner().unwrap()[..], 1).unwrap();
        let (home, store, run) = user();
        let error = pack::unpack(&bytes[..], &run, Some(&store)).unwrap_err();
        assert!(error.to_string().contains(complaint), "{path}: {error}");
        assert!(!home.path().join("outside").exists());
    }
    assert!(serde_json::from_str::<Blob>(r#""../images""#).is_err());
}

#[test]
fn credentials_and_cores_are_recognized() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let [named, suspect, second] =
        [None, Some(1), Some(2)].map(|it| Some(Concern::Credentials(it)));
    let own = passwords(br#"[{"password": "Zq\"8"}, {"password":"","user":"x"}]"#);
    for (name, text, expected) in [
        ("/t/pw, a secret", "x", named),
        ("/t/.env", "A=1", named),
        ("/home/a/.ssh/id_ed25519", "", named),
        ("/t/redis.conf", "port 1\nrequirepass x\n", second),
        ("/t/users.acl", "user a on >Zq\"8", suspect),
        ("run/db.log", "password authentication failed", None),
        ("/t/a.pem", "-----BEGIN EC PRIVATE KEY-----", suspect),
        ("/t/compose.yaml", "POSTGRES_PASSWORD: example", suspect),
        ("/t/client.py", "API_TOKEN = 'x'", suspect),
        ("run/db.log", "postgres://me:example@db/", suspect),
        ("run/a.json", r#"{"password": "x"}"#, suspect),
        ("run/a.json", r#"{"password": null, "token":""}"#, None),
        ("/usr/lib/python3/token.py", "token = next", None),
        ("run/x", "\x7fELF............\x04\0", Some(Concern::Core)),
    ] {
        fs::write(&file, text).unwrap();
        assert_eq!(
            concern(name, file.path(), &own).unwrap(),
            expected,
            "{text}"
        );
    }
}
