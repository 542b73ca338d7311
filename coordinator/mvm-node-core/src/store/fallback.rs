//! Requests to a store that knows only the changes and queries of an earlier version of the schema.

use mvm_queue_core::{
    Change, Command, Effect, Query, RawClaim, Report, RequestId, UnixMillis, is_within,
};

use crate::consensus::{Proposal, Reading};

/// Proposes a command in a form that `version` knows. `read` must answer a [`Query::Ready`].
///
/// Before version 6, a claim cannot pass over a job. So a confined one gets nothing while a job
/// outside its confinement is ready for it, and gives back one that has just become ready.
pub async fn propose_compatibly<P, R>(
    version: i64,
    mut command: Command,
    propose: impl Fn(Command) -> P,
    read: impl Fn(Query) -> R,
) -> Proposal
where
    P: Future<Output: Into<Proposal>>,
    R: Future<Output = Reading>,
{
    if command.change.version() <= version {
        return propose(command).await.into();
    }
    let mut confinement = Vec::new();
    if let Change::Claim {
        labels,
        kinds,
        confined_to,
        ..
    } = &mut command.change
        && !confined_to.is_empty()
    {
        confinement = std::mem::take(confined_to);
        let mut counts = Vec::new();
        for confined_to in [Vec::new(), confinement.clone()] {
            let (labels, kinds) = (labels.clone(), kinds.clone());
            match read(Query::Ready {
                labels,
                kinds,
                confined_to,
            })
            .await
            {
                Reading::Done { answer, .. } => counts.push(answer),
                Reading::Unavailable { cause } => return Proposal::Unavailable { cause },
                Reading::Broken { detail } => return Proposal::Broken { detail },
            }
        }
        if counts[0] != counts[1] {
            return Ok(Effect::Claimed { claims: Vec::new() }).into();
        }
    }
    command.change.downgrade_claims();
    if command.change.version() > version {
        return match command.fallback() {
            Ok(fallback) => match propose(fallback).await.into() {
                Proposal::Committed { effect } => effect.last_outcome().into(),
                failed => failed,
            },
            Err(refusal) => Proposal::Rejected { refusal },
        };
    }
    let at = command.at;
    let mut proposal = propose(command).await.into();
    if let Proposal::Committed {
        effect: Effect::Claimed { claims },
    } = &mut proposal
    {
        for claim in std::mem::take(claims) {
            if is_within(&claim.spec.labels, &confinement) {
                claims.push(claim);
            } else {
                // If this fails, the lease expires.
                propose(give_back(claim, at)).await;
            }
        }
    }
    proposal
}

/// The retry is refused unless that loss was the job's last.
fn give_back(RawClaim { job, token, .. }: RawClaim, at: UnixMillis) -> Command {
    let request = RequestId(format!("give-back-{job}-{token}"));
    let lose = Change::Finish {
        job: job.clone(),
        token,
        report: Report::Lost,
    };
    let keep_frames = None;
    let changes = vec![lose, Change::Retry { job, keep_frames }];
    Command {
        request,
        at,
        change: Change::All { changes },
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use mvm_queue_core::{JobId, JobSpec, JobState, Queue};
    use parking_lot::Mutex;

    use super::*;

    fn command(name: &str, change: Change) -> Command {
        Command {
            request: RequestId(name.into()),
            at: UnixMillis(1),
            change,
        }
    }

    fn submit(name: &str) -> Command {
        let mut spec = Box::new(JobSpec::new("k", ().into()));
        (spec.labels, spec.losses_max) = ([name.to_owned()].into(), 1);
        command(
            name,
            Change::Submit {
                job: JobId(name.into()),
                submitted_on: 1,
                spec,
                tick: None,
            },
        )
    }

    #[tokio::test]
    async fn a_confined_claim_gets_only_its_own_jobs_from_an_older_leader() {
        let queue = Mutex::new(Queue::new());
        queue.lock().apply(&submit("own")).unwrap();
        let propose = |command: Command| {
            assert!(command.change.version() <= 5);
            // It arrives between the first claim's reads and its write.
            queue.lock().apply(&submit("other")).unwrap();
            ready(queue.lock().apply(&command))
        };
        let read = |query| {
            ready(Reading::Done {
                answer: queue.lock().answer(&query),
                log_index: 0,
            })
        };
        for (request, expected) in [("first", "own"), ("second", "")] {
            let claim = Change::Claim {
                node: 1,
                worker: "w".into(),
                slots: 2,
                labels: ["own".into(), "other".into()].into(),
                kinds: [].into(),
                start: false,
                lease_ms: Some(1),
                confined_to: vec![["own".into()].into()],
            };
            let proposal = propose_compatibly(5, command(request, claim), propose, read).await;
            let Proposal::Committed {
                effect: Effect::Claimed { claims },
            } = proposal
            else {
                panic!("{proposal:?}")
            };
            assert_eq!(
                String::from_iter(claims.into_iter().map(|it| it.job.0)),
                expected
            );
            let other = queue.lock().job(&JobId("other".into())).cloned().unwrap();
            assert_eq!((other.state, other.token.0), (JobState::Pending, 1));
        }
    }
}
