//! The evidence for a missed deadline: a timeout, with the load that was observed during it.

use std::time::Duration;

use mvm_lab_core::{
    lab::Lab,
    scenario::{Failure, Outcome},
};
use mvm_verdict::{Code, Evidence};

/// The duration of some work, and the load during it.
pub(super) struct Timing {
    waited: Duration,
    doubts: Vec<Evidence>,
}

impl Timing {
    /// Returns the failure for a deadline that the nodes missed during that work. No load explains
    /// a wrong result, so a check of safety must not use this.
    pub(super) fn missed(&self, message: String) -> Failure {
        Evidence::new(Code::Timeout, message)
            .after_waiting(self.waited)
            .with_doubts(self.doubts.clone())
    }
}

/// Runs `work` and measures the host's load.
pub(super) fn timed<T>(
    lab: &Lab,
    work: impl Future<Output = T>,
) -> impl Future<Output = (T, Timing)> {
    // An async function would hold `work` twice, so nested calls would overflow the stack.
    let work = Box::pin(work);
    async move {
        let began = lab.load().mark();
        let result = work.await;
        let doubts = Vec::from_iter(lab.load().since(began, |_| true).starvation());
        let waited = began.elapsed();
        (result, Timing { waited, doubts })
    }
}

/// Runs work whose only way to fail is a missed deadline, also one within a guest's command.
pub(super) async fn in_time<T, E: Into<Failure>>(
    lab: &Lab,
    work: impl Future<Output = Result<T, E>>,
) -> Outcome<T> {
    let (result, timing) = timed(lab, work).await;
    match result.map_err(Into::into) {
        Err(failure) if failure.code.is_harm() && failure.doubts.is_empty() => Err(Evidence {
            machine: failure.machine,
            ..timing.missed(failure.message)
        }),
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use mvm_lab_core::test_cluster;
    use mvm_topology::{MachineConfig, Topology};
    use mvm_verdict::Verdict;

    use super::*;

    #[test]
    fn a_stall_of_the_host_explains_a_delay() {
        let topology = Topology::new(vec![MachineConfig::new("node1")]);
        test_cluster(topology, async |run| {
            let stalled = async {
                let stall = "kill -STOP $PPID; sleep 1; kill -CONT $PPID";
                std::process::Command::new("sh")
                    .args(["-c", stall])
                    .status()
                    .unwrap();
                Err::<(), _>(Failure::broken("late"))
            };
            let failure = in_time(&run.lab, stalled).await.unwrap_err();
            assert_eq!(failure.code, Code::Timeout);
            assert_eq!(run.verdict_of(&failure), Verdict::Unknown, "{failure}");
            Ok(())
        });
    }
}
