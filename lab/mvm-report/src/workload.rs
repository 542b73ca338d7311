//! What `workload.json` adds to the page, and the commands that repeat a run. [`crate::coverage`] draws the coverage tables.

use std::fmt::Write as _;

use serde_json::Value;

use crate::{
    bands::{Band, Kind},
    json::{elements, string, strings},
    outcome::shell_line,
    text::escape,
};

/// The `workload.json` of a run. Version 1 has neither `coverage` nor `lost`.
#[derive(Debug)]
pub(crate) struct Workload {
    file: Value,
    folder: Folder,
}

/// How commands name the run folder. Pages are passed on, so it is never an absolute path.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Folder {
    /// Its path from the working directory.
    Relative(String),
    /// Only its name, because it is not below the working directory.
    Name(String),
}

impl Folder {
    /// Returns the HTML of a command that takes this run.
    pub(crate) fn command(&self, verb: &str, label: &str) -> String {
        let (Folder::Relative(path) | Folder::Name(path)) = self;
        // A leading dash would make it a flag.
        let prefix = if path.starts_with('-') { "./" } else { "" };
        let mut words = Vec::from_iter(format!("mvm-ci {verb}").split(' ').map(String::from));
        words.push(format!("{prefix}{path}"));
        command(&words[1], label, &words)
    }
}

impl Workload {
    /// Returns nothing unless the text is a JSON object.
    pub(crate) fn read(text: &str, folder: Folder) -> Option<Workload> {
        let file = serde_json::from_str(text).ok().filter(Value::is_object)?;
        Some(Workload { file, folder })
    }

    pub(crate) fn coverage(&self) -> &Value {
        &self.file["coverage"]
    }

    /// What no event of the lab has: cuts of clients, thread pauses, and the time from a kill to
    /// its restart.
    pub(crate) fn bands(&self) -> impl Iterator<Item = Band> {
        let faults = elements(&self.file["faults"])
            .iter()
            .zip(elements(&self.file["spans_ms"]));
        faults.filter_map(|(fault, span)| {
            let (what, kind, row) = match (fault["fault"].as_str()?, fault["replies"] == true) {
                ("client-cut", true) => ("replies to clients are lost", Kind::Cut, "client cut"),
                ("client-cut", false) => ("requests of clients are lost", Kind::Cut, "client cut"),
                ("thread-pause", _) => ("instrumented threads pause", Kind::Inside, "thread pause"),
                ("kill", _) => (
                    "killed, and down until the lab starts it",
                    Kind::Machine,
                    "killed",
                ),
                _ => return None,
            };
            let machines = strings(&fault["machines"]).join(", ");
            Some(Band {
                name: format!("{machines}: {what}"),
                kind,
                row: row.to_owned(),
                from_ms: span[0].as_f64()?,
                to_ms: span[1].as_f64(),
            })
        })
    }

    /// The number of acknowledged writes that the final reads miss, if there are any.
    pub(crate) fn lost(&self) -> Option<u64> {
        self.file["lost"].as_u64().filter(|count| *count > 0)
    }

    pub(crate) fn has_violation(&self) -> bool {
        string(&self.file["broken"])
            .or(string(&self.file["property"]))
            .is_some()
    }

    /// The HTML of the `replay` command, and of `shrink` if the run found a violation.
    pub(crate) fn commands(&self) -> String {
        let mut html = self.folder.command("replay", "Replay the same faults");
        if self.has_violation() {
            let label = "Find fewer and shorter faults that still cause the violation";
            html += &self.folder.command("shrink", label);
        }
        let advice = match self.folder {
            Folder::Relative(_) => "",
            Folder::Name(_) => ", with the run folder's path in place of its name",
        };
        let _ = writeln!(
            html,
            "<p class=\"quiet advice\">Run from the directory in which the test was started{advice}. \
             If the test has moved, add <code>--test DIR</code>.</p>"
        );
        html
    }
}

/// A labelled command line that one click selects.
pub(crate) fn command(id: &str, label: &str, words: &[String]) -> String {
    format!(
        "<p class=\"label\" id=\"{id}\">{label}</p>\n<pre class=\"command\" tabindex=\"0\" aria-labelledby=\"{id}\">{}</pre>\n",
        escape(&shell_line(words))
    )
}
