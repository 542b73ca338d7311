//! The list of pushes, and the pages of their jobs.

use std::fs;

use super::{
    Browser, has_browser,
    project::{Project, commit},
    user::MARKUP,
};
use crate::step;

const TEST: &str = "name = 'test'\ncommand = 'make \"<img>\"'";
const DEPLOY: &str = "name = 'deploy'\ncommand = 'true'\nbranches = ['main']\nneeds = ['test']\n\
                      deployment = true\nsecrets.KEY = 'key'";
const RELEASE: &str = "name = 'release'\ncommand = 'true'\ntags = ['v*']\nsecrets.KEY = 'key'";

#[test]
fn a_push_is_followed_and_run_again_on_a_phone() {
    if !has_browser() {
        return;
    }
    let project = Project::start(&[TEST, DEPLOY, RELEASE]);
    let site = &project.site;
    let mut browser = Browser::visit(site, "/");
    browser.resize(360, 740);
    browser.shows("#pushes", "No pushes");

    step("a push appears without a reload");
    let first = project.push("heads/main", "Zoë", "First\n\nThe body");
    browser.lists(".subject", "innerText", &["First"]);
    browser.shows(".origin", "by Zoë");
    browser.holds("document.querySelectorAll('.chip').length === 2");
    browser.click(".chip:last-child");
    browser.shows("#progress", "Waiting for test.");
    project.fail(&first[0]);
    browser.shows("#reason", "because test did not pass");
    browser.lists(
        ".push .chip",
        "ariaLabel",
        &["test: failed", "deploy: skipped"],
    );
    browser.check_page();

    step("a new run takes the place of the old one");
    browser.click("#reason a");
    browser.shows("h1", "test");
    browser.lists("#command pre", "innerText", &["make \"<img>\""]);
    browser.shows(".facts", "rust:1");
    browser.click("#rerun");
    browser.shows(".state", "waiting");
    browser.lists(
        ".push .chip",
        "ariaLabel",
        &["test: waiting", "deploy: waiting"],
    );
    let again = browser.evaluate("[...document.querySelectorAll('.chip')].map(it => it.pathname)");
    let again: [String; 2] = serde_json::from_value(again.unwrap()).unwrap();
    again.iter().for_each(|job| project.pass(job));
    browser.open(&site.url(&first[0]));
    browser.lists("#newer .passed", "pathname", &[&again[0]]);

    step("a replaced commit is deployed only after a question");
    let second = project.push("heads/main", "Zoë", "Second");
    second.iter().for_each(|job| project.pass(job));
    browser.open(&site.url(&again[1]));
    browser.click("#rerun");
    browser.shows("h1", "Run a replaced commit?");
    browser.check_page();
    assert!(!site.get(&again[1]).text().contains("was run again"));
    browser.click("#force");
    browser.shows(".state", "waiting");

    step("new rows keep a selection, and their text stays text");
    browser.open(&site.url("/"));
    browser
        .evaluate("getSelection().selectAllChildren(document.querySelector('bdi'))")
        .unwrap();
    let message = format!("{MARKUP}\u{202e}{}", "long".repeat(500));
    project.push("heads/a/\"><img>#%ü", &message, &message);
    project.request_from_fork(7, "guest", "Fork");
    fs::remove_file(site.cluster.directory().join("key")).unwrap();
    project.push("tags/v1.0", "Zoë", "Tag");
    browser.lists(
        ".state",
        "innerText",
        &["failed", "waiting", "waiting", "passed", "waiting"],
    );
    browser.holds("getSelection().toString() === 'Second'");
    browser.shows(".push:nth-child(3) .subject", MARKUP);
    browser.lists(".chip.error", "ariaLabel", &["release: error"]);
    browser.check_page();
    for (row, path, message) in [
        (1, "src/tag/v1.0", "Tag"),
        (2, "pulls/7", "Fork"),
        (3, "src/branch/a/%22%3E%3Cimg%3E%23%25%C3%BC", &message),
    ] {
        let url = &project.url;
        let (reference, commit) = (
            format!("{url}/{path}"),
            format!("{url}/commit/{}", commit(message)),
        );
        let links = format!(".push:nth-child({row}) .origin a");
        browser.lists(&links, "href", &[url, &reference, &commit]);
    }
    browser.fill("branch", "main");
    browser.fill("result", "passed");
    browser.click("#filter");
    browser.lists(".subject", "innerText", &["Second"]);

    step("a push that has lost a job does not count as passed");
    site.as_admin("DELETE", &format!("/api/v1{}", second[1]), "");
    browser.open(&site.url("/pushes?result=incomplete"));
    browser.lists(".subject", "innerText", &["Second"]);

    step("released addresses still list jobs");
    browser.open(&site.url("/?branch=main&state=failed"));
    browser.lists("#jobs .name", "pathname", &[&first[0]]);
}

#[test]
fn filters_and_pages_list_each_push_once() {
    let project = Project::start(&[TEST]);
    let push = |n| {
        project.push(
            &format!("heads/b{n}"),
            &format!("Author {n}."),
            &format!("Fix {n}."),
        )
    };
    // Each has at least two tasks, and a batch has 100.
    let all = Vec::from_iter((0..55).flat_map(push));
    let link = |html: &str| html.split('"').next().unwrap().replace("&amp;", "&");
    for (query, expected, pages_min) in [
        ("repository=TEAM&result=waiting", &all[..], 2),
        ("branch=b1", &all[1..2], 1),
        ("author=author+2.", &all[2..3], 1),
        ("message=fix+3.", &all[3..4], 1),
        (&format!("commit={}", &commit("Fix 4.")[..8]), &all[4..5], 1),
        ("repository=other", &[], 1),
    ] {
        let (mut pages, mut next) = (Vec::new(), Some(format!("/pushes?{query}")));
        while let Some(path) = next {
            let page = project.site.get(&path).text();
            pages.push(Vec::from_iter(
                page.split("chip waiting\" href=\"").skip(1).map(link),
            ));
            next = page.split("rel=\"next\" href=\"").nth(1).map(link);
        }
        assert!(pages.len() >= pages_min, "{query}");
        assert_eq!(
            Vec::from_iter(pages.concat().into_iter().rev()),
            expected,
            "{query}"
        );
    }
    let refused = project.site.get("/pushes?result=odd");
    assert!(refused.status == 400 && refused.text().contains("use one of waiting"));
}
