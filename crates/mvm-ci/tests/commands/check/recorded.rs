//! Histories with known verdicts, unchanged, from `../shared` beside the repository. Without that folder these tests are skipped.

use std::{
    fs,
    path::{Path, PathBuf},
};

use super::check_in;

/// The rows of a folder's `expected.tsv`, and the folder.
fn table(folder: &str) -> (Vec<Vec<String>>, PathBuf) {
    let beside = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../shared/histories");
    let histories = std::env::var_os("SHARED_HISTORIES").map_or(beside, PathBuf::from);
    let folder = histories.join(folder);
    let text = fs::read_to_string(folder.join("expected.tsv")).unwrap_or_default();
    if text.is_empty() {
        println!("skipped: there are no recorded histories; SHARED_HISTORIES names their folder");
    }
    let rows = text
        .lines()
        .skip(1)
        .map(|line| line.split('\t').map(str::to_owned).collect());
    (rows.collect(), folder)
}

#[test]
fn the_histories_of_knossos_and_elle_get_their_verdicts() {
    for folder in ["knossos", "elle-cli"] {
        let (rows, folder) = table(folder);
        for row in rows {
            let mut arguments = vec![&row[0], "--model", &row[1]];
            // It reads 3 where only 2 was written, which Elle does not look for.
            arguments.extend((row[0] == "rw-register.edn").then_some("--allow-unwritten"));
            let (code, output) = check_in(&folder, &arguments);
            let expected = match (&*row[0], &*row[2]) {
                // It has no read, so it cannot be invalid and proves nothing.
                ("counter.edn", _) => 3,
                (_, verdict) => i32::from(verdict == "invalid"),
            };
            assert_eq!(code, Some(expected), "{}: {output}", row[0]);
        }
    }
}

#[test]
fn the_trials_get_their_verdicts() {
    let (rows, folder) = table("../trials/histories");
    for row in rows {
        let mut arguments: Vec<&str> = [&*row[0]].into_iter().chain(row[1].split(' ')).collect();
        let mut expected: i32 = row[2].parse().unwrap();
        // The table says that these need a flag, or may have another code.
        match &*row[0] {
            "initial-value.jsonl" => arguments.push("--initial=0"),
            "keys-filled-calls.edn" | "keys-read-called-with-nil.edn" => {
                arguments.push("--keys=independent")
            }
            "lock-two-holders-no-release.jsonl" => arguments[2] = "mutex",
            "read-ok-nil.edn" => arguments.push("--ignore-null-reads"),
            "times-run-backwards.jsonl" => expected = 3,
            _ => {}
        }
        let (code, output) = check_in(&folder, &arguments);
        assert_eq!(code, Some(expected), "{}: {output}", row[0]);
    }
}
