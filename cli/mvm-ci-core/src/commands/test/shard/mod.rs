//! `mvm-ci test --shard`: keeps the directory of a running shard up to date. `merge` reads it.

mod engine;
mod inputs;

use std::{
    env,
    path::{Path, PathBuf},
};

use mvm_clock::derive_seed;
use mvm_lab_core::{
    run_folder::{RunFolder, RunFolderError},
    runner::RunError,
    runs_directory::SHARD_FILE,
    seed::{SEED_VARIABLE, Seed},
};
use mvm_machine_core::cache::Cache;
use mvm_suite::hunt::{HuntResult, Position, ShardRecord, TestRecord};
use parking_lot::Mutex;

use self::engine::EngineError;
use super::{SelectedTest, suite::run_label, summary::lossy};
use crate::{
    cli::TestArgs,
    command_error::{CommandResult, ErrorContext as _},
};

/// The part of a hunt that this command runs.
pub(super) struct Assignment {
    pub(super) position: Position,
    /// The seed of the whole hunt.
    pub(super) seed: Seed,
    hunt_id: Option<String>,
}

impl Assignment {
    /// Returns `None` without `--shard`, whatever variables an engine has set.
    pub(super) fn of(arguments: &TestArgs) -> CommandResult<Option<Assignment>> {
        const CONTEXT: &str = "could not use --shard";
        let Some(flag) = arguments.shards.shard else {
            return Ok(None);
        };
        let (position, id) = engine::resolve(flag, |name| env::var(name).ok()).context(CONTEXT)?;
        let hunt_id = arguments.shards.hunt_id.clone().or(id);
        let seed = match (arguments.seed, &hunt_id) {
            (Some(seed), _) => Seed(seed),
            _ if env::var_os(SEED_VARIABLE).is_some() => {
                Seed::of_environment().map_err(RunError::Seed)?
            }
            (None, Some(id)) => Seed(derive_seed(0, id)),
            (None, None) => return Err(EngineError::NoSeed).context(CONTEXT),
        };
        Ok(Some(Assignment {
            position,
            seed,
            hunt_id,
        }))
    }
}

/// A running shard. Its tests are numbered in the order of their selection.
pub(super) struct Shard {
    pub(super) position: Position,
    /// It has `shard.json` and the run directories of the episodes.
    pub(super) directory: PathBuf,
    record: Mutex<ShardRecord>,
}

impl Shard {
    /// Creates the directory. Its record lists all tests, so that a merge notices any that no shard
    /// has begun.
    pub(super) fn create(
        Assignment {
            position,
            seed,
            hunt_id,
        }: Assignment,
        arguments: &TestArgs,
        chosen: &[SelectedTest],
    ) -> CommandResult<Shard> {
        let cache = Cache::for_user()?;
        let program = cache.file_key(&env::current_exe()?)?;
        let runs = std::path::absolute(&arguments.run.runs.runs)?;
        let mut tests = Vec::new();
        for (argument, runnable) in chosen {
            let mut record = TestRecord {
                name: arguments.compose.selection().label(argument),
                argument: argument.clone(),
                ..TestRecord::default()
            };
            if let Ok(runnable) = runnable
                && let Some(setup) = &runnable.hunt
            {
                let (test, kernel) = (&runnable.test, arguments.run.kernel.as_deref());
                let mut path = std::path::absolute(&setup.path)?;
                if !path.exists() {
                    path = mvm_script::topology_file(&path);
                }
                record.name = run_label(chosen, &record.name, &test.scenario).to_owned();
                record.files = Some(inputs::hashes(test, &path, kernel, &cache));
                record.path = match path.strip_prefix(&runs) {
                    Ok(below) => lossy(&Path::new("..").join(below)),
                    Err(_) => lossy(&path),
                };
            }
            if let Some(file) = runnable.iter().find_map(|it| it.regression.as_ref()) {
                record.path = lossy(&std::path::absolute(&file.record.test)?);
                record.argument.clone_from(&file.record.test);
            }
            tests.push(record);
        }
        let name = format!("shard-{}-of-{}", position.index, position.count);
        let directory = RunFolder::create(&runs, &name).map_err(RunError::Folder)?;
        let shard = Shard {
            position,
            directory: directory.path().to_owned(),
            record: Mutex::new(ShardRecord {
                version: ShardRecord::VERSION,
                shard: position,
                hunt_id,
                seed: seed.0,
                build: format!("{} ({})", env!("CARGO_PKG_VERSION"), program.short()),
                flags: inputs::flags(arguments),
                started_unix_ms: jiff::Timestamp::now().as_millisecond(),
                tests,
            }),
        };
        shard.update(|_| {})?;
        Ok(shard)
    }

    /// Saves a test's result so far.
    pub(super) fn save(&self, test: usize, result: &HuntResult) -> CommandResult<()> {
        let mut result = result.clone();
        for episode in result.episodes.iter_mut().chain(&mut result.repeated) {
            if let Ok(relative) = episode.directory.strip_prefix(&self.directory) {
                episode.directory = relative.to_owned();
            }
        }
        self.update(|tests| tests[test].result = result)
    }

    /// Records that a test has ended, or the error that stopped it.
    pub(super) fn end(&self, test: usize, error: Option<String>) -> CommandResult<()> {
        self.update(|tests| (tests[test].ended, tests[test].error) = (true, error))
    }

    /// Records that a signal has kept the remaining tests from starting.
    pub(super) fn interrupt(&self) -> CommandResult<()> {
        self.update(|tests| {
            for test in tests {
                test.result.interrupted |= !test.ended;
            }
        })
    }

    fn update(&self, change: impl FnOnce(&mut [TestRecord])) -> CommandResult<()> {
        let mut record = self.record.lock();
        change(&mut record.tests);
        record.write(&self.directory).map_err(|source| {
            let path = self.directory.join(SHARD_FILE);
            RunError::Folder(RunFolderError { path, source }).into()
        })
    }
}
