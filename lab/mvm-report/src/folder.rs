//! Reads a run folder, and puts the page into it. Of large files only what the page has room for is read.

use std::{
    env,
    ffi::OsStr,
    fs::{self, File},
    io::{self, Read, Seek, SeekFrom},
    path::{Path, PathBuf},
};

use crate::{
    Inputs, Log, branches,
    cause::LikelyCause,
    findings::Finding,
    focus::Focus,
    outcome::Outcome,
    page,
    workload::{Folder, Workload},
};

/// The page's name in the run folder.
pub const REPORT: &str = "report.html";

/// More of the events or of the history is not read.
const FILE_BYTES_MAX: u64 = 256 << 20;
/// All logs together have about this much room in the page.
const LOGS_BYTES_MAX: u64 = 4 << 20;
/// One log has at most this much.
const LOG_BYTES_MAX: u64 = 256 << 10;

/// Why there is no page.
#[derive(Debug, thiserror::Error)]
pub enum ReportError {
    /// It is no run folder.
    #[error("could not read {path:?} of the run: {source}")]
    Read {
        /// The file or folder.
        path: PathBuf,
        /// What the system said.
        source: io::Error,
    },
    /// The page could not be written.
    #[error("could not write {path:?}: {source}")]
    Write {
        /// The page.
        path: PathBuf,
        /// What the system said.
        source: io::Error,
    },
}

/// Reads what a page is made from. Only the events must be there.
///
/// # Errors
///
/// If the folder or its `events.jsonl` cannot be read.
pub fn from_folder(folder: &Path) -> Result<Inputs, ReportError> {
    let failed = |path: &Path| {
        let path = path.to_owned();
        move |source| ReportError::Read { path, source }
    };
    let events = folder.join("events.jsonl");
    let events = bounded(&events).map_err(failed(&events))?;
    let mut logs: Vec<String> = Vec::new();
    for entry in fs::read_dir(folder).map_err(failed(folder))? {
        let entry = entry.map_err(failed(folder))?;
        let is_file = entry.file_type().is_ok_and(|kind| kind.is_file());
        let is_log = Path::new(&entry.file_name()).extension() == Some(OsStr::new("log"));
        if let (true, true, Ok(name)) = (is_file, is_log, entry.file_name().into_string()) {
            logs.push(name);
        }
    }
    // Consoles tell most.
    logs.sort_by_key(|name| (!name.ends_with("-console.log"), name.clone()));
    let count = u64::try_from(logs.len().max(1)).unwrap_or(u64::MAX);
    let room = (LOGS_BYTES_MAX / count).min(LOG_BYTES_MAX);
    let logs = logs
        .into_iter()
        .filter_map(|name| log(folder, name, room).ok());
    let path = std::path::absolute(folder).unwrap_or_else(|_| folder.to_owned());
    let name = path.file_name().unwrap_or_default();
    Ok(Inputs {
        name: name.to_string_lossy().into_owned(),
        events,
        verdict: bounded(&folder.join("verdict.json")).ok(),
        history: bounded(&folder.join("history.jsonl")).ok(),
        logs: logs.filter(|log| !log.begin.is_empty()).collect(),
    })
}

/// Writes the page of a run folder, and returns where it is.
///
/// # Errors
///
/// If the folder cannot be read or written.
pub fn write(folder: &Path) -> Result<PathBuf, ReportError> {
    let inputs = from_folder(folder)?;
    let explained = bounded(&folder.join(branches::EXPLANATION)).ok();
    let next = next_commands(folder).map(|(verb, label)| named(folder).command(verb, label));
    let (next, workload) = (String::from_iter(next), workload(folder));
    let page = page::render_run(&inputs, workload.as_ref(), explained.as_deref(), &next);
    let path = folder.join(REPORT);
    match fs::write(&path, page) {
        Ok(()) => Ok(path),
        Err(source) => Err(ReportError::Write { path, source }),
    }
}

/// Finds the faults and the services' log lines around the failure in a run's `verdict.json`.
pub fn likely_cause(folder: &Path) -> Option<LikelyCause> {
    let (inputs, workload) = (from_folder(folder).ok()?, workload(folder));
    let story = page::story(&inputs.events, workload.as_ref());
    let outcome = Outcome::of(inputs.verdict.as_deref(), &story, None);
    let findings = Finding::all(&outcome.findings);
    let (_, focus) = page::focused_history(&inputs, &story, &outcome, &findings);
    let focus = focus.or_else(|| {
        // A timeout or a script's assertion is too far from its cause to blame one fault.
        let at_ms = outcome.conclusion.decisive()?.evidence.at_ms?;
        Some(Focus::of_moment(at_ms as f64, &[]))
    })?;
    let mut cause = LikelyCause::new(focus, &story.bands);
    // The page's part of a long log may lack the moment.
    let mut add =
        |file: &str| cause.add_log(file, &bounded(&folder.join(file)).unwrap_or_default());
    let names = || story.machines.iter().map(|it| format!("{}-", it.name));
    for name in names() {
        let (console, mut has_times) = (format!("{name}console.log"), false);
        for Log { file, .. } in &inputs.logs {
            let owner = names().filter(|it| file.starts_with(it)).max();
            has_times |= owner.as_ref() == Some(&name) && *file != console && add(file);
        }
        // The output of a service may have times only on the console.
        if !has_times && inputs.logs.iter().any(|log| log.file == console) {
            add(&console);
        }
    }
    Some(cause)
}

/// Returns the name and the purpose of each command that can continue from a failed run.
pub fn next_commands(folder: &Path) -> impl Iterator<Item = (&'static str, &'static str)> {
    let has = |file| folder.join(file).exists();
    let has_violation = workload(folder).is_some_and(|run| run.has_violation());
    let index = bounded(&folder.join("inputs.json")).unwrap_or_default();
    let index: serde_json::Value = serde_json::from_str(&index).unwrap_or_default();
    let regress = match has("unpacked-run") || index["is_untrusted"] == true {
        true => "regress --test DIR",
        false => "regress",
    };
    let commands = [
        has("simulation.json").then_some(("debug", "Inspect any moment")),
        has_violation.then_some((regress, "Save a regression test")),
        has("inputs.json").then_some(("pack", "Share it as one file")),
    ];
    commands.into_iter().flatten()
}

/// Returns a line for each fault and event of a run between two times, in the words of its page.
pub fn describe_interval(folder: &Path, from_ms: u64, to_ms: u64) -> Vec<String> {
    let events = bounded(&folder.join("events.jsonl")).unwrap_or_default();
    let story = page::story(&events, workload(folder).as_ref());
    branches::interval(&story, from_ms as f64, to_ms as f64)
}

fn workload(folder: &Path) -> Option<Workload> {
    let text = bounded(&folder.join("workload.json")).ok()?;
    Workload::read(&text, named(folder))
}

fn named(folder: &Path) -> Folder {
    let current = env::current_dir().unwrap_or_default();
    let whole = folder.canonicalize().unwrap_or_else(|_| folder.to_owned());
    in_commands(&whole, &current)
}

/// How commands that run in `current` name a folder, without the host's directories above `current`.
fn in_commands(folder: &Path, current: &Path) -> Folder {
    let below = folder.strip_prefix(current).ok().and_then(Path::to_str);
    // A path from the root reveals as much as an absolute one.
    match below.filter(|path| !path.is_empty() && current.parent().is_some()) {
        Some(path) => Folder::Relative(path.to_owned()),
        None => {
            let name = folder.file_name().unwrap_or_default();
            Folder::Name(name.to_string_lossy().into_owned())
        }
    }
}

fn bounded(path: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    File::open(path)?
        .take(FILE_BYTES_MAX)
        .read_to_end(&mut bytes)?;
    // Large files are not copied.
    let text = String::from_utf8(bytes);
    Ok(text.unwrap_or_else(|error| String::from_utf8_lossy(error.as_bytes()).into_owned()))
}

/// Reads a log, or a quarter of what there is room for from its begin and the rest from its end, in whole lines.
fn log(folder: &Path, name: String, room: u64) -> io::Result<Log> {
    let mut file = File::open(folder.join(&name))?;
    let length = file.metadata()?.len();
    let mut part = |from: u64, bytes: u64| -> io::Result<Vec<u8>> {
        let mut part = Vec::new();
        file.seek(SeekFrom::Start(from))?;
        file.by_ref().take(bytes).read_to_end(&mut part)?;
        Ok(part)
    };
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    if length <= room {
        return Ok(Log {
            file: name,
            begin: text(&part(0, room)?),
            ..Log::default()
        });
    }
    let mut begin = part(0, room / 4)?;
    if let Some(last) = begin.iter().rposition(|byte| *byte == b'\n') {
        begin.truncate(last + 1);
    }
    let mut end = part(length - room * 3 / 4, room * 3 / 4)?;
    if let Some(first) = end.iter().position(|byte| *byte == b'\n') {
        end.drain(..=first);
    }
    let kept = u64::try_from(begin.len() + end.len()).unwrap_or(u64::MAX);
    Ok(Log {
        file: name,
        begin: text(&begin),
        cut_bytes: length.saturating_sub(kept),
        end: text(&end),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_without_events_is_none_of_a_run() {
        let folder = tempfile::tempdir().unwrap();
        let error = write(folder.path()).unwrap_err().to_string();
        assert!(error.contains("events.jsonl"), "{error}");
    }

    #[test]
    fn a_failure_has_its_cause_the_lines_near_it_and_the_commands_that_fit() {
        let folder = tempfile::tempdir().unwrap();
        let put = |name: &str, text: &str| fs::write(folder.path().join(name), text).unwrap();
        put(
            "events.jsonl",
            r#"{"at_ms":0,"event":"machine","machine":"n1","state":"agent_up"}"#,
        );
        put(
            "workload.json",
            r#"{"broken":"crash","spans_ms":[[1000,null],[2000,null]],"faults":[
                {"fault":"client-cut","machines":["n1"]},{"fault":"thread-pause","machines":["n2"]}]}"#,
        );
        let mut verdict = serde_json::json!({"verdict": "failed", "exits": [{
            "machine": "n1", "service": "db", "at_ms": 20_000_000, "status": "signal 6",
            "kind": "crash", "fails": true, "lines": [],
        }]});
        put("verdict.json", &verdict.to_string());
        let log = String::from_iter((0..40_000).map(|second| format!("[{second}.000] <\x1b\n")));
        let marker = "[20000.000] mvm-ci: the journal is complete up to here\n[20001.";
        let log = log.replace("[20001.", marker);
        for name in ["n1-db.log", "n1-console.log", "client-0.log"] {
            put(name, &log);
        }
        put("n1-proxy.log", "[20000] a process id\n");
        let cause = likely_cause(folder.path()).unwrap();
        expect_test::expect![[r"
            likely cause, at 1.0 s: n1: requests of clients are lost
            in force since 2.0 s: n2: instrumented threads pause
            log lines near the failure at 20000.000 s:
             19997.000 s  n1-db | <␛
             19998.000 s  n1-db | <␛
             19999.000 s  n1-db | <␛
             20000.000 s  n1-db | <␛
             20001.000 s  n1-db | <␛
             20002.000 s  n1-db | <␛
        "]]
        .assert_eq(&cause.to_string());
        verdict["likely_cause"] = serde_json::json!(cause);
        put("verdict.json", &verdict.to_string());
        let page = fs::read_to_string(write(folder.path()).unwrap()).unwrap();
        assert!(page.contains("n1-db | &lt;"));
        assert!(page.contains("mvm-ci regress") && !page.contains("mvm-ci debug"));
        put("n1-db.log", "no time\n");
        let cause = likely_cause(folder.path()).unwrap().to_string();
        assert!(cause.contains("20000.000 s  n1-console"), "{cause}");
        put("inputs.json", r#"{"is_untrusted": true}"#);
        assert!(next_commands(folder.path()).any(|it| it.0 == "regress --test DIR"));
    }

    #[test]
    fn commands_do_not_reveal_the_directories_of_the_host() {
        let named = |current: &str| in_commands(Path::new("/a/b/runs/r"), Path::new(current));
        assert_eq!(named("/a/b"), Folder::Relative("runs/r".to_owned()));
        for current in ["/", "", "/a/c", "/a/b/runs/r"] {
            assert_eq!(named(current), Folder::Name("r".to_owned()), "{current}");
        }
    }

    #[test]
    fn a_large_log_is_cut_between_lines() {
        let folder = tempfile::tempdir().unwrap();
        let line = "[     1.000] hello\n";
        let large = line.repeat(1 << 16);
        fs::write(folder.path().join("events.jsonl"), "").unwrap();
        fs::write(folder.path().join("n1-console.log"), &large).unwrap();
        fs::write(folder.path().join("a-service.log"), "small\n").unwrap();
        fs::write(folder.path().join("empty-qemu.log"), "").unwrap();
        let logs = from_folder(folder.path()).unwrap().logs;
        let [console, service] = &logs[..] else {
            panic!("{} logs", logs.len());
        };
        assert_eq!((service.begin.as_str(), service.cut_bytes), ("small\n", 0));
        let kept = console.begin.len() + console.end.len();
        assert!(kept as u64 <= LOG_BYTES_MAX, "{kept}");
        assert_eq!(kept as u64 + console.cut_bytes, large.len() as u64);
        assert!(console.begin.ends_with(line) && console.end.starts_with(line));
    }
}
