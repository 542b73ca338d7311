//! Starting programs: where one is found, and what it is given.
//!
//! The daemon is not copied for it. Under an emulator such a copy, and each attempt to execute what is not there, is a good
//! part of what a small program takes. What becomes of it is its owner's business: [`super::command`],
//! [`super::services`], [`super::terminal`].
//!
//! Two ways to start commands sooner were not chosen:
//!
//! - One shell that forks for each command would take 5 to 6 ms for a call, calculated from forks
//!   measured in a guest. All commands would have the same `$$`, which programs write to pid files.
//! - A shell that starts before its command arrives takes 4 ms instead of 6, and gains nothing for
//!   calls in a row. Concurrent commands can inherit its pipe, and it keeps the file system of its
//!   directory busy.

use std::collections::BTreeMap;
use std::env;
use std::ffi::{CString, NulError, OsStr, OsString};
use std::fs::File;
use std::io::{self, Write};
use std::iter;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use rustix::fs::{Access, MemfdFlags, Mode, OFlags, access, fchmod, memfd_create, open};
use rustix::io::{Errno, ioctl_fionbio};
use rustix::pipe::{PipeFlags, pipe_with};
use rustix::process::Pid;

use super::sys::{self, Leads, Namespaces, Order};
use super::work::failure;
use super::{container, sdk};
use crate::protocol::{Failure, Program};

/// What runs a text that does not say who runs it, the first that is there: bash is what bash would take, and also
/// understands what is meant for execvp(3)'s.
const SHELLS: [&str; 2] = ["/bin/bash", "/bin/sh"];
/// Where programs are looked for if there is no `PATH`: execvp(3).
const USUAL_PATH: &str = "/bin:/usr/bin";

/// The kernel takes no longer argument, with the zero byte that ends it (execve(2)).
const ARGUMENT_BYTES_MAX: usize = 128 * 1024;

/// A program that can be started.
#[derive(Debug, Clone)]
pub(super) struct Launch {
    path: CString,
    /// Its own name and its arguments.
    words: Vec<CString>,
    environment: Vec<CString>,
    directory: CString,
    /// What its shell reads the command from. The program inherits it.
    _script: Option<Arc<OwnedFd>>,
    /// The PID and mount namespaces of a container's entrypoint, which it joins.
    namespaces: Option<Arc<[File; 2]>>,
}

/// What a program reads and writes: standard input, output and error.
pub(super) type Streams = [OwnedFd; 3];

impl Launch {
    /// Looks for the program. `base` is added to the daemon's own environment, before the program's variables.
    pub(super) fn new(program: &Program, base: &[(&str, &str)]) -> Result<Self, Failure> {
        let operation = || format!("run `{}`", program.name);
        let directory = program.directory.as_deref().unwrap_or("/");
        let environment = environment(program, base);
        let path = find(
            &program.name,
            directory,
            environment.get(OsStr::new("PATH")),
        )
        .map_err(|errno| failure(operation(), &errno.into()))?;
        Self::of(&path, program, directory, environment)
            .map_err(|error| failure(operation(), &error))
    }

    fn of(
        path: &Path,
        program: &Program,
        directory: &str,
        environment: BTreeMap<OsString, OsString>,
    ) -> io::Result<Self> {
        let mut arguments = program.arguments.clone();
        let script = match is_shell(&program.name) {
            true => shorten(&mut arguments)?,
            false => None,
        };
        let words = iter::once(&program.name).chain(&arguments);
        let variable = |(name, value): (OsString, OsString)| {
            CString::new([name.as_bytes(), value.as_bytes()].join(&b'='))
        };
        Ok(Self {
            path: CString::new(path.as_os_str().as_bytes())?,
            words: words
                .map(|word| CString::new(word.as_str()))
                .collect::<Result<_, _>>()?,
            environment: environment
                .into_iter()
                .map(variable)
                .collect::<Result<_, _>>()?,
            directory: CString::new(directory)?,
            _script: script,
            namespaces: None,
        })
    }

    /// Like [`Launch::new`]. In a container machine, the program runs among the entrypoint's processes, and ends with them.
    pub(super) fn command(program: &Program, base: &[(&str, &str)]) -> Result<Self, Failure> {
        let namespaces = container::namespaces_for(program).map(Arc::new);
        Ok(Self {
            namespaces,
            ..Self::new(program, base)?
        })
    }

    /// Has it find itself called by what tells a shell that this is a login: a dash and the last part of its path.
    pub(super) fn for_login(mut self) -> Self {
        let path = self.path.to_bytes();
        let name = path.rsplit(|byte| *byte == b'/').next().unwrap_or(path);
        self.words[0] = CString::new([b"-", name].concat()).unwrap_or_default();
        self
    }

    /// Starts it. The daemon reaps it, as all its children.
    pub(super) fn start(&self, leads: Leads<'_>, streams: &Streams) -> io::Result<Pid> {
        match self.spawn(leads, streams) {
            Err(error) if error.raw_os_error() == Some(libc::ENOEXEC) => {
                self.in_shell()?.spawn(leads, streams)
            }
            // The kernel's error would read as if the program were missing.
            Err(_) if !self.directory().is_dir() => Err(io::Error::other(format!(
                "its working directory `{}` is not a directory",
                self.directory().display()
            ))),
            started => started,
        }
    }

    fn directory(&self) -> &Path {
        Path::new(OsStr::from_bytes(self.directory.to_bytes()))
    }

    fn in_shell(&self) -> Result<Self, NulError> {
        let [bash, sh] = SHELLS;
        let shell = CString::new(if Path::new(bash).exists() { bash } else { sh })?;
        let arguments = self.words[1..].iter().cloned();
        Ok(Self {
            words: [shell.clone(), self.path.clone()]
                .into_iter()
                .chain(arguments)
                .collect(),
            path: shell,
            ..self.clone()
        })
    }

    fn spawn(&self, leads: Leads<'_>, streams: &Streams) -> io::Result<Pid> {
        let order = Order {
            path: &self.path,
            words: &self.words,
            environment: &self.environment,
            directory: &self.directory,
            streams: streams.each_ref().map(AsFd::as_fd),
            leads,
            namespaces: Namespaces::Same,
        };
        let Some([pids, mounts]) = self.namespaces.as_deref() else {
            return sys::spawn(&order);
        };
        let namespaces = Namespaces::Join {
            pids: pids.as_fd(),
            mounts: mounts.as_fd(),
        };
        match sys::spawn(&Order {
            namespaces,
            ..order
        }) {
            // The entrypoint has ended meanwhile (pid_namespaces(7)).
            Err(error) if error.raw_os_error() == Some(libc::ENOMEM) => sys::spawn(&order),
            spawned => spawned,
        }
    }
}

/// A stream with nothing to read, that forgets what is written.
pub(super) fn nothing() -> io::Result<OwnedFd> {
    // Looked up once: nearly every program has it.
    static NOTHING: OnceLock<OwnedFd> = OnceLock::new();
    let nothing = match NOTHING.get() {
        Some(nothing) => nothing,
        None => {
            let opened = open("/dev/null", OFlags::RDWR | OFlags::CLOEXEC, Mode::empty())?;
            NOTHING.get_or_init(|| opened)
        }
    };
    nothing.try_clone()
}

/// What a program reads from: our end, which does not block, and its own.
pub(super) fn input() -> io::Result<(OwnedFd, OwnedFd)> {
    let (theirs, ours) = pipe_for_any_user()?;
    ioctl_fionbio(&ours, true)?;
    Ok((ours, theirs))
}

/// A pipe that a program can still open as `/dev/stdout` or the like after it has changed its user. Only processes that may
/// inspect one of its holders can reach it.
pub(super) fn pipe_for_any_user() -> io::Result<(OwnedFd, OwnedFd)> {
    let (reader, writer) = pipe_with(PipeFlags::CLOEXEC)?;
    fchmod(&reader, Mode::from_raw_mode(0o666))?;
    Ok((reader, writer))
}

/// All variables that a program gets.
pub(super) fn environment(
    program: &Program,
    base: &[(&str, &str)],
) -> BTreeMap<OsString, OsString> {
    let own = program
        .environment
        .iter()
        .map(|(name, value)| (name.as_str(), value.as_str()));
    let of_image = container::is_entered().then(container::variables);
    let of_image = of_image
        .iter()
        .flatten()
        .map(|(name, value)| (name.as_str(), value.as_str()));
    let added = base.iter().copied().chain(of_image).chain(own);
    let added = added.map(|(name, value)| (name.into(), value.into()));
    let mut all: BTreeMap<OsString, OsString> = env::vars_os().chain(added).collect();
    all.extend(sdk::variables().map(|(name, value)| (name.into(), value.into())));
    if container::is_entered() {
        container::add_tools(all.entry("PATH".into()).or_default());
    }
    all
}

fn is_shell(program: &str) -> bool {
    let name = Path::new(program).file_name();
    name.is_some_and(|name| {
        ["sh", "ash", "bash", "dash"]
            .iter()
            .any(|shell| name == *shell)
    })
}

/// Has a shell read a command that is too long for an argument from a file in memory: `sh -c COMMAND`.
fn shorten(arguments: &mut [String]) -> io::Result<Option<Arc<OwnedFd>>> {
    let command = match arguments {
        [flag, command, ..] if flag == "-c" && command.len() >= ARGUMENT_BYTES_MAX => command,
        _ => return Ok(None),
    };
    let mut file = File::from(memfd_create(c"command", MemfdFlags::empty())?);
    file.write_all(command.as_bytes())?;
    *command = format!(". /proc/self/fd/{}", file.as_raw_fd());
    Ok(Some(Arc::new(file.into())))
}

/// Finds a program as execvp(3) does: the first that may be executed.
fn find(name: &str, directory: &str, path: Option<&OsString>) -> Result<PathBuf, Errno> {
    if name.contains('/') {
        return Ok(name.into());
    }
    let path = path.map_or(OsStr::new(USUAL_PATH), OsString::as_os_str);
    let mut missing = Errno::NOENT;
    for folder in env::split_paths(path) {
        let candidate = Path::new(directory).join(folder).join(name);
        match access(&candidate, Access::EXEC_OK) {
            Ok(()) if candidate.is_file() => return Ok(candidate),
            Err(Errno::ACCESS) => missing = Errno::ACCESS,
            Ok(()) | Err(_) => {}
        }
    }
    Err(missing)
}

#[cfg(test)]
mod tests {
    use std::fs::{self, Permissions};
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    /// Folders `a` and `b`; what is in them may be executed if its mode says so.
    fn folders() -> tempfile::TempDir {
        let folder = tempfile::tempdir().unwrap();
        for (path, mode) in [
            ("a/text", 0o644),
            ("a/first", 0o755),
            ("b/first", 0o755),
            ("b/text", 0o755),
            ("b/other", 0o755),
        ] {
            let path = folder.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(&path, "").unwrap();
            fs::set_permissions(&path, Permissions::from_mode(mode)).unwrap();
        }
        fs::create_dir(folder.path().join("a/other")).unwrap();
        folder
    }

    #[test]
    fn the_first_that_may_be_executed_is_found() {
        let folder = folders();
        let root = folder.path().to_str().unwrap();
        let check = |name: &str, path: &str, expected: Result<&str, Errno>| {
            let path = OsString::from(path.replace('@', root));
            let found = find(name, root, Some(&path));
            assert_eq!(found, expected.map(|place| folder.path().join(place)));
        };
        check("first", "@/a:@/b", Ok("a/first"));
        check("first", "@/none:@/b:@/a", Ok("b/first"));
        check("text", "@/a:@/b", Ok("b/text"));
        check("other", "@/a:@/b", Ok("b/other"));
        check("other", "b", Ok("b/other"));
        check("text", "@/a", Err(Errno::ACCESS));
        check("first", "", Err(Errno::NOENT));
        check("none", "@/a:@/b", Err(Errno::NOENT));
        check("", "@/a:@/b", Err(Errno::NOENT));
    }

    #[test]
    fn a_path_is_taken_as_it_is() {
        for path in ["./a", "/a/b", "a/b"] {
            assert_eq!(find(path, "/", None), Ok(path.into()));
        }
    }

    #[test]
    fn who_has_no_path_finds_the_shell() {
        let found = find("sh", "/", None).unwrap();
        assert!(found.ends_with("bin/sh"), "{found:?}");
    }
}
