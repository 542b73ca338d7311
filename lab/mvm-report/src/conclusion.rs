//! The key `evidence` of a run or a hunt: each finding, with the cause and remedy of its code.

use mvm_verdict::{Conclusion, Context, Evidence, Finding, MANUAL_PAGE};
use serde::Deserialize as _;
use serde_json::Value;

use crate::text::{counted, escape, folded};

/// Further findings are folded, so that they do not fill the first screen.
const UNFOLDED_MAX: usize = 5;

/// Returns no findings for a file of an older version, or one with the codes of a newer version.
pub(crate) fn read(document: &Value) -> Conclusion {
    Conclusion::deserialize(&document["evidence"]).unwrap_or_default()
}

pub(crate) fn list(conclusion: &Conclusion) -> String {
    let mut items = conclusion.findings().iter().map(item);
    let mut html = String::from_iter(items.by_ref().take(UNFOLDED_MAX));
    if let more @ 1.. = items.len() {
        html += &folded(&format!("{more} more"), &String::from_iter(items));
    }
    html
}

fn item(finding: &Finding) -> String {
    let evidence = &finding.evidence;
    let effect = match finding.is_remark() {
        true => "remark",
        false => finding.effect.verdict().word(),
    };
    let mut label = effect.to_owned();
    if evidence.context == Context::Caught {
        label += ", caught by the test";
    }
    if let Some(count) = finding.episodes {
        label += &format!(" in {}", counted(count as u64, "episode", "episodes"));
    }
    let mut html = observation(&label, evidence);
    html.extend(evidence.doubts.iter().map(|it| observation("doubt", it)));
    if let Some(how) = &finding.allow {
        let how = escape(how);
        html += &format!("<p class=\"quiet\">To allow it, <code>{how}</code></p>\n");
    }
    format!("<div class=\"observation\" data-effect=\"{effect}\">\n{html}</div>\n")
}

fn observation(label: &str, evidence: &Evidence) -> String {
    let code = evidence.code;
    let time = evidence
        .at_ms
        .map(|ms| format!("{:.3} s", ms as f64 / 1000.0));
    let facts = [&evidence.subject, &evidence.machine, &time]
        .into_iter()
        .flatten();
    let facts = String::from_iter(facts.map(|fact| format!(" · {}", escape(fact))));
    let mut html = format!(
        "<p class=\"label\">{label}: <b>{code}</b>{facts}</p>\n<p class=\"reason\">{}</p>\n",
        escape(evidence.message.trim_end())
    );
    if !evidence.details.is_empty() {
        html += &format!("<pre>{}</pre>\n", escape(&evidence.details.join("\n")));
    }
    let advice = escape(&format!("{} Remedy: {}", code.cause(), code.remedy()));
    let parts = advice.split('`').enumerate();
    let advice = String::from_iter(parts.map(|(index, part)| match index % 2 {
        0 => part.to_owned(),
        _ => format!("<code>{part}</code>"),
    }));
    html + &format!("<p class=\"quiet\">{advice} See {MANUAL_PAGE}#{code}.</p>\n")
}
