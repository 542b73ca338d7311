//! Installs distribution packages, all in one transaction, and removes none for them. Which packages is decided by `setup`,
//! with what rights by [`rights`]; [`trial`] finds versions that fit what is installed.

mod rights;
mod trial;

use std::collections::BTreeSet;
use std::fs;

use anyhow::Context;

use crate::cargo::target;
use crate::runner::Runner;
use crate::stop::{Stop, is_refusal};
use crate::{search, talk};
use rights::Rights;

/// Without questions, which CI could not answer. A fresh machine's own upgrade may hold dpkg's lock for minutes: wait for it.
const OPTIONS: [&str; 5] = [
    "--yes",
    "--no-install-recommends",
    "--no-remove",
    "--option",
    "DPkg::Lock::Timeout=300",
];

/// Says what it will install and how, and installs it; a user without the rights is told the command.
///
/// If apt cannot install all of them, the `advised` ones are left out.
pub(crate) async fn install(
    runner: &mut Runner,
    required: &BTreeSet<&str>,
    advised: &BTreeSet<&str>,
) -> anyhow::Result<()> {
    let all: Vec<&str> = required.union(advised).copied().collect();
    let mut apt = Apt {
        rights: rights_to_install(&all)?,
        has_fresh_lists: false,
        sources: Vec::new(),
    };
    talk::say(format_args!(
        "xtask: set-up: will install {} {}",
        all.join(" "),
        apt.rights.describe()
    ));
    let others: Vec<&str> = advised.difference(required).copied().collect();
    match apt.install(runner, &all).await {
        Err(error) if is_refusal(&error) && !required.is_empty() && !others.is_empty() => {
            talk::say(format_args!(
                "xtask: set-up: {error:#}\nxtask: set-up: trying again without {}",
                others.join(" ")
            ));
            let required: Vec<&str> = required.iter().copied().collect();
            apt.install(runner, &required).await
        }
        ended => ended,
    }
}

/// Fails where we cannot install anything, and says what the user can do.
fn rights_to_install(packages: &[&str]) -> Result<Rights, Stop> {
    let names = packages.join(" ");
    let reason = if !search::is_there("apt-get") {
        format!(
            "there is no apt-get in PATH to install {names}; install their programs with this distribution's package \
             manager, then try again"
        )
    } else {
        match Rights::of_this_user() {
            Rights::None => format!(
                "installing {names} needs root: this user is not root, and sudo is missing or cannot ask for a password \
                 without a terminal; run this as root, then try again:\n\n    {}\n",
                by_hand(packages)
            ),
            rights => return Ok(rights),
        }
    };
    Err(Stop::Unfit { reason })
}

/// The command for a person, whom apt asks before it removes anything.
fn by_hand(packages: &[&str]) -> String {
    let release = trial::release(packages, trial::ask).ok().flatten();
    let target = release.map_or_else(String::new, |release| {
        format!("--target-release {release} ")
    });
    let names = packages.join(" ");
    format!("apt-get update && apt-get install --no-install-recommends {target}{names}")
}

struct Apt {
    rights: Rights,
    /// Whether we have refreshed the package lists.
    has_fresh_lists: bool,
    /// For all of apt's programs.
    sources: Vec<String>,
}

impl Apt {
    /// Refreshes the package lists, at most once, if it does not work without. Then looks into Debian's backports, if what is
    /// installed from there is in the way.
    async fn install(&mut self, runner: &mut Runner, packages: &[&str]) -> anyhow::Result<()> {
        let mut ended = self.transaction(runner, packages).await;
        // Containers come without lists, and old ones name files that the mirrors no longer have.
        if ended.as_ref().is_err_and(is_refusal) && !self.has_fresh_lists {
            talk::say("xtask: set-up: the package lists may be missing or old");
            self.has_fresh_lists = true;
            self.update(runner).await?;
            ended = self.transaction(runner, packages).await;
        }
        if ended.as_ref().is_err_and(is_refusal)
            && self.sources.is_empty()
            && let Some(backports) = trial::missing_backports(packages, trial::ask)
        {
            talk::say(format_args!(
                "xtask: set-up: packages from Debian's backports are installed; others that fit them are looked for there, in \
                 `{backports}`"
            ));
            self.add(&backports)?;
            self.update(runner).await?;
            ended = self.transaction(runner, packages).await;
        }
        ended
    }

    /// Adds a source of packages for our own calls. The host's configuration stays as it is.
    fn add(&mut self, source: &str) -> anyhow::Result<()> {
        let list = target().join("sources.list");
        let hosts = fs::read_to_string("/etc/apt/sources.list").unwrap_or_default();
        fs::write(&list, format!("{hosts}\n{source}\n"))
            .with_context(|| format!("could not write {list:?}"))?;
        let option = format!("Dir::Etc::SourceList={}", list.display());
        self.sources = vec!["--option".to_owned(), option];
        Ok(())
    }

    async fn update(&self, runner: &mut Runner) -> anyhow::Result<()> {
        let sources = self.sources.iter().map(String::as_str);
        let command = self.rights.apt_get(["update"].into_iter().chain(sources));
        runner.run("set-up: package lists", command).await.map(drop)
    }

    async fn transaction(&self, runner: &mut Runner, packages: &[&str]) -> anyhow::Result<()> {
        let sources = || self.sources.iter().map(String::as_str);
        let release = trial::release(packages, |program, arguments| {
            let arguments: Vec<&str> = arguments.iter().copied().chain(sources()).collect();
            trial::ask(program, &arguments)
        })?;
        let arguments = installation(&self.sources, release.as_deref(), packages);
        runner
            .run("set-up: install", self.rights.apt_get(arguments))
            .await?;
        Ok(())
    }
}

/// The arguments of the one call of `apt-get` that installs all packages.
fn installation<'a>(
    sources: &'a [String],
    release: Option<&'a str>,
    packages: &[&'a str],
) -> Vec<&'a str> {
    let mut arguments = vec!["install"];
    arguments.extend(OPTIONS);
    arguments.extend(sources.iter().map(String::as_str));
    arguments.extend(
        release
            .into_iter()
            .flat_map(|release| ["--target-release", release]),
    );
    arguments.extend(packages);
    arguments
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    #[test]
    fn one_call_installs_all_packages_and_removes_none() {
        let arguments = super::installation(
            &[],
            Some("bookworm-backports"),
            &["qemu-system-x86", "cpio"],
        );
        expect!["install --yes --no-install-recommends --no-remove --option DPkg::Lock::Timeout=300 --target-release bookworm-backports qemu-system-x86 cpio"]
            .assert_eq(&arguments.join(" "));
    }
}
