//! `mvm-ci job check` and `mvm-ci job run`, which use a job file without a node.

mod check;
mod directory;
mod git;
mod run;
mod snapshot;

use std::{
    fs::File,
    io::Read as _,
    path::{Path, PathBuf},
};

use mvm_node_core::repository::{Base, Commit, JOBS_FILE_BYTES_MAX, Ref, Trigger};

use self::git::Git;
pub(super) use self::{check::check, run::run};
use crate::{
    cli::RefArgs,
    command_error::{CommandError, CommandResult},
    commands::connect::InputError,
};

const DEFAULT_FILE: &str = ".mvm-ci.toml";
const DEFAULT_BRANCH: &str = "main";

/// A job file, and the working tree that it is for.
struct Project {
    file: PathBuf,
    /// That of the file, or else of the current directory. Only running a job needs one.
    root: CommandResult<PathBuf>,
}

impl Project {
    fn find(file: Option<&Path>, configured: Option<&str>) -> Self {
        let default = configured.unwrap_or(DEFAULT_FILE);
        let around = file.and_then(|file| Git::new(file.parent()?).root().ok());
        let root = around.map_or_else(|| Git::new(".".as_ref()).root(), Ok);
        let file = match (file, &root) {
            (Some(file), _) => file.to_owned(),
            (None, Ok(root)) => shortened(&root.join(default)).to_owned(),
            (None, Err(_)) => default.into(),
        };
        Self { file, root }
    }

    fn jobs<T>(&self, parse: impl FnOnce(&str, &[u8]) -> Result<T, String>) -> CommandResult<T> {
        let mut bytes = Vec::new();
        File::open(&self.file)
            .and_then(|file| {
                file.take(JOBS_FILE_BYTES_MAX as u64 + 1)
                    .read_to_end(&mut bytes)
            })
            .map_err(|error| InputError::File {
                what: "the jobs",
                path: self.file.clone(),
                error,
            })?;
        parse(&self.file.to_string_lossy(), &bytes).map_err(usage)
    }

    fn commit(&self, flags: &RefArgs) -> Commit {
        let request = |branch: String| {
            let name = format!("refs/heads/{branch}");
            let commit = self.git(&["rev-parse", "--verify", "--quiet", &name]);
            Trigger::Request(1, Base { branch, commit })
        };
        Commit {
            trigger: flags.base.clone().map_or(Trigger::Push, request),
            ..Commit::example(self.reference(flags))
        }
    }

    /// Returns the output of a Git command, if there is a working tree and an output.
    fn git(&self, words: &[&str]) -> Option<String> {
        let text = Git::new(self.root.as_ref().ok()?).text(words);
        text.ok().filter(|it| !it.is_empty())
    }

    fn reference(&self, flags: &RefArgs) -> Ref {
        let current = || self.git(&["branch", "--show-current"]);
        match (&flags.branch, &flags.tag) {
            _ if flags.fork => Ref::Fork("pull/1".into()),
            (Some(branch), _) => Ref::Branch(branch.clone()),
            (None, Some(tag)) => Ref::Tag(tag.clone()),
            (None, None) => Ref::Branch(current().unwrap_or_else(|| DEFAULT_BRANCH.into())),
        }
    }
}

/// Makes a path relative if it is below the current directory.
fn shortened(path: &Path) -> &Path {
    path.strip_prefix(std::env::current_dir().unwrap_or_default())
        .unwrap_or(path)
}

fn usage(why: String) -> CommandError {
    InputError::Flags { why }.into()
}
