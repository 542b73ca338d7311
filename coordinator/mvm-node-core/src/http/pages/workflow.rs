//! `GET /workflows/{id}`: the state, journal and log of a workflow.

use std::{collections::VecDeque, sync::Arc};

use axum::{extract::State, response::Response};
use maud::{Html, html};
use mvm_flow_core::record::{Reader, Record, What};
use mvm_queue_core::{Answer, Execution, FLOW_KIND, FRAMES_BYTES_MAX, JobId, Query, RawJob};

use super::{
    layout::{Viewer, badge, fact, table},
    replica::ask,
    text::{cut, job_href, time},
};
use crate::{
    flow::Payload,
    http::{App, problem::Problem, store_calls::NamedJob},
    store::Store,
};

/// The latest records shown.
const RECORDS_SHOWN: usize = 500;
/// The maximum number of store reads for one journal.
const READS_MAX: usize = 16;
/// The latest lines of the log are shown, up to this size as HTML.
const LOG_BYTES_SHOWN: usize = 4 * 1024 * 1024;
/// A line of the log is cut after so many characters. [`Reader::shortening`] keeps only one more.
const LINE_CHARS_SHOWN: usize = 64 * 1024;
/// A string is truncated to this number of characters.
const CHARS_SHOWN: usize = 400;

pub(in crate::http) async fn page<S: Store>(
    State(app): State<Arc<App<S>>>,
    viewer: Viewer,
    NamedJob(job): NamedJob,
) -> Result<Response, Problem> {
    let id = job.0.clone();
    let found = match ask(&app, Query::Job { job: job.clone() }).await? {
        Answer::Job { job: Some(job), .. } if job.spec.kind == FLOW_KIND => job,
        _ => {
            let shown: String = id.chars().take(CHARS_SHOWN).collect();
            return Err(
                Problem::not_found(format!("this node knows no workflow {shown:?}"))
                    .hint("its replica may lag; GET /api/v1/workflows on port 27288 lists them"),
            );
        }
    };
    let execution = match ask(&app, Query::Execution { job: job.clone() }).await? {
        Answer::Execution { execution } => execution,
        _ => None,
    };
    let journal = journal(&app, &job).await?;
    let body = render(&found, execution.as_ref(), &journal);
    Ok(viewer.page(&format!("Workflow {id}"), body))
}

/// Reads the journal's rows. The inner error explains why it cannot be decoded.
async fn journal<S: Store>(app: &App<S>, job: &JobId) -> Result<Result<Rows, String>, Problem> {
    let (mut reader, mut rows) = (Reader::shortening(), Rows::default());
    for _ in 0..READS_MAX {
        let query = Query::Frames {
            job: job.clone(),
            from: reader.frames(),
            bytes_max: FRAMES_BYTES_MAX,
        };
        let frames = match ask(app, query).await? {
            Answer::Frames { frames } if !frames.is_empty() => frames,
            _ => break,
        };
        for frame in frames {
            match reader.push(&frame.hex.bytes()) {
                Ok(Some((_, record))) => rows.push(&record),
                Ok(None) => {}
                Err(error) => return Ok(Err(error.to_string())),
            }
        }
    }
    Ok(Ok(rows))
}

fn render(job: &RawJob, execution: Option<&Execution>, journal: &Result<Rows, String>) -> Html {
    html! {
        h1 { "Workflow " a href=(job_href(&job.id)) { (job.id) } }
        (facts(job, execution))
        @match journal {
            Ok(rows) => { (rows.tables()) }
            Err(why) => { p.alert { (why) } }
        }
    }
}

fn facts(job: &RawJob, execution: Option<&Execution>) -> Html {
    let waits = job.waits_for.map_or(String::new(), |what| {
        let until = job
            .wakes_at_ms()
            .map_or(String::new(), |at| format!(" until {}", time(at.0)));
        format!(", waits for {}{until}", what.as_str())
    });
    let (what, input) = match Payload::of_raw(&job.spec) {
        Ok(payload) => (
            format!(
                "{} of {} {}",
                payload.workflow,
                payload.module,
                payload.version.as_deref().unwrap_or_default()
            ),
            payload.input(),
        ),
        Err(why) => (why, String::new()),
    };
    let owner = job.claimed_by.as_deref().unwrap_or("unassigned");
    html! {
        p { (badge(job.state.as_str())) (waits) }
        @if let Some(error) = &job.error { p.alert { (error) } }
        dl.facts.card {
            (fact("Workflow", what))
            (fact("Input", cut(&input, CHARS_SHOWN)))
            (fact("Owner", format!("{owner} (claim {})", job.token)))
            @if let Some(execution) = execution {
                (fact("Journal", format!("{} frames, {} bytes", execution.frames, execution.bytes)))
                (fact("Inbox", format!("{} messages", execution.messages)))
            }
        }
    }
}

/// The rows of the tables, for the latest records of a journal.
#[derive(Default)]
struct Rows {
    timeline: VecDeque<Html>,
    records_skipped: usize,
    /// Each row with its size in bytes.
    log: VecDeque<(Html, usize)>,
    log_bytes: usize,
    lines_skipped: usize,
}

impl Rows {
    fn push(&mut self, record: &Record) {
        self.timeline.push_back(timeline_row(record));
        if self.timeline.len() > RECORDS_SHOWN {
            self.timeline.pop_front();
            self.records_skipped += 1;
        }
        let Some(row) = log_row(record) else {
            return;
        };
        let bytes = row.clone().into_string().len();
        self.log_bytes += bytes;
        self.log.push_back((row, bytes));
        while self.log_bytes > LOG_BYTES_SHOWN
            && let Some((_, bytes)) = self.log.pop_front()
        {
            self.log_bytes -= bytes;
            self.lines_skipped += 1;
        }
    }

    fn tables(&self) -> Html {
        html! {
            h2 { "Journal" }
            @if self.records_skipped > 0 { p { (self.records_skipped) " earlier records are not shown" } }
            (table(&["Time", "Event", "Detail"], html! { @for row in &self.timeline { (row) } }))
            @if !self.log.is_empty() {
                h2 { "Log" }
                @if self.lines_skipped > 0 { p { (self.lines_skipped) " earlier lines are not shown" } }
                (table(&["Time", "Level", "Line"], html! { @for (row, _) in &self.log { (row) } }))
            }
        }
    }
}

fn timeline_row(record: &Record) -> Html {
    let (at, what, with) = match record {
        Record::Began { .. } => return Html::default(),
        Record::Taken { epoch, by, at } => {
            (at, format!("taken by {by}"), format!("owner {}", epoch.0))
        }
        Record::Asked { what, at, .. } => (at, what.to_string(), "sent".into()),
        Record::Waiting {
            what, until, at, ..
        } => (at, what.to_string(), format!("until {}", time(until.0))),
        Record::Answered {
            what, answer, at, ..
        } => (
            at,
            what.as_ref().map(ToString::to_string).unwrap_or_default(),
            serde_json::to_string(answer).unwrap_or_default(),
        ),
    };
    html! { tr { td { (time(at.0)) } td.wrap { (cut(&what, CHARS_SHOWN)) } td.wrap { code { (cut(&with, CHARS_SHOWN)) } } } }
}

fn log_row(record: &Record) -> Option<Html> {
    let Record::Answered {
        what: Some(What::Log { level, text }),
        at,
        ..
    } = record
    else {
        return None;
    };
    Some(html! { tr { td { (time(at.0)) } td { (level) } td { (cut(text, LINE_CHARS_SHOWN)) } } })
}

#[cfg(test)]
mod tests {
    use mvm_flow_core::{
        abi::{Answer, Command, Line},
        id::{Epoch, UnixMillis},
        record::Digest,
    };
    use mvm_queue_core::{Change, JobSpec, RequestId};

    use super::*;
    use crate::store::MemoryStore;

    #[test]
    fn nothing_a_workflow_said_becomes_markup() {
        let command = Command::Log(Line::Info("<script>".into()));
        let records = [
            Record::Taken {
                epoch: Epoch(1),
                by: "<b>".into(),
                at: UnixMillis(0),
            },
            Record::Answered {
                digest: Digest::of(&command, &[]),
                what: Some(What::of(&command)),
                answer: Answer::String("<i>".into()),
                secret: None,
                message: None,
                at: UnixMillis(7),
            },
        ];
        let store = MemoryStore::new();
        let payload = serde_json::json!({ "module": "<u>", "workflow": "<s>", "input": "<img>" });
        let submit = mvm_queue_core::Command {
            request: RequestId("r".into()),
            at: mvm_queue_core::UnixMillis(0),
            change: Change::Submit {
                job: JobId("wkf_0000000000001".into()),
                submitted_on: 1,
                spec: Box::new(JobSpec::new("flow", payload)),
                tick: None,
            },
        };
        store.apply(&submit);
        let job = JobId("wkf_0000000000001".into());
        let answer = store.answer(&Query::Job { job });
        let mvm_queue_core::Answer::Job { job: Some(job) } = answer else {
            panic!("{answer:?}");
        };
        let mut rows = Rows::default();
        records.iter().for_each(|record| rows.push(record));
        let html = render(&job, None, &Ok(rows)).into_string();
        for markup in ["<script>", "<b>", "<i>", "<u>", "<s>", "<img>"] {
            assert!(!html.contains(markup), "{markup} in {html}");
        }
        for shown in [
            "taken by &lt;b&gt;",
            "1970-01-01T00:00:00.007Z",
            "&lt;script&gt;",
        ] {
            assert!(html.contains(shown), "{shown} in {html}");
        }
    }
}
