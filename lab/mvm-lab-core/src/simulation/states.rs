//! Decides whether a run may use saved states, and keeps what it needs to start again without them.

use std::{
    path::Path,
    sync::{Arc, LazyLock},
};

use mvm_machine_core::{
    host::memory_available_bytes,
    stepping::{Caching, Conductor},
};
use mvm_text::quoted;
use mvm_verdict::Verdict;
use parking_lot::Mutex;

use crate::{
    event::{Event, LineListener, TimedEvent},
    replay::Plan,
    runner::RunOptions,
    seed::Seed,
};

/// The environment variable with the memory of saved states, in MiB.
const MEMORY_VARIABLE: &str = "MVM_CI_STATE_MEMORY";

/// Returns how a run uses its plan's states, unless it has none or they get no memory.
pub(super) fn caching(plan: &Plan, seed: Seed) -> Result<Option<Caching>, String> {
    /// Measured once, before states take a part of it.
    static AVAILABLE: LazyLock<u64> =
        LazyLock::new(|| memory_available_bytes(Path::new("/")).unwrap_or(0));
    let Some(states) = plan.states.clone().filter(|states| states.is_enabled()) else {
        return Ok(None);
    };
    let given = std::env::var_os(MEMORY_VARIABLE).unwrap_or_default();
    let bytes_max = match given.to_string_lossy().trim() {
        "" => *AVAILABLE / 4,
        given => given
            .parse::<u32>()
            .map(|mib| u64::from(mib) << 20)
            .map_err(|_| {
                format!(
                    "{MEMORY_VARIABLE} is {}, which is not a number of MiB",
                    quoted(given)
                )
            })?,
    };
    Ok((bytes_max > 0).then(|| Caching {
        states,
        root: format!("{seed} {}", plan.test),
        bytes_max,
        interval: plan.save_every,
    }))
}

/// Returns the options for an attempt at a run. All attempts share the listeners, which do not hear
/// of the end of one that did not reach its saved state.
pub(super) fn attempt_options(shared: &Arc<Mutex<RunOptions>>) -> RunOptions {
    let (options, for_events, for_lines) = (shared.lock(), Arc::clone(shared), Arc::clone(shared));
    let listener = move |timed: &TimedEvent| {
        if let Event::RunEnded { verdict, .. } = timed.event
            && Conductor::current().is_some_and(|conductor| is_void(&conductor, verdict))
        {
            return;
        }
        for listener in &mut for_events.lock().listeners {
            listener(timed);
        }
    };
    let lines: LineListener = Box::new(move |line| {
        if let Some(listener) = &mut for_lines.lock().lines {
            listener(line);
        }
    });
    RunOptions {
        runs: options.runs.clone(),
        command: options.command.clone(),
        environment: options.environment.clone(),
        listeners: vec![Box::new(listener)],
        lines: options.lines.is_some().then_some(lines),
        inspector: options.inspector.clone(),
        inputs: options.inputs.clone(),
        ..*options
    }
}

/// Returns whether the verdict of an attempt says nothing.
pub(super) fn is_void(conductor: &Conductor, verdict: Verdict) -> bool {
    conductor.is_void() && verdict != Verdict::Interrupted
}
