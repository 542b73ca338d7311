//! Claims, leases, and the end of attempts: what workers ask for, and what the leader does when it hears nothing.

use std::collections::BTreeSet;

use super::{
    Outcome, Queue,
    transition::{Standing, ending},
};
use crate::{
    bytes::Hex,
    command::{DRAINED_WORKERS, EXPIRY_NOTICE, Expiry, Report, Stream, node_worker_name},
    effect::{Claim, Effect},
    id::{FencingToken, JobId, UnixMillis},
    job::{Attempt, AttemptOutcome, FLOW_KIND, Job, JobState, WaitsFor, is_within},
    limits::{LOG_BYTES_MAX, OWN_JOB_HEAD_START},
    push::{OUTCOME_UNKNOWN, is_deployment},
    query::LogChunk,
    refusal::Refusal,
};

impl Queue {
    pub(super) fn claim(
        &mut self,
        node: u64,
        worker: &str,
        slots: u32,
        fits: impl Fn(&Job) -> bool,
        lease_ms: Option<u64>,
        at: UnixMillis,
    ) -> Effect {
        let mut claims = Vec::new();
        if self.records(DRAINED_WORKERS).contains_key(worker) {
            return Effect::Claimed { claims };
        }
        let preferred = (worker == node_worker_name(node)).then_some(node);
        for _ in 0..slots {
            let Some(seq) = self.first_for(preferred, &fits) else {
                break;
            };
            let grows = i64::from(!self.repeats_tokens());
            let entry = self.at(seq);
            entry.lease_ms = lease_ms;
            let job = &mut entry.job;
            job.token.0 += grows;
            job.renewals = 0;
            job.claimed_by = Some(worker.to_owned());
            job.claimed_on = Some(node);
            let token = job.token;
            claims.push(Claim {
                job: job.id.clone(),
                token,
                submitted_on: job.submitted_on,
                spec: job.spec.clone().into(),
                lease_ms,
                is_deployment: is_deployment(&job.spec),
            });
            entry.attempts.insert(
                token,
                Attempt {
                    token,
                    worker: worker.to_owned(),
                    node,
                    claimed_at_ms: at,
                    started_at_ms: None,
                    ended_at_ms: None,
                    outcome: None,
                    error: None,
                    log_next: 0,
                    log_bytes: 0,
                    log_dropped_bytes: 0,
                },
            );
            self.set(seq, JobState::Claimed, None, at);
        }
        Effect::Claimed { claims }
    }

    /// The highest priority first, then the oldest. Jobs of the preferred node have a head start.
    fn first_for(&self, preferred: Option<u64>, fits: impl Fn(&Job) -> bool) -> Option<i64> {
        let grants_twice = self.grants_twice();
        self.jobs
            .iter()
            .map(|(seq, entry)| (seq, &entry.job))
            .filter(|(_, job)| fits(job) || (grants_twice && job.state == JobState::InProgress))
            .min_by_key(|(seq, job)| {
                let is_foreign = Some(job.submitted_on) != preferred;
                (
                    -i64::from(job.spec.priority),
                    **seq + OWN_JOB_HEAD_START * i64::from(is_foreign),
                    is_foreign,
                )
            })
            .map(|(seq, _)| *seq)
    }

    /// Looks up a job whose lease the token proves.
    pub(super) fn held(&mut self, id: &JobId, token: FencingToken) -> Result<i64, Refusal> {
        let trusting = self.ignores_tokens();
        let seq = self.seq(id)?;
        let job = &self.at(seq).job;
        if job.token != token && !trusting {
            return Err(Refusal::TokenStale { given: token });
        }
        if !job.state.is_held() {
            return Err(Refusal::LeaseEnded { state: job.state });
        }
        Ok(seq)
    }

    pub(super) fn attempt(&mut self, seq: i64) -> Option<&mut Attempt> {
        let entry = self.at(seq);
        entry.attempts.get_mut(&entry.job.token)
    }

    pub(super) fn start(&mut self, id: &JobId, token: FencingToken, at: UnixMillis) -> Outcome {
        let seq = self.held(id, token)?;
        let job = &self.at(seq).job;
        let (from, is_deployment) = (job.state, is_deployment(&job.spec));
        if from != JobState::Claimed
            || (is_deployment && (job.cancel_requested || job.paused.is_some()))
        {
            return Err(Refusal::IllegalTransition {
                from,
                to: JobState::InProgress,
            });
        }
        if let Some(attempt) = self.attempt(seq) {
            attempt.started_at_ms = Some(at);
        }
        self.set(seq, JobState::InProgress, None, at);
        Ok(Effect::Started)
    }

    pub(super) fn renew(&mut self, id: &JobId, token: FencingToken) -> Outcome {
        let seq = self.held(id, token)?;
        let job = &mut self.at(seq).job;
        job.renewals += 1;
        if unknown_cause(job).is_some() {
            job.error = cancel_reason(job);
        }
        Ok(Effect::Renewed {
            renewals: job.renewals,
            cancel: job.cancel_requested,
            pause: job.paused.is_some() && !is_deployment(&job.spec),
        })
    }

    pub(super) fn log(
        &mut self,
        id: &JobId,
        token: FencingToken,
        number: u32,
        stream: Stream,
        bytes: &[u8],
        at: UnixMillis,
    ) -> Outcome {
        let seq = self.held(id, token)?;
        let entry = self.at(seq);
        let token = entry.job.token;
        let Some(attempt) = entry.attempts.get_mut(&token) else {
            return Err(Refusal::TokenStale { given: token });
        };
        if number > attempt.log_next {
            return Err(Refusal::LogGap {
                expected: attempt.log_next,
            });
        }
        if number == attempt.log_next {
            let room = LOG_BYTES_MAX.saturating_sub(attempt.log_bytes);
            let kept = bytes.len().min(usize::try_from(room).unwrap_or(usize::MAX));
            attempt.log_next += 1;
            attempt.log_bytes += kept as u64;
            attempt.log_dropped_bytes += (bytes.len() - kept) as u64;
            if kept > 0 {
                entry.logs.entry(token).or_default().push(LogChunk {
                    number,
                    stream,
                    at_ms: at,
                    hex: Hex::of(&bytes[..kept]),
                });
            }
        }
        Ok(Effect::Logged {
            next: attempt.log_next,
            dropped_bytes: attempt.log_dropped_bytes,
        })
    }

    pub(super) fn finish(
        &mut self,
        id: &JobId,
        token: FencingToken,
        report: &Report,
        at: UnixMillis,
    ) -> Outcome {
        let seq = self.held(id, token)?;
        let needs_start = matches!(report, Report::Succeeded { .. } | Report::TimedOut);
        let from = self.at(seq).job.state;
        if needs_start && from == JobState::Claimed {
            return Err(Refusal::IllegalTransition {
                from,
                to: match report {
                    Report::TimedOut => JobState::Failed,
                    _ => JobState::Completed,
                },
            });
        }
        if let (Report::Lost, Some(cause)) = (report, report.error())
            && is_deploying(&self.at(seq).job)
        {
            return Ok(self.hold(seq, cause, at));
        }
        self.at(seq).job.result = report.result().cloned();
        let error = report.error().map(str::to_owned);
        Ok(self.end(seq, report.outcome(), report.permanent(), false, error, at))
    }

    pub(super) fn expire(
        &mut self,
        id: &JobId,
        token: FencingToken,
        cause: Expiry,
        at: UnixMillis,
    ) -> Outcome {
        let seq = self.held(id, token)?;
        let job = &self.at(seq).job;
        let state = job.state;
        match cause {
            Expiry::Lease { renewals } if renewals != job.renewals => {
                return Err(Refusal::RenewedSince);
            }
            Expiry::Timeout if state != JobState::InProgress || job.spec.timeout_ms.is_none() => {
                return Err(Refusal::NotDue { state });
            }
            Expiry::Cancel if !job.cancel_requested => return Err(Refusal::NotDue { state }),
            Expiry::Lease { .. } | Expiry::Timeout | Expiry::Cancel => {}
        }
        let is_unknown = is_deploying(job);
        if is_unknown && matches!(cause, Expiry::Lease { .. }) {
            return Ok(self.hold(seq, cause.error(), at));
        }
        if job.spec.kind != FLOW_KIND {
            self.log_expiry(seq, token, at);
        }
        let error = Some(cause.error().to_owned());
        Ok(self.end(seq, cause.outcome(), false, is_unknown, error, at))
    }

    /// Keeps a deployment in progress although its worker is lost.
    fn hold(&mut self, seq: i64, cause: &str, at: UnixMillis) -> Effect {
        let job = &mut self.at(seq).job;
        let cause = cancel_reason(job).unwrap_or_else(|| cause.to_owned());
        job.error = Some(format!("{OUTCOME_UNKNOWN}{cause}"));
        job.updated_at_ms = at;
        Effect::Ended {
            state: job.state,
            waits_for: None,
            pause_ms: None,
            dependents: false,
        }
    }

    fn log_expiry(&mut self, seq: i64, token: FencingToken, at: UnixMillis) {
        let entry = self.at(seq);
        let Some(attempt) = entry.attempts.get_mut(&token) else {
            return;
        };
        if attempt.started_at_ms.is_none() && attempt.log_next == 0 {
            return;
        }
        let chunks = entry.logs.entry(token).or_default();
        chunks.push(LogChunk {
            number: chunks.last().map_or(0, |last| last.number + 1),
            stream: Stream::Stderr,
            at_ms: at,
            hex: Hex::of(EXPIRY_NOTICE.as_bytes()),
        });
        attempt.log_next += 1;
        attempt.log_bytes += EXPIRY_NOTICE.len() as u64;
    }

    fn end(
        &mut self,
        seq: i64,
        outcome: AttemptOutcome,
        permanent: bool,
        is_unknown: bool,
        error: Option<String>,
        at: UnixMillis,
    ) -> Effect {
        if let Some(attempt) = self.attempt(seq) {
            attempt.ended_at_ms = Some(at);
            attempt.outcome = Some(outcome);
            attempt.error.clone_from(&error);
        }
        let loses = self.loses_lost_jobs();
        let job = &mut self.at(seq).job;
        let standing = Standing {
            failures: job.failures,
            losses: job.losses,
            cancel_requested: job.cancel_requested,
            paused: job.paused.is_some(),
        };
        let mut after = ending(&job.spec, standing, outcome, permanent);
        if loses && outcome == AttemptOutcome::Lost && after.waits_for == Some(job.spec.eligible())
        {
            after.waits_for = Some(WaitsFor::Message);
        }
        job.failures = after.failures;
        job.losses = after.losses;
        // A reason to cancel tells more than what the worker says.
        let reason = cancel_reason(job).filter(|_| after.state == JobState::Cancelled);
        job.error = reason.or(error);
        if is_unknown {
            (after.state, after.waits_for) = (JobState::Dead, None);
            job.error
                .get_or_insert_default()
                .insert_str(0, OUTCOME_UNKNOWN);
        }
        self.set(seq, after.state, after.waits_for, at);
        let job = &self.at(seq).job;
        let pause = || job.spec.backoff.pause(&job.id, job.token, job.failures);
        let rests = outcome != AttemptOutcome::Lost && job.waits_for == Some(WaitsFor::Backoff);
        let (state, waits_for) = (job.state, job.waits_for);
        let pause_ms = rests.then(|| u64::try_from(pause().as_millis()).unwrap_or(u64::MAX));
        Effect::Ended {
            state,
            waits_for,
            pause_ms,
            dependents: self.settling.contains(&seq),
        }
    }

    #[cfg(not(test))]
    const fn bugs(&self) -> [bool; 4] {
        [false; 4]
    }
    #[cfg(test)]
    fn bugs(&self) -> [bool; 4] {
        use crate::tests::Bug::{GrantsTwice, IgnoresTokens, LosesLostJobs, RepeatsTokens};
        [RepeatsTokens, GrantsTwice, IgnoresTokens, LosesLostJobs].map(|bug| self.bug == Some(bug))
    }
    fn repeats_tokens(&self) -> bool {
        self.bugs()[0]
    }
    fn grants_twice(&self) -> bool {
        self.bugs()[1]
    }
    fn ignores_tokens(&self) -> bool {
        self.bugs()[2]
    }
    fn loses_lost_jobs(&self) -> bool {
        self.bugs()[3]
    }
}

fn is_deploying(job: &Job) -> bool {
    job.state == JobState::InProgress && is_deployment(&job.spec)
}

/// Returns why the outcome of a deployment in progress is unknown, if it is.
pub(super) fn unknown_cause(job: &Job) -> Option<&str> {
    let cause = job.error.as_ref()?.strip_prefix(OUTCOME_UNKNOWN);
    cause.filter(|_| is_deploying(job))
}

fn cancel_reason(job: &Job) -> Option<String> {
    let reason = unknown_cause(job).or(job.error.as_deref());
    reason.filter(|_| job.cancel_requested).map(str::to_owned)
}

/// Whether a worker with these labels and kinds may take the job now.
pub(crate) fn is_ready_for(
    job: &Job,
    labels: &BTreeSet<String>,
    kinds: &BTreeSet<String>,
    confined_to: &[BTreeSet<String>],
) -> bool {
    job.waits_for == Some(WaitsFor::Worker)
        && (kinds.is_empty() || kinds.contains(&job.spec.kind))
        && job.spec.labels.is_subset(labels)
        && is_within(&job.spec.labels, confined_to)
}
