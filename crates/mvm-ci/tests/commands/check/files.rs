//! Several histories in one call, store folders, and the page of `--html`.

use std::{fs, os::unix::fs::symlink, path::Path};

use expect_test::expect;

use super::{SOUND, check_in, sequence};

fn write(folder: &Path, path: &str, text: &str) {
    let path = folder.join(path);
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, text).unwrap();
}

fn stale() -> String {
    sequence(&[(0, "write", "1", "1"), (1, "read", "null", "null")])
}

#[test]
fn a_store_folder_stands_for_the_history_of_each_run() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    write(
        folder,
        "store/etcd/1/history.txt",
        "0\t:invoke\t:write\t1\n0\t:ok\t:write\t1\n1\t:invoke\t:read\tnil\n1\t:ok\t:read\t1\n",
    );
    write(folder, "store/etcd/1/jepsen.log", "not read\n");
    write(
        folder,
        "store/etcd/1/independent/0/history.edn",
        "not read\n",
    );
    write(folder, "store/etcd/2/history.jsonl", &stale());
    symlink("etcd/2", folder.join("store/latest")).unwrap();
    let (code, output) = check_in(folder, &["store"]);
    expect![[r#"
        store/etcd/1/history.txt: valid: 2 operations (register, linearizable)
        store/etcd/2/history.jsonl: invalid: 2 operations (register, linearizable)

        the register is not linearizable:
          process 0 wrote 1         lines 1-2
          process 1 then read null  lines 3-4
        no order of the operations lets this read return null: an acknowledged write was lost

        2 histories: 1 valid, 1 invalid
    "#]]
    .assert_eq(&output);
    assert_eq!(code, Some(1));
    assert_eq!(check_in(folder, &["store/latest"]).0, Some(1));
    assert_eq!(check_in(folder, &["store/etcd/1"]).0, Some(0));
    fs::create_dir(folder.join("empty")).unwrap();
    let (code, output) = check_in(folder, &["empty"]);
    assert!(
        code == Some(2) && output.contains("history.edn"),
        "{output}"
    );
}

#[test]
fn a_file_that_cannot_be_read_does_not_stop_the_others() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    write(folder, "good", SOUND);
    write(folder, "bad", &stale());
    write(folder, "cut", &SOUND[..SOUND.len() - 9]);
    for (files, code) in [
        (["good", "good"], 0),
        (["cut", "good"], 3),
        (["missing", "cut"], 2),
        (["missing", "bad"], 1),
    ] {
        let (found, output) = check_in(folder, &[&files[..], &["--json"]].concat());
        assert_eq!(found, Some(code), "{output}");
        let documents = output
            .lines()
            .filter_map(|line| serde_json::from_str::<serde_json::Value>(line).ok());
        assert_eq!(
            documents
                .map(|document| document["file"].clone())
                .collect::<Vec<_>>(),
            files
        );
    }
}

#[test]
fn the_page_has_a_picture_and_never_replaces_a_history() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    write(folder, "a.jsonl", &stale());
    write(folder, "b", SOUND);
    assert_eq!(
        check_in(folder, &["a.jsonl", "--html", "a.html"]).0,
        Some(1)
    );
    let page = fs::read_to_string(folder.join("a.html")).unwrap();
    assert!(
        page.contains("<svg") && page.contains("read null"),
        "{page}"
    );
    for arguments in [
        ["--html", "a.jsonl", "b"],
        ["--html", "./b", "b"],
        ["--html", "no/a.html", "b"],
    ] {
        let (code, output) = check_in(folder, &arguments);
        assert!(
            code == Some(2) && output.starts_with("mvm-ci: could not write the page"),
            "{output}"
        );
    }
    assert_eq!(fs::read_to_string(folder.join("a.jsonl")).unwrap(), stale());
    assert_eq!(fs::read_to_string(folder.join("b")).unwrap(), SOUND);
}
