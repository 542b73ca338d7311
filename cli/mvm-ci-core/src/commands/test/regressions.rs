//! Selects and loads the regression tests of `mvm-ci test`.

use std::{collections::BTreeMap, path::Path};

use mvm_suite::regression::{Regression, RegressionError};
use mvm_workload_core::{record::Record, spec::Spec};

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

/// The topology has changed, so the faults might fail a sound system, or pass a broken one.
#[derive(Debug, thiserror::Error)]
#[error(
    "the faults of the regression test {0} could not happen: {1}; remove that file, and measure again with `mvm-ci regress`"
)]
struct Outdated(String, String);

exit_code!(USAGE for Excluded, RegressionError);
exit_code!(UNKNOWN for Outdated);

/// Returns the files that run with the test at `path`, and prints those that are skipped.
pub(super) fn beside(path: &Path, arguments: &TestArgs) -> CommandResult<Vec<String>> {
    let flags = workload::request(&arguments.workload, &arguments.compose)?;
    let is_left_out = |it: &Regression| {
        let mut kinds = it.record.faults.iter().map(|fault| fault.action.kind());
        kinds.any(|kind| flags.faults.iter().any(|choice| !choice.allows(kind)))
    };
    let mut names = Vec::new();
    for file in Regression::find(path) {
        let flag = match Regression::read(&file) {
            // Loading it reports the error.
            Err(_) => None,
            Ok(it) if it.record.selection.named_variant() != flags.selection.named_variant() => {
                Some("--variant")
            }
            Ok(it) if is_left_out(&it) => Some("--faults"),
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
    if let Err(flag) = regression.apply(&flags.selection) {
        return Err(Excluded(name.to_owned(), flag).into());
    }
    let load = |it: &Record| -> CommandResult<_> {
        let mut request = it.request();
        request.reaims = true;
        let test = Test::load(it.test.as_ref(), request, true, &BTreeMap::new())?;
        Ok((Spec::new(&test.scenario.topology, it.request())?, test))
    };
    let (record, mut calm) = (&regression.record, regression.record.clone());
    calm.faults.clear();
    let (spec, test) = load(record).map_err(|error| match load(&calm) {
        Ok(_) => Outdated(name.to_owned(), error.to_string()).into(),
        Err(_) => error,
    })?;
    if record.consistency != spec.settings().map(|it| it.level.to_string()) {
        regression.changed.get_or_insert("the consistency level");
    }
    let then = regression.servers.filter(|it| *it != spec.server_count());
    let resized = then.map(|then| format!("the number of servers is no longer {then}"));
    if let Some(why) = resized.or(record.faults.iter().find_map(|it| spec.why_forbidden(it))) {
        return Err(Outdated(name.to_owned(), why).into());
    }
    if let Some(what) = regression.changed {
        tracing::warn!("{name} cannot pass: {what} has changed since its measurement");
    }
    Ok((test, regression))
}
