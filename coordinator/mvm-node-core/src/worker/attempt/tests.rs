//! The end of an attempt, with a store in memory whose responses are late or whose disk is full.

use mvm_exec::Stream::{Stderr, Stdout};
use mvm_queue_core::{Answer, Change, Command, FencingToken, JobState, Query};
use serde_json::json;

use super::*;
use crate::{
    consensus::Unavailable,
    store::{MemoryStore, Outage},
    worker::{
        PROCESS_KIND,
        tests::{job, queue, store},
    },
};

const SECOND: Duration = Duration::from_secs(1);

struct Ended {
    took: Duration,
    log: String,
    stdout_on_disk: Option<String>,
}

/// Runs a job that ends at once during an outage, and must report `within` a time. It has written
/// the pieces of `output` to its two streams in turn.
async fn end_with(output: &[String], outage: Outage, within: Option<Duration>) -> Ended {
    let data_dir = tempfile::tempdir().unwrap();
    let outputs = Arc::new(Outputs::new(data_dir.path()));
    let store = store(PROCESS_KIND, json!({}));
    let (queue, token) = (queue(&store), FencingToken(1));
    let claims = queue.claim(&RequestId("claim".into()), 1).await.unwrap();
    let runner = runner(queue, Arc::clone(&outputs));
    let began = Instant::now();
    let mut attempt = JobAttempt::new(&runner, &claims[0], began);
    attempt.output = Some(outputs.begin(&job(), token).unwrap());
    attempt.report_by = within.map(|within| began + within);
    for (piece, stream) in output.iter().zip([Stdout, Stderr].into_iter().cycle()) {
        attempt.record_output(stream, piece.as_bytes());
    }
    store.set_outage(Some(outage));
    attempt.run().await.unwrap();
    let Answer::Job { job: Some(ended) } = store.answer(&Query::Job { job: job() }) else {
        panic!("the job is gone");
    };
    assert_eq!(ended.state, JobState::Failed);
    let query = Query::Log {
        job: job(),
        token,
        from: 0,
        limit: u32::MAX,
    };
    let Answer::Log { chunks } = store.answer(&query) else {
        panic!("the log is gone");
    };
    let bytes = chunks.iter().flat_map(|chunk| chunk.hex.bytes());
    let file = outputs.open(&job(), token, Stdout);
    Ended {
        took: began.elapsed(),
        log: String::from_utf8(bytes.collect()).unwrap(),
        stdout_on_disk: file.map(|file| io::read_to_string(file).unwrap()),
    }
}

fn lines(count: usize) -> Vec<String> {
    (0..count).map(|line| format!("{line}\n")).collect()
}

#[tokio::test(start_paused = true)]
async fn alternating_streams_take_few_round_trips() {
    let ended = end_with(&lines(3_000), Outage::AnswersLate(SECOND), None).await;
    assert_eq!(ended.log, lines(3_000).concat());
    assert!(ended.took < 5 * SECOND, "{:?}", ended.took);
    assert_eq!(ended.stdout_on_disk, None);
}

#[tokio::test(start_paused = true)]
async fn a_cut_is_marked_though_the_abandoned_request_arrives() {
    for mut output in [vec!["x".repeat(100_000)], lines(3_000)] {
        output.push("the verdict".into());
        let ended = end_with(&output, Outage::AnswersLate(SECOND), Some(SECOND / 2)).await;
        assert!(ended.log.contains("sent in time; all of it: /api/"));
        assert!(ended.log.ends_with("the verdict"));
        assert!(ended.stdout_on_disk.is_some());
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_ends_and_says_so_if_there_is_no_room_for_its_output() {
    let ended = end_with(&["output".into()], Outage::DiskFull, None).await;
    assert!(ended.took < 15 * SECOND);
    assert!(ended.log.contains("disk is full"), "{}", ended.log);
    assert_eq!(ended.stdout_on_disk.unwrap(), "output");
}

#[tokio::test(start_paused = true)]
async fn the_lease_is_kept_while_the_last_output_takes_longer_than_two() {
    let slow = Outage::AnswersLate(5 * SECOND / 2);
    let ended = end_with(&["x".repeat(500 * 1024)], slow, None).await;
    assert!(ended.took > 30 * SECOND);
    assert_eq!(ended.log.len(), 500 * 1024);
}

#[tokio::test(start_paused = true)]
async fn slow_artifacts_keep_the_lease_until_the_time_limit_a_cancellation_or_a_stop() {
    let store = store(PROCESS_KIND, json!({}));
    let queue = queue(&store);
    let claims = queue.claim(&RequestId("claim".into()), 1).await.unwrap();
    let runner = runner(queue, Arc::default());
    let mut attempt = JobAttempt::new(&runner, &claims[0], Instant::now());
    let mut check = async |reason: &str, seconds: std::ops::Range<u64>| {
        let began = Instant::now();
        attempt.report_by = Some(began + 100 * SECOND);
        let sent = attempt.await_artifacts(pending().boxed()).await.unwrap();
        assert_eq!(sent.unwrap_err().to_string(), reason);
        assert!(seconds.contains(&began.elapsed().as_secs()), "{reason}");
        assert!(attempt.renewer.confirmed_at().elapsed() < attempt.lease);
    };
    check("the job's time limit is over", 100..101).await;
    store.apply(&Command {
        request: RequestId("cancel".into()),
        at: id::now(),
        change: Change::Cancel {
            job: job(),
            reason: None,
        },
    });
    check("the job is being cancelled", 60..66).await;
    runner.control.stop(Duration::ZERO).await;
    check("the worker is stopping", 2..3).await;
}

/// Runs `test` on a claimed job that fetches from a silent server.
async fn with_claim(test: impl AsyncFnOnce(&MemoryStore, &AttemptRunner, RawClaim)) {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/", silent.local_addr().unwrap());
    let store = store(mvm_queue_core::FETCH_KIND, json!({ "url": url }));
    let runner = runner(queue(&store), Arc::default());
    let request = RequestId("claim".into());
    let mut claims = runner.queue.claim(&request, 1).await.unwrap();
    test(&store, &runner, claims.remove(0)).await;
}

fn runner(queue: Arc<dyn Queue>, outputs: Arc<Outputs>) -> AttemptRunner {
    AttemptRunner {
        queue,
        host: mvm_exec::Isolation::untried("/no/such/program").into(),
        outputs,
        control: Arc::new(Control::new(1)),
        lost: AtomicBool::new(false),
    }
}

const DOWN: Option<Outage> = Some(Outage::Unavailable(Unavailable::NoLeader));

/// Ends the store's outage after ten minutes, and returns the result of `step`.
async fn through_outage<T>(store: &MemoryStore, step: impl Future<Output = T>) -> T {
    let recovery = tokio::time::sleep(600 * SECOND).map(|()| store.set_outage(None));
    tokio::join!(step, recovery).0
}

#[tokio::test(start_paused = true)]
async fn a_holder_keeps_to_the_lease_of_its_claim() {
    with_claim(async |store, runner, mut claim| {
        assert_eq!(claim.lease_ms.replace(3_000), Some(15_000));
        store.set_outage(DOWN);
        let began = Instant::now();
        runner.run_slot(claim, began).await;
        assert_eq!(began.elapsed().as_secs(), 3);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_deployment_gives_up_only_a_start_that_surely_failed() {
    with_claim(async |store, runner, claim| {
        for (outage, expected) in [
            (DOWN, Err(LeaseLost)),
            (Some(Outage::AnswersLost), Ok(Directive::Continue)),
        ] {
            let mut attempt = JobAttempt::new(runner, &claim, Instant::now());
            store.set_outage(outage);
            assert_eq!(
                through_outage(store, attempt.start_deployment()).await,
                expected
            );
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_begun_deployment_outlasts_its_lease_and_delays_a_stop() {
    with_claim(async |store, runner, mut claim| {
        claim.lease_ms = Some(300);
        let mut attempt = JobAttempt::new(runner, &claim, Instant::now());
        attempt.start_deployment().await.unwrap();
        attempt.is_started = true;
        store.set_outage(DOWN);
        runner.control.stop(Duration::ZERO).await;
        let work = Work::begin(&runner.host, &*runner.queue, &claim).unwrap();
        let running = tokio::time::timeout(3 * SECOND, attempt.supervise(work));
        assert!(running.await.is_err());
        assert_eq!(runner.control.deployments_ended().now_or_never(), None);
        drop(attempt);
        runner.control.deployments_ended().await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_deployment_delivers_its_log_and_report_after_any_outage() {
    with_claim(async |store, runner, claim| {
        let mut attempt = JobAttempt::new(runner, &claim, Instant::now());
        attempt.start_deployment().await.unwrap();
        attempt.report_by = Some(Instant::now() + SECOND);
        attempt.record_output(Stdout, b"unlocked");
        store.set_outage(DOWN);
        let report = Report::Succeeded { result: json!({}) };
        through_outage(store, attempt.deliver(report))
            .await
            .unwrap();
        assert!(attempt.upload.is_done());
    })
    .await;
}
