//! Which worker gets which job, and the records that drain a worker.

use super::both::Both;
use crate::{
    Change, Command, DRAINED_WORKERS, Effect, FencingToken, JobId, JobSpec, Outcome,
    RECORD_SET_BYTES_MAX, Refusal, Report, RequestId, UnixMillis, node_worker_name, sql,
};

/// Queues one job of node 2 with this kind, and then twenty of node 1.
fn backlog(kind: &str) -> Both {
    let mut both = Both::new();
    let oldest = Change::Submit {
        job: JobId("oldest".into()),
        submitted_on: 2,
        spec: Box::new(JobSpec::new(kind, 0.into())),
        tick: None,
    };
    both.apply(oldest).unwrap();
    for number in 0..20 {
        both.submit(&number.to_string(), JobSpec::new("same", 0.into()))
            .unwrap();
    }
    both
}

fn claim(worker: &str, slots: u32) -> Change {
    Change::Claim {
        node: 1,
        worker: worker.into(),
        slots,
        labels: [].into(),
        kinds: [].into(),
        start: false,
        lease_ms: None,
        confined_to: Vec::new(),
    }
}

fn place_of_oldest(both: &mut Both, worker: &str) -> Option<usize> {
    match both.apply(claim(worker, 64)) {
        Ok(Effect::Claimed { claims }) => claims.iter().position(|claim| claim.job.0 == "oldest"),
        other => panic!("{other:?}"),
    }
}

fn set(both: &mut Both, key: &str, value: Option<&str>) -> Outcome {
    both.apply(Change::SetRecord {
        set: DRAINED_WORKERS.into(),
        key: key.into(),
        value: value.map(Into::into),
    })
}

#[test]
fn only_a_node_prefers_its_jobs_and_by_few_places() {
    for kind in ["same", "other"] {
        assert_eq!(place_of_oldest(&mut backlog(kind), "remote"), Some(0));
        assert_eq!(
            place_of_oldest(&mut backlog(kind), &node_worker_name(1)),
            Some(8)
        );
    }
}

#[test]
fn a_drained_worker_gets_no_job_until_it_is_resumed() {
    let mut both = backlog("same");
    set(&mut both, "other", Some("")).unwrap();
    set(&mut both, "remote", Some("")).unwrap();
    assert_eq!(place_of_oldest(&mut both, "remote"), None);
    set(&mut both, "remote", None).unwrap();
    assert_eq!(place_of_oldest(&mut both, "remote"), Some(0));
}

#[test]
fn a_full_set_of_records_can_be_changed_but_cannot_grow() {
    let mut both = Both::new();
    let value = "x".repeat(RECORD_SET_BYTES_MAX - 1);
    for existed in [false, true] {
        assert_eq!(
            set(&mut both, "a", Some(&value)),
            Ok(Effect::RecordSet { existed })
        );
    }
    assert_eq!(set(&mut both, "b", Some("")), Err(Refusal::RecordsFull));
    set(&mut both, "a", None).unwrap();
    set(&mut both, "b", Some("")).unwrap();
}

#[test]
fn finishes_with_claims_share_a_statement_and_a_refused_one_claims_nothing() {
    let mut both = backlog("same");
    place_of_oldest(&mut both, "remote");
    both.submit("spare", JobSpec::new("same", 0.into()))
        .unwrap();
    let commands = [
        ("a", "1"),
        ("b", "unknown"),
        ("a", "1"),
        ("c", "2"),
        ("d", "2"),
    ]
    .map(|(request, job)| {
        let finish = Change::Finish {
            job: JobId(job.into()),
            token: FencingToken(1),
            report: Report::Lost,
        };
        let changes = vec![finish, claim("remote", 1)];
        Command {
            request: RequestId(request.into()),
            at: UnixMillis(1),
            change: Change::All { changes },
        }
    });
    let statements = commands
        .iter()
        .flat_map(|it| sql::statements_at(it, sql::VERSION));
    assert_eq!(sql::merged(statements.collect()).len(), 1);
    let expected = commands.each_ref().map(|command| both.queue.apply(command));
    assert_eq!(both.database.apply(&commands), expected);
    assert_eq!(both.claim(), 1);
}
