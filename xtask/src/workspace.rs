//! Cargo's description of our packages. Nothing is built here.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::Context;
use serde::Deserialize;

use crate::build::FEATURES;
use crate::cargo::cargo;
use crate::runner::output;

#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Package {
    pub(crate) name: String,
    manifest_path: PathBuf,
    pub(crate) targets: Vec<Target>,
    pub(crate) dependencies: Vec<Dependency>,
}

/// A library, program, test, example or benchmark.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Target {
    kind: Vec<String>,
    pub(crate) name: String,
    /// Whether `cargo test` builds a test program from it.
    #[serde(default)]
    pub(crate) test: bool,
}

#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Dependency {
    pub(crate) name: String,
    /// `dev`, `build`, or none.
    pub(crate) kind: Option<String>,
}

/// Returns the packages that have something to build.
pub(crate) fn packages() -> anyhow::Result<Vec<Package>> {
    #[derive(Deserialize)]
    struct Metadata {
        packages: Vec<Package>,
    }
    let json = output(cargo(["metadata", "--no-deps", "--format-version=1"]))?;
    let Metadata { mut packages } =
        serde_json::from_str(&json).context("could not read cargo's metadata")?;
    packages.retain(|package| package.name != FEATURES);
    Ok(packages)
}

/// Returns the name, version and features of each package that this selection of `cargo tree` uses.
#[cfg(test)]
pub(crate) fn dependencies(selection: &[&str]) -> anyhow::Result<BTreeSet<String>> {
    Ok(trees(selection, "{p} {f}")?.into_iter().flatten().collect())
}

/// Returns the lines of `cargo tree` for each selected package, in the order of their names.
pub(crate) fn trees(selection: &[&str], format: &str) -> anyhow::Result<Vec<BTreeSet<String>>> {
    let mut command = cargo(["tree", "--color=never", "--prefix=none", "--format", format]);
    command.args(selection);
    let line = |line: &str| line.trim_end_matches("(*)").trim().to_owned();
    let tree = |text: &str| text.lines().map(line).collect();
    Ok(output(command)?.split("\n\n").map(tree).collect())
}

pub(crate) fn names(packages: &[Package]) -> impl Iterator<Item = &str> {
    packages.iter().map(|package| package.name.as_str())
}

/// Returns whether one of the packages has a target of this kind.
pub(crate) fn has(packages: &[Package], kind: &str) -> bool {
    let mut targets = packages.iter().flat_map(|package| &package.targets);
    targets.any(|target| target.kind() == kind)
}

impl Package {
    pub(crate) fn directory(&self) -> &Path {
        self.manifest_path.parent().unwrap_or(Path::new(""))
    }
}

impl Target {
    pub(crate) fn kind(&self) -> &str {
        self.kind.first().map_or("lib", String::as_str)
    }
}
