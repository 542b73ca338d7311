//! Replaces the pointers of Git LFS by their files.
//!
//! The host's `git-lfs` only downloads. It never sees the commit's `.lfsconfig`, which could name
//! any server, and never writes into the checkout, where it could follow links.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use mvm_text::quoted;
use rustix::process::{Pid, Signal, kill_process};

use super::{Usage, git::Repository};
use crate::sandbox::{
    SandboxError::{self, Invalid},
    host_error,
};

/// By the specification of Git LFS.
const POINTER_BYTES_MAX: u64 = 1024;
const VERSION: &str = "version https://git-lfs.github.com/spec/v1\n";
const MEASURE_INTERVAL: Duration = Duration::from_millis(100);
const TOO_LARGE: &str = "they do not fit on the machine's disk";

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

/// Kills the download into `store` once it exceeds `room` bytes. The pointers do not bound it: they
/// can understate their sizes, and `git-lfs` also fetches those that no attribute tracks.
async fn kill_beyond(store: &Path, room: u64) {
    while bytes_below(store) <= room {
        tokio::time::sleep(MEASURE_INTERVAL).await;
    }
    let pid = fs::read_to_string(store.join("pid")).unwrap_or_default();
    if let Some(pid) = pid.trim().parse().ok().and_then(Pid::from_raw) {
        // It may have just ended.
        let _ = kill_process(pid, Signal::KILL);
    }
}

fn bytes_below(folder: &Path) -> u64 {
    let size = |entry: fs::DirEntry| match entry.metadata() {
        Ok(it) if it.is_dir() => bytes_below(&entry.path()),
        other => other.map_or(0, |it| it.len()),
    };
    folder
        .read_dir()
        .map_or(0, |it| it.flatten().map(size).sum())
}

impl Repository<'_> {
    /// Fetches the LFS files with `program`. If that fails, it warns and marks `usage`.
    pub(super) async fn fetch_lfs(
        &self,
        program: &str,
        usage: &mut Usage,
    ) -> Result<(), SandboxError> {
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
            && let Err(error) = self.replace(program, &pointers, &patterns, usage).await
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
        program: &str,
        pointers: &[(&str, Pointer)],
        excluded: &str,
        usage: &mut Usage,
    ) -> Result<(), Box<dyn std::error::Error>> {
        let sizes = pointers.iter().map(|(_, pointer)| pointer.bytes);
        let bytes = sizes.fold(usage.bytes, u64::saturating_add);
        let bytes_max = u64::from(self.attempt.size.disk_mib) << 20;
        if bytes > bytes_max {
            return Err(TOO_LARGE.into());
        }
        // An empty file in the work tree hides those of the index and the commit.
        let store = self.directory.join(".git/lfs");
        fs::create_dir_all(&store)?;
        fs::write(store.join(".lfsconfig"), "")?;
        // Killing Git would not end its child.
        let alias = format!("alias.download=!echo $$ >pid; exec {program}");
        let place = ["-C", ".git/lfs", "--git-dir=..", "--work-tree=."];
        let lfs = [&place[..], &["-c", &alias, "download"]].concat();
        let version = self.succeed(&[&lfs[..], &["version"]].concat()).await;
        version.map_err(|_| "git-lfs is not installed on the host")?;
        fs::remove_file(store.join("pid"))?;
        let fetch = [&lfs[..], &["fetch", "--exclude", excluded]].concat();
        let fetched = tokio::select! {
            biased;
            fetched = self.request_once(&fetch, "HEAD") => fetched,
            () = kill_beyond(&store, bytes_max - usage.bytes) => return Err(TOO_LARGE.into()),
        };
        // It also fails for a pointer that no attribute tracks, such as the input of a test.
        if let Err(error) = fetched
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
    use serde_json::json;

    use super::*;

    /// Fetches a file of `size` bytes onto a disk of 1 MiB, with `script` in place of `git-lfs`.
    /// Returns its text, unless it is reported as missing.
    async fn fetched(size: u64, script: &str) -> Option<String> {
        let folder = tempfile::tempdir().unwrap();
        let attempt = json!({
            "id": "1", "token": 1, "job": { "image": "a", "command": ["a"] }, "losses_max": 1,
            "size": { "cpus": 1, "memory_mib": 1, "disk_mib": 1 }, "time_limit": Duration::ZERO,
        });
        let repository = Repository {
            directory: folder.path().into(),
            url: folder.path().to_str().unwrap().parse().unwrap(),
            host: &mvm_job_core::Machines::default(),
            attempt: &serde_json::from_value(attempt).unwrap(),
        };
        let path = |name| folder.path().join(name);
        let pointer = format!("{VERSION}oid sha256:abcd\nsize {size}\n");
        fs::write(path("logo"), pointer).unwrap();
        fs::write(path(".gitattributes"), "logo filter=lfs").unwrap();
        let start = "[ $1 = fetch ] || exit 0; mkdir -p objects/ab/cd; cd objects/ab/cd";
        fs::write(path("mock"), format!("{start}; {script}")).unwrap();
        repository.succeed(&["init"]).await.unwrap();
        repository.succeed(&["add", "."]).await.unwrap();
        let mut usage = Usage::default();
        repository
            .fetch_lfs("sh ../../mock", &mut usage)
            .await
            .unwrap();
        assert!(!path(".git/lfs").exists());
        (!usage.lacks_lfs).then(|| fs::read_to_string(path("logo")).unwrap())
    }

    #[tokio::test]
    async fn a_pointer_becomes_its_file_only_within_the_disk() {
        let untracked = "printf png >abcd; truncate -s 2M other; exec sleep 20";
        for (size, script, expected) in [
            (3, "printf png >abcd", Some("png")),
            (3, "printf png >abcd; false", Some("png")),
            (3, "false", None),
            (2, "printf png >abcd", None),
            (2 << 20, "truncate -s 2M abcd", None),
            (3, untracked, None),
        ] {
            assert_eq!(fetched(size, script).await.as_deref(), expected, "{script}");
        }
    }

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
