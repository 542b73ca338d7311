//! `cargo xtask package`: builds `mvm-ci` once, and makes all that users install of it, in one folder.
//!
//! What is in each of these is written in a script of `packaging/`. Here is what the scripts are told, and in which order they run.

mod commit;
mod glibc;
mod version;

use std::ffi::OsStr;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;

use crate::arch::{AARCH64, Arch, HOST};
use crate::cargo::{cargo, root, target};
use crate::cli::PackageOptions;
use crate::runner::Runner;
use crate::setup::{self, Purpose};
use crate::stop::Stop;
use crate::talk;
use commit::Commit;
use version::Version;

pub(crate) async fn package(runner: &mut Runner, options: PackageOptions) -> anyhow::Result<()> {
    let arch = architecture(&options)?;
    let mut purposes = vec![Purpose::Build, Purpose::Scripts];
    purposes.extend((arch != HOST).then_some(Purpose::CrossBuild));
    purposes.extend(options.container.then_some(Purpose::DebianImages));
    setup::install(runner, &purposes, &[]).await?;

    let commit = Commit::read();
    let program = match options.program {
        Some(given) => std::path::absolute(given)?,
        None => build(runner, arch, commit.as_ref()).await?,
    };
    let making = Making {
        glibc: glibc::needed(&program)?,
        program,
        arch,
        version: Version::new(env!("CARGO_PKG_VERSION"), options.version_suffix.as_deref()),
        epoch: commit::epoch(commit.as_ref()),
        out: match options.out {
            Some(out) => std::path::absolute(out)?,
            None => target().join("package"),
        },
        work: target().join("package-work"),
    };
    let files = making.all(runner, options.container).await?;
    making.sums(runner, &files).await?;
    for file in &files {
        let bytes = fs::metadata(making.out.join(file))?.len();
        talk::say(format_args!("xtask: package: {file}, {} MiB", bytes >> 20));
    }
    talk::say(format_args!(
        "xtask: package: all are in {}",
        making.out.display()
    ));
    Ok(())
}

/// Chooses the packages' architecture, and refuses one that cannot be made on this host.
fn architecture(options: &PackageOptions) -> anyhow::Result<&'static Arch> {
    let unfit = |reason| Err(Stop::Unfit { reason }.into());
    let mut arch = options.arch.unwrap_or(HOST);
    if let Some(program) = &options.program {
        let shown = program.display();
        let content = fs::read(program).with_context(|| format!("could not read {shown}"))?;
        match Arch::of_elf(&content) {
            Some(found) if options.arch.is_none() || found == arch => arch = found,
            _ => return unfit(format!("{shown} is not a program for {}", arch.title)),
        }
    }
    if arch != HOST && (options.container || *arch != AARCH64) {
        let what = if options.container {
            "container images"
        } else {
            "packages"
        };
        return unfit(format!("{what} for {0} need an {0} host", arch.title));
    }
    Ok(arch)
}

/// Returns a command that runs `program` in the repository, with cross tools if `arch` needs them.
fn with_tools(arch: &Arch, program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(&program);
    if arch != HOST {
        command = Command::new("sh");
        command
            .arg("packaging/cross.sh")
            .arg(program)
            .env("CARGO_TARGET_DIR", target());
    }
    command.current_dir(root());
    command
}

/// With the features that this program alone has, unlike the tests' build.
async fn build(
    runner: &mut Runner,
    arch: &Arch,
    commit: Option<&Commit>,
) -> anyhow::Result<PathBuf> {
    let mut build = cargo(["build"]);
    let mut folder = target();
    if arch != HOST {
        let triple = format!("{}-unknown-linux-gnu", arch.name);
        build = with_tools(arch, build.get_program());
        build.args(["build", "--target", &triple]);
        folder.push(triple);
    }
    build.args(["--release", "--locked"]);
    build.args([
        "--package",
        "mvm-ci",
        "--bin",
        "mvm-ci",
        "--features",
        "p2p",
    ]);
    // Cargo's configuration may name another folder, and an earlier program could be in this one.
    build.arg("--target-dir").arg(target());
    if let Some(commit) = commit {
        // The program tells it with its version.
        build.env("MVM_CI_COMMIT", commit.to_string());
    }
    runner.run("package: build", build).await?;
    Ok(folder.join("release/mvm-ci"))
}

/// What the scripts are told.
struct Making {
    program: PathBuf,
    arch: &'static Arch,
    version: Version,
    /// The second number of the oldest glibc that the program runs with; the first is 2.
    glibc: u32,
    /// The time that all files have, in seconds since 1970.
    epoch: String,
    /// Where the results go.
    out: PathBuf,
    /// A folder for what leads to them.
    work: PathBuf,
}

impl Making {
    /// Makes one after the other; returns the names of the files.
    async fn all(&self, runner: &mut Runner, container: bool) -> anyhow::Result<Vec<String>> {
        if self.work.exists() {
            fs::remove_dir_all(&self.work)
                .context("could not empty the directory for packaging")?;
        }
        for folder in [&self.work, &self.out] {
            fs::create_dir_all(folder)
                .with_context(|| format!("could not make {}", folder.display()))?;
        }
        runner
            .run("package: program", self.script("tree.sh"))
            .await?;

        let tree = self.tree_name();
        let archive = format!("{tree}.tar.gz");
        let pack = self.archive(&tree, &archive);
        runner.run("package: archive", pack).await?;

        let debian = format!("mvm-ci_{}_{}.deb", self.version.plain, self.arch.debian);
        let mut pack = self.script("deb.sh");
        pack.env("OUT", self.out.join(&debian));
        runner.run("package: Debian", pack).await?;

        let tag = format!("manylinux_2_{}_{}", self.glibc, self.arch.name);
        let wheel = format!("mvm_ci-{}-py3-none-{tag}.whl", self.version.python);
        let mut pack = Command::new("python3");
        pack.arg("packaging/wheel.py")
            .arg(self.tree())
            .args([&self.version.python, &tag])
            .arg(self.out.join(&wheel))
            .env("SOURCE_DATE_EPOCH", &self.epoch)
            .current_dir(root());
        runner.run("package: wheel", pack).await?;

        let guests = format!(
            "mvm-ci-guests-{}{}.tar.gz",
            self.version.plain, self.arch.suffix
        );
        let collect = self.script("guests.sh");
        runner.run("package: guest kit", collect).await?;
        let pack = self.archive("guests", &guests);
        runner.run("package: guest kit", pack).await?;

        let mut files = vec![archive, debian, wheel, guests];
        if container {
            let image = format!(
                "mvm-ci-{}-container{}.tar",
                self.version.plain, self.arch.suffix
            );
            let mut pack = self.script("container.sh");
            pack.env("DEB", self.out.join(&files[1]))
                .env("GUESTS", self.out.join(&files[3]))
                .env("OUT", self.out.join(&image));
            runner.run("package: container", pack).await?;
            files.push(image);
        }
        Ok(files)
    }

    async fn sums(&self, runner: &mut Runner, files: &[String]) -> anyhow::Result<()> {
        let sums = self.out.join("SHA256SUMS");
        let sums =
            File::create(&sums).with_context(|| format!("could not write {}", sums.display()))?;
        let mut command = Command::new("sha256sum");
        command.args(files).current_dir(&self.out).stdout(sums);
        runner.run("package: checksums", command).await?;
        Ok(())
    }

    /// What archive, Debian package and wheel have in common; it is also the folder in the archive.
    fn tree_name(&self) -> String {
        format!("mvm-ci-{}-{}-linux", self.version.plain, self.arch.name)
    }

    fn tree(&self) -> PathBuf {
        self.work.join(self.tree_name())
    }

    fn script(&self, name: &str) -> Command {
        let mut command = with_tools(self.arch, "sh");
        command
            .arg(Path::new("packaging").join(name))
            .env("ARCH", self.arch.name)
            .env("DEBIAN_ARCH", self.arch.debian)
            .env("QEMU_PACKAGE", self.arch.qemu_package)
            .env("SOURCE_DATE_EPOCH", &self.epoch)
            .env("PROGRAM", &self.program)
            .env("VERSION", &self.version.plain)
            .env("GLIBC", format!("2.{}", self.glibc))
            .env("WORK", &self.work)
            .env("TREE", self.tree());
        command
    }

    /// Packs a folder and what its links lead to, the same way on any day and for any user.
    fn archive(&self, folder: &str, file: &str) -> Command {
        let mut command = Command::new("tar");
        command
            .args(["--create", "--dereference", "--sort=name"])
            .args(["--owner=0", "--group=0", "--numeric-owner"])
            .arg("--mode=u+rwX,go+rX,go-w")
            .arg(format!("--mtime=@{}", self.epoch))
            .arg("--use-compress-program=gzip -9n")
            .arg("--file")
            .arg(self.out.join(file))
            .arg("--directory")
            .arg(&self.work)
            .arg(folder);
        command
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sources with a stand-in for the program, packaged before and after they are in git.
    const PACKAGE_TWICE: &str = r#"
        mkdir -p docs scenarios/a packaging/hunt
        touch README.md CHANGELOG.md LICENSE-APACHE LICENSE-MIT packaging/licences.py
        touch docs/page 'scenarios/a/a b.py' packaging/hunt/a.yml
        echo 'touch "$2"' >fake-strip
        echo 'mkdir -p "$3"; cd "$3"; test $2 = man && touch a.1 ||
              touch mvm-ci.bash _mvm-ci mvm-ci.fish' >program
        chmod +x fake-strip program
        export PROGRAM=./program CROSS_PREFIX=./fake-
        TREE=unpacked sh "$0"
        test -f 'unpacked/share/doc/mvm-ci/scenarios/a/a b.py'
        test -f unpacked/share/doc/mvm-ci/hunt/a.yml

        git init --quiet; git add .
        touch scenarios/a/built docs/notes packaging/hunt/token
        TREE=cloned sh "$0"
        diff --recursive unpacked cloned
    "#;

    #[test]
    fn untracked_files_are_not_packaged() {
        let directory = tempfile::tempdir().unwrap();
        let mut shell = Command::new("sh");
        shell.args(["-ec", PACKAGE_TWICE]).current_dir(&directory);
        let output = shell.arg(root().join("packaging/tree.sh")).output();
        let output = output.unwrap();
        assert!(output.status.success(), "{output:?}");
    }
}
