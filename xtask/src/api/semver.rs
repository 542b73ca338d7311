//! `cargo xtask semver`: runs `cargo-semver-checks` on all released crates against a release.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};

use super::{document, items, need_pinned_rustdoc, read_lists};
use crate::cargo::{in_root, install, root, target};
use crate::runner::Runner;
use crate::talk;

/// The latest release.
const BASELINE: &str = "e267d37b";
const TOOL: &str = "cargo-semver-checks";
const TOOL_VERSION: &str = "0.52.0";

pub(crate) async fn semver(runner: &mut Runner) -> anyhow::Result<()> {
    need_pinned_rustdoc()?;
    let folder = target().join("semver");
    let tree = unpack_baseline(runner, &folder).await?;
    let mut check = in_root(install(runner, TOOL, TOOL_VERSION, &folder).await?);
    check.args(["semver-checks", "--release-type", "minor"]);
    let committed = read_lists()?;
    for (side, tree) in [("baseline", tree), ("current", root())] {
        let docs = document::sources(runner, &tree).await?;
        let lost = items::missing(&items::list(&docs, &committed), &committed);
        ensure!(
            lost.is_empty(),
            "tests/api lacks these {side} items:\n  {}",
            lost.join("\n  ")
        );
        let path = folder.join(format!("{side}.json"));
        fs::write(&path, docs.to_string()).with_context(|| format!("could not write {path:?}"))?;
        check.arg(format!("--{side}-rustdoc")).arg(path);
    }
    runner.run("semver", check).await?;
    talk::say(format_args!(
        "xtask: all tests passed; the crates are compatible with {BASELINE}"
    ));
    Ok(())
}

async fn unpack_baseline(runner: &mut Runner, folder: &Path) -> anyhow::Result<PathBuf> {
    let tree = folder.join(BASELINE);
    fs::create_dir_all(&tree).with_context(|| format!("could not create {tree:?}"))?;
    let archive = tree.with_extension("tar");
    let mut pack = in_root("git");
    pack.args(["archive", BASELINE, "--output"]).arg(&archive);
    let packed = runner.run("baseline", pack).await;
    packed.context(
        "the release must be in the history; a shallow clone needs `git fetch --unshallow`",
    )?;
    let mut unpack = in_root("tar");
    unpack.arg("-xf").arg(&archive).arg("-C").arg(&tree);
    runner.run("baseline", unpack).await?;
    Ok(tree)
}
