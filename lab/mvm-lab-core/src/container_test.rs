//! The default test of containers without a script or workload: all must become ready, and do so
//! again after a simultaneous power loss.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::ControlFlow,
    sync::Arc,
    time::Duration,
};

use futures_util::future::{join_all, try_join_all};
use mvm_text::{listed, quoted};
use mvm_topology::Topology;
use mvm_verdict::{Code, Evidence, Verdict};

use crate::{
    event::Event,
    machine::{ContainerError, DependencyWait, Machine, Readiness},
    scenario::{Failure, Outcome, Run, Scenario, Steps},
};

/// The directory of the test templates in a machine.
pub const TEMPLATE_DIRECTORY: &str = "/opt/antithesis/test/v1";
/// The wait for the agent of a machine that may hang.
const AGENT_TIMEOUT: Duration = Duration::from_secs(30);

type ReadinessByMachine = BTreeMap<String, Readiness>;

/// Returns the default test for a topology of container machines. If they turn out to have test
/// templates, `commands` takes over once they have started.
pub fn scenario(name: String, topology: Topology, commands: Option<Steps>) -> Scenario {
    let commands = commands.map(Arc::new);
    Scenario {
        name: name.into(),
        about: "the services become healthy, also after a power loss, or their test commands pass"
            .into(),
        topology,
        prepare: None,
        run: Box::new(move |run| Box::pin(steps(run, commands.clone()))),
    }
}

/// Returns whether a running machine has a directory of test templates.
async fn has_templates(run: &Run) -> bool {
    let command = format!("test -d {TEMPLATE_DIRECTORY}");
    let looks = Vec::from_iter(run.machines().map(|machine| machine.execute(&command)));
    join_all(looks)
        .await
        .iter()
        .flatten()
        .any(|output| output.success())
}

async fn steps(run: &Run, commands: Option<Arc<Steps>>) -> Outcome {
    run.observer().begin_containers();
    // Templates show only once programs run, and an edge that was given up stays so.
    run.machines().for_each(|it| it.expect_thread_pauses());
    try_join_all(run.lab.routers().map(|router| router.start())).await?;
    let started = async {
        start_all(run).await?;
        if has_templates(run).await {
            match commands {
                Some(commands) => return Ok(ControlFlow::Break(commands)),
                None => {
                    let text = "the test commands did not run; they need the workload \"commands\"";
                    run.report(Evidence::new(Code::PartialCoverage, text).about("commands"));
                }
            }
        }
        wait_for_all(run, &ReadinessByMachine::new())
            .await
            .map(ControlFlow::Continue)
    };
    let first = match run.step("start the services", started).await? {
        ControlFlow::Break(commands) => return commands(run).await,
        ControlFlow::Continue(first) => first,
    };
    let machines = Vec::from_iter(run.machines().map(|machine| machine.name()));
    run.step("cut the power of all machines", async {
        try_join_all(run.machines().map(|machine| machine.flush_first_start())).await?;
        Ok(run.power_loss(&machines).await?)
    })
    .await?;
    run.step("start the services again", restart_all(run, &first))
        .await?;
    if run.properties().snapshot().setup_complete {
        let text = "a program reported setup_complete, but only a power loss was tested; --time \
                    or --for runs it under faults";
        run.report(Evidence::new(Code::PartialCoverage, text).about("faults"));
    }
    remark_shared_data(run, &first);
    for machine in Vec::from_iter(run.machines()) {
        for symptom in machine.symptoms().await? {
            run.report(Evidence::new(Code::Symptom, symptom).on(machine.name()));
        }
    }
    Ok(())
}

async fn restart_all(run: &Run, first: &ReadinessByMachine) -> Outcome {
    let restarted = async {
        start_all(run).await?;
        wait_for_all(run, first).await
    };
    let Err(mut failure) = restarted.await else {
        return Ok(());
    };
    for machine in Vec::from_iter(run.machines()) {
        let mut writers = dependencies(run, machine);
        writers.retain(|name| {
            first.get(*name) == Some(&Readiness::Completed)
                && run.machine(name).container().is_some_and(|own| {
                    !own.config.runs_once && !own.config.shared_mounts.is_empty()
                })
        });
        if failure.code.is_harm()
            && !writers.is_empty()
            && let Ok(Some(target)) =
                mvm_clock::timeout(AGENT_TIMEOUT, machine.diverged_copy()).await
        {
            let text = format!(
                "{0} ran again without seeing the changes of {1} to its copy \
                 of {2}; to rule that out, give {0} x-mvm-ci: {{once: true}}",
                listed(&writers),
                machine.name(),
                quoted(target)
            );
            failure
                .doubts
                .push(Evidence::new(Code::VolumeLimit, text).on(machine.name()));
        }
    }
    Err(failure)
}

fn remark_shared_data(run: &Run, reached: &ReadinessByMachine) {
    let servers = run
        .machines()
        .filter(|machine| reached[machine.name()] != Readiness::Completed);
    let names =
        Vec::from_iter(servers.filter_map(|machine| machine.shared_data().map(|_| machine.name())));
    if !names.is_empty() {
        let names = listed(names);
        let text =
            format!("the power loss is not covered for {names}, whose data is on a shared volume");
        run.report(Evidence::new(Code::PartialCoverage, text).about("power"));
    }
}

async fn start_all(run: &Run) -> Outcome {
    // Start all machines before any time limit begins: members of a cluster may need each other to
    // become healthy.
    try_join_all(
        run.machines()
            .map(|machine| machine.start_with(DependencyWait::EveryStart)),
    )
    .await?;
    Ok(())
}

async fn wait_for_all(run: &Run, earlier: &ReadinessByMachine) -> Outcome<ReadinessByMachine> {
    let ready = run
        .machines()
        .map(|machine| wait(run, machine, earlier.get(machine.name()).copied()));
    let reached = ReadinessByMachine::from_iter(try_join_all(ready).await?);
    // A container may have become unhealthy during the wait for the others, and then again.
    for is_recheck in [false, true] {
        let checked = run.machines().filter(|machine| {
            reached[machine.name()] == Readiness::Healthy && !(is_recheck && machine.is_healthy())
        });
        try_join_all(checked.map(|machine| async move {
            let confirmed = machine.confirm_health(Duration::ZERO).await;
            confirmed.map_err(|error| {
                with_hints(run, machine, earlier.get(machine.name()).copied(), error)
            })
        }))
        .await?;
    }
    let mut has_subject = false;
    // A container may have exited during the wait for the others.
    for machine in run.machines() {
        let (config, readiness) = (&machine.contained()?.config, reached[machine.name()]);
        let may_complete = readiness == Readiness::Completed
            || readiness == Readiness::Running && config.may_complete();
        has_subject |= !machine.has_completed(may_complete).await? || config.is_one_shot;
    }
    if !has_subject {
        let text = "every service has exited with 0, so no server was tested; a server must stay \
                    in the foreground, and a service that is meant to exit needs x-mvm-ci: \
                    {one_shot: true}";
        run.report(Evidence::new(Code::NothingTested, text));
        run.raise()?;
    }
    Ok(reached)
}

async fn wait(
    run: &Run,
    machine: &Arc<Machine>,
    earlier: Option<Readiness>,
) -> Outcome<(String, Readiness)> {
    let readiness = machine
        .wait_until_ready(earlier)
        .await
        .map_err(|error| with_hints(run, machine, earlier, error))?;
    let config = &machine.contained()?.config;
    if earlier.is_some() && config.runs_once {
        run.note(format!("{} does not run again", machine.name()))
    } else if readiness == Readiness::Completed && !config.is_one_shot {
        run.note(format!(
            "{} {readiness}, and is taken for `one_shot` (a port or a healthcheck overrides this)",
            machine.name()
        ))
    } else {
        run.note(format!("{} {readiness}", machine.name()))
    }
    let ports = config.ports.iter().filter(|port| !port.is_udp);
    let ports = Vec::from_iter(ports.map(|port| port.number));
    if readiness == Readiness::Running && !ports.is_empty() {
        let text = format!(
            "{} listens on none of its declared ports: {}",
            machine.name(),
            listed(ports)
        );
        run.recorder.record(Event::Warning { text });
    }
    Ok((machine.name().to_owned(), readiness))
}

/// Adds the likely causes to a failure after the power loss. `earlier` is `None` before it.
fn with_hints(
    run: &Run,
    machine: &Machine,
    earlier: Option<Readiness>,
    error: ContainerError,
) -> Failure {
    let mut failure = Failure::from(error);
    if earlier.is_none() || run.verdict_of(&failure) != Verdict::Failed {
        return failure;
    }
    let (name, had_completed) = (machine.name(), earlier == Some(Readiness::Completed));
    let mut suspects = dependencies(run, machine);
    if machine
        .container()
        .is_some_and(|own| own.config.skips_flush)
    {
        if !had_completed || suspects.is_empty() {
            suspects.insert(name);
        }
        failure.message += &format!(
            "\n  hint: {} may have lost unflushed files of the first start; if the test passes without --no-flush, that set-up needs a sync",
            listed(&suspects)
        );
    } else if had_completed {
        if !suspects.is_empty() {
            failure.message += &format!(
                "\n  hint: {name} exited with 0 before the power loss, so first see whether that broke {}",
                listed(&suspects)
            );
        }
        failure.message += &format!(
            "\n  hint: if {name} cannot run twice, give its service x-mvm-ci: {{once: true}}"
        );
    }
    failure
}

/// Returns the direct and indirect dependencies of a machine. A one-shot service that declares none
/// may use any other.
fn dependencies<'r>(run: &'r Run, machine: &'r Machine) -> BTreeSet<&'r str> {
    let (mut found, mut pending) = (BTreeSet::new(), Vec::from_iter(machine.container()));
    while let Some(container) = pending.pop() {
        for name in container.config.depends_on.keys() {
            if found.insert(name.as_str()) {
                pending.extend(run.machine(name).container());
            }
        }
    }
    if found.is_empty()
        && machine
            .container()
            .is_some_and(|own| own.config.is_one_shot)
    {
        found.extend(run.machines().map(|other| other.name()));
        found.remove(machine.name());
    }
    found
}
