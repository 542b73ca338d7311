//! Rules for the Markdown pages: links, the table of contents, line width and searchable words.
//!
//! `cargo xtask site` checks the links again in the built HTML.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::{assert_none, files, read, root};

const COLUMNS_MAX: usize = 100;

/// Words that readers do not search for, and their replacements.
const REPLACED: [(&str, &str); 2] = [("processor", "CPU"), ("folder", "directory")];

fn pages() -> Vec<PathBuf> {
    let mut pages = files();
    pages.retain(|path| path.extension().is_some_and(|extension| extension == "md"));
    pages
}

/// Returns the numbered lines outside blocks of code.
fn prose(page: &str) -> Vec<(usize, &str)> {
    let mut lines = Vec::new();
    let mut is_code = false;
    for (number, line) in (1..).zip(page.lines()) {
        if line.trim_start().starts_with("```") {
            is_code = !is_code;
        } else if !is_code {
            lines.push((number, line));
        }
    }
    lines
}

fn without_code(line: &str) -> String {
    line.split('`').step_by(2).collect()
}

/// Returns the targets of the links and images in a line.
fn links(line: &str) -> Vec<String> {
    let line = without_code(line);
    let mut targets = Vec::new();
    for (start, end) in [("](", ')'), ("src=\"", '"'), ("href=\"", '"')] {
        for rest in line.split(start).skip(1) {
            targets.push(rest.split([end, ' ']).next().unwrap().to_owned());
        }
    }
    targets
}

/// Returns the anchors that GitHub and mdBook give to the headings of a page.
fn anchors(page: &str) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    for (_, line) in prose(page) {
        let explicit = line.split("<a id=\"").skip(1);
        anchors.extend(explicit.flat_map(|rest| Some(rest.split_once('"')?.0.to_owned())));
        if !line.starts_with('#') {
            continue;
        }
        let title = line.trim_start_matches('#').trim();
        let mut name = title.to_lowercase().replace(' ', "-");
        name.retain(|letter| letter.is_alphanumeric() || "-_".contains(letter));
        let (mut anchor, mut repeats) = (name.clone(), 0);
        while !anchors.insert(anchor) {
            repeats += 1;
            anchor = format!("{name}-{repeats}");
        }
    }
    anchors
}

fn link_error(page: &Path, link: &str) -> Option<&'static str> {
    let is_rustdoc = page == Path::new("docs/rust-api.md") && link.starts_with("rust/");
    if link.contains(':') || is_rustdoc {
        return None;
    }
    let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
    let mut target = root().join(page);
    if !file.is_empty() {
        target.pop();
        target.push(file);
    }
    let Ok(target) = target.canonicalize() else {
        return Some("no such file");
    };
    let docs = root().join("docs").canonicalize().unwrap();
    let is_on_site = target.starts_with(docs) && target.is_file();
    if page.starts_with("docs") && !is_on_site {
        return Some("not on the site");
    }
    (!anchor.is_empty() && !anchors(&read(target)).contains(anchor)).then_some("no such anchor")
}

/// Whether a line is too wide and could be wrapped. A link or inline code cannot be.
fn is_too_wide(line: &str) -> bool {
    let text = line.trim_start_matches([' ', '-']);
    let plain = without_code(text);
    let mut outside_links = plain.split(['[', ']']).step_by(2);
    line.chars().count() > COLUMNS_MAX
        && !text.starts_with(['|', '#', '<'])
        && outside_links.any(|part| part.contains(' '))
}

fn complaints(path: &Path, page: &str) -> Vec<String> {
    let mut complaints = Vec::new();
    for (number, line) in prose(page) {
        let place = format!("{}:{number}", path.display());
        let mut words = without_code(line);
        for link in links(line) {
            if let Some(error) = link_error(path, &link) {
                complaints.push(format!("{place}: {link}: {error}"));
            }
            words = words.replace(&link, "");
        }
        if is_too_wide(line) {
            complaints.push(format!("{place}: wider than {COLUMNS_MAX} columns"));
        }
        for (word, instead) in REPLACED {
            if path.starts_with("docs") && words.to_lowercase().contains(word) {
                complaints.push(format!("{place}: write {instead}, not {word}"));
            }
        }
    }
    complaints
}

#[test]
fn links_resolve_and_prose_is_wrapped_and_searchable() {
    let pages = pages();
    assert_none(pages.iter().flat_map(|path| complaints(path, &read(path))));
}

#[test]
fn bad_pages_are_caught() {
    let path = Path::new("docs/cli.md");
    let wide = "word ".repeat(21);
    for (page, expected) in [
        ("[a](gone.md)", "gone.md: no such file"),
        ("<img src=\"gone.png\">", "gone.png: no such file"),
        ("[`a`](#gone)", "#gone: no such anchor"),
        ("[a](../README.md)", "../README.md: not on the site"),
        ("Folders", "write directory, not folder"),
        (wide.as_str(), "wider than 100 columns"),
    ] {
        assert_eq!(
            complaints(path, page),
            [format!("docs/cli.md:1: {expected}")]
        );
    }
    let good = format!("[{wide}](#json)\n| {wide} |\n`folder`\n```sh\n[a](b) {wide}\n```");
    assert_none(complaints(path, &good));
}

#[test]
fn every_page_is_in_the_table_of_contents() {
    let mut listed = Vec::from_iter(read("docs/SUMMARY.md").lines().flat_map(links));
    listed.push("SUMMARY.md".to_owned());
    assert_none(pages().iter().filter_map(|path| {
        let name = path.strip_prefix("docs").ok()?.display().to_string();
        (!listed.contains(&name)).then(|| format!("docs/SUMMARY.md lacks {name}"))
    }));
}

/// Messages, help and comments name pages by their path.
#[test]
fn every_page_that_a_source_names_exists() {
    let ends_path = |letter: char| !letter.is_alphanumeric() && !"/._-#".contains(letter);
    let mut complaints = Vec::new();
    for path in files() {
        let text = fs::read_to_string(root().join(&path)).unwrap_or_default();
        for line in text.lines().filter(|line| line.contains("docs/")) {
            for word in line.split(ends_path) {
                let link = word.trim_start_matches("../").trim_end_matches('.');
                if link.starts_with("docs/")
                    && link.contains(".md")
                    && let Some(error) = link_error(Path::new("README.md"), link)
                {
                    complaints.push(format!("{}: {link}: {error}", path.display()));
                }
            }
        }
    }
    assert_none(complaints);
}

#[test]
fn broken_links_of_the_built_site_are_caught() {
    let site = tempfile::tempdir().unwrap();
    let page = "<a id='a' href='#a'></a><a href='index.html#b'></a><img src='c.png'>";
    fs::write(site.path().join("index.html"), page).unwrap();
    let output = Command::new("python3")
        .arg(root().join("packaging/site/links.py"))
        .arg(site.path())
        .output()
        .unwrap();
    assert!(!output.status.success());
    assert_eq!(
        String::from_utf8_lossy(&output.stderr),
        "index.html: index.html#b: no such anchor\nindex.html: c.png: no such file in the site\n"
    );
}
