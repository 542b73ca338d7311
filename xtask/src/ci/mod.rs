//! `cargo xtask ci`: the gate, with everything that must hold before a merge.
//!
//! One build serves the lints, the lists of public items and all tests. [`changes`] narrows the
//! gate to some packages, and [`budget`] compares the cost of a whole run with the committed one.

mod budget;
mod changes;
mod costs;

use std::time::Instant;

use crate::build::Build;
use crate::cargo::cargo;
use crate::cli::CiOptions;
use crate::runner::Runner;
use crate::stop::Stop;
use crate::test::{self, Program, Suite};
use crate::workspace::{self, Package};
use crate::{api, cost, lint, program, talk};
use costs::Costs;

pub(crate) async fn ci(runner: &mut Runner, options: CiOptions) -> anyhow::Result<()> {
    test::refuse_recording()?;
    lint::need_components()?;
    let begin = Instant::now();
    let packages = workspace::packages()?;
    let verdict = match options.changed {
        None => whole(runner, &packages).await?,
        Some(base) => changed(runner, packages, &base).await?,
    };
    talk::say(format_args!(
        "xtask: {verdict}; {:.0} s, with {:.0} s of CPU time",
        begin.elapsed().as_secs_f64(),
        cost::of_all_children()
    ));
    Ok(())
}

async fn whole(runner: &mut Runner, packages: &[Package]) -> anyhow::Result<String> {
    let mut costs = Costs::start();
    let programs = check(runner, packages, &mut costs).await?;
    costs.measure_unit(runner).await?;

    let smoke = runner.run("smoke tests", cargo(["xtask", "test"])).await;
    let smoke = unless_interrupted(smoke.map(drop))?;
    costs.end_phase("smoke tests");
    costs.tests.extend(test::cpu_times()?);

    let others = test::run_suite(runner, programs, Suite::GateAfterSmoke).await;
    let others = unless_interrupted(others)?;
    costs.end_phase("other tests");
    costs.tests.extend(test::cpu_times()?);

    costs.measure_unit(runner).await?;
    budget::report(&costs)?;
    smoke.and(others)?;
    // Again, because each later phase could have built it too.
    budget::check_count("builds of the agent", costs.agent_builds())?;
    Ok("all tests passed".to_owned())
}

/// Fails at once for an interrupt. Other failures wait until all tests have run.
fn unless_interrupted(result: anyhow::Result<()>) -> anyhow::Result<anyhow::Result<()>> {
    match result {
        Err(error) if matches!(error.downcast_ref(), Some(Stop::Interrupted { .. })) => Err(error),
        result => Ok(result),
    }
}

async fn changed(runner: &mut Runner, all: Vec<Package>, base: &str) -> anyhow::Result<String> {
    let total = all.len();
    let packages = changes::affected_since(all, base)?;
    if packages.is_empty() {
        return Ok(format!(
            "no file differs from {base}, so nothing was tested"
        ));
    }
    let names = Vec::from_iter(workspace::names(&packages)).join(" ");
    talk::say(format_args!("xtask: the changes can affect: {names}"));
    let programs = check(runner, &packages, &mut Costs::start()).await?;
    test::run_suite(runner, programs, Suite::Gate).await?;
    Ok(format!(
        "{} of {total} packages were tested, and passed",
        packages.len()
    ))
}

/// Builds the packages, and runs all their checks that precede the tests.
async fn check(
    runner: &mut Runner,
    packages: &[Package],
    costs: &mut Costs,
) -> anyhow::Result<Vec<Program>> {
    lint::format(runner).await?;
    budget::check_count("packages in the demo", program::demo_packages()?.len())?;
    budget::check_count("test programs", test::declared()?.len())?;
    test::install_for_all(runner).await?;
    costs.end_phase("format and set-up");

    let programs = test::build_packages(runner, packages).await?;
    lint::deny_warnings(packages)?;
    if packages.iter().any(|package| package.name != "xtask") {
        program::build(runner, Build::Linted).await?;
    }
    costs.end_phase("build and lints");
    budget::check_count("builds of the agent", costs.agent_builds())?;

    lint::optional_code(runner, packages).await?;
    costs.end_phase("lints of optional code");

    if workspace::has(packages, "lib") {
        api::check_built(runner, packages).await?;
        costs.end_phase("public items");
        let mut doctests = Build::Linted.cargo("test", workspace::names(packages));
        doctests.args(["--doc", "--no-fail-fast"]);
        runner.run("doctests", doctests).await?;
        costs.end_phase("doctests");
    }
    Ok(programs)
}
