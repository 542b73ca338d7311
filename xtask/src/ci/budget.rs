//! Compares the cost of the gate with `budget.txt`. Counts fail, and times only warn.

use std::collections::BTreeMap;
use std::fs;

use anyhow::{Context, ensure};

use super::costs::{Costs, UNIT};
use crate::cargo::root;
use crate::samples::{Summary, table};
use crate::talk;

const FILE: &str = "xtask/src/ci/budget.txt";
/// Runs on one shared host differ by up to this factor.
const TOLERANCE: f64 = 1.25;
const TESTS_SHOWN: usize = 15;
const OTHER_TESTS: &str = "any other test";

/// The allowed figures, by name.
struct Budget(BTreeMap<String, f64>);

/// Fails for a lower count too, so that a gain becomes the new limit.
pub(super) fn check_count(name: &str, count: usize) -> anyhow::Result<()> {
    Budget::read()?.check_count(name, count)?;
    talk::say(format_args!("xtask: budget: {name}: {count}"));
    Ok(())
}

/// Prints the times of the phases and of the most expensive tests.
pub(super) fn report(costs: &Costs) -> anyhow::Result<()> {
    Ok(talk::data(&Budget::read()?.report(costs))?)
}

impl Budget {
    fn read() -> anyhow::Result<Self> {
        let read = || Self::parse(&fs::read_to_string(root().join(FILE))?);
        read().with_context(|| format!("could not read {FILE}"))
    }

    fn parse(text: &str) -> anyhow::Result<Self> {
        let entry = |line: &str| {
            let (figure, name) = line.split_once(char::is_whitespace)?;
            Some((name.trim().to_owned(), figure.parse().ok()?))
        };
        let entries = crate::test::entries(text).map(|line| {
            entry(line).with_context(|| format!("`{line}` is not a number and a name"))
        });
        entries.collect::<anyhow::Result<_>>().map(Self)
    }

    fn of(&self, name: &str) -> f64 {
        self.0.get(name).copied().unwrap_or_default()
    }

    fn check_count(&self, name: &str, count: usize) -> anyhow::Result<()> {
        let allowed = *self
            .0
            .get(name)
            .with_context(|| format!("{FILE} has no line for the {name}"))?;
        ensure!(
            count as f64 == allowed,
            "there are {count} {name}, but the budget is {allowed}; if that is intended, change {FILE}"
        );
        Ok(())
    }

    fn report(&self, costs: &Costs) -> String {
        let unit = Summary::of(&costs.units).map_or(f64::NAN, |units| units.median);
        let total = ("total", costs.phases.iter().map(|phase| phase.1).sum());
        let phases = costs.phases.iter().copied().chain([total]);
        let phases = phases.map(|(name, seconds)| (name, seconds, self.of(name)));
        let mut tests = Vec::from_iter(costs.tests.iter().map(|(name, seconds)| {
            let allowed = self.0.get(name).copied();
            (
                name.as_str(),
                *seconds,
                allowed.unwrap_or(self.of(OTHER_TESTS)),
            )
        }));
        tests.sort_by(|a, b| b.1.total_cmp(&a.1));

        let mut rows = vec![["phase or test", "CPU s", "units", "budget"].map(str::to_owned)];
        let mut warnings = String::new();
        for (name, seconds, allowed) in phases.chain(tests) {
            let units = seconds / unit;
            rows.push([
                name.to_owned(),
                format!("{seconds:.0}"),
                format!("{units:.1}"),
                format!("{allowed:.1}"),
            ]);
            if units > allowed * TOLERANCE {
                warnings +=
                    &format!("warning: {name}: {units:.1} units, over its budget of {allowed}\n");
            }
        }
        rows.truncate(2 + costs.phases.len() + TESTS_SHOWN);
        format!(
            "\n{}a unit is a build of {UNIT}, here {unit:.1} s; the budget is in {FILE}\n{warnings}",
            table(&rows)
        )
    }
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;

    const BUDGET: &str = "# a comment\r\n 7  test programs\r\n\n10 build\n4 tests\n14 total\n3 a::b dear\n1 any other test";

    #[test]
    fn a_count_must_be_exact() {
        let budget = Budget::parse(BUDGET).unwrap();
        let passes = [6, 7, 8].map(|count| budget.check_count("test programs", count).is_ok());
        assert_eq!(passes, [false, true, false]);
        assert!(budget.check_count("unlisted things", 1).is_err());
        assert!(Budget::parse("seven programs").is_err());
    }

    #[test]
    fn times_are_relative_to_the_unit_and_warn_beyond_the_tolerance() {
        let mut costs = Costs::start();
        costs.units = vec![9.0, 11.0];
        costs.phases = vec![("build", 120.0), ("tests", 52.0)];
        costs.tests = [("a::b added".into(), 22.0), ("a::b dear".into(), 30.0)].into();
        expect![[r"

            phase or test  CPU s  units  budget
            build            120   12.0    10.0
            tests             52    5.2     4.0
            total            172   17.2    14.0
            a::b dear         30    3.0     3.0
            a::b added        22    2.2     1.0
            a unit is a build of regex-syntax, here 10.0 s; the budget is in xtask/src/ci/budget.txt
            warning: tests: 5.2 units, over its budget of 4
            warning: a::b added: 2.2 units, over its budget of 1
        "]]
        .assert_eq(&Budget::parse(BUDGET).unwrap().report(&costs));
    }
}
