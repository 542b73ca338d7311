//! A Rust compiler for WebAssembly, without installing anything: Debian's `rustc-web` and its linker, unpacked into the
//! target folder, and a standard library built from Debian's sources, because no package brings one for
//! `wasm32-unknown-unknown`.
//!
//! Which versions is asked of apt once, and kept beside the modules that were built with them: only the same compiler
//! makes the same modules.

use std::ffi::OsString;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::process::{self, Command};
use std::{env, fs, io};

use anyhow::Context;

use crate::cargo::{cargo, root, target};
use crate::runner::Runner;
use crate::stop::Stop;
use crate::talk;

pub(super) const TARGET: &str = "wasm32-unknown-unknown";

/// Fetches and unpacks the packages.
const FETCH: &str = "xtask/src/guests/fetch.sh";

/// Packages with their versions, as apt takes them: `name=version`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Packages(Vec<String>);

impl Packages {
    /// Reads what [`Packages::record`] wrote; `None` where there is no such file.
    pub(super) fn recorded(file: &Path) -> anyhow::Result<Option<Self>> {
        match fs::read_to_string(file) {
            Ok(text) => Ok(Some(Self::parse(&text))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error).with_context(|| format!("could not read {}", file.display())),
        }
    }

    fn parse(text: &str) -> Self {
        let lines = text.lines().map(str::trim);
        let lines = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
        Self(lines.map(str::to_owned).collect())
    }

    pub(super) fn record(&self) -> String {
        let lines = self.0.join("\n");
        format!("# What the modules were built with, written by `cargo xtask guests`.\n{lines}\n")
    }

    /// The name of the toolchain's folder. Another version of `xtask` may make another one, and then fetches it again.
    fn key(&self) -> String {
        let mut hasher = DefaultHasher::new();
        self.0.hash(&mut hasher);
        format!("{:016x}", hasher.finish())
    }
}

/// A compiler, its linker and its libraries.
pub(super) struct Toolchain {
    packages: Packages,
    folder: PathBuf,
}

impl Toolchain {
    /// Finds or makes the one of these packages, or else of the newest that apt offers.
    ///
    /// Fails with [`Stop::Unfit`] where the packages are not to be had, or do not run on this host.
    pub(super) async fn obtain(
        runner: &mut Runner,
        wanted: Option<&Packages>,
    ) -> anyhow::Result<Self> {
        let all = target().join("guest-toolchains");
        if let Some(packages) = wanted {
            let folder = all.join(packages.key());
            if folder.is_dir() {
                let packages = packages.clone();
                return Ok(Self { packages, folder });
            }
        }
        talk::say(
            "xtask: guests: fetches Debian's compiler for WebAssembly and builds its library",
        );
        // It gets its name when it is whole.
        let place = all.join(format!("unfinished-{}", process::id()));
        let made = make(runner, wanted, &place).await;
        if made.is_err() {
            // What went wrong matters more.
            let _ = fs::remove_dir_all(&place);
        }
        let packages = made?;
        let folder = all.join(packages.key());
        if folder.exists() {
            fs::remove_dir_all(&folder)?;
        }
        fs::rename(&place, &folder)?;
        Ok(Self { packages, folder })
    }

    pub(super) fn packages(&self) -> &Packages {
        &self.packages
    }

    /// Has a cargo command use it, whatever compiler, flags and profiles the user's environment names.
    pub(super) fn apply(&self, command: &mut Command, places: &[(&Path, &str)], flags: &[&str]) {
        apply(&self.folder, command, places, flags);
    }
}

async fn make(
    runner: &mut Runner,
    wanted: Option<&Packages>,
    toolchain: &Path,
) -> anyhow::Result<Packages> {
    let mut fetch = Command::new("sh");
    fetch
        .arg(FETCH)
        .arg(toolchain)
        .args(wanted.iter().flat_map(|packages| &packages.0))
        .current_dir(root());
    match runner.run("guests: compiler", fetch).await {
        Err(error) if matches!(error.downcast_ref(), Some(Stop::Child { .. })) => {
            let reason = format!("no compiler for the guests: {error}");
            return Err(Stop::Unfit { reason }.into());
        }
        ended => ended?,
    };
    starts(toolchain)?;
    build_library(runner, toolchain).await?;
    let fetched = Packages::recorded(&toolchain.join("versions"))?;
    wanted
        .cloned()
        .or(fetched)
        .context("the compiler's packages have no versions")
}

/// Builds the standard library for [`TARGET`] and puts it where the compiler looks for it.
///
/// `-Z build-std` would do it with the guests, each time, and derive names in it from where its sources lie, so that no
/// two machines made the same modules.
async fn build_library(runner: &mut Runner, toolchain: &Path) -> anyhow::Result<()> {
    let (sources, target) = (toolchain.join("library"), toolchain.join("target"));
    let mut command = cargo([
        "build",
        "--package",
        "std",
        "--release",
        "--offline",
        "--target",
        TARGET,
    ]);
    command
        .current_dir(&sources)
        .args([
            "--no-default-features",
            "--features",
            "compiler-builtins-mem,optimize_for_size",
        ])
        // Its sources come with all that it depends on, except for its own tests.
        .args(["-Z", "avoid-dev-deps"])
        .args(["--config", "source.crates-io.replace-with='vendored'"])
        .args(["--config", "source.vendored.directory='vendor'"])
        .arg("--target-dir")
        .arg(&target);
    let places = [(sources.as_path(), "library"), (target.as_path(), "target")];
    apply(
        toolchain,
        &mut command,
        &places,
        &["-Zforce-unstable-if-unmarked", "-Cembed-bitcode=yes"],
    );
    command
        .env("RUSTC_BOOTSTRAP", "1")
        .env("CARGO_PROFILE_RELEASE_OPT_LEVEL", "z")
        .env("CARGO_PROFILE_RELEASE_PANIC", "abort");
    runner.run("guests: standard library", command).await?;
    let library = toolchain.join("usr/lib/rustlib").join(TARGET).join("lib");
    fs::create_dir_all(&library)?;
    let mut collect = Command::new("find");
    collect
        .arg(target.join(TARGET).join("release/build"))
        .args(["-name", "*.rlib", "-exec", "mv", "-t"])
        .arg(&library)
        .args(["{}", "+"]);
    runner.run("guests: standard library", collect).await?;
    fs::remove_dir_all(&target)?;
    fs::remove_dir_all(&sources)?;
    Ok(())
}

/// The packages' own dependencies are not fetched: libraries that almost every host has.
fn starts(toolchain: &Path) -> anyhow::Result<()> {
    for program in ["rustc", "wasm-ld"] {
        let program = toolchain.join("usr/bin").join(program);
        let output = Command::new(&program)
            .arg("--version")
            .env("LD_LIBRARY_PATH", libraries(toolchain))
            .output()
            .with_context(|| format!("could not start {}", program.display()))?;
        if !output.status.success() {
            let reason = format!(
                "{} does not start: {}; the packages that libllvm* depends on must be installed",
                program.display(),
                String::from_utf8_lossy(&output.stderr).trim()
            );
            return Err(Stop::Unfit { reason }.into());
        }
    }
    Ok(())
}

fn libraries(toolchain: &Path) -> OsString {
    let mut libraries = toolchain
        .join("usr/lib")
        .join(crate::arch::HOST.triplet)
        .into_os_string();
    if let Some(others) = env::var_os("LD_LIBRARY_PATH") {
        libraries.push(":");
        libraries.push(others);
    }
    libraries
}

fn apply(toolchain: &Path, command: &mut Command, places: &[(&Path, &str)], flags: &[&str]) {
    for (name, _) in env::vars_os() {
        if name
            .to_str()
            .is_some_and(|name| name.starts_with("CARGO_PROFILE_"))
        {
            command.env_remove(name);
        }
    }
    let mut all: Vec<String> = flags.iter().map(|flag| (*flag).to_owned()).collect();
    all.extend(
        places
            .iter()
            .map(|(from, to)| format!("--remap-path-prefix={}={to}", from.display())),
    );
    command
        .env("RUSTC", toolchain.join("usr/bin/rustc"))
        .env("LD_LIBRARY_PATH", libraries(toolchain))
        .env(
            "CARGO_TARGET_WASM32_UNKNOWN_UNKNOWN_LINKER",
            toolchain.join("usr/bin/wasm-ld"),
        )
        // The separator lets paths have spaces; these flags win over any that the user has set.
        .env("CARGO_ENCODED_RUSTFLAGS", all.join("\u{1f}"))
        .env("CARGO_INCREMENTAL", "0")
        // Empty is none.
        .env("RUSTC_WRAPPER", "")
        .env("RUSTC_WORKSPACE_WRAPPER", "");
}

#[cfg(test)]
mod tests {
    use super::Packages;

    #[test]
    fn a_record_is_read_back() {
        let packages = ["libllvm22=1:22.1.8-1~deb12u1", "rustc-web=1.96.0+dfsg1"];
        let packages = Packages(packages.map(str::to_owned).to_vec());
        assert_eq!(Packages::parse(&packages.record()), packages);
    }
}
