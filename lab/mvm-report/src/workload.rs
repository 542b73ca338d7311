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

    /// Returns each fault that happened, with its start and end.
    fn faults(&self) -> impl Iterator<Item = (&Value, &Value)> {
        let spans = elements(&self.file["spans_ms"]);
        elements(&self.file["faults"]).iter().zip(spans)
    }

    /// Adds its file call to the outages of each aimed fault that hit. `bands` are in order.
    pub(crate) fn name_aims(&self, bands: &mut [Band]) {
        for (fault, span) in self.faults() {
            let (Some(label), Some(from), Some(to)) =
                (aim_label(&fault["aim"]), span[0].as_f64(), span[1].as_f64())
            else {
                continue;
            };
            for machine in strings(&fault["machines"]) {
                // An earlier outage in the span only began the recovery at which the fault aims.
                let last = bands.iter_mut().rfind(|band| {
                    let (names, _) = band.name.split_once(": ").unwrap_or_default();
                    band.kind == Kind::Machine
                        && (from..to).contains(&band.from_ms)
                        && names.split(", ").any(|name| name == machine)
                });
                if let Some(band) = last.filter(|band| !band.name.ends_with(&label)) {
                    band.name += &label;
                }
            }
        }
    }

    /// What no event of the lab has: cuts of clients, thread pauses, and the time from a kill to
    /// its restart.
    pub(crate) fn bands(&self) -> impl Iterator<Item = Band> {
        self.faults().filter_map(|(fault, span)| {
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
            Folder::Name(_) => ", with the run directory's path in place of its name",
        };
        let _ = writeln!(
            html,
            "<p class=\"quiet advice\">Run from the directory in which the test was started{advice}. \
             If the test has moved, add <code>--test DIR</code>.</p>"
        );
        html
    }
}

fn aim_label(aim: &Value) -> Option<String> {
    let (call, path) = (
        aim["target"]["point"]["call"].as_str()?,
        aim["hit"].as_str()?,
    );
    Some(match aim["during"] == "recovery" {
        true => format!(" (aimed at {call} {path}, during recovery)"),
        false => format!(" (aimed at {call} {path})"),
    })
}

/// A labelled command line that one click selects.
pub(crate) fn command(id: &str, label: &str, words: &[String]) -> String {
    format!(
        "<p class=\"label\" id=\"{id}\">{label}</p>\n<pre class=\"command\" tabindex=\"0\" aria-labelledby=\"{id}\">{}</pre>\n",
        escape(&shell_line(words))
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_last_outage_of_an_aimed_fault_that_hit_names_its_call() {
        let fault = |machines: &[&str], during: &str, hit: Option<&str>| {
            let aim = json!({"during": during, "target": {"point": {"call": "sync"}}, "hit": hit});
            json!({"machines": machines, "aim": aim})
        };
        let faults = [
            fault(&["n1"], "recovery", Some("/a")),
            fault(&["n2"], "work", None),
            fault(&["n1", "n2"], "work", Some("/b")),
        ];
        let file = json!({"faults": faults, "spans_ms": [[0, 3], [2, 3], [3, 4]]});
        let workload = Workload::read(&file.to_string(), Folder::Name(String::new())).unwrap();
        let outages = [(0.0, "n1"), (1.0, "n1"), (2.0, "n2"), (3.0, "n1, n2")];
        let mut bands = outages.map(|(from_ms, names)| Band {
            name: format!("{names}: off"),
            kind: Kind::Machine,
            row: String::new(),
            from_ms,
            to_ms: None,
        });
        workload.name_aims(&mut bands);
        let expected = [
            "n1: off",
            "n1: off (aimed at sync /a, during recovery)",
            "n2: off",
            "n1, n2: off (aimed at sync /b)",
        ];
        assert_eq!(bands.map(|band| band.name), expected);
    }
}
