//! Prints the table into the manual. `UPDATE_EXPECT=1` writes it again.

use super::*;
use crate::row::Trait;

const HEADING: &str = "## The codes\n";

fn words(rule: Trait) -> &'static str {
    match rule {
        Trait::Fixed => "no rule changes it",
        Trait::RemarkInScripts => "a remark in scripts",
        Trait::Unavailability => "is unavailability",
        Trait::OfHunt => "checked for a whole hunt",
        Trait::Spoils => "the episode is repeated",
        Trait::ExcusesTimeouts => "excuses a timeout",
        Trait::ExcusesUnavailability => "excuses unavailability",
        Trait::ExcusesLater => "excuses later harm",
        Trait::ExcusesAll => "excuses all harm",
    }
}

#[test]
fn the_manual_has_the_table() {
    let path = format!("{}/../../{MANUAL_PAGE}", env!("CARGO_MANIFEST_DIR"));
    let page = std::fs::read_to_string(&path).unwrap();
    let mut page = page.split(HEADING).next().unwrap().to_owned() + HEADING;
    page += "\n| code | effect | cause | remedy |\n|---|---|---|---|\n";
    for code in Code::ALL {
        let effect = match verdict(&[seen(*code, 1)], &[]) {
            Passed => "remark",
            other => other.word(),
        };
        page += &format!("| <a id=\"{code}\"></a>`{code}` | **{effect}**");
        page.extend(
            code.row()
                .traits
                .iter()
                .map(|rule| format!("; {}", words(*rule))),
        );
        page += &format!(" | {} | {} |\n", code.cause(), code.remedy());
    }
    expect_test::expect_file![path].assert_eq(&page);
}
