//! `report.html`: one page that tells what happened in a run, and needs no network.
//!
//! [`render`] makes the page from the text of the run folder's files and does no I/O. [`write`] reads a run folder and puts
//! the page into it, with the coverage and the commands of a workload. Every input may be missing, cut in mid-line or from a
//! newer version: what cannot be read is left out.
//!
//! The page of `mvm-ci check --html` is made here too, because both pages draw a checker's findings.

mod bands;
mod branches;
mod cause;
mod checks;
mod conclusion;
mod coverage;
mod data;
mod events;
mod exits;
mod findings;
mod focus;
mod folder;
mod history;
mod hunt;
mod json;
mod outcome;
mod page;
mod properties;
mod queue;
mod text;
mod workload;

#[doc(hidden)]
pub use self::hunt::render_hunt;
#[doc(hidden)]
pub use self::{branches::EXPLANATION, checks::render_checks, folder::describe_interval};
pub use self::{
    cause::LikelyCause,
    folder::{REPORT, ReportError, from_folder, likely_cause, next_commands, write},
    page::render,
};

/// What a page is made from.
#[derive(Clone, Debug, Default)]
pub struct Inputs {
    /// The run folder's name.
    pub name: String,
    /// `events.jsonl`.
    pub events: String,
    /// `verdict.json`: what the runner says, what a checker says, or both.
    pub verdict: Option<String>,
    /// `history.jsonl`: the clients' operations.
    pub history: Option<String>,
    /// What the machines and their services wrote.
    pub logs: Vec<Log>,
}

/// A log file, or the parts of it that the page has room for.
#[derive(Clone, Debug, Default)]
pub struct Log {
    /// Its name in the run folder.
    pub file: String,
    /// Its beginning; all of it if nothing was cut.
    pub begin: String,
    /// How many bytes were cut after that.
    pub cut_bytes: u64,
    /// Its end, behind what was cut.
    pub end: String,
}
