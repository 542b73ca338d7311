//! The page of `mvm-ci merge`: each test's verdict and totals, with links to its episodes.

use mvm_property::Properties;
use mvm_verdict::Verdict;
use serde::Deserialize as _;
use serde_json::Value;

use crate::{
    conclusion, coverage,
    json::{elements, string, strings},
    outcome::{sign, verdict_of_checker},
    page, properties,
    text::{duration, escape, folded, link, short},
};

/// This page has no time line for the buttons of properties.
const STYLE: &str = "#properties button { display: none; }\n\
    article + article { margin-top: 56px; padding-top: 32px; border-top: 2px solid var(--line); }\n\
    .episodes td:not(:last-child) { white-space: nowrap; }\n\
    pre.explanation { white-space: pre-wrap; max-width: none; }\n";
/// Longer lists of shards and episodes are folded after this many rows.
const UNFOLDED_MAX: usize = 20;

/// Makes a self-contained page, without a script, from the `verdict.json` of a merge.
#[doc(hidden)]
pub fn render_hunt(document: &Value) -> String {
    let tests = worst_first(&document["tests"]);
    let names = Vec::from_iter(tests.iter().map(|test| text(&test["name"]))).join(", ");
    let verdict = verdict(document);
    let title = format!("{} {names}: {}", sign(verdict), verdict.word());
    let mut page = page::start(&title, STYLE, "'none'");
    page.extend(tests.iter().map(|test| article(test, document)));
    page + "</main>\n</body>\n</html>\n"
}

fn article(test: &Value, document: &Value) -> String {
    let mut html = format!(
        "<article>\n<header>\n{}\n<h1>{}</h1>\n",
        badge(test),
        text(&test["name"])
    );
    let conclusion = conclusion::read(test);
    html += &conclusion::list(&conclusion);
    if conclusion.is_empty() {
        html += &element("p", "reason", &text(&test["message"]));
        html += &element(
            "pre",
            "explanation",
            &escape(&strings(&test["explanation"]).join("\n")),
        );
        html += &element(
            "p",
            "reason gap",
            &escape(&strings(&test["remarks"]).join("\n")),
        );
    }
    html += "</header>\n";
    if let Some(command) = string(&test["replay"]) {
        let label =
            "Replay it in the directory of this page. --test DIR names your copy of the test.";
        html += &element("p", "label", label);
        html += &element("pre", "command", &escape(command));
    }
    html += &facts(document);
    let episodes = worst_first(&test["episodes"]).into_iter().map(episode_row);
    html += &section("Episodes", &Vec::from_iter(episodes));
    html += &coverage::section(&test["coverage"]);
    html += &properties::section(&Properties::deserialize(&test["properties"]).unwrap_or_default());
    let shards = elements(&test["shards"]).iter();
    let shards = shards.map(|line| format!("<tr><td>{}</td></tr>\n", text(line)));
    html + &section("Shards", &Vec::from_iter(shards)) + "</article>\n"
}

fn facts(document: &Value) -> String {
    let seed = document["seed"].as_u64().map(|seed| seed.to_string());
    let mut html = String::from("<dl>\n");
    for (name, value) in [
        ("Hunt ID", text(&document["hunt_id"])),
        ("Seed", seed.unwrap_or_default()),
        ("Flags", escape(&strings(&document["flags"]).join(" "))),
    ] {
        if !value.is_empty() {
            html += &format!("<div><dt>{name}</dt><dd>{value}</dd></div>\n");
        }
    }
    html + "</dl>\n"
}

fn episode_row(episode: &Value) -> String {
    let mut name = text(&episode["name"]);
    if let Some(report) = string(&episode["report"]) {
        name = format!(
            "<a href=\"{}\">{name}</a>",
            link(report).replace("%2F", "/")
        );
    }
    let known = strings(&episode["known_failures"]).into_iter();
    let known = known.map(|name| format!("known failure: {name}"));
    let notes = Vec::from_iter(
        string(&episode["message"])
            .map(short)
            .into_iter()
            .chain(known)
            .chain(strings(&episode["remarks"]).into_iter().map(short)),
    );
    format!(
        "<tr><td>{}</td><td>{name}</td><td class=\"number\">{}</td><td>{}</td></tr>\n",
        badge(episode),
        duration(episode["duration_ms"].as_f64().unwrap_or_default()),
        escape(&notes.join("; "))
    )
}

fn section(heading: &str, rows: &[String]) -> String {
    if rows.is_empty() {
        return String::new();
    }
    let table = |rows: &[String]| {
        element(
            "div",
            "wide",
            &element("table", &heading.to_lowercase(), &rows.concat()),
        )
    };
    let (first, rest) = rows.split_at(rows.len().min(UNFOLDED_MAX));
    let mut html = format!("<section>\n<h2>{heading}</h2>\n{}", table(first));
    if !rest.is_empty() {
        html += &folded(&format!("{} more", rest.len()), &table(rest));
    }
    html + "</section>\n"
}

fn worst_first(items: &Value) -> Vec<&Value> {
    let mut items = Vec::from_iter(elements(items));
    items.sort_by_key(|item| {
        (
            verdict(item) != Verdict::Failed,
            verdict(item) == Verdict::Passed,
        )
    });
    items
}

fn verdict(item: &Value) -> Verdict {
    Verdict::deserialize(&item["verdict"]).unwrap_or_else(|_| verdict_of_checker(None))
}

fn badge(item: &Value) -> String {
    if item["repeated"] == true {
        return element("p", "quiet", "repeated");
    }
    let (sign, word) = (sign(verdict(item)), verdict(item).word());
    let label = format!("<span aria-hidden=\"true\">{sign}</span> {word}");
    element(
        "div",
        &word.replace(' ', "-"),
        &element("p", "verdict", &label),
    )
}

/// Returns nothing for empty content.
fn element(tag: &str, class: &str, html: &str) -> String {
    if html.is_empty() {
        return String::new();
    }
    format!("<{tag} class=\"{class}\">{html}</{tag}>\n")
}

fn text(value: &Value) -> String {
    escape(string(value).unwrap_or_default())
}
