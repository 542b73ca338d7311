//! A workload of test commands: `first_`, drivers beside the faults, and the last command.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use async_recursion::async_recursion as boxed;
use futures_util::{
    FutureExt as _,
    future::{BoxFuture, join},
};
use mvm_check_core::checkers::Validity;
use mvm_clock::Watched;
use mvm_lab_core::{
    observe::default_properties,
    scenario::{Outcome, Run},
};
use mvm_text::{counted, duration::show, listed};
use mvm_topology::TestCommand;
use mvm_verdict::{Code, Evidence};
use serde_json::{Value as Json, json};

use crate::{
    commands::{CommandRunner, read_output_files},
    hunt::{Episode, TARGETS_STEP},
    nemesis::{CommandTraffic, FaultInjector, Nemesis, Origin, Traffic},
    run::{
        activity::Activity,
        fault_phase::FaultPhase,
        harness::Harness,
        inputs,
        members::Members,
        pipeline::{self, Driver},
        ports,
        recovery::Recovery,
        results::Summary,
        watch::{self, found_violation},
    },
    spec::{Source, Spec},
};

/// The least time for the commands after the faults, which retry until the system has recovered.
const FINISH_TIMEOUT_MIN: Duration = Duration::from_secs(300);
/// An `eventually_` command gets this multiple of the time for a recovery, up to two hours.
/// Some retry for an hour before they assert.
const EVENTUALLY_FACTOR: u32 = 60;
const EVENTUALLY_MAX: Duration = Duration::from_secs(2 * 3600);
/// Faults are extended for at most this long to let a first driver complete.
const SLOW_DRIVER: Duration = Duration::from_secs(180);

/// Sets the system up, and continues as [`pipeline::run`].
#[boxed]
pub(in crate::run) async fn run(
    run: &Run,
    requested: &Spec,
    named: &[TestCommand],
) -> Outcome<Json> {
    let shared = Arc::new(CommandTraffic::default());
    let asked = Arc::clone(&shared);
    let _listener = run
        .properties()
        .on_stop_faults(move |lasts| asked.quiet.request(lasts));
    let starting = Harness::start(run, requested, named);
    let harness = &watch::unless_violated(run, requested, starting).await?;
    let (spec, first_start) = (&harness.spec, harness.first_start);
    let machines = FaultInjector::new(run, spec).await;
    let driver = CommandDriver {
        run,
        requested,
        harness,
        shared: &shared,
        runner: OnceLock::new(),
        activity: OnceLock::new(),
        is_driving: Watched::default(),
        began: run.recorder.elapsed(),
    };
    let mut unfinished = UnfinishedRun(Some(&driver));
    let result = pipeline::run(requested, &driver, &machines, first_start).await;
    unfinished.0.take();
    result
}

/// Gives a hunt the coverage of an episode that is interrupted.
struct UnfinishedRun<'d, 'a>(Option<&'d CommandDriver<'a>>);

impl Drop for UnfinishedRun<'_, '_> {
    fn drop(&mut self) {
        if let Some(driver) = self.0
            && let Source::Hunt(hunt) = &driver.requested.request.source
        {
            hunt.add_coverage(driver.run.folder.path(), &driver.traffic().coverage());
        }
    }
}

struct CommandDriver<'a> {
    run: &'a Run,
    requested: &'a Spec,
    harness: &'a Harness,
    shared: &'a CommandTraffic,
    /// Its template depends on the episode, which is known only during the start.
    runner: OnceLock<CommandRunner<'a>>,
    /// Only if there are no commands.
    activity: OnceLock<Activity>,
    is_driving: Watched<bool>,
    /// The time of the run at which the set-up had ended.
    began: Duration,
}

impl Driver for CommandDriver<'_> {
    fn traffic(&self) -> Traffic<'_> {
        Traffic::Commands(self.shared)
    }

    fn work(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.is_driving.wait_for(|is_driving| *is_driving).await;
            let note_end = async {
                self.runner().over().await;
                let early_end = &self.shared.early_end;
                early_end.modify(|why| _ = why.get_or_insert("the singleton driver ended"));
            };
            match join(note_end, self.runner().drive(&self.shared.gate))
                .await
                .1 {}
        })
    }

    fn start<'s>(&'s self, faults: &'s mut FaultPhase<'_>) -> BoxFuture<'s, Outcome<Members>> {
        let (run, spec, templates) = (self.run, &self.harness.spec, &self.harness.templates);
        Box::pin(async move {
            // Exits of the set-up are forgotten, and drivers would tolerate a dead server.
            if let Some(failure) = ports::failed_service(run, self.requested).await {
                run.forget_formed(&inputs::of(self.requested));
                return Err(failure);
            }
            faults.pass_formed().await?;
            let record = &mut faults.nemesis.record;
            record.turn = record.turn.or(faults.episode.as_ref().map(Episode::turn));
            record.setup_seed = self.harness.setup_seed;
            let (turn, seed) = (record.turn.unwrap_or(record.seed), record.seed);
            let runner = || CommandRunner::new(run, templates, turn, seed, spec.clients);
            let first = self.runner.get_or_init(runner).first(spec.section.setup);
            run.step("start the commands", self.unless_violated(first))
                .await?;
            // Other machines must keep the effects of the `first_` command without our help.
            for name in templates.holders() {
                run.machine(&name).flush_first_start().await?;
            }
            let shape = &faults.nemesis.shape;
            if !shape.kinds.is_empty() {
                let lines = [shape.sites.targets(&shape.kinds), shape.sites.caveats()].concat();
                let print = async {
                    lines.into_iter().for_each(|line| run.note(line));
                    Ok(())
                };
                run.step(TARGETS_STEP, print).await?;
            }
            let members = Members::find(run, spec, Vec::new()).await;
            if faults.episode.is_some() && self.runner().avoids_interruptions() {
                *self.shared.gated.lock() = templates.holders();
            }
            self.is_driving.set(true);
            Ok(members)
        })
    }

    fn progress(&self) -> String {
        if !self.runner().has_commands() {
            return "the entrypoints run".to_owned();
        }
        let commands = counted(self.runner().completed(), "command", "commands");
        format!("{commands} completed")
    }

    fn needs_more_time(&self, lasted: Duration) -> bool {
        self.runner().runs_singleton() || self.runner().lacks_completion() && lasted < SLOW_DRIVER
    }

    fn end_faults(&self) -> Outcome {
        self.unless_violated(async { Ok(()) })
            .now_or_never()
            .unwrap_or(Ok(()))
    }

    fn always_finishes(&self) -> bool {
        false
    }

    fn finish<'s>(&'s self, recovery: &'s Recovery<'_>, _: &'s Outcome) -> BoxFuture<'s, Outcome> {
        let faults = &self.harness.spec.faults;
        let finished = async move {
            if self.runner().has_commands() {
                // A script's timeout would fail the run.
                let most = self.requested.script_timeout().unwrap_or(Duration::MAX) / 4;
                let eventually = EVENTUALLY_MAX.min(faults.recovery * EVENTUALLY_FACTOR);
                let allowed = FINISH_TIMEOUT_MIN.max(recovery.allowed);
                return self.runner().finish(allowed, eventually.min(most)).await;
            }
            let mut time = Duration::ZERO;
            if !faults.kinds.kinds.is_empty() {
                // Their checks may need a healthy system, and nothing shows when they are done.
                time = faults.recovery / 4;
                self.run.note(format!(
                    "the entrypoints get {}, a quarter of recovery in [faults]",
                    show(time)
                ));
            }
            let most = faults.recovery * u32::from(self.has_result());
            let activity = Activity::watch(self.run, time, most).await;
            self.activity.get_or_init(|| activity);
            Ok(())
        };
        Box::pin(
            self.run
                .step("finish the commands", self.unless_violated(finished)),
        )
    }

    fn may_stop_services(&self) -> bool {
        self.runner().has_last()
    }

    fn inspect(&self) -> BoxFuture<'_, Outcome> {
        Box::pin(async move {
            for name in read_output_files(self.run, "antithesis_assert").await {
                let text = format!(
                    "could not read all of $ANTITHESIS_OUTPUT_DIR on {name}, so a violation may \
                     have been missed; write to sdk.jsonl"
                );
                self.run
                    .report(Evidence::new(Code::Unobserved, text).on(name));
            }
            Ok(())
        })
    }

    fn check<'s>(
        &'s self,
        nemesis: &'s mut Nemesis<'_>,
        is_complete: bool,
    ) -> BoxFuture<'s, Summary> {
        let mut counts = json!({ "validity": Validity::Valid.to_string() });
        if let Some(runner) = self.runner.get() {
            let faults = counted(nemesis.spans.len(), "fault", "faults");
            self.run.note(format!("{}; {faults}", runner.summary()));
            counts["commands"] = runner.completed().into();
        }
        if is_complete {
            let gaps = self
                .harness
                .gaps
                .iter()
                .cloned()
                .chain(self.runner().gaps());
            gaps.for_each(|gap| self.run.report(gap));
            if let Some(gap) = self.lack_of_results(nemesis) {
                let is_episode = matches!(nemesis.origin, Origin::Episode);
                self.traffic().report_gap(self.run, gap, is_episode);
            }
        }
        Box::pin(std::future::ready(Summary {
            counts,
            history: None,
        }))
    }
}

impl<'a> CommandDriver<'a> {
    fn runner(&self) -> &CommandRunner<'a> {
        self.runner.get().expect("the commands have started")
    }

    /// Awaits `work`, unless a violation ends the run.
    async fn unless_violated(&self, work: impl Future<Output = Outcome>) -> Outcome {
        let keep_going = self.requested.request.keep_going;
        let ended = tokio::select! {
            biased;
            _ = self.shared.has_violation.wait_for(|has| *has && !keep_going) => {
                Err(found_violation())
            }
            ended = watch::unless_violated(self.run, self.requested, work) => ended,
        };
        match !keep_going && watch::has_harm(self.run) {
            true => Err(found_violation()),
            false => ended,
        }
    }

    fn lack_of_results(&self, nemesis: &Nemesis<'_>) -> Option<Evidence> {
        let runner = self.runner();
        let ends = nemesis.spans.iter().map(|it| Duration::from_nanos(it.to));
        let first_end = ends.min();
        let (log, machines) = (self.run.properties(), self.run.machines());
        let last_check = machines.filter_map(|it| log.last_check(it.name())).max();
        // A checker that exits at once can leave the faults without a target.
        let has_late_result = match first_end {
            Some(_) => last_check >= first_end,
            None => self.requested.faults.kinds.kinds.is_empty(),
        };
        if let Some(text) = self.lack_of_checks(has_late_result) {
            Some(match nemesis.origin {
                // One subject, so that only an episode with both a result and work closes the gap.
                Origin::Episode => Evidence::new(Code::MissingOperation, text).about("assertion"),
                Origin::Seed | Origin::Replay | Origin::Change => {
                    Evidence::new(Code::NothingTested, text)
                }
            })
        } else if !runner.has_commands() && last_check < first_end {
            let text = "no condition was reported after the first fault, so the entrypoints may \
                        not have reached their checks again (SDKs report only a first pass)";
            Some(Evidence::new(Code::PartialCoverage, text).about(text))
        } else if !runner.lacks_completion() {
            None
        } else if runner.has_last() || self.has_new_result() {
            Some(Evidence::new(Code::PartialCoverage, "no driver completed").about("driver"))
        } else {
            let text = "the run proves nothing: no driver completed, and no program reported a \
                        new result; if they are only slow, raise --time";
            Some(Evidence::new(Code::MissingOperation, text).about("driver"))
        }
    }

    fn lack_of_checks(&self, has_late_result: bool) -> Option<String> {
        let asserting = self.run.properties().snapshot().asserting;
        let activity = self.activity.get()?;
        let idle = activity.idle_checkers(&asserting);
        // Work cannot replace a result, since a workload may check only at its end.
        if !self.has_result() {
            let text = "the run proves nothing: there are no test commands, and no program \
                        reported the result of an assertion after the set-up. If that takes \
                        longer, raise --time or --for. If checks report only violations, or first \
                        passed during the set-up, add a \"sometimes\" assertion after them";
            return Some(text.to_owned());
        }
        if !has_late_result && activity.has_quit(&asserting) {
            let text = "the checker has exited, and reported no result after the first fault; if \
                        it ran on, add a \"sometimes\" assertion at its end";
            return Some(text.to_owned());
        }
        (!idle.is_empty()).then(|| {
            format!(
                "the checks on {} may have hung: after the recovery, there was no result, no \
                 output and hardly any traffic. Give requests a timeout, print a line after each \
                 check, or exit with 0 after the last. If checks are rare, raise recovery in \
                 [faults]",
                listed(&idle)
            )
        })
    }

    /// SDKs report only the first result, which may have come just before the checkpoint.
    fn has_result(&self) -> bool {
        let asserting = self.run.properties().snapshot().asserting;
        asserting.values().any(|has_checked| *has_checked) || self.has_new_result()
    }

    /// Returns whether a property other than a default one had a first result after the set-up.
    fn has_new_result(&self) -> bool {
        let (run, runner) = (self.run, self.runner());
        let roles = run.machines().map(|machine| machine.member().config.role());
        let defaults = roles.flat_map(default_properties).map(|own| own.name);
        let defaults = Vec::from_iter(defaults.chain(runner.default_properties()));
        run.properties().snapshot().iter().any(|property| {
            let mut results = property.first_true.iter().chain(&property.first_false);
            results.any(|result| Duration::from_millis(result.at_ms) >= self.began)
                && !defaults.contains(&property.name)
        })
    }
}
