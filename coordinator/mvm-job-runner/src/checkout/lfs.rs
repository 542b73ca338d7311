//! Replaces the pointers of Git LFS by their files.
//!
//! The host's `git-lfs` only downloads. It never sees the commit's `.lfsconfig`, which could name
//! any server, and never writes into the checkout, where it could follow links.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};

use mvm_text::quoted;

use super::{Usage, git::Repository};
use crate::sandbox::{
    SandboxError::{self, Invalid},
    host_error,
};

/// By the specification of Git LFS.
const POINTER_BYTES_MAX: u64 = 1024;
const VERSION: &str = "version https://git-lfs.github.com/spec/v1\n";

struct Pointer {
    /// The file's place below `.git/lfs`.
    object: String,
    bytes: u64,
}

impl Pointer {
    fn read(path: &Path) -> Option<Self> {
        path.symlink_metadata()
            .ok()
            .filter(|it| it.is_file() && it.len() < POINTER_BYTES_MAX)?;
        let text = mvm_text::unix_lines(fs::read_to_string(path).ok()?);
        let lines = text.strip_prefix(VERSION)?.lines();
        let value = |key| lines.clone().find_map(|line| line.strip_prefix(key));
        let id = value("oid sha256:").filter(|id| id.bytes().all(|it| it.is_ascii_hexdigit()))?;
        Some(Self {
            object: format!("objects/{}/{}/{id}", id.get(..2)?, id.get(2..4)?),
            bytes: value("size ")?.parse().ok()?,
        })
    }
}

/// Fails if a deployment's inputs have a pointer. Only the log names it, as the error is public.
pub(crate) fn refuse_pointers(inputs: &Path) -> Result<(), SandboxError> {
    let mut open = vec![PathBuf::new()];
    while let Some(name) = open.pop() {
        let path = inputs.join(&name);
        if Pointer::read(&path).is_some() {
            tracing::warn!("the artifact {} is an LFS pointer", quoted(name.display()));
            return Err(Invalid(
                "an artifact is an LFS pointer; run its job again on a host with git-lfs".into(),
            ));
        }
        let entries = path.read_dir().into_iter().flatten().flatten();
        open.extend(entries.map(|entry| name.join(entry.file_name())));
    }
    Ok(())
}

impl Repository<'_> {
    /// Fetches the LFS files of the checkout. If that fails, it warns and marks `usage`.
    pub(super) async fn fetch_lfs(&self, usage: &mut Usage) -> Result<(), SandboxError> {
        let tracked = self
            .succeed(&["ls-files", "-z", ":(attr:filter=lfs)"])
            .await?;
        if tracked.is_empty() {
            return Ok(());
        }
        let setting = [
            "config",
            "--no-includes",
            "--blob=HEAD:.lfsconfig",
            "lfs.fetchexclude",
        ];
        let patterns = self.succeed(&setting).await.unwrap_or_default();
        let mut arguments = vec!["ls-files", "-z", "--cached", "--ignored"];
        arguments.extend(patterns.split(',').flat_map(|it| ["-x", it.trim()]));
        let excluded = self.succeed(&arguments).await.unwrap_or_default();
        let excluded = BTreeSet::from_iter(excluded.split('\0'));
        let root = self.directory.canonicalize().map_err(host_error)?;
        let wanted = tracked.split('\0').filter(|name| !excluded.contains(name));
        let pointers = Vec::from_iter(wanted.filter_map(|name| {
            // A malformed tree can have a link above a file.
            let path = root.join(name);
            Some((
                name,
                Pointer::read(&path.canonicalize().ok().filter(|real| *real == path)?)?,
            ))
        }));
        if let Some((first, _)) = pointers.first()
            && let Err(error) = self.replace(&pointers, &patterns, usage).await
        {
            let (count, first) = (pointers.len(), quoted(first));
            tracing::warn!("LFS files are only pointers ({count}, such as {first}): {error}");
            usage.lacks_lfs = true;
        }
        // It is missing if nothing was fetched.
        let _ = fs::remove_dir_all(root.join(".git/lfs"));
        Ok(())
    }

    async fn replace(
        &self,
        pointers: &[(&str, Pointer)],
        excluded: &str,
        usage: &mut Usage,
    ) -> Result<(), Box<dyn std::error::Error>> {
        let sizes = pointers.iter().map(|(_, pointer)| pointer.bytes);
        let bytes = sizes.fold(usage.bytes, u64::saturating_add);
        if bytes > u64::from(self.attempt.size.disk_mib) << 20 {
            return Err("they do not fit on the machine's disk".into());
        }
        // An empty file in the work tree hides those of the index and the commit.
        let store = self.directory.join(".git/lfs");
        fs::create_dir_all(&store)?;
        fs::write(store.join(".lfsconfig"), "")?;
        let lfs = ["-C", ".git/lfs", "--git-dir=..", "--work-tree=.", "lfs"];
        let version = self.succeed(&[&lfs[..], &["version"]].concat()).await;
        version.map_err(|_| "git-lfs is not installed on the host")?;
        let fetch = [&lfs[..], &["fetch", "--exclude", excluded]].concat();
        // It also fails for a pointer that no attribute tracks, such as the input of a test.
        if let Err(error) = self.request_once(&fetch, "HEAD").await
            && !pointers.iter().all(|it| store.join(&it.1.object).exists())
        {
            return Err(error.into());
        }
        usage.bytes = bytes;
        // The size of a program's arguments is limited.
        for batch in pointers.chunks(100) {
            let mut arguments = vec!["update-index", "--assume-unchanged", "--"];
            for (name, pointer) in batch {
                let mut object = File::open(store.join(&pointer.object))?;
                if object.metadata()?.len() != pointer.bytes {
                    return Err(format!("the pointer {} has a wrong size", quoted(name)).into());
                }
                io::copy(&mut object, &mut File::create(self.directory.join(name))?)?;
                arguments.push(name);
            }
            self.succeed(&arguments).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pointer_among_the_inputs_is_refused() {
        let inputs = tempfile::tempdir().unwrap();
        fs::create_dir(inputs.path().join("dist")).unwrap();
        for (id, is_pointer) in [(&*"1".repeat(64), true), ("../../config", false)] {
            let text = format!("{VERSION}oid sha256:{id}\nsize 3\n");
            fs::write(inputs.path().join("dist/logo.png"), text).unwrap();
            assert_eq!(refuse_pointers(inputs.path()).is_err(), is_pointer);
        }
    }
}
