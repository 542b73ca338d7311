//! `mvm-ci init`: writes the files of a template.

use std::{
    fs::{self, File},
    io::{self, Write as _},
    path::{Path, PathBuf},
    process::ExitCode,
};

use mvm_lab_core::run_folder::shell_line;
use mvm_text::{listed, quoted};
use mvm_topology::{SCRIPT_FILE, TOPOLOGY_FILE};

use super::run;
use crate::{
    cli::{InitArgs, Template},
    command_error::{CommandResult, exit_code},
    shipped::{self, EmbeddedTest},
};

/// The template was not written.
#[derive(Debug, thiserror::Error)]
enum InitError {
    #[error("{} already exists, so nothing was written; name another directory", quoted(.0.display()))]
    Exists(PathBuf),
    #[error("could not create {}", quoted(.0.display()))]
    Write(PathBuf, #[source] io::Error),
}

exit_code!(USAGE for InitError);

pub(super) fn init(arguments: &InitArgs) -> CommandResult<ExitCode> {
    let template = match arguments.template {
        Template::Script => shipped::SCRIPT,
        Template::Workload => shipped::WORKLOAD,
        Template::Model => shipped::MODEL,
        Template::Assertions => shipped::ASSERTIONS,
        Template::Etcd => shipped::ETCD,
        Template::Postgresql => shipped::POSTGRESQL,
        Template::Redis => shipped::REDIS,
    };
    write(&template, &arguments.dir)?;
    let names = Vec::from_iter(template.files.iter().map(|(name, _)| name));
    let folder = arguments.dir.to_string_lossy().into_owned();
    let command = shell_line(&["mvm-ci".to_owned(), "test".to_owned(), folder]);
    let text = format!(
        "wrote {}: {}\nrun it: {command}\n",
        listed(&names),
        template.about
    );
    run::print_text(false, &text)?;
    Ok(ExitCode::SUCCESS)
}

fn write(template: &EmbeddedTest, folder: &Path) -> Result<(), InitError> {
    // A script that is already there would become part of a template that has none.
    let names = template.files.iter().map(|(name, _)| *name);
    let mut paths = names
        .chain([TOPOLOGY_FILE, SCRIPT_FILE])
        .map(|name| folder.join(name));
    if let Some(path) = paths.find(|path| path.symlink_metadata().is_ok()) {
        return Err(InitError::Exists(path));
    }
    fs::create_dir_all(folder).map_err(|error| InitError::Write(folder.to_owned(), error))?;
    for (name, content) in template.files {
        let path = folder.join(name);
        File::create_new(&path)
            .and_then(|mut file| file.write_all(content.as_bytes()))
            .map_err(|error| InitError::Write(path, error))?;
    }
    Ok(())
}
