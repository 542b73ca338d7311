//! `cargo xtask site`: builds the manual and the Rust API as HTML, and checks the links.
//!
//! `book.toml` has mdBook's settings. `xtask/tests/tidy/manual.rs` checks the Markdown sources.

use std::path::{Path, PathBuf};

use crate::cargo::{cargo, in_root, install, root, target};
use crate::cli::SiteOptions;
use crate::runner::Runner;
use crate::{search, talk};

const MDBOOK: &str = "mdbook";
const MDBOOK_VERSION: &str = "0.5.4";

/// The crates of `docs/rust-api.md`.
const CRATES: [&str; 4] = ["mvm-test", "mvm-lab", "mvm-workload", "mvm-check"];

pub(crate) async fn site(runner: &mut Runner, options: SiteOptions) -> anyhow::Result<()> {
    let site = target().join("site");
    let mdbook = if search::is_there(MDBOOK) {
        PathBuf::from(MDBOOK)
    } else {
        install(runner, MDBOOK, MDBOOK_VERSION, &target().join(MDBOOK)).await?
    };
    // mdBook empties the directory, so it runs first.
    let mut book = in_root(mdbook);
    book.args(["build", "--dest-dir"]).arg(&site);
    runner.run("manual", book).await?;
    if !options.no_rustdoc {
        add_rustdoc(runner, &site).await?;
    }
    let mut check = in_root("python3");
    check.arg("packaging/site/links.py").arg(&site);
    runner.run("links", check).await?;
    talk::say(format_args!("xtask: open {}/index.html", site.display()));
    Ok(())
}

async fn add_rustdoc(runner: &mut Runner, site: &Path) -> anyhow::Result<()> {
    // `target/doc` holds the JSON of `cargo xtask api`, which includes the internal crates.
    let build = target().join("site-rustdoc");
    let mut document = cargo(["doc", "--lib", "--no-deps", "--target-dir"]);
    document.arg(&build);
    for name in CRATES {
        document.args(["--package", name]);
    }
    // Nothing is run, so any file can stand in for the guest agent.
    document.env("MVM_AGENT_BINARY", root().join("LICENSE-MIT"));
    runner.run("rustdoc", document).await?;
    let mut copy = in_root("cp");
    copy.arg("-R").arg(build.join("doc")).arg(site.join("rust"));
    runner.run("rustdoc", copy).await.map(drop)
}
