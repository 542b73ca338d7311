//! Batches of log chunks, and the end of a log whose worker was lost.

use proptest::prelude::*;

use super::both::Both;
use crate::{
    Answer, CHUNK_BYTES_MAX, COMMAND_BYTES_MAX, Change, Command, Effect, Expiry, FencingToken,
    JobId, JobSpec, LOG_BYTES_MAX, LOG_CHUNKS_MAX, LogChunk, OutputChunk, Query, RequestId, Stream,
    UnixMillis, command::EXPIRY_NOTICE, sql,
};

const TOKEN: FencingToken = FencingToken(1);

fn job() -> JobId {
    JobId("job".into())
}

fn batch(first: u32, lengths: &[usize]) -> Command {
    let chunk = |(length, byte): (&usize, u8)| OutputChunk {
        stream: [Stream::Stdout, Stream::Stderr][length % 2],
        bytes: vec![byte; *length],
    };
    let chunks = lengths.iter().zip((0..=255).cycle()).map(chunk).collect();
    Command {
        request: RequestId("request".into()),
        at: UnixMillis(1),
        change: Change::LogChunks {
            job: job(),
            token: TOKEN,
            first,
            chunks,
        },
    }
}

/// Starts a job whose log has room for so many bytes.
fn running(room: u64) -> Both {
    let mut both = Both::new();
    both.submit("job", JobSpec::new("kind", 0.into())).unwrap();
    both.claim();
    both.apply(Change::Start {
        job: job(),
        token: TOKEN,
    })
    .unwrap();
    let used = LOG_BYTES_MAX - room;
    both.database
        .0
        .execute_batch(&format!("UPDATE attempts SET log_bytes = {used}"))
        .unwrap();
    let entry = both.queue.jobs.get_mut(&1).unwrap();
    entry.attempts.get_mut(&TOKEN).unwrap().log_bytes = used;
    both
}

fn log(both: &Both) -> Vec<LogChunk> {
    both.ask(&Query::Attempts { job: job() });
    match both.ask(&Query::Log {
        job: job(),
        token: TOKEN,
        from: 0,
        limit: u32::MAX,
    }) {
        Answer::Log { chunks } => chunks,
        other => panic!("{other:?}"),
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 40, failure_persistence: None, ..ProptestConfig::default()
    })]

    #[test]
    fn a_batch_and_its_fallback_agree_on_overlaps_gaps_and_full_logs(
        room in 0..20_u64,
        batches in prop::collection::vec((0..5_u32, prop::collection::vec(0..5_usize, 1..8)), 20),
    ) {
        let (mut new, mut old) = (running(room), running(room));
        for (first, lengths) in batches {
            let command = batch(first, &lengths);
            let fallback = command.clone().fallback().unwrap().change;
            prop_assert!(command.change.version() > fallback.version());
            let expected = old.apply(fallback).and_then(Effect::last_outcome);
            prop_assert_eq!(new.apply(command.change), expected);
        }
        prop_assert_eq!(log(&new), log(&old));
    }
}

#[test]
fn the_largest_batch_is_one_bounded_statement() {
    let command = batch(0, &[CHUNK_BYTES_MAX / LOG_CHUNKS_MAX; LOG_CHUNKS_MAX]);
    let statements = sql::statements(std::slice::from_ref(&command));
    assert_eq!(statements.len(), 1);
    assert!(sql::encoded_bytes(&statements) <= COMMAND_BYTES_MAX);
    let mut both = running(LOG_BYTES_MAX);
    both.apply(command.change).unwrap();
    assert_eq!(log(&both).len(), LOG_CHUNKS_MAX);
}

#[test]
fn the_log_of_a_lost_worker_says_that_it_may_be_incomplete() {
    for (room, number) in [(0, 0), (1, 1), (LOG_BYTES_MAX, 2)] {
        let mut both = running(room);
        both.apply(batch(0, &[1, 2]).change).unwrap();
        let cause = Expiry::Lease { renewals: 0 };
        both.apply(Change::Expire {
            job: job(),
            token: TOKEN,
            cause,
        })
        .unwrap();
        let last = log(&both).pop().unwrap();
        assert_eq!((last.number, last.bytes()), (number, EXPIRY_NOTICE.into()));
    }
}
