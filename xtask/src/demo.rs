//! `cargo xtask demo`: the project's main job, from a fresh clone to a verdict.

use std::process::Command;

use crate::cargo::root;
use crate::cli::DemoOptions;
use crate::runner::Runner;
use crate::{program, setup};

pub(crate) async fn demo(runner: &mut Runner, options: DemoOptions) -> anyhow::Result<()> {
    setup::install_for_machines(runner, &[]).await?;
    let program = program::build_for_demo(runner).await?;
    setup::fetch(runner, &program).await?;
    let mut command = Command::new(&program);
    command
        .arg("demo")
        .args(options.extra)
        .current_dir(root())
        .envs(crate::variables::made_absolute());
    runner.run("demo", command).await.map(drop)
}
