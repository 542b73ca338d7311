//! Inputs from a source in memory, on the test's own clock.

use std::fs;

use futures_util::{
    FutureExt as _, StreamExt as _,
    future::{BoxFuture, ready},
    stream,
};
use mvm_api_core::{Artifact, Artifacts};
use mvm_job_core::order::INPUTS;
use mvm_queue_core::Attempt;
use parking_lot::Mutex;
use serde_json::json;

use super::*;

#[derive(Clone, Copy)]
struct Need {
    state: JobState,
    kept: Option<u64>,
    omission: Option<&'static str>,
    optional: &'static [&'static str],
    is_for_deployment: bool,
    inputs: &'static [&'static str],
    files: &'static [(&'static str, &'static str)],
    /// For each file, the second until which its transfers end early.
    outages: [u64; 2],
}

const BUILT: Need = Need {
    state: JobState::Completed,
    kept: None,
    omission: None,
    optional: &[],
    is_for_deployment: false,
    inputs: &[],
    files: &[("a", "one"), ("b/c", "two")],
    outages: [0; 2],
};
const DEAD: Need = Need {
    state: JobState::Dead,
    ..BUILT
};

/// The ids of its jobs are their positions.
struct Source(Vec<Need>, Instant);

impl Source {
    fn need(&self, id: &JobId) -> Need {
        self.0[id.0.parse::<usize>().unwrap()]
    }
}

impl InputSource for Source {
    fn job<'a>(&'a self, id: &'a JobId) -> BoxFuture<'a, io::Result<Option<InputJob>>> {
        let attempt = json!({
            "token": 1, "worker": "w", "node": 1, "claimed_at_ms": 0,
            "log_next": 0, "log_bytes": 0, "log_dropped_bytes": 0,
        });
        let job = InputJob {
            state: self.need(id).state,
            payload: json!({
                "artifacts": ["a", "b"], "optional_artifacts": self.need(id).optional,
                "inputs": self.need(id).inputs,
            }),
            result: json!({
                KEPT_FIELD: self.need(id).kept, OMISSION_FIELD: self.need(id).omission,
            }),
            attempt: serde_json::from_value(attempt).unwrap(),
        };
        ready(Ok(Some(job))).boxed()
    }

    fn list<'a>(&'a self, id: &'a JobId, _: &'a Attempt) -> BoxFuture<'a, io::Result<Artifacts>> {
        let mut index = Artifacts::default();
        for &(path, text) in self.need(id).files {
            let (path, bytes) = (path.to_owned(), text.len() as u64);
            index.artifacts.push(Artifact { path, bytes });
        }
        ready(Ok(index)).boxed()
    }

    fn open<'a>(
        &'a self,
        id: &'a JobId,
        _: &'a Attempt,
        path: &'a str,
    ) -> BoxFuture<'a, io::Result<Content>> {
        let need = self.need(id);
        let index = need.files.iter().position(|file| file.0 == path).unwrap();
        let mut bytes = Vec::from(need.files[index].1);
        if self.1.elapsed().as_secs() < need.outages[index] {
            bytes.pop();
        }
        ready(Ok(stream::iter([Ok(bytes)]).boxed())).boxed()
    }
}

/// Returns the log, followed by the error or by the contents of the files `a`, `b/c` and `d`.
async fn outcome(needs: &[Need], disk_mib: u32, reserve_mib: u32) -> String {
    let directory = tempfile::tempdir().unwrap();
    let source = Source(needs.to_vec(), Instant::now());
    let ids = Vec::from_iter((0..needs.len()).map(|id| JobId(id.to_string())));
    let tree = InputTree::new(directory.path(), disk_mib, reserve_mib);
    let lines = Mutex::new(Vec::new());
    let result = fetch(&source, &ids, needs[0].is_for_deployment, tree, &|line| {
        lines.lock().push(line)
    })
    .await;
    let read = |path| fs::read_to_string(directory.path().join(INPUTS).join(path));
    let files = ["a", "b/c", "d"].map(|path| read(path).unwrap_or_default());
    let result = result.map(|()| files.join(","));
    format!("{}\n{result:?}", lines.into_inner().join("\n")).replace(['"', '\\'], "")
}

async fn check(needs: &[Need], expected: &[&str]) {
    let text = outcome(needs, 1, 0).await;
    assert!(expected.iter().all(|part| text.contains(part)), "{text}");
}

fn built(files: &'static [(&'static str, &'static str)]) -> Need {
    Need { files, ..BUILT }
}

#[tokio::test(start_paused = true)]
async fn the_worst_need_gives_the_result_of_all() {
    let state = JobState::Cancelled;
    let source = Source(vec![BUILT, Need { state, ..BUILT }, DEAD], Instant::now());
    let ids = ["0", "1", "2"].map(|id| JobId(id.into()));
    let lines = ["success 0 0", "cancelled 1 1", "failure 2 2"];
    for (count, result) in [(1, "success"), (2, "cancelled"), (3, "failure")] {
        let variables = crate::worker::needs::variables(&source, &ids[..count]).await;
        let values = Vec::from_iter(variables.unwrap().into_iter().map(|(_, value)| value));
        assert_eq!(values, [result, &lines[..count].join("\n")]);
    }
}

#[tokio::test(start_paused = true)]
async fn jobs_share_a_path_only_for_equal_files() {
    let equal = built(&[("a", "one"), ("d", "three")]);
    check(&[BUILT, equal], &["Ok(one,two,three)"]).await;
    for files in [&[("a", "eno")], &[("a/x", "one")], &[("b", "two")]] {
        let conflict = "of job 1 conflicts with a different one of job 0";
        check(&[BUILT, built(files)], &["Permanent", conflict]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_replaces_only_the_files_of_its_needs() {
    let after = |inputs, files| Need {
        inputs,
        ..built(files)
    };
    let signed = after(&["0"], &[("a", "signed")]);
    let chain = [BUILT, signed, after(&["1"], &[("b", "file")])];
    check(&chain, &["Ok(signed,,)"]).await;
    check(&[BUILT, after(&["0"], &[("a/x", "")])], &["Ok(,two,)"]).await;
    for other in [BUILT, after(&["0"], &[("a", "packed")])] {
        check(&[BUILT, other, signed], &["a different one of job 1"]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_completed_job_must_have_all_that_it_kept() {
    let missing = "Permanent(the artifacts of job 0 are missing; run that job again";
    for (need, kept, expected) in [
        (built(&[]), None, missing),
        (BUILT, Some(3), missing),
        (BUILT, Some(2), "Ok(one,two,)"),
        (built(&[]), Some(0), "no file matched its patterns\nOk(,,)"),
        (DEAD, None, "ended as dead\nOk(one,two,)"),
        (Need { files: &[], ..DEAD }, None, "and has none\nOk(,,)"),
    ] {
        check(&[Need { kept, ..need }], &[expected]).await;
    }
    let state = JobState::InProgress;
    check(&[Need { state, ..BUILT }], &["job 0 has not ended"]).await;
}

#[tokio::test(start_paused = true)]
async fn an_outage_is_awaited_and_leaves_no_part_of_an_input() {
    let down = |need: Need, outages| Need { outages, ..need };
    check(
        &[down(BUILT, [110, 220])],
        &["waiting up to", "Ok(one,two,)"],
    )
    .await;
    check(
        &[down(BUILT, [0, 130])],
        &["Unavailable", "run that job again"],
    )
    .await;
    let needs = [
        down(DEAD, [0, 100]),
        down(DEAD, [0, 100]),
        built(&[("d", "three")]),
    ];
    check(&needs, &["without the artifacts of job 1", "Ok(,,three)"]).await;
    let needs = [down(DEAD, [0, 100]), down(DEAD, [0, 63])];
    check(&needs, &["without the artifacts of job 0", "Ok(one,two,)"]).await;
}

#[tokio::test(start_paused = true)]
async fn paths_and_sizes_are_checked() {
    check(&[built(&[("../a", "one")])], &["has an invalid path"]).await;
    assert!(outcome(&[BUILT], 0, 0).await.contains("a larger size"));
    assert!(outcome(&[BUILT], 1, u32::MAX).await.contains("Err(Host("));
}

#[tokio::test(start_paused = true)]
async fn only_a_deployment_requires_all_declared_artifacts() {
    let (kept, omission) = (Some(0), Some("a link"));
    let empty = |optional| Need {
        kept,
        optional,
        ..BUILT
    };
    for (mut need, expected) in [
        (BUILT, "Ok(one,two,)"),
        (
            Need { omission, ..BUILT },
            "Permanent(incomplete inputs: a link; see the log of job 0",
        ),
        (empty(&[]), UNMATCHED),
        (empty(&["a"]), UNMATCHED),
        (empty(&["a", "b"]), "Ok(,,)"),
        (Need { files: &[], ..DEAD }, "are missing"),
    ] {
        check(&[need], &["Ok("]).await;
        need.is_for_deployment = true;
        check(&[need], &[expected]).await;
    }
}
