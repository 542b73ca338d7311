//! The final reads, with the waits for members to reconcile and to converge. [`super::check`]
//! evaluates them.

use std::time::Duration;

use async_recursion::async_recursion as boxed;
use mvm_clock::{Instant, sleep};
use mvm_lab_core::scenario::{Outcome, Run};
use mvm_text::duration::show;
use mvm_verdict::{Code, Evidence};

use super::{
    gaps::GapSummary,
    status::{round, with_logged_status, with_wait_status},
};
use crate::pool::{ClientPool, PoolState};

/// The time for which the final reads may go without a success, in a system that has recovered and
/// in one that has not.
const FINAL_TIMEOUT: [Duration; 2] = [Duration::from_secs(180), Duration::from_secs(12)];
/// The number of times that streams are polled again for events behind a gap.
const GAP_RETRIES: u32 = 4;

/// The end of the recovery.
pub(super) struct Recovered {
    /// When the faults were healed.
    pub(super) healed: Instant,
    /// The recovery's time limit.
    pub(super) allowed: Duration,
    /// The members that need not serve.
    pub(super) excused: Vec<String>,
    pub(super) has_recovered: bool,
}

/// Runs the step. Fails if the reads are incomplete, but not for an anomaly, which only the check
/// of the whole history may report.
#[boxed]
pub(super) async fn read_all(run: &Run, pool: &ClientPool<'_>, recovered: Recovered) -> Outcome {
    let mut result = Ok(());
    let had_violation = pool.state().checker.has_violation();
    let step = async {
        result = read(run, pool, &recovered).await;
        let state = pool.state();
        match state.checker.violation().filter(|_| !had_violation) {
            Some(violation) => Err(Evidence::new(Code::Anomaly, violation)),
            None => result.clone(),
        }
    };
    let _ = run.step("final reads", step).await;
    result
}

async fn read(run: &Run, pool: &ClientPool<'_>, recovered: &Recovered) -> Outcome {
    pool.state().damaged.clone_from(&recovered.excused);
    let is_patient = recovered.has_recovered && !pool.state().is_decided();
    let allowed = if is_patient {
        await_reconciliation(run, pool, recovered).await;
        FINAL_TIMEOUT[0].max(round(recovered.allowed))
    } else {
        FINAL_TIMEOUT[1]
    };
    let read = |allowed| async move { (repeat(pool, recovered, allowed).await, allowed) };
    let since = run.observer().mark_load();
    let read = async {
        tokio::select! {
            biased;
            ended = read(allowed) => ended,
            // A client that ends at a final read would be started again and again.
            () = pool.until(|state| state.died.is_some()), if is_patient => {
                read(FINAL_TIMEOUT[1]).await
            }
        }
    };
    let text = || {
        let (each, all) = (show(allowed), show(round(recovered.allowed)));
        format!(
            "waiting up to {each} for each final read, and up to {all} for acknowledged writes \
             that they miss"
        )
    };
    let (has_read, allowed) = with_logged_status(run, text, read).await;
    let load = run.observer().load_since(since, |_| true).doubts();
    let state = pool.state();
    let why = match (has_read, state.stalled_stream(allowed / 2), load.first()) {
        (false, Some(why), _) if is_patient && state.died.is_none() => {
            return Err(stall(&state, why).after_waiting(allowed).with_doubts(load));
        }
        (false, ..) => format!("no final read succeeded for {}", show(allowed)),
        (true, _, Some(doubt)) if state.may_converge => {
            format!("the final reads still miss acknowledged writes; but {doubt}")
        }
        (true, ..) => return Ok(()),
    };
    Err(Evidence::new(Code::Unchecked, why))
}

/// Lets clients continue until all members have served without errors for a while. A member that
/// was replaced during a cut may serve again at once, and only later discard or merge its data.
async fn await_reconciliation(run: &Run, pool: &ClientPool<'_>, recovered: &Recovered) {
    let Some(calm) = pool.state().coverage.system.reconciliation() else {
        return;
    };
    let wait = async {
        loop {
            let since = pool
                .state()
                .calm_since(recovered.healed, &recovered.excused);
            let Some(left) = calm.checked_sub(since.elapsed()).filter(|it| !it.is_zero()) else {
                let now = Instant::now();
                return pool
                    .until(|state| state.serves_all(now, &recovered.excused))
                    .await;
            };
            sleep(left).await;
        }
    };
    // Some systems always have errors, such as conflicts between transactions.
    let (allowed, what) = (3 * calm, || "the members to reconcile".to_owned());
    tokio::select! {
        biased;
        _ = pool.within(allowed, |state| state.is_decided() || state.is_full()) => {}
        () = with_wait_status(run, allowed, what, wait) => {}
    }
}

/// Reads until another round would show nothing new. Returns whether the last one was complete.
async fn repeat(pool: &ClientPool<'_>, recovered: &Recovered, allowed: Duration) -> bool {
    let healed = recovered.healed;
    if !recovered.has_recovered {
        return pool.read_all(healed, allowed).await;
    }
    let mut has_read = pool
        .read_until_converged(healed, allowed, recovered.allowed)
        .await;
    // A subscriber that falls behind may get a gap over events that the system still has.
    let mut before = usize::MAX;
    for _ in 0..GAP_RETRIES {
        let hidden = unexplained_gaps(&pool.state());
        if !has_read || hidden == 0 || hidden >= before {
            break;
        }
        (before, has_read) = (hidden, pool.read_all(healed, allowed).await);
    }
    has_read
}

fn unexplained_gaps(state: &PoolState) -> usize {
    if !state.has_delivered() || state.is_decided() {
        return 0;
    }
    GapSummary::of(
        state.checker.events(),
        state.finals_from(),
        state.removable_before(),
    )
    .unexplained
}

/// Returns the evidence of a stream that never delivered its last value.
fn stall(state: &PoolState, why: String) -> Evidence {
    let silent = "no poll ever delivered one, so check that the client polls where it sends";
    let silent = (!state.has_delivered()).then(|| Evidence::new(Code::ClientStalled, silent));
    let needed = state.damaged.iter().map(|machine| {
        let why = format!("the stream may need {machine}, whose data was damaged or which is down");
        Evidence::new(Code::NeedsMember, why).on(machine)
    });
    let mut stall = Evidence::new(Code::NoRecovery, why);
    stall.machine = state.stalled_machine();
    stall.with_doubts(silent).with_doubts(needed)
}
