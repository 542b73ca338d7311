//! Reads the stacks of a core with the host's gdb, which must run nothing that a guest supplied.

use std::{fmt, path::Path, process::Stdio, time::Duration};

use serde::Serialize;

use crate::run_folder::shell_line;

const GDB_TIME: Duration = Duration::from_secs(30);
const FRAMES_SHOWN: usize = 8;
/// The arguments of functions may be secrets, and logs are often public.
const SETTINGS: [&str; 4] = [
    "set auto-load off",
    "set libthread-db-search-path /dev/null",
    "set debuginfod enabled off",
    "set print frame-arguments presence",
];

/// A core on the host, beside its program and libraries.
#[derive(Debug, Serialize)]
pub struct Core {
    machine: String,
    pub(super) process: String,
    /// The file.
    pub path: String,
    /// The top frames of the thread that crashed, or else of the first one.
    frames: Vec<String>,
    command: String,
    /// The stacks of all threads, or the reason why there are none.
    #[serde(skip)]
    pub(super) stacks: String,
}

impl Core {
    /// Returns `None` unless the file is named `PROGRAM.PID.core`.
    pub(super) async fn read(machine: &str, path: &Path, is_trusted: bool) -> Option<Core> {
        let (directory, file) = (
            path.parent()?.to_string_lossy(),
            path.file_name()?.to_str()?,
        );
        let (program, pid) = file.strip_suffix(".core")?.rsplit_once('.')?;
        let (binary, core) = (format!("./{program}"), format!("./{file}"));
        let [root, libraries] = ["set sysroot .", "set solib-search-path ."];
        let words = [
            "gdb", "-cd", &directory, "-iex", root, "-iex", libraries, &binary, &core,
        ];
        let stacks = match is_trusted {
            true => backtraces(&words[1..]).await,
            false => "gdb reads the files of a pack only with --trust".to_owned(),
        };
        let first = stacks
            .lines()
            .skip_while(|line| !line.starts_with("Thread 1 "))
            .skip(1);
        let frames = first
            .take_while(|line| !line.starts_with("Thread "))
            .filter(|line| line.starts_with('#'));
        Some(Core {
            machine: machine.to_owned(),
            process: format!("{program}[{pid}]"),
            path: path.to_string_lossy().into_owned(),
            frames: frames.take(FRAMES_SHOWN).map(str::to_owned).collect(),
            command: shell_line(&words.map(str::to_owned)),
            stacks,
        })
    }
}

impl fmt::Display for Core {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(out, "the stack of {} on {}:", self.process, self.machine)?;
        let reason = self
            .stacks
            .lines()
            .last()
            .filter(|_| self.frames.is_empty());
        for line in self.frames.iter().map(String::as_str).chain(reason) {
            writeln!(out, "  {line:.200}")?;
        }
        write!(out, "open its core: {}", self.command)
    }
}

async fn backtraces(arguments: &[&str]) -> String {
    let mut gdb = tokio::process::Command::new("gdb");
    gdb.args([
        "-nx",
        "-batch",
        "-ex",
        "thread apply all -ascending -c bt 64",
    ]);
    gdb.args(SETTINGS.map(|it| ["-iex", it]).concat())
        .args(arguments);
    gdb.env("LC_ALL", "C").env_remove("DEBUGINFOD_URLS");
    let output = gdb.stdin(Stdio::null()).kill_on_drop(true).output();
    match mvm_clock::timeout(GDB_TIME, output).await {
        Ok(Ok(ran)) => printable(&String::from_utf8_lossy(&[ran.stdout, ran.stderr].concat())),
        Ok(Err(error)) => format!("could not run gdb: {error}"),
        Err(_) => "gdb did not end in time".to_owned(),
    }
}

/// Replaces the characters that would act on a terminal.
pub(super) fn printable(text: &str) -> String {
    text.replace(|it: char| it.is_control() && it != '\n', " ")
}
