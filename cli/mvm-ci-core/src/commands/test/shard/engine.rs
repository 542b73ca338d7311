//! Reads a shard's position and its hunt's ID from the variables of CI engines.

use mvm_suite::hunt::Position;
use mvm_text::quoted;

use crate::{cli::ShardArg, command_error::exit_code};

const GITLAB: &str = "CI_NODE_INDEX";
const SLURM: &str = "SLURM_ARRAY_TASK_ID";
const KUBERNETES: &str = "JOB_COMPLETION_INDEX";
const COORDINATOR: &str = "MVM_CI_SHARD_INDEX";
const GITHUB_ID: &str = "GITHUB_RUN_ID";
const GITLAB_ID: &str = "CI_PIPELINE_ID";
const SLURM_ID: &str = "SLURM_ARRAY_JOB_ID";
const COORDINATOR_ID: &str = "MVM_CI_PUSH_ID";

/// The flags and variables do not describe a shard.
#[derive(Debug, thiserror::Error)]
pub(super) enum EngineError {
    #[error(
        "none of {}, {}, {} and {} is set; pass --shard I/N (in a GitHub matrix, I is strategy.job-index plus 1), or set `shards` in a job of mvm-ci",
        GITLAB,
        SLURM,
        KUBERNETES,
        COORDINATOR
    )]
    NoEngine,
    #[error("both {0} and {1} are set; pass --shard I/N")]
    TwoEngines(&'static str, &'static str),
    #[error("{name} is {}, but must be a whole number", quoted(.value))]
    NotANumber { name: &'static str, value: String },
    #[error(
        "Kubernetes does not provide the number of shards; pass --shard auto/N with the Job's completions"
    )]
    NoCount,
    #[error("the engine runs {0} jobs, but the flag has {1}")]
    OtherCount(u32, u32),
    #[error(
        "the Slurm array has gaps; use one range, such as --array=1-8 or 0-14:2, or pass --shard I/N"
    )]
    Gaps,
    #[error("{0} gives shard {1}, which is out of range")]
    OutOfRange(&'static str, Position),
    #[error("the shards need a common seed; pass the same --seed or --hunt-id to all of them")]
    NoSeed,
}

exit_code!(USAGE for EngineError);

/// Returns the position, and the engine's ID for the whole hunt, which a retried job keeps.
pub(super) fn resolve(
    flag: ShardArg,
    variable: impl Fn(&str) -> Option<String>,
) -> Result<(Position, Option<String>), EngineError> {
    let variable = |name: &str| variable(name).filter(|value| !value.is_empty());
    let number = |name: &'static str| {
        let value = variable(name).unwrap_or_default();
        value
            .parse::<u32>()
            .map_err(|_| EngineError::NotANumber { name, value })
    };
    let given_count = match flag {
        ShardArg::Auto(count) => count,
        ShardArg::Given(index, count) => {
            let id = [GITHUB_ID, GITLAB_ID, SLURM_ID, COORDINATOR_ID]
                .into_iter()
                .find_map(variable);
            return Ok((Position { index, count }, id));
        }
    };
    let mut engines = [GITLAB, SLURM, KUBERNETES, COORDINATOR]
        .into_iter()
        .filter(|name| variable(name).is_some());
    let engine = engines.next().ok_or(EngineError::NoEngine)?;
    if let Some(other) = engines.next() {
        return Err(EngineError::TwoEngines(engine, other));
    }
    let own = number(engine)?;
    let (index, count, id) = match engine {
        GITLAB => (own, number("CI_NODE_TOTAL")?, variable(GITLAB_ID)),
        COORDINATOR => (own, number("MVM_CI_SHARD_COUNT")?, variable(COORDINATOR_ID)),
        SLURM => {
            let (first, last) = (
                number("SLURM_ARRAY_TASK_MIN")?,
                number("SLURM_ARRAY_TASK_MAX")?,
            );
            let count = number("SLURM_ARRAY_TASK_COUNT")?;
            let step = number("SLURM_ARRAY_TASK_STEP").unwrap_or(1);
            let index = |task: u32| {
                let offset = task
                    .checked_sub(first)
                    .filter(|offset| offset.is_multiple_of(step));
                offset?.checked_div(step)?.checked_add(1)
            };
            // No variable lists the tasks, so only those of one range can be numbered.
            let index = index(own).filter(|_| index(last) == Some(count));
            (index.ok_or(EngineError::Gaps)?, count, variable(SLURM_ID))
        }
        _ => (
            own.saturating_add(1),
            given_count.ok_or(EngineError::NoCount)?,
            None,
        ),
    };
    let position = Position { index, count };
    match given_count {
        Some(given) if given != count => Err(EngineError::OtherCount(count, given)),
        _ if !position.is_valid() => Err(EngineError::OutOfRange(engine, position)),
        _ => Ok((position, id)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(flag: &str, variables: &str, expected: &str) {
        let variable = |name: &str| {
            let mut pairs = variables.split(' ').filter_map(|pair| pair.split_once('='));
            pairs
                .find(|pair| pair.0 == name)
                .map(|pair| pair.1.to_owned())
        };
        let found = match resolve(flag.parse().unwrap(), variable) {
            Ok((position, id)) => format!("{position} of {}", id.as_deref().unwrap_or("none")),
            Err(error) => error.to_string(),
        };
        assert!(found.contains(expected), "{variables}: {found}");
    }

    #[test]
    fn each_engine_counts_in_its_own_way() {
        let gitlab = "CI_NODE_INDEX=2 CI_NODE_TOTAL=3 CI_PIPELINE_ID=7";
        check("auto", gitlab, "2/3 of 7");
        check("1/5", gitlab, "1/5 of 7");
        check("auto/4", gitlab, "runs 3 jobs");
        check("auto", "CI_NODE_INDEX=0 CI_NODE_TOTAL=3", "out of range");
        check("auto", "CI_NODE_INDEX=x", "must be a whole number");
        check("auto", "CI_NODE_INDEX= CI_NODE_TOTAL=1", "none of");
        check("2/2", "GITHUB_RUN_ID=9", "2/2 of 9");
        check("auto/2", "JOB_COMPLETION_INDEX=0", "1/2 of none");
        check("auto/2", "JOB_COMPLETION_INDEX=2", "out of range");
        check("auto", "JOB_COMPLETION_INDEX=0", "auto/N");
        check("auto", "JOB_COMPLETION_INDEX=0 CI_NODE_INDEX=1", "both");
    }

    #[test]
    fn a_slurm_array_is_any_one_range() {
        for (task, expected) in [
            ("ID=0 MIN=0 MAX=3 STEP=1 COUNT=4", "1/4 of 8"),
            ("ID=4 MIN=1 MAX=4 COUNT=4", "4/4 of 8"),
            ("ID=15 MIN=10 MAX=20 STEP=5 COUNT=3", "2/3 of 8"),
            ("ID=1 MIN=1 MAX=5 STEP=1 COUNT=3", "gaps"),
            ("ID=1 MIN=1 MAX=1 STEP=0 COUNT=1", "gaps"),
        ] {
            let task = format!(" {task}").replace(' ', " SLURM_ARRAY_TASK_");
            check(
                "auto",
                &format!("CI_PIPELINE_ID=7 SLURM_ARRAY_JOB_ID=8{task}"),
                expected,
            );
        }
    }
}
