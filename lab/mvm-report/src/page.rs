//! The page: what matters most comes first, and all of it can be read without its script.

use std::{collections::HashSet, fmt::Write as _};

use mvm_verdict::Verdict;

use crate::{
    Inputs, Log, branches, conclusion, coverage, data,
    events::Story,
    exits,
    findings::{self, Finding, Layout, Role, Rows},
    focus::Focus,
    history::{End, History, Operation},
    json::{elements, strings},
    outcome::{Outcome, sign},
    properties,
    text::{counted, duration, escape, folded, grouped, link},
    workload::{Workload, command},
};

const STYLE: &str = include_str!("../assets/report.css");
/// In this order: each uses those before.
const SCRIPTS: [&str; 7] = [
    include_str!("../assets/data.js"),
    include_str!("../assets/rows.js"),
    include_str!("../assets/faults.js"),
    include_str!("../assets/marks.js"),
    include_str!("../assets/plots.js"),
    include_str!("../assets/branches.js"),
    include_str!("../assets/page.js"),
];
/// The events have this much room among the logs.
const EVENTS_BYTES_MAX: usize = 1 << 20;
/// So many offending operations are listed; the time line marks all.
const OFFENDING_MAX: usize = 100;
/// So many findings are drawn; the others are listed.
const PICTURES_MAX: usize = 20;

/// Makes the page. It is complete in itself: nothing is loaded from elsewhere.
///
/// [`Inputs`] has no `workload.json`, so only the page of [`crate::write`] has a workload's coverage and commands.
pub fn render(inputs: &Inputs) -> String {
    render_run(inputs, None, None, "")
}

/// Reads the events, and adds the faults that only the workload has recorded.
pub(crate) fn story(events: &str, workload: Option<&Workload>) -> Story {
    let mut story = Story::read(events);
    story
        .bands
        .extend(workload.into_iter().flat_map(Workload::bands));
    story
        .bands
        .sort_by(|one, other| one.from_ms.total_cmp(&other.from_ms));
    if let Some(workload) = workload {
        workload.name_aims(&mut story.bands);
    }
    story
}

pub(crate) fn focused_history(
    inputs: &Inputs,
    story: &Story,
    outcome: &Outcome,
    findings: &[Finding],
) -> (History, Option<Focus>) {
    let history = inputs.history.as_deref().unwrap_or_default();
    let history = History::read(history, story.first_ms, &roles(outcome, findings));
    let focus = Focus::of(&history, findings.first(), &story.bands)
        .or_else(|| Focus::of_property(&outcome.properties, &story.bands))
        .or_else(|| Focus::of_exit(&outcome.exits, &story.bands));
    (history, focus)
}

/// `next` is the HTML of the commands that follow a failure.
pub(crate) fn render_run(
    inputs: &Inputs,
    workload: Option<&Workload>,
    explained: Option<&str>,
    next: &str,
) -> String {
    let story = story(&inputs.events, workload);
    let lost = workload.and_then(Workload::lost);
    let outcome = Outcome::of(inputs.verdict.as_deref(), &story, lost);
    let findings = Finding::all(&outcome.findings);
    let (mut history, focus) = focused_history(inputs, &story, &outcome, &findings);
    if workload.is_some() {
        history.qualify_nodes();
    }
    let scenario = outcome.scenario.as_ref().or(story.scenario.as_ref());
    let title = escape(scenario.unwrap_or(&inputs.name));
    let verdict = outcome.verdict;
    let style = match findings.is_empty() {
        true => "",
        false => findings::STYLE,
    };
    let tab = format!("{} {title}: {}", sign(verdict), verdict.word());
    let mut page = start(&tab, style, "'unsafe-inline'");
    page += &head(&title, &outcome, lost);
    page += &objections(&history, &outcome, &findings);
    page += &exits::section(&outcome.exits);
    page += &near_failure(&outcome);
    page += &commands(&outcome, workload, next);
    page += &facts(inputs, &story, &outcome);
    let coverage = workload.map(|workload| coverage::section(workload.coverage()));
    let summary =
        coverage.unwrap_or_default() + &properties::section(&outcome.properties) + &steps(&story);
    // A violation is explained by its time line, and a pass by what was tested.
    page.extend(match (explained.and_then(branches::section), &focus) {
        (None, None) => [summary, time_line(&story, &history)],
        (branches, _) => [
            branches.unwrap_or_default() + &time_line(&story, &history),
            summary,
        ],
    });
    page += &logs(inputs, &story);
    page += "</main>\n<script type=\"application/json\" id=\"data\">";
    page += &data::json(&story, &history, &outcome, focus);
    page += "</script>\n<script>\n\"use strict\";\n{\n";
    page.extend(SCRIPTS);
    page += "}\n</script>\n</body>\n</html>\n";
    page
}

/// A page up to its content. The title is escaped already; `scripts` is the policy's `script-src`.
pub(crate) fn start(title: &str, more_style: &str, scripts: &str) -> String {
    format!(
        "<!doctype html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\">\n\
         <meta http-equiv=\"Content-Security-Policy\" \
         content=\"default-src 'none'; style-src 'unsafe-inline'; script-src {scripts}\">\n\
         <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\n\
         <meta name=\"color-scheme\" content=\"light dark\">\n\
         <title>{title}</title>\n<style>\n{STYLE}{more_style}</style>\n</head>\n<body>\n<main>\n"
    )
}

/// The operations of violations. A run of an earlier release lists them without findings, and so without a culprit.
fn roles(outcome: &Outcome, findings: &[Finding]) -> Vec<(u64, Role)> {
    let listed = outcome.offending.iter();
    let listed = listed.map(|index| (*index, Role::Witness));
    listed
        .chain(findings.iter().flat_map(Finding::roles))
        .collect()
}

fn head(title: &str, outcome: &Outcome, lost: Option<u64>) -> String {
    let verdict = outcome.verdict;
    // The reason begins with the count, unless a script caught the violation.
    let reason = outcome.reason.trim_start_matches("at least ");
    let first_word = reason.split(' ').next().unwrap_or_default();
    let lost =
        lost.filter(|count| first_word != grouped(*count) && first_word != count.to_string());
    let lost = lost.map(|count| {
        let writes = counted(count, "acknowledged write", "acknowledged writes");
        format!("<p class=\"reason lost\">The final reads miss at least {writes}.</p>\n")
    });
    let mut reasons = String::new();
    if outcome.conclusion.decisive().is_none() {
        reasons += &format!("<p class=\"reason\">{}</p>\n", escape(&outcome.reason));
    }
    if outcome.conclusion.is_empty() {
        for remark in &outcome.remarks {
            reasons += &format!("<p class=\"reason gap\">{}</p>\n", escape(remark));
        }
    }
    reasons += &conclusion::list(&outcome.conclusion);
    format!(
        "<header class=\"{}\">\n<p class=\"verdict\" id=\"verdict\"><span aria-hidden=\"true\">{}</span> {}</p>\n\
         <h1>{title}</h1>\n{}{reasons}</header>\n",
        verdict.word().replace(' ', "-"),
        sign(verdict),
        verdict.word(),
        lost.unwrap_or_default(),
    )
}

/// Returns the section with the likely cause and the stacks of crashes.
fn near_failure(outcome: &Outcome) -> String {
    let mut text = String::from_iter(outcome.likely_cause.iter().map(ToString::to_string));
    for core in elements(&outcome.cores) {
        let _ = writeln!(
            text,
            "{} on {} left a core",
            core["process"], core["machine"]
        );
        for frame in strings(&core["frames"]) {
            let _ = writeln!(text, "    {frame}");
        }
    }
    if text.is_empty() {
        return text;
    }
    let text = escape(&text);
    format!("<section id=\"cause\">\n<h2>Near the failure</h2>\n<pre>{text}</pre></section>\n")
}

fn commands(outcome: &Outcome, workload: Option<&Workload>, next: &str) -> String {
    let mut commands = workload.map(Workload::commands).unwrap_or_default();
    // `mvm-ci replay` cannot repeat the steps of a Rust test.
    let is_rust_test = outcome.command.iter().any(|word| word == "cargo");
    if is_rust_test || commands.is_empty() && !outcome.command.is_empty() {
        commands += &command("again", "Run it again", &outcome.command);
    }
    if outcome.verdict == Verdict::Failed && !is_rust_test {
        commands += next;
    }
    format!("<div id=\"commands\">\n{commands}</div>\n")
}

fn facts(inputs: &Inputs, story: &Story, outcome: &Outcome) -> String {
    let mut facts = String::new();
    let mut fact = |name: &str, value: Option<String>| {
        if let Some(value) = value.filter(|value| !value.is_empty()) {
            let _ = write!(
                facts,
                "<div><dt>{name}</dt><dd>{}</dd></div>",
                escape(&value)
            );
        }
    };
    let failed = story.steps.iter().find(|step| step.failure.is_some());
    fact("Failed step", failed.map(|step| step.name.clone()));
    fact("Took", outcome.duration_ms.map(duration));
    fact("Seed", story.seed.clone());
    fact("Machines", machines(story));
    fact("Host", story.environment.clone());
    fact("mvm-ci", story.lab_version.clone());
    fact("Run directory", Some(inputs.name.clone()));
    format!("<dl>{facts}</dl>\n")
}

fn machines(story: &Story) -> Option<String> {
    /// A longer list says less than its length.
    const NAMED_MAX: usize = 12;
    let count = story.machines.len();
    let names = story.machines.iter().take(NAMED_MAX);
    let names: Vec<&str> = names.map(|machine| machine.name.as_str()).collect();
    let more = if count > NAMED_MAX { ", …" } else { "" };
    (count > 0).then(|| format!("{count}: {}{more}", names.join(", ")))
}

/// What a checker objects to: its findings, its other sentences, and a table of the operations.
fn objections(history: &History, outcome: &Outcome, findings: &[Finding]) -> String {
    let mut table = offending_table(history);
    if !findings.is_empty() && !table.is_empty() {
        // The pictures show the same operations; the table adds their errors and the way to the run's time line.
        table = folded("Find these operations in the run", &table);
    }
    let layout = Layout {
        rows: Rows::WithoutPicture,
        // Each picture moves the time line further down.
        folds_repeats: true,
        pictures_max: PICTURES_MAX,
    };
    let articles = findings::articles(findings, layout);
    let content = articles + &explanation(outcome, findings) + &table;
    if content.is_empty() {
        return content;
    }
    let title = match outcome.verdict {
        Verdict::Failed => "Violations",
        _ => "Checker output",
    };
    format!("<section id=\"violation\">\n<h2>{title}</h2>\n{content}</section>\n")
}

/// The lines of the explanation that belong to no finding, and are not in the head.
fn explanation(outcome: &Outcome, findings: &[Finding]) -> String {
    fn bare(line: &str) -> &str {
        line.trim().trim_end_matches(':')
    }
    let mut shown: HashSet<&str> = findings.iter().flat_map(Finding::lines).map(bare).collect();
    for finding in outcome.conclusion.findings() {
        shown.extend(finding.evidence.message.lines().map(bare));
        shown.extend(finding.evidence.details.iter().map(|line| bare(line)));
    }
    if !outcome.exits.is_empty() {
        shown.extend(outcome.reason.lines().map(bare));
    }
    let lines = outcome.explanation.iter();
    let lines = lines.filter(|line| !shown.contains(bare(line)));
    let items: String = lines
        .map(|line| format!("<li>{}</li>", escape(line)))
        .collect();
    let list = if findings.is_empty() { "ol" } else { "ul" };
    match items.is_empty() {
        true => items,
        false => format!("<{list} class=\"explanation\">{items}</{list}>\n"),
    }
}

fn offending_table(history: &History) -> String {
    let rows = history.operations.iter().enumerate();
    let mut offending: Vec<_> = rows
        .filter(|(_, operation)| operation.role.is_some())
        .collect();
    if offending.is_empty() {
        return String::new();
    }
    let mut table = "<div class=\"wide\"><table id=\"offending\">\n<thead><tr><th>Operation</th><th>Process</th>\
                     <th>Node</th><th class=\"number\">Start</th><th class=\"number\">Duration</th><th>Outcome</th><th>Role</th><th></th></tr></thead>\n<tbody>\n"
        .to_owned();
    // Culprits are the last to be left out.
    offending.sort_by_key(|(_, operation)| operation.role);
    let mut listed = offending[..offending.len().min(OFFENDING_MAX)].to_vec();
    listed.sort_by_key(|(row, _)| *row);
    for (row, operation) in listed {
        table += &offending_row(row, operation);
    }
    table += "</tbody></table></div>\n";
    if let Some(more @ 1..) = offending.len().checked_sub(OFFENDING_MAX) {
        let _ = writeln!(
            table,
            "<p class=\"quiet\">The time line marks {more} more.</p>"
        );
    }
    table
}

fn offending_row(row: usize, operation: &Operation) -> String {
    let end = match operation.end {
        End::Ok => "ok",
        End::Fail => "failed",
        End::Info => "unknown",
    };
    let end = match operation.error.as_str() {
        "" => end.to_owned(),
        error => format!("{end}: {error}"),
    };
    let took = operation.to_ms.map(|to_ms| took(to_ms - operation.from_ms));
    let index = operation
        .index()
        .map(|index| format!("<span class=\"quiet\">#{index}</span> "));
    let (class, role) = operation.role.and_then(Role::sign).unwrap_or_default();
    format!(
        "<tr><td>{}<code>{}</code></td><td>{}</td><td>{}</td><td class=\"number\">{:.3} s</td><td class=\"number\">{}</td>\
         <td>{}</td><td><i class=\"swatch {class}\" aria-hidden=\"true\"></i>{role}</td><td><button type=\"button\" data-row=\"{row}\">Show</button></td></tr>\n",
        index.unwrap_or_default(),
        escape(&operation.words()),
        escape(&operation.process),
        escape(&operation.node),
        operation.from_ms / 1000.0,
        took.unwrap_or_else(|| "–".to_owned()),
        escape(&end),
    )
}

/// Operations may be quicker than what [`duration`] tells apart.
fn took(ms: f64) -> String {
    match ms {
        ..10.0 => format!("{ms:.2} ms"),
        _ => duration(ms),
    }
}

fn steps(story: &Story) -> String {
    if story.steps.is_empty() {
        return String::new();
    }
    let mut section = "<section>\n<h2>Steps</h2>\n<ol class=\"steps\">\n".to_owned();
    for step in &story.steps {
        let (class, sign, word) = match (&step.failure, step.to_ms) {
            (Some(_), _) => ("bad", "✗", "failed"),
            (None, Some(_)) => ("good", "✓", "passed"),
            (None, None) => ("open", "?", "not ended"),
        };
        let to_ms = step.to_ms.unwrap_or(story.last_ms);
        let _ = write!(
            section,
            "<li class=\"{class}\"><span class=\"sign\" role=\"img\" aria-label=\"{word}\">{sign}</span> \
             <span>{}</span> <span class=\"time\">{}</span>",
            escape(&step.name),
            duration(to_ms - step.from_ms)
        );
        if let Some(failure) = step
            .failure
            .as_deref()
            .filter(|failure| !failure.is_empty())
        {
            let _ = write!(section, "<p>{}</p>", escape(failure));
        }
        section += "</li>\n";
    }
    section + "</ol>\n</section>\n"
}

fn time_line(story: &Story, history: &History) -> String {
    let mut section = include_str!("../assets/time_line.html").to_owned();
    if history.cut > 0 {
        let _ = writeln!(
            section,
            "<p class=\"quiet\">The chart and its counts have an even sample of the operations, and all of them around the first violation. {} more are only in <a href=\"./history.jsonl\">history.jsonl</a>.</p>",
            history.cut
        );
    }
    if !story.bands.is_empty() {
        section += "<details><summary>Faults as a list</summary>\n<div class=\"wide\"><table>\n<thead><tr><th>Fault</th>\
                    <th class=\"number\">From</th><th class=\"number\">To</th></tr></thead>\n<tbody>\n";
        for band in &story.bands {
            let to = band.to_ms.map_or("the end".to_owned(), |to_ms| {
                format!("{:.3} s", to_ms / 1000.0)
            });
            let _ = writeln!(
                section,
                "<tr><td>{}</td><td class=\"number\">{:.3} s</td><td class=\"number\">{to}</td></tr>",
                escape(&band.name),
                band.from_ms / 1000.0
            );
        }
        section += "</tbody></table></div></details>\n";
    }
    section + "</section>\n"
}

fn logs(inputs: &Inputs, story: &Story) -> String {
    let events = part_of("events.jsonl", &story.log);
    let mut section = "<section id=\"logs\">\n<h2>Logs</h2>\n".to_owned();
    for log in std::iter::once(&events).chain(&inputs.logs) {
        let name = match log.file.as_str() {
            "events.jsonl" => "the run",
            file => file.strip_suffix(".log").unwrap_or(file),
        };
        let _ = write!(
            section,
            "<details class=\"log\" data-name=\"{}\"><summary>{}</summary>\n<p><a href=\"{}\">{}</a></p>\n<pre tabindex=\"0\">\n{}",
            escape(name),
            escape(name),
            link(&log.file),
            escape(&log.file),
            escape(&log.begin)
        );
        if log.cut_bytes > 0 {
            let _ = write!(
                section,
                "<em>… {} KB omitted; see the file …</em>\n{}",
                log.cut_bytes.div_ceil(1000),
                escape(&log.end)
            );
        }
        section += "</pre></details>\n";
    }
    section + "</section>\n"
}

/// Keeps the begin and more of the end where there is no room for all.
fn part_of(file: &str, text: &str) -> Log {
    let file = file.to_owned();
    if text.len() <= EVENTS_BYTES_MAX {
        let begin = text.to_owned();
        return Log {
            file,
            begin,
            ..Log::default()
        };
    }
    let line_end = |from: usize| {
        let bytes = text.as_bytes().iter().skip(from);
        from + bytes.take_while(|byte| **byte != b'\n').count() + 1
    };
    let begin = text
        .get(..line_end(EVENTS_BYTES_MAX / 4))
        .unwrap_or_default();
    let end = text
        .get(line_end(text.len() - EVENTS_BYTES_MAX / 2)..)
        .unwrap_or_default();
    Log {
        file,
        begin: begin.to_owned(),
        cut_bytes: text.len().saturating_sub(begin.len() + end.len()) as u64,
        end: end.to_owned(),
    }
}
