//! The machines and network of a running test.

use std::{collections::BTreeSet, fmt, path::Path};

use async_recursion::async_recursion as boxed;
use futures_util::future::try_join_all;
use mvm_lab_core::{
    network,
    scenario::{Outcome, Run},
};
use mvm_suite::Guards;
use mvm_text::{listed, quoted};
use mvm_verdict::{Code, Evidence};
use mvm_workload_core::spec::Spec;
use parking_lot::Mutex;

use crate::{
    error::{Error, Result, TestResult, to_failure},
    fault::{Fault, FaultId},
    machine::Machine,
};

/// The machines and network that [`test_cluster`](crate::test_cluster) passes to its closure.
///
/// All methods take `&self`, so their futures can run concurrently, as with `tokio::join!`.
pub struct Cluster {
    run: Run,
    machines: Vec<Machine>,
    routers: Vec<Machine>,
    state: Mutex<ClusterState>,
}

struct ClusterState {
    /// The topology's workload, until it starts.
    workload: Option<Spec>,
    guards: Guards,
    checkpoints: BTreeSet<String>,
}

impl Cluster {
    /// Returns a machine or a NAT router by name.
    ///
    /// # Panics
    ///
    /// If the topology has no such machine.
    #[must_use]
    #[track_caller]
    pub fn machine(&self, name: &str) -> &Machine {
        let Some(machine) = self.all().find(|machine| machine.name() == name) else {
            let known = listed(self.all().map(Machine::name));
            panic!(
                "there is no machine {}; the machines are {known}",
                quoted(name)
            );
        };
        machine
    }

    /// Returns all machines except NAT routers, sorted by name.
    pub fn machines(&self) -> impl Iterator<Item = &Machine> {
        self.machines.iter()
    }

    /// Starts all machines and NAT routers that are off, in parallel; see [`Machine::start`].
    pub async fn start_all(&self) -> Result {
        try_join_all(self.all().map(start_if_off)).await.map(drop)
    }

    /// Injects a fault, which lasts until it is reverted, [replaced](Fault) or the test ends.
    ///
    /// The fault is in force when this returns. Only damage to the files of a machine that is off
    /// waits for its next start; if it is reverted before, or there is none, the verdict is
    /// `unknown`.
    ///
    /// # Errors
    ///
    /// If the fault is invalid or has nothing to act on, such as a crash of a machine that is off,
    /// or a kill that matches no process.
    pub async fn inject(&self, fault: Fault) -> Result<FaultId> {
        let id = self.run.lab.inject(fault.into_lab()?).await;
        id.map(FaultId).map_err(Error::from_lab)
    }

    /// Ends one fault, and leaves all others in force. Reverting a crash or a power loss starts its
    /// machines. It has no effect on a fault that has ended, or on a kill or damage that happened.
    pub async fn revert(&self, fault: FaultId) -> Result {
        self.run.lab.revert(fault.0).await.map_err(Error::from_lab)
    }

    /// Runs the topology's workload with its faults, and checks the history. It starts the machines
    /// that are off. A test can call it once.
    ///
    /// ```no_run
    /// use mvm_test::{ErrorKind, test_cluster};
    ///
    /// test_cluster("tests/redis.toml", async |cluster| {
    ///     let lost_writes = cluster.run_workload().await.unwrap_err();
    ///     assert_eq!(lost_writes.kind(), ErrorKind::SafetyViolation);
    ///     Ok(())
    /// });
    /// ```
    ///
    /// # Errors
    ///
    /// A test may expect [`ErrorKind::SafetyViolation`] or [`ErrorKind::LivenessViolation`]. After
    /// any other error, or if the future is dropped, the test cannot pass.
    ///
    /// [`ErrorKind::SafetyViolation`]: crate::ErrorKind::SafetyViolation
    /// [`ErrorKind::LivenessViolation`]: crate::ErrorKind::LivenessViolation
    pub async fn run_workload(&self) -> Result {
        let result = run_workload(self).await;
        self.state.lock().guards.note_workload_end();
        result.map_err(|error| Error::of_workload(&self.run, error))
    }

    /// Runs a part of the test. The log and the report have its name, outcome and duration.
    pub async fn step<T>(
        &self,
        name: &str,
        work: impl Future<Output = TestResult<T>>,
    ) -> TestResult<T> {
        let (work, mut original) = (Box::pin(work), None);
        let work = async {
            work.await
                .map_err(|error| to_failure(&**original.insert(error)))
        };
        let result = self.run.step(name, work).await;
        result.map_err(|failure| original.unwrap_or_else(|| Error::from_lab(failure).into()))
    }

    /// Writes a line to the log and the report.
    pub fn note(&self, text: impl fmt::Display) {
        self.run.note(text.to_string());
    }

    /// Saves the memory and disks of all running machines, the network and the faults, at one
    /// instant.
    ///
    /// # Errors
    ///
    /// If a command runs, a forwarded connection is open, a machine is paused or a disk stalls.
    pub async fn checkpoint(&self, name: &str) -> Result {
        self.run
            .lab
            .checkpoint(name)
            .await
            .map_err(Error::from_lab)?;
        self.state.lock().checkpoints.insert(name.to_owned());
        Ok(())
    }

    /// Returns to a checkpoint of this run. Wall clocks are set to the present, unless the
    /// topology has `wall_clock = "continues"`.
    pub async fn restore(&self, name: &str) -> Result {
        // The lab would fall back on an earlier run, and the result would depend on the cache.
        if !self.state.lock().checkpoints.contains(name) {
            let name = quoted(name);
            return Err(Error::unknown(format!(
                "this run has taken no checkpoint {name}"
            )));
        }
        self.state.lock().guards.note_machines(&self.run);
        let result = self.run.lab.restore(name, self.run.lab.wall_clock()).await;
        result.map_err(Error::from_lab)
    }

    /// Starts a packet capture (pcapng) of all machines. A relative path starts at
    /// [`run_dir`](Self::run_dir).
    pub fn capture(&self, path: impl AsRef<Path>) -> Result<Capture> {
        let capture = self.run.network().capture(&self.run_dir().join(path));
        capture.map(Capture).map_err(Error::from_lab)
    }

    /// Returns the directory with the run's logs and report. A test may add files to it.
    #[must_use]
    pub fn run_dir(&self) -> &Path {
        self.run.folder.path()
    }

    /// Returns the run's seed. Derive the test's own random choices from it, so that `MVM_CI_SEED`
    /// repeats them.
    #[must_use]
    pub fn seed(&self) -> u64 {
        self.run.network().seed().0
    }

    pub(crate) fn new(run: &Run, workload: Option<Spec>, guards: Guards) -> Self {
        Self {
            run: run.clone(),
            machines: run.lab.machines().map(Machine::new).collect(),
            routers: run.lab.routers().map(Machine::new).collect(),
            state: Mutex::new(ClusterState {
                workload,
                guards,
                checkpoints: BTreeSet::new(),
            }),
        }
    }

    pub(crate) fn report_gaps(&self) {
        self.state.lock().guards.report_gaps(&self.run);
    }

    fn all(&self) -> impl Iterator<Item = &Machine> {
        self.machines.iter().chain(&self.routers)
    }
}

impl fmt::Debug for Cluster {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_tuple("Cluster")
            .field(&self.machines)
            .finish()
    }
}

// The lab's futures below are large, and an unoptimised test copies a future on the stack at each
// level that awaits it. Without boxes, they overflow the stack of a test's thread.

#[boxed]
async fn start_if_off(machine: &Machine) -> Result {
    if machine.is_on().await {
        return Ok(());
    }
    machine.start().await
}

#[boxed]
async fn run_workload(cluster: &Cluster) -> Outcome {
    let workload = cluster.state.lock().workload.take();
    let obstacle = match workload {
        Some(workload) => match mvm_workload_core::try_client(&workload).await {
            Ok(_) => {
                return mvm_workload_core::run(&cluster.run, &workload)
                    .await
                    .map(drop);
            }
            Err(why) => Evidence::new(Code::ClientError, why),
        },
        None => Evidence::new(
            Code::TestError,
            "could not run the workload: the topology has none, or it has already run",
        ),
    };
    // It counts even if the test ignores the error.
    cluster.run.report(obstacle);
    cluster.run.raise()
}

/// A running packet capture; see [`Cluster::capture`].
#[must_use = "the capture ends when this is dropped"]
pub struct Capture(network::Capture);

impl Capture {
    /// Ends the capture, and waits until its file is complete.
    pub fn finish(self) -> Result {
        self.0.finish().map(drop).map_err(Error::from_lab)
    }
}

impl fmt::Debug for Capture {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Capture").finish_non_exhaustive()
    }
}
