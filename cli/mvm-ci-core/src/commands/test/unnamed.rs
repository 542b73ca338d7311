//! The notice that `mvm-ci test` prints first if no test is named.

use std::{
    fs,
    path::{Path, PathBuf},
};

use crate::commands::output;

/// Levels of subfolders to search for a test: enough for `scenarios/NAME`.
const DEPTH: usize = 2;

/// Prints to standard error that the built-in scenarios will run, and how to run the user's test.
pub(super) fn announce() {
    let own = (0..=DEPTH).find_map(|depth| find_test(Path::new("."), depth));
    let own = own.map_or_else(|| "DIR".to_owned(), |path| shell_word(&path));
    // Standard error may be closed.
    let _ = output::print_notice(
        "no test is named, so this runs the built-in scenarios, which test mvm-ci itself",
    );
    let _ = output::print_notice(&format!("to run your own test: mvm-ci test {own}"));
}

/// Returns the first folder with a topology or a compose file, exactly `depth` levels below
/// `folder`. Hidden folders are skipped.
fn find_test(folder: &Path, depth: usize) -> Option<PathBuf> {
    if depth == 0 {
        let is_test = mvm_script::topology_file(folder).is_file();
        return is_test.then(|| folder.to_owned());
    }
    let entries = fs::read_dir(folder).ok()?.flatten();
    entries
        .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()))
        .filter(|entry| !entry.file_name().to_string_lossy().starts_with('.'))
        .filter_map(|entry| find_test(&entry.path(), depth - 1))
        .min()
}

fn shell_word(path: &Path) -> String {
    let word = output::printable(&path.to_string_lossy());
    let is_plain = |character: char| character.is_alphanumeric() || "./-_".contains(character);
    if word.chars().all(is_plain) {
        word
    } else {
        format!("'{}'", word.replace('\'', r"'\''"))
    }
}
