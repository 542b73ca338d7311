//! Selects tests and their programs, by the rules in `tiers.txt` and the list in `smoke.txt`.

use anyhow::{bail, ensure};

use super::programs::Test;

/// The tests that one command runs. Ignored tests are parts of the full tier by themselves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Suite {
    /// Those of `smoke.txt`, whatever their tier.
    Smoke,
    Quick,
    Gate,
    GateAfterSmoke,
    Slow,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Tier {
    Quick,
    Ordinary,
    Slow,
}

/// Prefixes of tests' names.
struct Rules<'a> {
    tiers: Vec<(Tier, &'a str)>,
    smoke: Vec<&'a str>,
}

impl Suite {
    /// Keeps the suite's tests. `tests` must be all that `programs` have.
    pub(super) fn select(
        self,
        programs: &[String],
        mut tests: Vec<Test>,
    ) -> anyhow::Result<Vec<Test>> {
        let rules = Rules::committed()?;
        rules.check(programs, &Vec::from_iter(tests.iter().map(Test::to_string)))?;
        tests.retain(|test| rules.has(self, &test.to_string()));
        ensure!(!tests.is_empty(), "no test is selected");
        Ok(tests)
    }

    /// Returns whether the program `PACKAGE::NAME` can have one of the suite's tests.
    pub(super) fn needs(self, program: &str) -> anyhow::Result<bool> {
        Ok(Rules::committed()?.needs(self, program))
    }
}

impl<'a> Rules<'a> {
    fn committed() -> anyhow::Result<Self> {
        Self::parse(include_str!("tiers.txt"), include_str!("smoke.txt"))
    }

    fn parse(tiers: &'a str, smoke: &'a str) -> anyhow::Result<Self> {
        Ok(Self {
            tiers: entries(tiers).map(rule).collect::<anyhow::Result<_>>()?,
            smoke: entries(smoke).collect(),
        })
    }

    fn has(&self, suite: Suite, test: &str) -> bool {
        let fitting = self
            .tiers
            .iter()
            .filter(|(_, prefix)| test.starts_with(prefix));
        let longest = fitting.max_by_key(|(_, prefix)| prefix.len());
        let tier = longest.map_or(Tier::Ordinary, |(tier, _)| *tier);
        let is_smoke = self.smoke.iter().any(|prefix| test.starts_with(prefix));
        match suite {
            Suite::Smoke => is_smoke,
            Suite::Quick => tier == Tier::Quick,
            Suite::Gate => is_smoke || tier != Tier::Slow,
            Suite::GateAfterSmoke => !is_smoke && tier != Tier::Slow,
            Suite::Slow => tier == Tier::Slow,
        }
    }

    fn needs(&self, suite: Suite, program: &str) -> bool {
        let start = format!("{program} ");
        let mut within = self.prefixes().filter(|prefix| prefix.starts_with(&start));
        self.has(suite, &start) || within.any(|prefix| self.has(suite, prefix))
    }

    /// Fails for a rule that fits no test of its program: the test was renamed, and would silently
    /// change its tier.
    fn check(&self, programs: &[String], tests: &[String]) -> anyhow::Result<()> {
        for prefix in self.prefixes() {
            ensure!(
                !programs.iter().any(|program| concerns(prefix, program))
                    || tests.iter().any(|test| test.starts_with(prefix)),
                "no test's name begins with `{prefix}`; correct tiers.txt or smoke.txt in xtask/src/test"
            );
        }
        Ok(())
    }

    fn prefixes(&self) -> impl Iterator<Item = &'a str> {
        let tiers = self.tiers.iter().map(|(_, prefix)| prefix);
        tiers.chain(&self.smoke).copied()
    }
}

fn concerns(prefix: &str, program: &str) -> bool {
    let start = format!("{program} ");
    start.starts_with(prefix) || prefix.starts_with(&start)
}

/// Returns the lines of a list, without empty ones and comments.
pub(crate) fn entries(text: &str) -> impl Iterator<Item = &str> {
    let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim);
    lines.filter(|line| !line.is_empty() && !line.starts_with('#'))
}

fn rule(line: &str) -> anyhow::Result<(Tier, &str)> {
    let (word, prefix) = line.split_once(' ').unwrap_or_default();
    let tier = match word {
        "quick" => Tier::Quick,
        "ordinary" => Tier::Ordinary,
        "slow" => Tier::Slow,
        _ => bail!("tiers.txt: `{line}` is not a tier followed by the start of a test's name"),
    };
    Ok((tier, prefix.trim()))
}

#[cfg(test)]
mod tests {
    use super::super::programs::declared;
    use super::*;

    const TESTS: [&str; 4] = ["a::b x::one", "a::b x::two", "a::b y::one", "a::c z"];

    fn rules() -> Rules<'static> {
        Rules::parse("# a comment\n\nslow  a::b x::t\nquick a::b x::\n", "a::c").unwrap()
    }

    #[test]
    fn the_longest_rule_decides_and_the_gate_runs_each_test_once() {
        for (suite, expected) in [
            (Suite::Quick, [true, false, false, false]),
            (Suite::Slow, [false, true, false, false]),
            (Suite::Smoke, [false, false, false, true]),
            (Suite::GateAfterSmoke, [true, false, true, false]),
            (Suite::Gate, [true, false, true, true]),
        ] {
            assert_eq!(TESTS.map(|test| rules().has(suite, test)), expected);
        }
    }

    #[test]
    fn a_suite_needs_only_the_programs_of_its_tests() {
        let needs = |suite| ["a::b", "a::c", "d::lib"].map(|name| rules().needs(suite, name));
        assert_eq!(needs(Suite::Quick), [true, false, false]);
        assert_eq!(needs(Suite::Smoke), [false, true, false]);
        assert_eq!(needs(Suite::Gate), [true, true, true]);
    }

    #[test]
    fn a_rule_without_a_test_or_a_tier_is_an_error() {
        let programs = ["a::b", "a::c", "a::empty"].map(str::to_owned);
        let check =
            |tiers, smoke| Rules::parse(tiers, smoke)?.check(&programs, &TESTS.map(str::to_owned));
        for tiers in ["slow a::b z::", "fast a::b x::", "slow", "quick a::empty"] {
            assert!(check(tiers, "").is_err(), "{tiers}");
        }
        assert!(check("", "a::b z").is_err());
        check("slow not::built z", "a::b x").unwrap();
    }

    #[test]
    fn each_rule_names_a_program() {
        let programs = declared().unwrap();
        for prefix in Rules::committed().unwrap().prefixes() {
            let is_named = |program| concerns(prefix, &format!("{program}"));
            assert!(programs.iter().any(is_named), "{prefix}");
        }
    }
}
