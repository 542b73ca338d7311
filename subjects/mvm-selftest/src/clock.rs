//! Injects wall clock jumps. They must have no effect, because leases, timeouts and delays use the
//! leader's monotonic clock.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use mvm_lab_core::{
    ensure,
    scenario::{Failure, Outcome},
};

use super::{cluster_nodes::AGREE_TIMEOUT, recorder::ClusterRecorder};

/// The size of a jump, in seconds.
const HOUR: i64 = 3_600;
/// The allowed error when reading a clock back, in seconds, since guest commands can be slow.
const TOLERANCE: u64 = 60;
/// Long enough to expose any use of the wall clock: leases are checked several times a second.
const JUMP_INTERVAL: Duration = Duration::from_secs(2);
/// The minimum duration of [`jumps`].
pub(super) const JUMPS_DURATION: Duration = Duration::from_secs(4 * JUMP_INTERVAL.as_secs());

/// Sets the leader's clock an hour ahead and then an hour behind, and offsets the followers' clocks
/// in opposite directions. Leaves the clocks skewed, and checks that the leader is unchanged.
pub(super) async fn jumps(recorder: &ClusterRecorder<'_>) -> Outcome {
    let cluster = recorder.cluster;
    let before = cluster
        .wait_for_leader(&cluster.names(), AGREE_TIMEOUT)
        .await?;
    let leader = before.leader.clone().unwrap_or_default();
    let others = cluster.others(&leader);
    for (name, hours) in [
        (leader.as_str(), 1),
        (&leader, -1),
        (others[0], 1),
        (others[1], -1),
    ] {
        set(recorder, name, hours).await?;
        tokio::time::sleep(JUMP_INTERVAL).await;
    }
    let after = cluster
        .wait_for_leader(&cluster.names(), AGREE_TIMEOUT)
        .await?;
    before.check_same_leader(&after, "clock jumps")
}

/// Sets a guest's wall clock to the host's time plus `hours`.
async fn set(recorder: &ClusterRecorder<'_>, name: &str, hours: i64) -> Outcome {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    let now = now.map_err(|error| Failure::trouble(&error))?;
    let wanted = now.as_secs().saturating_add_signed(hours * HOUR);
    let node = recorder.cluster.machine(name);
    let output = node
        .succeed(&format!("date -s @{wanted} > /dev/null && date +%s"))
        .await?;
    let is: u64 = output.trim().parse().unwrap_or_default();
    ensure!(
        is.abs_diff(wanted) < TOLERANCE,
        "the clock of {name} was set to {wanted} and is {is}"
    );
    let what = format!("the clock of {name} is {hours:+} h off");
    recorder.record_fault(what.clone());
    recorder.run.note(what);
    Ok(())
}
