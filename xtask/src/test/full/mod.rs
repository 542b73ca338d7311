//! `cargo xtask test --full`: the tests that take too long for every commit.
//!
//! [`parts`] makes the list, from [`scenarios`] and the ignored tests, and [`suites`] selects from it.
//! [`run`] runs one part at a time, each as [`execute`]
//! describes, and keeps track of the [`tree`] on which it passed. [`summary`] prints the results.

mod execute;
mod parts;
mod run;
mod scenarios;
mod suites;
mod summary;
mod tree;

use std::fs;

use anyhow::Context;

use super::programs::{self, Listed};
use crate::cargo::root;
use crate::cli::FullOptions;
use crate::runner::Runner;
use crate::setup::{self, Purpose};
use crate::{program, talk};
use run::Settings;

const PURPOSES: [Purpose; 8] = [
    Purpose::Build,
    Purpose::Machines,
    Purpose::Scripts,
    Purpose::DebianImages,
    Purpose::Firewalls,
    Purpose::Tests,
    Purpose::FullTier,
    Purpose::CrossBuild,
];

pub(super) async fn full(
    runner: &mut Runner,
    options: FullOptions,
    no_build: bool,
) -> anyhow::Result<()> {
    // Before the build, so that an edit during the build counts as a change.
    let tree = tree::fingerprint(&root());
    let tree = match tree {
        Err(error) if options.resume => return Err(error.context("could not resume")),
        Err(error) => {
            talk::say(format_args!("xtask: this run cannot be resumed: {error:#}"));
            None
        }
        // Recorded programs may be of other sources, so their passes must not be remembered.
        Ok(tree) => (!no_build).then_some(tree),
    };
    let changed = match &options.analyses_since {
        Some(commit) => tree::changed(&root(), commit)?,
        None => Vec::new(),
    };
    let folder = super::folder()?.join("full");
    fs::create_dir_all(&folder)
        .with_context(|| format!("could not create {}", folder.display()))?;
    if !options.list {
        let mut purposes = PURPOSES.to_vec();
        purposes.extend(setup::is_debian().then_some(Purpose::BrowserTest));
        setup::install(runner, &purposes, &[]).await?;
    }
    let programs = match no_build {
        true => programs::read(&super::folder()?)?,
        false => programs::build_all(runner, &super::folder()?).await?,
    };
    let ignored = programs::listed(programs, Listed::Ignored);
    let ignored = runner.until_interrupted("test", ignored).await??;
    let program = program::path()?;
    let parts = parts::all(&program, &folder.join("runs"), &ignored);
    let parts = match options.parts.is_empty() {
        true => suites::select(parts, &options.suites, &changed),
        false => parts::select(parts, &options.parts)?,
    };
    if options.json {
        let names: Vec<&str> = parts.iter().map(|part| part.name.as_str()).collect();
        return Ok(talk::data(&(serde_json::to_string(&names)? + "\n"))?);
    }
    if options.list {
        return Ok(talk::data(&summary::list(&parts))?);
    }
    setup::fetch(runner, &program).await?;
    setup::doctor(runner, &program).await?;
    let settings = Settings {
        folder,
        sources: root(),
        tree,
        resume: options.resume,
    };
    let results = run::run(runner, parts, &settings).await;
    talk::data(&summary::summary(&results))?;
    Ok(run::verdict(&results)?)
}
