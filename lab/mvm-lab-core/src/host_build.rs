//! Runs the commands of a topology's table `build` on the host.

use std::{
    fs::{self, File, TryLockError},
    io::{self, Write as _},
    path::Path,
    process::{Command, Stdio},
    time::Duration,
};

use mvm_machine_core::process::{Exit, Keeper};
use mvm_text::quoted;
use mvm_topology::HostBuild;

/// The lock is polled, because a signal could not cancel a blocking wait.
const LOCK_INTERVAL: Duration = Duration::from_millis(100);

/// Creates the missing paths. Dropping the future kills the commands and removes their path.
pub(crate) async fn build_missing(builds: &[HostBuild]) -> io::Result<()> {
    for build in builds {
        let built = mvm_clock::on_host(build_if_missing(build)).await;
        built.map_err(|error| {
            let (name, directory) = (quoted(&build.name), quoted(build.directory().display()));
            io::Error::other(format!("build.{name} in {directory}: {error}"))
        })?;
    }
    Ok(())
}

async fn build_if_missing(build: &HostBuild) -> io::Result<()> {
    if build.is_built() {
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
    // Declared last, so that its processes are killed before the cleanup, under the lock.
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
    fs::remove_file(build.marker())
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
