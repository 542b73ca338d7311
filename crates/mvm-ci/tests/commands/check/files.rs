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

/// A `history.txt` of operations that follow each other: `f`, value and result.
fn history_txt(operations: &[[&str; 3]]) -> String {
    let lines = |[f, value, result]: &[&str; 3]| {
        format!("0\t:invoke\t:{f}\t{value}\n0\t:ok\t:{f}\t{result}\n")
    };
    operations.iter().map(lines).collect()
}

#[test]
fn transactions_are_checked_at_the_level_of_their_log() {
    let folder = tempfile::tempdir().unwrap();
    let stale = [
        ["txn", "[[:w 1 1]]", "[[:w 1 1]]"],
        ["txn", "[[:r 1 nil]]", "[[:r 1 nil]]"],
    ];
    for name in ["history.txt", "other.txt"] {
        write(folder.path(), name, &history_txt(&stale));
    }
    for (levels, arguments, code, words) in [
        (
            "(:read-uncommitted)",
            ".",
            0,
            "read-uncommitted is from the run's log",
        ),
        (
            "(:read-uncommitted)",
            ". --consistency linearizable",
            1,
            "linearizable)",
        ),
        ("(:read-uncommitted)", "other.txt", 1, "linearizable)"),
        (
            "[:read-atomic]",
            ".",
            1,
            "the run's log names \"read-atomic\"",
        ),
    ] {
        write(
            folder.path(),
            "jepsen.log",
            &format!("{{:rate 5\n :consistency-models {levels}}}\n"),
        );
        let (found, output) = check_in(folder.path(), &Vec::from_iter(arguments.split(' ')));
        assert!(found == Some(code) && output.contains(words), "{output}");
    }
}

#[test]
fn a_detected_model_convicts_only_beyond_doubt() {
    let folder = tempfile::tempdir().unwrap();
    let counter = |read| {
        history_txt(&[
            ["read", "nil", "0"],
            ["add", "1", "1"],
            ["read", "nil", read],
            ["read", "nil", "1"],
        ])
    };
    let foreign = history_txt(&[["send", "1", "1"], ["poll", "nil", "1"]]);
    for (history, arguments, code, words) in [
        (counter("0"), ".", 3, "valid with --model g-counter"),
        (counter("0"), ". --model counter", 1, "invalid"),
        (counter("7"), ".", 1, "invalid"),
        (foreign, ".", 2, "has the operations \"poll\", \"send\""),
    ] {
        write(folder.path(), "history.txt", &history);
        let (found, output) = check_in(folder.path(), &Vec::from_iter(arguments.split(' ')));
        assert!(found == Some(code) && output.contains(words), "{output}");
    }
}

#[test]
fn increasing_ids_are_explained_and_drawn_with_all_digits() {
    let history = r#"{"process":2,"type":"invoke","f":"generate"}
{"process":0,"type":"invoke","f":"generate"}
{"process":0,"type":"ok","f":"generate","value":576460752303423490,"node":"tso1"}
{"process":1,"type":"invoke","f":"generate"}
{"process":1,"type":"ok","f":"generate","value":576460752303423489,"node":"tso2"}
{"process":2,"type":"ok","f":"generate","value":576460752303423491,"node":"tso1"}
"#;
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    fs::write(directory.join("a.jsonl"), history).unwrap();
    assert_eq!(check_in(directory, &["a.jsonl"]).0, Some(0));
    let arguments = ["a.jsonl", "--model", "increasing-ids", "--html", "a.html"];
    let (code, output) = check_in(directory, &arguments);
    assert_eq!(code, Some(1), "{output}");
    for part in [
        "process 0 generated 576460752303423490",
        "process 1 then generated 576460752303423489",
        "tso1",
        "tso2",
        "1 of 3 ids went back",
    ] {
        assert!(output.contains(part), "{part}: {output}");
    }
    let page = fs::read_to_string(directory.join("a.html")).unwrap();
    for end in [489, 490, 491] {
        let label = format!("generated 576460752303423{end}</text>");
        assert!(page.contains(&label), "{label}: {page}");
    }
}

#[test]
fn a_run_directory_is_checked_as_its_workload_was() {
    let ids = sequence(&[(0, "generate", "null", "2"), (1, "generate", "null", "1")]);
    let delivery = (1, "dequeue", "null", "1");
    let twice = sequence(&[(0, "enqueue", "1", "1"), delivery, delivery]);
    let unwritten = sequence(&[(0, "read", "null", "7"), (0, "write", "1", "1")]);
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let (increasing, strong, weak) = ("increasing-ids", Some("linearizable"), Some("sequential"));
    for (history, kind, level, line, code) in [
        (&ids, increasing, strong, ".", 1),
        (&ids, increasing, strong, "history.jsonl", 1),
        (&ids, increasing, strong, ". --model unique-ids", 0),
        (&ids, increasing, weak, ". --model increasing-ids", 0),
        (&ids, increasing, weak, ". --consistency linearizable", 1),
        (&ids, "unique-ids", None, ".", 0),
        (&twice, "queue", strong, ".", 0),
        (&unwritten, "register", strong, ".", 1),
    ] {
        let record = serde_json::json!({"version": 2, "test": "t", "seed": 1, "kind": kind,
            "consistency": level, "at_least_once": true, "clients": 2, "time_ms": 1, "faults": []});
        fs::write(directory.join("workload.json"), record.to_string()).unwrap();
        fs::write(directory.join("history.jsonl"), history).unwrap();
        let (found, output) = check_in(directory, &Vec::from_iter(line.split(' ')));
        assert_eq!(found, Some(code), "{record} {line}: {output}");
    }
    fs::write(directory.join("workload.json"), "{").unwrap();
    let (_, output) = check_in(directory, &["."]);
    assert!(output.contains("settings are not used"), "{output}");
}
