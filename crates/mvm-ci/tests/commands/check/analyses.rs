//! The pages of `docs/analyses` quote what the checker says about each finding's saved history.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

use super::check_in;

fn files(directory: &Path) -> BTreeSet<PathBuf> {
    let paths = fs::read_dir(directory).unwrap();
    let paths = paths.map(|entry| entry.unwrap().path());
    paths.filter(|path| path.is_file()).collect()
}

#[test]
fn each_saved_history_has_the_result_that_its_page_quotes() {
    let analyses = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/analyses");
    let histories = analyses.join("histories");
    let mut checked = BTreeSet::new();
    for page in files(&analyses) {
        let page = fs::read_to_string(page).unwrap();
        for example in page.split("\n$ mvm-ci check ").skip(1) {
            let lines = Vec::from_iter(example.lines().take_while(|line| *line != "```"));
            let arguments = Vec::from_iter(lines[0].split(' '));
            let (code, output) = check_in(&histories, &arguments);
            assert!(lines.len() > 1, "{arguments:?} has no output on its page");
            let expected = i32::from(!lines[1].starts_with("valid:"));
            assert_eq!(code, Some(expected), "{arguments:?}: {output}");
            for line in &lines[1..] {
                assert!(output.contains(line.trim()), "{line:?} is not in {output}");
            }
            checked.insert(histories.join(arguments[0]));
        }
    }
    assert_eq!(checked, files(&histories));
}
