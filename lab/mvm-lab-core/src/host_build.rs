//! Runs the commands of a topology's table `build` on the host.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File, TryLockError},
    io::{self, Write as _},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::{Duration, UNIX_EPOCH},
};

use mvm_machine_core::process::{Exit, Keeper};
use mvm_text::{duration::show, quoted};
use mvm_topology::HostBuild;
use parking_lot::Mutex;

use crate::interrupts::{Interrupt, Interrupts};

/// The lock is polled, because a signal could not cancel a blocking wait.
const LOCK_INTERVAL: Duration = Duration::from_millis(100);

/// Runs the builds ahead of a run if one has `always`, and returns whether all paths are ready.
/// The run reports a failure.
pub async fn build_early(builds: &[HostBuild]) -> Result<bool, Interrupt> {
    if !builds.iter().any(|build| build.always) {
        return Ok(builds.iter().all(HostBuild::is_built));
    }
    let Ok(mut interrupts) = Interrupts::listen() else {
        return Ok(false);
    };
    tokio::select! {
        biased;
        signal = interrupts.next() => Err(signal),
        built = build_missing(builds) => Ok(built.is_ok()),
    }
}

/// Creates the missing paths. One with `always` counts as missing until this process has built it.
/// Dropping the future kills the commands.
pub(crate) async fn build_missing(builds: &[HostBuild]) -> io::Result<()> {
    // One turn for any number of builds, since a replay of recorded inputs has none.
    mvm_clock::on_host(async {
        for build in builds {
            let built = if build.always {
                build_once(build).await
            } else {
                build_if_missing(build).await
            };
            built.map_err(|error| {
                let (name, directory) = (quoted(&build.name), quoted(build.directory().display()));
                io::Error::other(format!("build.{name} in {directory}: {error}"))
            })?;
        }
        Ok(())
    })
    .await
}

async fn build_once(build: &HostBuild) -> io::Result<()> {
    /// The commands that have run for each path, and their error.
    static ENDED: Mutex<BTreeMap<PathBuf, (String, Option<String>)>> = Mutex::new(BTreeMap::new());
    let path = real_path(build)?;
    let has_ended = || ENDED.lock().contains_key(&path);
    if !has_ended() {
        let _lock = lock(&build.base()).await?;
        if !has_ended() {
            let mut partial = Partial(Some(&path), modified(&path));
            let error = execute(build).await.err().map(|error| error.to_string());
            partial.0.take_if(|_| error.is_none());
            let ended = (build.commands.clone(), error);
            ENDED.lock().insert(path.clone(), ended);
        }
    }
    let (commands, error) = ENDED.lock()[&path].clone();
    if commands.trim() != build.commands.trim() {
        return Err(io::Error::other(
            "another test builds this path with other commands; use the same, or another path",
        ));
    }
    error.map_or(Ok(()), |error| Err(io::Error::other(error)))
}

async fn build_if_missing(build: &HostBuild) -> io::Result<()> {
    static ANNOUNCED: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());
    let path = real_path(build)?;
    let is_first_use = ANNOUNCED.lock().insert(path);
    if build.is_built() {
        if is_first_use {
            announce(&reuse_notice(build));
        }
        return Ok(());
    }
    let _lock = lock(&build.base()).await?;
    if build.is_built() {
        return Ok(());
    }
    if build.marker().exists() {
        remove(&build.path())?;
    }
    File::create(build.marker())?;
    let _cleanup = Cleanup(build);
    execute(build).await?;
    fs::remove_file(build.marker())
}

fn reuse_notice(build: &HostBuild) -> String {
    // The host's time, also in a deterministic run: it only goes to stderr.
    let now = UNIX_EPOCH.elapsed().unwrap_or_default();
    let age = now.saturating_sub(modified(&build.path()).unwrap_or_default());
    format!(
        "reusing {}, which is {} old; to rebuild it, delete it or write \
         {{ run = \"...\", always = true }}",
        quoted(&build.name),
        show(Duration::from_secs(age.as_secs()))
    )
}

/// Returns the same path for all tests that share it, whether or not it exists.
fn real_path(build: &HostBuild) -> io::Result<PathBuf> {
    let mut path = build.base().canonicalize()?;
    path.extend(Path::new(&build.name).iter().filter(|part| *part != ".."));
    Ok(path)
}

fn modified(path: &Path) -> Option<Duration> {
    let time = path.metadata().ok()?.modified().ok()?;
    time.duration_since(UNIX_EPOCH).ok()
}

async fn execute(build: &HostBuild) -> io::Result<()> {
    announce(&format!(
        "building {} on the host: {}",
        quoted(&build.name),
        build.commands.trim()
    ));
    let mut command = Command::new("sh");
    command
        .args(["-e", "-c", build.commands.as_str()])
        .current_dir(build.directory())
        .stdin(Stdio::null())
        .stdout(io::stderr());
    // Its processes are killed before the caller's cleanup, under the lock.
    let child = Keeper::get()
        .and_then(|keeper| keeper.spawn(command, Vec::new()))
        .map_err(io::Error::other)?;
    let exit = child.wait().await;
    if exit != Exit::Code(0) {
        return Err(io::Error::other(format!(
            "the commands ended with {exit}; their output is on stderr"
        )));
    }
    if !build.path().exists() {
        return Err(io::Error::other(
            "the commands succeeded, but did not create this path",
        ));
    }
    Ok(())
}

/// Locks the whole directory, since its builds may share intermediate files.
async fn lock(directory: &Path) -> io::Result<File> {
    let file = File::open(directory)?;
    let mut is_announced = false;
    loop {
        match file.try_lock() {
            Ok(()) => return Ok(file),
            Err(TryLockError::Error(error)) => return Err(error),
            Err(TryLockError::WouldBlock) => {}
        }
        if !is_announced {
            announce(&format!(
                "waiting for another build in {}",
                quoted(directory.display())
            ));
            is_announced = true;
        }
        mvm_clock::sleep(LOCK_INTERVAL).await;
    }
}

/// Writes beside the commands' output, also in Rust tests, which may have no logger.
fn announce(line: &str) {
    let _ = writeln!(io::stderr(), "{line}");
}

/// Removes the path of an unfinished build. If that fails, the marker stays.
struct Cleanup<'a>(&'a HostBuild);

impl Drop for Cleanup<'_> {
    fn drop(&mut self) {
        if self.0.marker().exists() && remove(&self.0.path()).is_ok() {
            let _ = fs::remove_file(self.0.marker());
        }
    }
}

/// The file of an unfinished build with `always`, and its time before. If the build wrote it, it is
/// backdated: make would take a partial file for current, and it is not ours to remove.
struct Partial<'a>(Option<&'a Path>, Option<Duration>);

impl Drop for Partial<'_> {
    fn drop(&mut self) {
        if let Some(path) = self.0.filter(|it| it.is_file() && modified(it) != self.1) {
            let _ = File::open(path).and_then(|file| file.set_modified(UNIX_EPOCH));
        }
    }
}

fn remove(path: &Path) -> io::Result<()> {
    match path.symlink_metadata() {
        Ok(found) if found.is_dir() => fs::remove_dir_all(path),
        Ok(_) => fs::remove_file(path),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use mvm_topology::Topology;
    use tempfile::TempDir;

    use super::*;
    use crate::runner::{RunOptions, run_steps};
    use mvm_verdict::Verdict;

    fn building(commands: &str) -> (TempDir, Topology) {
        let directory = tempfile::tempdir().unwrap();
        let text = format!("build.out = '{commands}'\n[machines.n]");
        let topology = Topology::parse(&text, &directory.path().join("t.toml")).unwrap();
        (directory, topology)
    }

    fn always(directory: &Path, name: &str, commands: &str) -> Vec<HostBuild> {
        fs::create_dir_all(directory).unwrap();
        let text = format!("build.'{name}' = {{ run = '{commands}', always = true }}");
        let topology = Topology::parse(&(text + "\n[machines.n]"), &directory.join("t.toml"));
        topology.unwrap().builds
    }

    #[tokio::test]
    async fn always_builds_an_existing_path_once_for_all_tests() {
        let directory = tempfile::tempdir().unwrap();
        let test = |name, commands| always(&directory.path().join(name), "../out", commands);
        let [one, other] = ["a", "b"].map(|name| test(name, "echo new >> ../out"));
        fs::write(one[0].path(), "old ").unwrap();
        tokio::try_join!(build_missing(&one), build_missing(&other)).unwrap();
        build_missing(&one).await.unwrap();
        assert_eq!(fs::read(one[0].path()).unwrap(), b"old new\n");
        assert!(modified(&one[0].path()) > Some(Duration::ZERO));
        let error = build_missing(&test("c", "true")).await.unwrap_err();
        assert!(error.to_string().contains("other commands"));
    }

    #[tokio::test]
    async fn a_failure_with_always_stops_every_run_and_removes_nothing() {
        let directory = tempfile::tempdir().unwrap();
        let builds = always(directory.path(), "out", "echo half >> out; false");
        for _ in 0..2 {
            build_missing(&builds).await.unwrap_err();
        }
        assert_eq!(fs::read(builds[0].path()).unwrap(), b"half\n");
        assert_eq!(modified(&builds[0].path()), Some(Duration::ZERO));
    }

    #[test]
    fn a_reused_path_is_named_with_its_age() {
        let (_directory, topology) = building("false");
        let file = File::create(topology.builds[0].path()).unwrap();
        let time = UNIX_EPOCH + mvm_clock::unix_time() - Duration::from_secs(7200);
        file.set_modified(time).unwrap();
        assert!(reuse_notice(&topology.builds[0]).starts_with("reusing \"out\", which is 2h"));
    }

    #[tokio::test]
    async fn parallel_runs_wait_for_one_build() {
        let (directory, topology) = building("touch out; sleep 0.3; echo ran >> log");
        let other = directory.path().join("other");
        fs::create_dir(&other).unwrap();
        let text = "build.'../out' = 'false'\n[machines.n]";
        let other = Topology::parse(text, &other.join("t.toml")).unwrap();
        let run = async |topology: &Topology| {
            build_missing(&topology.builds).await.unwrap();
            assert_eq!(fs::read(directory.path().join("log")).unwrap(), b"ran\n");
        };
        tokio::join!(run(&topology), run(&topology), run(&other));
        run(&topology).await;
    }

    #[tokio::test]
    async fn a_failed_build_leaves_nothing_and_is_no_failed_test() {
        for (commands, expected) in [
            ("mkdir -p out/a; false; true", "exit code 1"),
            ("cat", "did not create"),
        ] {
            let (directory, topology) = building(commands);
            let runs = tempfile::tempdir().unwrap();
            let options = RunOptions::new(runs.path().to_owned(), ["test"]);
            let run = run_steps("t", &topology, None, options, None, async |_| Ok(()));
            let report = run.await.unwrap();
            assert_eq!(report.verdict(), Verdict::Unfit);
            assert!(report.conclusion.message().unwrap().contains(expected));
            assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0);
        }
    }

    #[tokio::test]
    async fn an_interrupted_build_leaves_nothing() {
        let (directory, topology) = building("touch out; sleep 600");
        let begun = async {
            while !topology.builds[0].path().exists() {
                mvm_clock::sleep(LOCK_INTERVAL).await;
            }
        };
        tokio::select! {
            built = build_missing(&topology.builds) => panic!("{built:?}"),
            () = begun => {}
        }
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0);
    }

    #[tokio::test]
    async fn the_path_of_a_killed_run_is_built_again() {
        let (_directory, topology) = building("echo whole >> out");
        let build = &topology.builds[0];
        fs::write(build.marker(), "").unwrap();
        fs::write(build.path(), "half").unwrap();
        build_missing(&topology.builds).await.unwrap();
        assert_eq!(fs::read(build.path()).unwrap(), b"whole\n");
        assert!(build.is_built());
    }
}
