//! Gathers cores, stacks, logs and files after the verdict of a run that did not pass.
//!
//! Guests save cores through the shared directory. `cores` takes them, and `gdb` reads them.

mod collect;
mod cores;
mod gdb;
mod logs;

use std::{fs, io, path::Path, time::Duration};

use async_recursion::async_recursion as boxed;
use futures_util::future::join_all;
use mvm_agent::fault::{CORE_BYTES_MAX, Order};
use mvm_inputs::cores_of;
use mvm_machine_core::stepping::Conductor;
use mvm_verdict::{Code, Conclusion, Verdict};

pub use self::gdb::Core;
use crate::{
    machine::{Machine, MachineError},
    scenario::Run,
};

/// The time that the guests get, on the host's clock.
const GUEST_TIME: Duration = Duration::from_secs(60);
/// A guest that does not list its threads within this time hangs as a whole.
const THREADS_TIME: Duration = Duration::from_secs(10);
const HUNG_CORE_BYTES: usize = 8 << 20;
const CORES_SHOWN: usize = 3;
const HANGS: [Code; 4] = [
    Code::Timeout,
    Code::NoRecovery,
    Code::MemberDown,
    Code::NotReady,
];
const TAKE_CORE: &str = "take a core on";

/// Ends the deterministic part of a run that did not pass. Cancel safe.
#[boxed(?Send)]
pub(crate) async fn gather(run: &Run, conclusion: &Conclusion) {
    let crash = run.observer.first_core(conclusion);
    let findings = conclusion.findings().iter();
    let hang = findings
        .filter(|it| !it.is_remark())
        .find(|it| HANGS.contains(&it.evidence.code));
    if !matches!(conclusion.verdict(), Verdict::Failed | Verdict::Unknown) {
        return;
    }
    let _attendance = Conductor::current().and_then(|conductor| {
        conductor.release();
        conductor.attend()
    });
    let mut machines = Vec::from_iter(run.machines().filter(|it| it.saves_cores()));
    let blamed = hang.and_then(|it| it.evidence.machine.as_deref());
    machines.sort_by_key(|it| Some(it.name()) != blamed);
    let visits = machines.iter().map(|machine| {
        let own = crash.as_ref().filter(|(name, _)| name == machine.name());
        visit(run, machine, own.map(|it| it.1), hang.is_some())
    });
    let tested = run.machines().filter(|it| !it.member().config.is_sandbox());
    let copies = tested.map(|machine| async move {
        logs::complete(machine, &run.folder.events()).await;
        collect::copy(machine, run.folder.path()).await;
    });
    // Copies come last, because a machine that resumes may end another's hang.
    let visited = tokio::time::timeout(GUEST_TIME, join_all(visits)).await;
    if visited
        .and(tokio::time::timeout(GUEST_TIME, join_all(copies)).await)
        .is_err()
    {
        run.note("the machines were too slow, so some files for debugging are missing");
    }
    let parent = match cores_of(run.folder.path()) {
        Ok(parent) => parent,
        Err(error) => return run.note(format!("could not keep cores: {error}")),
    };
    let crashed = crash
        .iter()
        .map(|(machine, number)| (&**machine, number.to_string(), "crash"));
    let hung = machines.iter().map(|it| (it.name(), hang_name(it), "hang"));
    let mut all = Vec::new();
    for (machine, name, kind) in crashed.chain(hung) {
        let target = parent.join(format!("{machine}.{kind}"));
        for core in read_cores(run, machine, &name, &target)
            .await
            .unwrap_or_default()
        {
            append_stacks(
                run,
                machine,
                &format!("\n{kind}: {}\n{}", core.process, core.stacks),
            );
            if all.len() < CORES_SHOWN {
                format!("{kind}: {core}")
                    .lines()
                    .for_each(|line| run.note(line));
            }
            all.push(core);
            run.attach("cores", serde_json::json!(all));
        }
    }
}

/// Lists the threads after any failure, since a failed assertion may also come from a hang.
async fn visit(run: &Run, machine: &Machine, crash: Option<u32>, is_hang: bool) {
    if let Some(number) = crash {
        // Small programs are there already.
        let order = Order::CompleteCore(number.to_string());
        let _ = machine.order(TAKE_CORE, &order).await;
    }
    let append = |text: &str| append_stacks(run, machine.name(), text);
    let listed = machine.order("list the threads of", &Order::Threads);
    let answer = match mvm_clock::timeout(THREADS_TIME, listed).await {
        Ok(Ok(answer)) => answer,
        _ if !is_hang => return,
        Ok(Err(error)) => return append(&error.to_string()),
        Err(_) => return append("the machine did not respond"),
    };
    append(&answer.threads);
    if !is_hang {
        return;
    }
    run.note(format!(
        "the threads of {0} are in {0}.stacks.txt",
        machine.name()
    ));
    for process in answer.processes.iter().take(cores::PER_DIRECTORY_MAX) {
        let order = Order::Core(hang_name(machine), process.pid, HUNG_CORE_BYTES);
        if let Err(error) = machine.order(TAKE_CORE, &order).await {
            append(&format!("process {}: {error}", process.pid));
        }
    }
}

/// Saves a core of a running process in a new directory in `parent`, or among the
/// cores of the run.
///
/// # Errors
///
/// If `process` selects none, or if it cannot be stopped.
#[boxed]
pub async fn take_core(
    run: &Run,
    machine: &Machine,
    process: &str,
    parent: Option<&Path>,
) -> Result<Core, MachineError> {
    let parent = parent.map_or_else(|| cores_of(run.folder.path()), |it| Ok(it.to_owned()));
    let parent = parent.map_err(|error| machine.impossible(TAKE_CORE, error.to_string()))?;
    let pid = machine.find_process(TAKE_CORE, process).await?;
    let name = format!("{}.{}", machine.name(), run.lab.next_number());
    machine
        .order(TAKE_CORE, &Order::Core(name.clone(), pid, CORE_BYTES_MAX))
        .await?;
    let cores = read_cores(run, machine.name(), &name, &parent.join(&name)).await;
    let core = cores.and_then(|mut all| all.pop().ok_or(io::ErrorKind::NotFound.into()));
    core.map_err(|error| machine.impossible(TAKE_CORE, error.to_string()))
}

async fn read_cores(run: &Run, machine: &str, name: &str, target: &Path) -> io::Result<Vec<Core>> {
    let mut all = Vec::new();
    let waiting = run
        .lab
        .common
        .cores
        .as_ref()
        .ok_or(io::ErrorKind::NotFound)?;
    for path in cores::take(waiting.path(), name, target)? {
        all.extend(mvm_clock::on_host(Core::read(machine, &path, run.is_trusted())).await);
    }
    Ok(all)
}

fn hang_name(machine: &Machine) -> String {
    format!("{}.hang", machine.name())
}

fn append_stacks(run: &Run, machine: &str, text: &str) {
    let path = run.folder.path().join(format!("{machine}.stacks.txt"));
    let earlier = fs::read_to_string(&path).unwrap_or_default();
    if let Err(error) = fs::write(path, earlier + &gdb::printable(text) + "\n") {
        tracing::warn!("could not save the stacks of {machine}: {error}");
    }
}
