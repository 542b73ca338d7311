//! Sorts tests into tiers, by the rules in `tiers.txt`.

use anyhow::{Context, ensure};

use super::programs::Test;

const RULES: &str = include_str!("tiers.txt");

/// The smallest tier that runs a test. Ignored tests are parts of the full tier by themselves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Tier {
    Quick,
    Ordinary,
    Slow,
}

/// Keeps the tests of these tiers. `tests` must be all that exist, since a rule that fits none of
/// them is an error: its test was renamed, and has silently changed its tier.
pub(super) fn select(tests: Vec<Test>, tiers: &[Tier]) -> anyhow::Result<Vec<Test>> {
    select_by(RULES, tests, tiers).context("xtask/src/test/tiers.txt is out of date")
}

fn select_by(rules: &str, mut tests: Vec<Test>, tiers: &[Tier]) -> anyhow::Result<Vec<Test>> {
    let lines = rules
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'));
    let rules = lines.map(rule).collect::<anyhow::Result<Vec<_>>>()?;
    let names: Vec<String> = tests.iter().map(Test::to_string).collect();
    for (_, prefix) in &rules {
        let is_used = names.iter().any(|name| name.starts_with(prefix));
        ensure!(is_used, "no test's name begins with `{prefix}`");
    }
    tests.retain(|test| {
        let name = test.to_string();
        let fitting = rules.iter().filter(|(_, prefix)| name.starts_with(prefix));
        let longest = fitting.max_by_key(|(_, prefix)| prefix.len());
        tiers.contains(&longest.map_or(Tier::Ordinary, |(tier, _)| *tier))
    });
    Ok(tests)
}

fn rule(line: &str) -> anyhow::Result<(Tier, &str)> {
    let (word, prefix) = line.split_once(' ').unwrap_or_default();
    let tier = match word {
        "quick" => Tier::Quick,
        "ordinary" => Tier::Ordinary,
        "slow" => Tier::Slow,
        _ => anyhow::bail!("`{line}` is not a tier followed by the start of a test's name"),
    };
    Ok((tier, prefix.trim()))
}

#[cfg(test)]
mod tests {
    use std::path::{Path, PathBuf};

    use super::super::programs::Program;
    use super::*;

    fn selected(rules: &str, tier: Tier) -> anyhow::Result<Vec<String>> {
        let test = |name: &str| Test {
            program: Program::new(Path::new("a"), "test", "b", PathBuf::new()).into(),
            name: name.to_owned(),
        };
        let tests = ["x::one", "x::two", "y::one"].map(test).into();
        let tests = select_by(rules, tests, &[tier])?;
        Ok(tests.into_iter().map(|test| test.name).collect())
    }

    #[test]
    fn the_longest_rule_decides_and_each_test_has_one_tier() {
        let rules = "# a comment\n\nslow  a::b x::t\nquick a::b x::\n";
        assert_eq!(selected(rules, Tier::Quick).unwrap(), ["x::one"]);
        assert_eq!(selected(rules, Tier::Slow).unwrap(), ["x::two"]);
        assert_eq!(selected(rules, Tier::Ordinary).unwrap(), ["y::one"]);
    }

    #[test]
    fn a_rule_without_a_test_or_a_tier_is_an_error() {
        for rules in ["slow a::b z::", "fast a::b x::", "slow"] {
            assert!(selected(rules, Tier::Quick).is_err(), "{rules}");
        }
    }
}
