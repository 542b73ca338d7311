//! The verdict for a missed deadline: failed, or unknown if the host starved the machines.

use mvm_lab_core::{
    lab::Lab,
    scenario::{Failure, Outcome},
    starvation::LoadMeter,
};
use mvm_verdict::Verdict;

use super::services::{SERVICE, TOKEN_SERVICE};

/// The host's load during some work.
pub(super) struct Timing {
    starvation: Option<String>,
}

impl Timing {
    /// Returns the failure for a deadline that the nodes missed during that work. No load explains
    /// a wrong result, so a check of safety must not use this.
    pub(super) fn missed(&self, message: String) -> Failure {
        match &self.starvation {
            Some(starvation) => Failure::of_released(
                Verdict::Unknown,
                format!("{message}; {starvation}; use a quieter host"),
            ),
            None => Failure::broken(message),
        }
    }
}

/// Runs `work` and measures the host's load. After a node has crashed, the load excuses nothing.
pub(super) fn timed<T>(
    lab: &Lab,
    work: impl Future<Output = T>,
) -> impl Future<Output = (T, Timing)> {
    // An async function would hold `work` twice, so nested calls would overflow the stack.
    let work = Box::pin(work);
    async move {
        let mut meter = LoadMeter::start(lab).await;
        let result = tokio::select! {
            biased;
            result = work => result,
            never = meter.watch() => match never {},
        };
        let mut starvation = meter.load(|_| true).await.starvation();
        if has_crashed(lab).await {
            starvation = None;
        }
        (result, Timing { starvation })
    }
}

/// Runs work whose only way to fail is a missed deadline.
pub(super) async fn in_time<T, E: Into<Failure>>(
    lab: &Lab,
    work: impl Future<Output = Result<T, E>>,
) -> Outcome<T> {
    let (result, timing) = timed(lab, work).await;
    match result.map_err(Into::into) {
        Err(failure) if failure.conclusion().verdict() == Verdict::Failed => {
            Err(timing.missed(failure.message))
        }
        other => other,
    }
}

/// The lab forgets a service that a scenario stops or kills, so these do not count.
async fn has_crashed(lab: &Lab) -> bool {
    for machine in lab.machines() {
        for service in [SERVICE, TOKEN_SERVICE] {
            if machine.has_service_exited(service).await {
                return true;
            }
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use mvm_lab_core::{
        test_cluster,
        wait::{self, ProbeResult},
    };
    use mvm_topology::{MachineConfig, ServiceSpec, Topology};

    use super::*;

    /// Misses a deadline while the lab's timer cannot run, as on a host that stalls.
    async fn stalled(lab: &Lab) -> Failure {
        let work = async {
            std::thread::sleep(Duration::from_millis(500));
            Err::<(), _>(Failure::broken("late"))
        };
        in_time(lab, work).await.unwrap_err()
    }

    #[test]
    fn starvation_explains_a_delay_but_not_a_crash() {
        let script = "until rm /tmp/crash 2> /dev/null; do sleep 0.1; done; exit 1";
        let machine = MachineConfig {
            services: vec![ServiceSpec::new(SERVICE, ["sh", "-c", script])],
            ..MachineConfig::new("node1")
        };
        test_cluster(Topology::new(vec![machine]), async |run| {
            let (lab, machine) = (&run.lab, run.machine("node1"));
            let idle = wait::until::<(), _>("a leader", Duration::from_secs(8), async || {
                ProbeResult::NotYet("none".to_owned())
            });
            let failure = in_time(lab, idle).await.unwrap_err();
            assert_eq!(failure.conclusion().verdict(), Verdict::Failed, "{failure}");

            run.start_all().await?;
            let failure = stalled(lab).await;
            assert_eq!(failure.conclusion().verdict(), Verdict::Unknown);
            assert!(failure.message.starts_with("late; machines waited"));

            machine.succeed("touch /tmp/crash").await?;
            wait::until("the crash", Duration::from_secs(60), async || {
                let end = machine.service_ended(SERVICE).await;
                end.map_or(ProbeResult::NotYet("it runs".to_owned()), ProbeResult::Done)
            })
            .await?;
            assert_eq!(stalled(lab).await.verdict, Verdict::Failed);

            // A crash of the machine is a fault that the scenario injects.
            machine.crash().await;
            assert_eq!(stalled(lab).await.verdict, Verdict::Unknown);
            Ok(())
        });
    }
}
