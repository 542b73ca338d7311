//! An attempt on a worker, from its claim to its end.

use mvm_queue_core::{Change, Effect, JobState, RawClaim, Report};

use super::{
    checks,
    files::TIME_LIMIT_MS,
    state::{Fate, LEASE_MS, Shared, State},
    truth::Stage,
};

pub(super) async fn attempt(state: Shared, claim: RawClaim) {
    let (fate, millis) = state.with(|it| (fate(it, &claim), it.rng.i64(10..6_000)));
    state.sleep(millis / 10).await;
    if fate == Fate::Refused {
        let (job, token, report) = (claim.job, claim.token, Report::failed("incomplete", true));
        return drop(state.get().apply(Change::Finish { job, token, report }));
    }
    if fate == Fate::Unstarted || !state.with(|it| start(it, &claim)) {
        return;
    }
    let silences: &[i64] = match fate {
        Fate::Slow => &[LEASE_MS / 2; 3],
        Fate::Returns => &[2 * LEASE_MS],
        Fate::Vanishes => &[TIME_LIMIT_MS],
        Fate::Passes | Fate::Fails | Fate::Unstarted | Fate::Refused => &[millis],
    };
    let mut report = match fate {
        Fate::Fails => Report::failed("exit code 1", false),
        Fate::Vanishes => Report::Lost,
        _ => Report::Succeeded { result: ().into() },
    };
    for silence in silences {
        state.sleep(*silence).await;
        let renew = Change::Renew {
            job: claim.job.clone(),
            token: claim.token,
        };
        if fate != Fate::Vanishes
            && let Ok(Effect::Renewed { cancel: true, .. }) = state.get().apply(renew)
        {
            report = Report::Cancelled;
            break;
        }
    }
    state.with(|it| end(it, &claim, report));
}

fn fate(state: &mut State, claim: &RawClaim) -> Fate {
    use Fate::{Fails, Passes, Returns, Slow, Unstarted, Vanishes};
    let work = &state.truth.jobs[&claim.job];
    let fate = match state.fates.remove(&(work.commit, work.name.clone())) {
        Some(fate) => fate,
        None if state.suffers("a troubled attempt", |it| it.worker) => state
            .rng
            .choice([Fails, Fails, Slow, Slow, Unstarted, Returns, Vanishes])
            .unwrap(),
        None => Passes,
    };
    state.log(format_args!(
        "claimed {}: {fate:?}",
        state.truth.jobs[&claim.job]
    ));
    match fate {
        Unstarted if claim.is_deployment => state.see("a loss before the start"),
        Returns if claim.is_deployment => state.see("a late report"),
        _ => {}
    }
    fate
}

fn start(state: &mut State, claim: &RawClaim) -> bool {
    let (job, token) = (claim.job.clone(), claim.token);
    if state
        .apply(Change::Start {
            job: job.clone(),
            token,
        })
        .is_err()
    {
        // The queue counts this as a cancellation if there was one.
        let _ = state.apply(Change::Finish {
            job,
            token,
            report: Report::Lost,
        });
        return false;
    }
    if state.truth.jobs[&job].definition.place.is_some() {
        state.check(|it| checks::deployment(it, &it.truth.jobs[&job]));
        state.truth.deployments.push(job.clone());
    }
    state.truth.work(&job).stage = Stage::Running;
    true
}

fn end(state: &mut State, claim: &RawClaim, report: Report) {
    let (job, token) = (&claim.job, claim.token);
    if state.job(job).token != token {
        return;
    }
    let stage = match report {
        _ if state.job(job).state != JobState::InProgress => Stage::Lost,
        Report::Succeeded { .. } => Stage::Passed,
        Report::Failed { .. } => Stage::Failed,
        _ => Stage::Lost,
    };
    state.truth.work(job).stage = stage;
    state.log(format_args!("ended {}: {stage:?}", state.truth.jobs[job]));
    state.check(|it| checks::end(it, &it.truth.jobs[job]));
    if report != Report::Lost {
        let _ = state.apply(Change::Finish {
            job: job.clone(),
            token,
            report,
        });
    }
}
