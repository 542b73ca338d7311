//! The time that a cancelled machine job gets, on which its worker and the leader must agree.
//!
//! ```text
//! cancel ─ renewal ─▶ SIGTERM ─ grace period ─▶ SIGKILL in the guest ─ saving ─ upload ─▶ report
//! ```

use std::{collections::BTreeMap, time::Duration};

use mvm_job_core::{MachineJob, order::WIND_UP};
use mvm_queue_core::{FencingToken, JobId, RawJobSpec};

/// The time in which a remote worker sends the artifacts.
pub(crate) const UPLOAD_TIME: Duration = Duration::from_secs(60);

/// Longer than any job may take to stop.
const NOTICE_AGE_MAX: Duration = Duration::from_hours(2);

/// Returns the time that a job may take to stop, beyond the time that the leader gives any job.
pub(crate) fn extra_time(spec: &RawJobSpec) -> Duration {
    if spec.kind != mvm_job_core::KIND {
        return Duration::ZERO;
    }
    MachineJob::parse(&spec.payload.clone().into()).map_or(Duration::ZERO, |job| {
        job.grace_period() + WIND_UP + UPLOAD_TIME
    })
}

/// The leader's record of when each worker heard of a cancellation. A worker that was cut off
/// begins the grace period late.
#[derive(Debug, Default)]
pub(crate) struct Notices(BTreeMap<(JobId, FencingToken), Notice>);

#[derive(Debug)]
struct Notice {
    at: Duration,
    is_heard: bool,
}

impl Notices {
    /// Notes a renewal that told a worker to stop.
    pub(crate) fn heard(&mut self, job: &JobId, token: FencingToken, at: Duration) {
        let notice = self.notice(job, token, at);
        if !notice.is_heard {
            *notice = Notice { at, is_heard: true };
        }
    }

    /// Returns the time at which the worker heard, or else the first `expected` time.
    pub(crate) fn time(
        &mut self,
        job: &JobId,
        token: FencingToken,
        expected: Duration,
    ) -> Duration {
        self.notice(job, token, expected).at
    }

    fn notice(&mut self, job: &JobId, token: FencingToken, at: Duration) -> &mut Notice {
        self.0.retain(|_, notice| at < notice.at + NOTICE_AGE_MAX);
        let is_heard = false;
        self.0
            .entry((job.clone(), token))
            .or_insert(Notice { at, is_heard })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_grace_period_counts_from_the_first_renewal_that_tells_of_it() {
        let (job, token) = (JobId("job".into()), FencingToken(1));
        let (mut notices, at) = (Notices::default(), Duration::from_secs);
        assert_eq!(notices.time(&job, token, at(5)), at(5));
        assert_eq!(notices.time(&job, token, at(9)), at(5));
        notices.heard(&job, token, at(100));
        notices.heard(&job, token, at(105));
        assert_eq!(notices.time(&job, token, at(110)), at(100));
    }
}
