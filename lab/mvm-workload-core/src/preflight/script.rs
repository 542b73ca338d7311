//! Finds the reason why a program did not start in its file. The system's own error is often
//! misleading: "no such file" for a CRLF.

use std::{
    env,
    ffi::OsStr,
    fs::File,
    io::Read,
    os::unix::{ffi::OsStrExt, fs::PermissionsExt},
    path::{Path, PathBuf},
};

use mvm_text::quoted;

use super::BOM;

/// The kernel reads no more of a `#!` line.
const HEAD_BYTES: u64 = 256;

/// A client's program that cannot start.
#[derive(Debug, thiserror::Error)]
#[error("the client {} {mistake}", quoted(.program))]
pub(crate) struct ScriptError {
    program: String,
    mistake: Mistake,
}

#[derive(Debug, thiserror::Error)]
enum Mistake {
    #[error("was not found at {}; a relative path starts at the topology's directory", quoted(.0.display()))]
    Missing(PathBuf),
    #[error("was not found in PATH; install it on the host, or give its path")]
    NotInPath,
    #[error(
        "was not found in PATH; for the file in the topology's directory, put ./ before its name"
    )]
    OnlyInFolder,
    #[error("is a directory; name the program in it")]
    Folder,
    #[error("is not executable; run chmod +x on it, or put its interpreter first in the command")]
    NotExecutable,
    #[error("has a byte order mark (BOM) before #!; save it as UTF-8 without one")]
    Bom,
    #[error(
        "does not begin with #!; add a first line such as #!/usr/bin/env python3, or put its interpreter first in the command"
    )]
    NoShebang,
    #[error("has a Windows line ending (CRLF) after #!; save it with LF line endings")]
    Crlf,
    #[error("needs the interpreter {}, which was not found; install it on the host, or correct the #! line", quoted(.0))]
    Interpreter(String),
}

/// Returns the mistake that keeps `program` from starting in `folder`, if its file shows one.
pub(super) fn mistake(program: &OsStr, folder: &Path) -> Option<ScriptError> {
    let mistake = match locate(program, folder) {
        Some(file) => mistake_in(&file, folder)?,
        None if is_path(program) => Mistake::Missing(folder.join(program).components().collect()),
        None if folder.join(program).is_file() => Mistake::OnlyInFolder,
        None => Mistake::NotInPath,
    };
    let program = program.to_string_lossy().into_owned();
    Some(ScriptError { program, mistake })
}

fn mistake_in(file: &Path, folder: &Path) -> Option<Mistake> {
    if file.is_dir() {
        return Some(Mistake::Folder);
    }
    if !is_executable(file) {
        return Some(Mistake::NotExecutable);
    }
    let mut head = Vec::new();
    File::open(file)
        .ok()?
        .take(HEAD_BYTES)
        .read_to_end(&mut head)
        .ok()?;
    let line = head.split(|byte| *byte == b'\n').next()?;
    match line.strip_prefix(b"#!") {
        Some(rest) if rest.ends_with(b"\r") => Some(Mistake::Crlf),
        Some(rest) => missing_interpreter(&String::from_utf8_lossy(rest), folder),
        None if line
            .strip_prefix(BOM)
            .is_some_and(|rest| rest.starts_with(b"#!")) =>
        {
            Some(Mistake::Bom)
        }
        // A compiled program.
        None if head.contains(&0) => None,
        None => Some(Mistake::NoShebang),
    }
}

fn missing_interpreter(line: &str, folder: &Path) -> Option<Mistake> {
    let missing = |name: &str| Some(Mistake::Interpreter(name.to_owned()));
    let mut words = line.split_whitespace();
    let interpreter = words.next()?;
    if !folder.join(interpreter).exists() {
        return missing(interpreter);
    }
    // Options and variables of `env` may change where it looks.
    let is_name = |word: &&str| !word.starts_with('-') && !word.contains('=');
    let name = words.find(|word| *word != "-S").filter(is_name)?;
    if interpreter.ends_with("/env") && locate(name.as_ref(), folder).is_none() {
        missing(name)
    } else {
        None
    }
}

/// Finds a program as `execvp` does in `folder`.
fn locate(program: &OsStr, folder: &Path) -> Option<PathBuf> {
    if is_path(program) {
        return Some(folder.join(program)).filter(|file| file.exists());
    }
    let path = env::var_os("PATH").unwrap_or_else(|| "/bin:/usr/bin".into());
    let files = env::split_paths(&path).map(|entry| folder.join(entry).join(program));
    files
        .filter(|file| file.is_file())
        .min_by_key(|file| !is_executable(file))
}

fn is_path(program: &OsStr) -> bool {
    program.as_bytes().contains(&b'/')
}

fn is_executable(file: &Path) -> bool {
    file.metadata()
        .is_ok_and(|metadata| metadata.permissions().mode() & 0o111 != 0)
}
