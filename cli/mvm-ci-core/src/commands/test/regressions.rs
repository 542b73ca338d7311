//! Selects and loads the regression tests of `mvm-ci test`.

use std::{collections::BTreeMap, path::Path};

use mvm_suite::regression::{Regression, RegressionError};

use super::super::{
    output,
    workload::{self, Test},
};
use crate::{
    cli::TestArgs,
    command_error::{CommandResult, exit_code},
};

/// A flag, or its absence, rules out a regression test.
#[derive(Debug, thiserror::Error)]
#[error("could not run the regression test {0}: {1} differs from its measurement")]
struct Excluded(String, &'static str);

exit_code!(USAGE for Excluded, RegressionError);

/// Returns the files that run with the test at `path`, and prints those that are skipped.
pub(super) fn beside(path: &Path, arguments: &TestArgs) -> CommandResult<Vec<String>> {
    let (flags, mut names) = (
        workload::request(&arguments.workload, &arguments.compose)?,
        Vec::new(),
    );
    let is_left_out = |kind| {
        flags
            .faults
            .as_ref()
            .is_some_and(|choice| match choice.subtracted[..] {
                [] => !choice.kinds.contains(&kind),
                _ => choice.subtracted.contains(&kind),
            })
    };
    for file in Regression::find(path) {
        let flag = match Regression::read(&file) {
            _ if arguments.shards.shard.is_some() => Some("--shard"),
            _ if arguments.seed.is_some() => Some("--seed"),
            // Loading it reports the error.
            Err(_) => None,
            Ok(it) if it.record.selection.named_variant() != flags.selection.named_variant() => {
                Some("--variant")
            }
            Ok(it)
                if it
                    .record
                    .faults
                    .iter()
                    .any(|it| is_left_out(it.action.kind())) =>
            {
                Some("--faults")
            }
            Ok(mut it) => it.apply(&flags.selection).err(),
        };
        let name = file.to_string_lossy().into_owned();
        match flag {
            // Standard error may be closed.
            Some(flag) => {
                _ = output::print_notice(&format!(
                    "skipping {name}: {flag} differs from its measurement"
                ))
            }
            None => names.push(name),
        }
    }
    Ok(names)
}

/// Loads the regression test at the path `name`.
pub(super) fn load(name: &str, arguments: &TestArgs) -> CommandResult<(Test, Regression)> {
    let mut regression = Regression::read(name.as_ref())?;
    let flags = workload::request(&arguments.workload, &arguments.compose)?;
    let shard = arguments.shards.shard.map(|_| "--shard");
    if let Some(flag) = regression.apply(&flags.selection).err().or(shard) {
        return Err(Excluded(name.to_owned(), flag).into());
    }
    let record = &regression.record;
    let test = Test::load(
        record.test.as_ref(),
        record.request(),
        true,
        &BTreeMap::new(),
    )?;
    Ok((test, regression))
}
