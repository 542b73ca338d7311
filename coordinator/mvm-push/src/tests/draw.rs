//! Draws the faults and the users' actions of a run. Each run has only some of the faults, refs and
//! job files, so that those meet often.

use fastrand::Rng;
use mvm_queue_core::{Job, JobId, JobState};

use super::{
    files::{self, File},
    forge::{Commit, NONE, Request},
    run::{BASE, Run},
    state::{Faults, LEASE_MS, State},
};

const ACTIONS: usize = 14;
const REFS: [&[&str]; 6] = [
    &["main"],
    &["main"],
    &["main", "release/1"],
    &["main", "v1", "v2"],
    &["main", "release/2"],
    &["main", "release/dev/try", "pull/1"],
];

pub(super) fn run(mut state: State) -> Run {
    let mut rng = state.rng.fork();
    let has_triggers = rng.bool();
    let all = if has_triggers {
        files::TRIGGERED
    } else {
        files::ALL
    };
    let mut files = [(); 2].map(|()| pick(&mut rng, all));
    // A change of the file runs every job.
    if has_triggers && rng.bool() {
        files[1] = files[0];
    }
    let refs = pick(&mut rng, &REFS);
    let mut run = Run::new(
        state,
        pick(&mut rng, &["github", "gitea", "gitlab"]),
        files[0],
    );
    let mut chance = |high| pick(&mut rng, &[0, high / 4, high]);
    run.state.get().faults = Faults {
        crash: chance(8),
        stall: chance(40),
        store: chance(12),
        forge: chance(300),
        lag: chance(500),
        webhook: chance(500),
        worker: 100 + chance(400),
    };
    for _ in 0..ACTIONS {
        let (reference, file) = (pick(&mut rng, refs), pick(&mut rng, &files));
        act(&mut run, &mut rng, reference, file);
        if has_triggers {
            trigger(&mut run, &mut rng, reference);
        }
        let longest = pick(&mut rng, &[300, 3_000, 3_000, 30_000]);
        run.pass(rng.i64(1..longest));
        if run.state.get().verdict.is_err() {
            break;
        }
    }
    for _ in 0..3 {
        run.pass(LEASE_MS);
        let is_unknown = |it: &Job| it.state == JobState::InProgress && crate::is_unknown(it);
        if let Some(job) = job(&run, &mut rng, is_unknown).filter(|_| rng.bool()) {
            run.release(job);
        }
    }
    if let Some(job) = job(&run, &mut rng, |it| it.state == JobState::Failed) {
        run.retry(job);
    }
    run
}

fn trigger(run: &mut Run, rng: &mut Rng, reference: &'static str) {
    match (rng.u8(..8), job(run, rng, crate::awaits_start)) {
        (0, Some(job)) => run.rerun_as("developer", job, rng.bool()),
        (0..=3, Some(job)) => run.rerun(job, rng.u8(..8) == 0),
        (0, None) => run.open_request(reference),
        (1..=4, _) => (0..rng.u8(1..3)).for_each(|_| run.fire()),
        _ => {}
    }
}

fn push(run: &mut Run, rng: &mut Rng, reference: &'static str, parent: Commit, file: File) {
    let commit = run.push(reference, parent, file);
    run.state
        .get()
        .forge
        .harmless
        .extend(rng.bool().then_some(commit));
}

fn act(run: &mut Run, rng: &mut Rng, reference: &'static str, file: File) {
    let (head, parent, any) = run.state.with(|State { forge, .. }| {
        let head = forge.head(reference).max(BASE);
        let any = rng
            .choice(&forge.moves)
            .map_or(BASE, |it| it.after.max(BASE));
        (head, forge.parent(head).max(BASE), any)
    });
    let held = job(run, rng, |it| it.paused.is_some());
    let failed = job(run, rng, |it| {
        matches!(it.state, JobState::Failed | JobState::Dead)
    });
    let ended = job(run, rng, |it| it.state.is_finished());
    let waiting = job(run, rng, |it| it.state == JobState::Pending);
    match (rng.u8(..26), held, failed, ended, waiting) {
        (0..=2, ..) => push(run, rng, reference, parent, file),
        (3, ..) => run.set(reference, parent),
        (4 | 5, ..) => run.set(reference, any),
        (6, ..) => run.set(reference, NONE),
        (7 | 8, ..) => run.open_request(reference),
        (9, ..) => run.test_delivery(reference),
        (10..=12, ..) => run.poll(),
        (13, ..) => run.outage(
            pick(
                rng,
                &[
                    Request::List,
                    Request::File,
                    Request::Compare,
                    Request::Post,
                ],
            ),
            rng.i64(0..90_000),
        ),
        (14 | 15, Some(job), ..) => run.release(job),
        (15..=17, _, Some(job), ..) => run.retry(job),
        (17..=20, _, _, Some(job), _) => run.rerun(job, rng.bool()),
        (21, .., Some(job)) => run.skip(job),
        _ => push(run, rng, reference, head, file),
    }
}

fn job(run: &Run, rng: &mut Rng, fits: fn(&Job) -> bool) -> Option<JobId> {
    let state = run.state.get();
    rng.choice(Vec::from_iter(
        state.truth.jobs.keys().filter(|id| fits(state.job(id))),
    ))
    .cloned()
}

fn pick<T: Copy>(rng: &mut Rng, all: &[T]) -> T {
    *rng.choice(all).unwrap()
}
