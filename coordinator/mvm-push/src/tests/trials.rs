//! Known cases, step by step and without drawn faults. The invariants are checked here too.

use mvm_queue_core::{Change, JobId, RequestId};

use super::{
    files::{
        BUILT, CHAIN, File, NAMED, NAMED_CHAIN, PLAIN, RENAMED, SHARDED, STACKED, TIME_LIMIT_MS,
    },
    forge::{Commit, NONE, Request, event, revision},
    run::{BASE, Run},
    state::{Fate, State},
};
use crate::{Push, Status, repository::Base};

/// Enough for the tasks of an event.
const MOMENT_MS: i64 = 2_000;
const MINUTE_MS: i64 = 60_000;

fn cluster(forge: &str) -> Run {
    let mut state = State::new(0);
    state.is_logged = true;
    Run::new(state, forge, PLAIN)
}

impl Run {
    /// Pushes to `main`, and decides the first attempt of one job.
    fn push_with(&mut self, file: File, name: &str, fate: Fate) -> Commit {
        let head = self.state.get().forge.head("main");
        let commit = self.push("main", head, file);
        self.state.get().fates.insert((commit, name.into()), fate);
        self.pass(MOMENT_MS);
        commit
    }

    /// Lets the list lag behind the last move.
    fn lag(&self, millis: i64) {
        let state = &mut *self.state.get();
        state.forge.moves.last_mut().unwrap().listed_ms += millis;
    }

    /// Sends the event of a request from `dev/upper` into a branch.
    fn retarget(&mut self, head: Commit, time: i64, branch: &str, base: Commit) {
        let base = Base {
            branch: branch.into(),
            commit: Some(revision(base)),
        };
        let request = Push {
            pull_request: Some(2),
            updated_ms: Some(time),
            base: Some(base),
            ..event("dev/upper", head)
        };
        self.send(request, None);
    }

    fn id(&self, commit: Commit, name: &str) -> JobId {
        let state = self.state.get();
        state
            .truth
            .jobs
            .values()
            .rfind(|it| it.commit == commit && it.name == name)
            .unwrap()
            .id
            .clone()
    }

    fn status(&self, commit: Commit, name: &str) -> Status {
        let forge = &self.state.get().forge;
        forge.statuses[&forge.status_key("main", commit, name)].clone()
    }

    #[track_caller]
    fn shows(&self, commit: Commit, name: &str, part: &str) {
        let status = self.status(commit, name);
        assert!(
            matches!(&status, Status::Waiting(it) | Status::Error(it) if it.contains(part)),
            "{status:?}"
        );
    }

    fn deployed(&self) -> Vec<Commit> {
        self.state
            .get()
            .truth
            .deployed()
            .map(|it| it.commit)
            .collect()
    }

    #[track_caller]
    fn ends_with(&mut self, deployed: &[Commit]) {
        assert_eq!(self.finish(), Ok(()));
        assert_eq!(self.deployed(), deployed);
    }
}

#[test]
fn the_next_push_waits_for_the_smoke_test_and_production() {
    let mut run = cluster("github");
    let old = run.push_with(CHAIN, "smoke", Fate::Slow);
    let new = run.push("main", old, CHAIN);
    run.ends_with(&[old, old, new, new]);
}

#[test]
fn an_edited_deployment_waits_and_names_the_commit_before_it() {
    for (first, second) in [(PLAIN, RENAMED), (PLAIN, NAMED), (NAMED, RENAMED)] {
        let mut run = cluster("github");
        let old = run.push_with(first, "test", Fate::Slow);
        let new = run.push_with(second, "test", Fate::Passes);
        run.shows(new, second[0].name, &format!("{old:08}"));
        run.ends_with(&[old, new]);
    }
}

#[test]
fn deployments_that_were_stored_without_turns_keep_their_place() {
    for (first, second, file) in [
        ("main", "main", RENAMED),
        ("main", "main", NAMED),
        ("v1", "v2", PLAIN),
    ] {
        let mut run = cluster("github");
        run.state.get().omits_turns = true;
        let old = run.push(first, BASE, PLAIN);
        run.state
            .get()
            .fates
            .insert((old, "test".into()), Fate::Slow);
        run.pass(MOMENT_MS);
        run.state.get().omits_turns = false;
        let new = run.push(second, old, file);
        run.pass(2 * MINUTE_MS);
        assert_eq!(run.state.get().verdict, Ok(()));
        assert_eq!(run.deployed(), [old, new]);
    }
}

#[test]
fn requests_and_test_deliveries_only_test() {
    for forge in ["github", "gitea"] {
        let mut run = cluster(forge);
        run.open_request("release/1");
        run.test_delivery("main");
        run.test_delivery("v1");
        run.ends_with(&[]);
        assert_eq!(run.status(BASE, "test"), Status::Passed);
    }
}

#[test]
fn doubt_holds_a_deployment_until_an_answer_or_a_release() {
    for (is_forced, is_released) in [(true, false), (false, false), (true, true)] {
        let mut run = cluster("gitea");
        let old = run.push_with(PLAIN, "test", Fate::Slow);
        run.outage(Request::Compare, 5 * MINUTE_MS);
        let new = run.push("main", if is_forced { BASE } else { old }, PLAIN);
        run.pass(2 * MINUTE_MS);
        run.shows(old, "deploy", "job release");
        assert!(run.deployed().is_empty());
        if is_released {
            run.release(run.id(old, "deploy"));
        }
        run.ends_with(&[old, new][usize::from(is_forced && !is_released)..]);
    }
}

#[test]
fn a_webhook_that_says_forced_needs_no_comparison() {
    let mut run = cluster("github");
    run.push_with(PLAIN, "test", Fate::Slow);
    run.outage(Request::Compare, 1_000 * MINUTE_MS);
    let new = run.push("main", BASE, PLAIN);
    run.ends_with(&[new]);
}

#[test]
fn another_refs_success_leaves_a_failure() {
    let mut run = cluster("github");
    let commit = run.push_with(PLAIN, "deploy", Fate::Fails);
    run.pass(MINUTE_MS);
    run.set("release/1", commit);
    run.ends_with(&[commit, commit]);
    assert_eq!(run.status(commit, "deploy"), Status::Failed);
}

#[test]
fn a_rerun_repairs_the_nodes_check_but_no_shard() {
    for (file, name, status) in [
        (PLAIN, "test", Status::Passed),
        (SHARDED, "hunt (1/2)", Status::Failed),
    ] {
        let mut run = cluster("github");
        let commit = run.push_with(file, name, Fate::Fails);
        run.ends_with(&[]);
        run.retry(run.id(commit, name));
        run.ends_with((status == Status::Passed).then_some(commit).as_slice());
        assert_eq!(run.status(commit, name), status);
    }
}

#[test]
fn a_deployment_outlasts_an_outage_and_a_loss_before_its_start() {
    for fate in [Fate::Unstarted, Fate::Returns] {
        let mut run = cluster("github");
        let old = run.push_with(PLAIN, "deploy", fate);
        let new = run.push("main", old, RENAMED);
        run.ends_with(&[old, new]);
        assert_eq!(run.status(old, "deploy"), Status::Passed);
    }
}

#[test]
fn an_unknown_outcome_holds_its_target_until_its_limit_or_a_release() {
    for (is_cancelled, is_released) in [(false, false), (false, true), (true, false), (true, true)]
    {
        let mut run = cluster("github");
        let old = run.push_with(PLAIN, "deploy", Fate::Vanishes);
        let new = run.push("main", old, RENAMED);
        run.pass(TIME_LIMIT_MS / 4);
        if is_cancelled {
            let (job, state) = (run.id(old, "deploy"), &mut *run.state.get());
            state.truth.work(&job).is_skipped = true;
            state.apply(Change::Cancel { job, reason: None }).unwrap();
        }
        run.pass(TIME_LIMIT_MS / 2);
        if is_released {
            run.release(run.id(old, "deploy"));
        }
        run.pass(MOMENT_MS);
        assert_eq!(run.deployed().contains(&new), is_released);
        run.ends_with(&[old, new]);
        run.shows(old, "deploy", "Outcome unknown");
    }
}

#[test]
fn untrusted_refs_are_tested_apart_and_without_secrets() {
    let mut run = cluster("github");
    let commits = ["release/dev/try", "pull/1"].map(|it| run.push(it, BASE, PLAIN));
    run.ends_with(&[]);
    assert!(
        commits
            .iter()
            .all(|it| run.status(*it, "test") == Status::Passed)
    );
    run.shows(commits[0], "deploy", "release/**");
}

#[test]
fn a_deletion_withdraws_a_deployment_although_the_list_lags() {
    let mut run = cluster("gitea");
    run.push_with(PLAIN, "test", Fate::Slow);
    run.set("main", NONE);
    run.lag(MOMENT_MS);
    run.ends_with(&[]);
}

#[test]
fn a_lagging_list_lets_no_poll_or_rerun_deploy_the_previous_commit() {
    for (file, count) in [(&[][..], 1), (PLAIN, 2)] {
        let mut run = cluster("github");
        let old = run.push("main", BASE, PLAIN);
        run.pass(MINUTE_MS);
        let new = run.push("main", BASE, file);
        run.lag(14_000);
        run.pass(MOMENT_MS);
        run.poll();
        run.pass(4 * MOMENT_MS);
        run.rerun(run.id(old, "deploy"), false);
        run.ends_with(&[old, new][..count]);
    }
}

#[test]
fn a_late_webhook_during_an_outage_repeats_no_deployment() {
    let mut run = cluster("github");
    let late = run.push("main", BASE, &[]);
    run.state.get().faults.crash = 1_000;
    let head = run.push("main", late, PLAIN);
    run.pass(MOMENT_MS);
    run.state.get().faults.crash = 0;
    run.ends_with(&[head]);
    run.outage(Request::List, MINUTE_MS);
    run.send(event("main", late), None);
    run.ends_with(&[head]);
}

#[test]
fn a_smoke_test_is_not_repeated_once_its_deployment_has_another_target() {
    let mut run = cluster("github");
    let old = run.push_with(CHAIN, "smoke", Fate::Fails);
    let new = run.push("main", old, NAMED_CHAIN);
    run.pass(MINUTE_MS);
    run.retry(run.id(old, "smoke"));
    run.ends_with(&[old, new, new]);
}

#[test]
fn only_force_takes_a_named_target_back_from_another_ref() {
    for reference in ["v1", "release/2"] {
        let mut run = cluster("gitea");
        let old = run.state.get().forge.commit(BASE, NAMED);
        let new = run.push("v2", old, NAMED);
        run.pass(MOMENT_MS);
        run.outage(Request::Compare, MINUTE_MS);
        run.set(reference, old);
        run.pass(MINUTE_MS / 2);
        assert!(
            run.state
                .get()
                .truth
                .jobs
                .values()
                .all(|it| it.commit == new)
        );
        run.ends_with(&[new]);
        run.shows(old, "deploy", &format!("newer commit {new:08}"));
        run.rerun(run.id(old, "deploy"), false);
        run.ends_with(&[new]);
        run.rerun(run.id(new, "deploy"), false);
        run.ends_with(&[new, new]);
        run.rerun(run.id(old, "deploy"), true);
        run.ends_with(&[new, new, old]);
    }
}

#[test]
fn a_violation_counts_for_other_refs_unless_it_is_a_forks() {
    for (first, second) in [
        ("main", "v2"),
        ("release/dev/try", "main"),
        ("pull/1", "main"),
    ] {
        let mut run = cluster("gitea");
        let commit = run.push(first, BASE, SHARDED);
        run.state
            .get()
            .fates
            .insert((commit, "hunt (1/2)".into()), Fate::Fails);
        run.pass(MINUTE_MS);
        run.set(second, commit);
        run.ends_with((first == "pull/1").then_some(commit).as_slice());
    }
}

#[test]
fn a_violation_withdraws_another_refs_waiting_deployment() {
    let mut run = cluster("gitea");
    let commit = run.push_with(SHARDED, "hunt (1/2)", Fate::Slow);
    run.state
        .get()
        .fates
        .insert((commit, "hunt (1/2)".into()), Fate::Fails);
    run.set("v2", commit);
    run.ends_with(&[]);
}

#[test]
fn a_deployments_status_names_a_deletion() {
    let mut run = cluster("gitea");
    let commit = run.push_with(PLAIN, "test", Fate::Slow);
    run.set("main", NONE);
    run.ends_with(&[]);
    let text = "Cancelled: the branch was deleted".into();
    assert_eq!(run.status(commit, "deploy"), Status::Withdrawn(text));
    assert_eq!(run.status(commit, "test"), Status::Cancelled);
}

#[test]
fn a_rerun_of_an_unknown_outcome_advises_a_release() {
    let mut run = cluster("gitea");
    let commit = run.push_with(PLAIN, "deploy", Fate::Vanishes);
    run.pass(TIME_LIMIT_MS / 2);
    let (job, request) = (run.id(commit, "deploy"), RequestId("again".into()));
    run.on_node(0, async move |node| {
        let answer = crate::rerun(
            &node,
            &node.repositories,
            &job,
            &request,
            false,
            &super::users::user("a"),
        )
        .await;
        assert!(format!("{answer:?}").contains("job release"));
    });
    run.ends_with(&[commit]);
}

#[test]
fn a_failed_deployment_follows_its_input_only_if_it_had_not_begun() {
    for fate in [Fate::Refused, Fate::Fails] {
        let mut run = cluster("gitea");
        let commit = run.push_with(BUILT, "deploy", fate);
        run.pass(MINUTE_MS);
        assert_eq!(run.deployed().is_empty(), fate == Fate::Refused);
        run.rerun(run.id(commit, "build"), false);
        run.ends_with(&[commit]);
    }
}

#[test]
fn an_interrupted_push_keeps_its_target_for_its_smoke_test() {
    let mut run = cluster("gitea");
    let first = run.push("main", BASE, NAMED_CHAIN);
    while run
        .state
        .get()
        .truth
        .jobs
        .values()
        .all(|it| it.name != "staging")
    {
        run.pass(1);
    }
    run.state.get().faults.store = 1_000;
    run.pass(50);
    run.state.get().faults.store = 0;
    let second = run.push("release/1", BASE, NAMED_CHAIN);
    assert_eq!(run.finish(), Ok(()));
    for commit in [first, second] {
        assert_eq!(run.status(commit, "production"), Status::Passed);
    }
}

#[test]
fn a_reset_to_the_commit_of_an_abandoned_poll_deploys_it() {
    let mut run = cluster("github");
    let first = run.push_unreported(BASE, PLAIN);
    run.pass(MINUTE_MS);
    run.poll();
    while run.state.get().truth.jobs.is_empty() {
        run.pass(1);
    }
    run.state.get().faults.store = 1_000;
    run.pass(50);
    run.state.get().faults.store = 0;
    run.push_unreported(first, PLAIN);
    run.pass(MINUTE_MS / 2);
    run.set("main", first);
    run.ends_with(&[first]);
}

#[test]
fn a_test_delivery_hides_no_force_push_while_the_list_lags() {
    let mut run = cluster("gitea");
    let old = run.push_with(PLAIN, "test", Fate::Slow);
    let new = run.push_unreported(BASE, PLAIN);
    run.lag(10_000);
    run.test_delivery("main");
    run.pass(12_000);
    let late = Push {
        before: Some(revision(old)),
        ..event("main", new)
    };
    let index = run.state.get().forge.moves.len() - 1;
    run.send(late, Some(index));
    run.ends_with(&[new]);
}

#[test]
fn a_skip_against_a_requests_former_base_is_not_its_status() {
    for is_late in [false, true] {
        let mut run = cluster("github");
        let lower = run.push("dev/lower", BASE, STACKED);
        let commit = run.state.get().forge.commit(lower, STACKED);
        run.set("dev/upper", commit);
        run.state
            .get()
            .fates
            .insert((commit, "review".into()), Fate::Slow);
        let mut events = [(1, "dev/lower", commit), (2, "main", BASE)];
        if is_late {
            events.reverse();
        }
        for (time, branch, base) in events {
            run.retarget(commit, time, branch, base);
            run.pass(MOMENT_MS);
        }
        assert_eq!(run.status(commit, "review"), Status::Running);
        let (job, reason) = (run.id(commit, "review"), None);
        run.state
            .get()
            .apply(Change::Cancel { job, reason })
            .unwrap();
        run.pass(MINUTE_MS);
        assert_eq!(run.status(commit, "review"), Status::Cancelled);
    }
}

#[test]
fn a_skip_against_a_requests_new_base_leaves_its_failure() {
    let mut run = cluster("gitea");
    let commit = run.push("dev/upper", BASE, STACKED);
    run.state
        .get()
        .fates
        .insert((commit, "review".into()), Fate::Fails);
    for (time, branch, base) in [(1, "main", BASE), (2, "dev/lower", commit)] {
        run.retarget(commit, time, branch, base);
        run.pass(MINUTE_MS);
    }
    assert_eq!(run.status(commit, "review"), Status::Failed);
}
