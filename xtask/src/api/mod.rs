//! `cargo xtask api`: compares the public items of the released crates with the lists in
//! `tests/api`, so that no item is lost and each new one shows in a review.

mod aliases;
mod document;
mod items;
mod link;
pub(crate) mod semver;
mod signature;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use serde_json::Value;

use crate::cargo::root;
use crate::cli::ApiOptions;
use crate::runner::Runner;
use crate::workspace::{self, Package};
use crate::{lint, talk};

const LISTS: &str = "tests/api";
const RUSTDOC: &str = "xtask/src/api/rustdoc.sh";
/// Its items are public only as those of `mvm-ci`.
const CLI_FACADE: &str = "mvm_ci_library";

pub(crate) async fn api(runner: &mut Runner, options: ApiOptions) -> anyhow::Result<()> {
    need_pinned_rustdoc()?;
    lint::need_components()?;
    compare(&document::built(runner).await?, options)
}

/// Checks the lists for the gate, if one of these packages is released.
pub(crate) async fn check_built(runner: &mut Runner, packages: &[Package]) -> anyhow::Result<()> {
    if let Err(error) = need_pinned_rustdoc() {
        talk::say(format_args!("xtask: api: not checked, {error}"));
        return Ok(());
    }
    let released = released(&root());
    if !workspace::names(packages).any(|name| released.contains(&name.replace('-', "_"))) {
        return Ok(());
    }
    compare(
        &document::built(runner).await?,
        ApiOptions { update: false },
    )
}

fn compare(docs: &Value, options: ApiOptions) -> anyhow::Result<()> {
    let committed = read_lists()?;
    let current = items::list(docs, &committed);
    let lost = items::missing(&committed, &current);
    ensure!(
        lost.is_empty(),
        "these public items are gone or changed; keep them in a facade (CONTRIBUTING.md):\n  {}",
        lost.join("\n  ")
    );
    if options.update {
        return write_lists(&current);
    }
    let added = items::missing(&current, &committed);
    ensure!(
        added.is_empty(),
        "these items became public; if users should get them, run `cargo xtask api --update`:\n  {}",
        added.join("\n  ")
    );
    talk::say(format_args!(
        "xtask: api: all {} lines of {LISTS} match",
        current.len()
    ));
    Ok(())
}

/// Fails unless rustdoc is that of `rust-version`, which wrote the lists. Its JSON is unstable.
fn need_pinned_rustdoc() -> anyhow::Result<()> {
    let expected = concat!("rustdoc ", env!("CARGO_PKG_RUST_VERSION"), ".");
    let version = crate::cargo::in_root("rustdoc").arg("--version").output();
    ensure!(
        version.is_ok_and(|version| version.stdout.starts_with(expected.as_bytes())),
        "the lists of public items need Rust {0}: run `cargo +{0} xtask`",
        env!("CARGO_PKG_RUST_VERSION")
    );
    Ok(())
}

fn released(tree: &Path) -> Vec<String> {
    let mut names = libraries(tree, &["crates", "facades"]);
    names.retain(|name| name != CLI_FACADE);
    names
}

/// Returns the crate names of the libraries in those of these folders that `tree` has.
fn libraries(tree: &Path, folders: &[&str]) -> Vec<String> {
    let folders = folders
        .iter()
        .flat_map(|folder| fs::read_dir(tree.join(folder)));
    let packages = folders.flatten().flatten();
    packages
        .filter(|package| package.path().join("src/lib.rs").exists())
        .map(|package| package.file_name().to_string_lossy().replace('-', "_"))
        .collect()
}

fn read_lists() -> anyhow::Result<BTreeSet<String>> {
    let mut lines = BTreeSet::new();
    for list in
        fs::read_dir(root().join(LISTS)).with_context(|| format!("could not read {LISTS}"))?
    {
        lines.extend(fs::read_to_string(list?.path())?.lines().map(str::to_owned));
    }
    Ok(lines)
}

fn write_lists(lines: &BTreeSet<String>) -> anyhow::Result<()> {
    for name in released(&root()) {
        let own = lines
            .iter()
            .filter(|line| line.split([':', ' ']).next() == Some(&name));
        let path: PathBuf = root().join(LISTS).join(name.replace('_', "-") + ".txt");
        fs::write(&path, String::from_iter(own.flat_map(|line| [line, "\n"])))
            .with_context(|| format!("could not write {path:?}"))?;
    }
    Ok(())
}
