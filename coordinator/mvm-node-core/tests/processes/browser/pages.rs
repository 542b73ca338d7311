//! The pages, as a person uses them.

use std::fs;

use mvm_node_core::auth::Token;
use serde_json::json;
use tokio::runtime::Runtime;

use super::{Browser, has_browser, page_of_others, site::Site, user::MARKUP};
use crate::{
    cluster::{Cluster, wait},
    step,
    support::{exchange, request},
};

const COMMIT: &str = "c633108f5e0d4b7a9c21e8f3a6b5d4c3e2f1a0b9";

#[test]
fn a_job_is_followed_live_and_controlled_on_a_phone_without_scripts() {
    if !has_browser() {
        return;
    }
    let (site, mut browser) = (Site::with_tokens(), Browser::start());
    let job = site.submit(json!({
        "name": format!("test {MARKUP}"), "branch": MARKUP, "revision": COMMIT,
        "repository": "https://forge.test/team/app", "secret_environment": { "KEY": "hush-hush" },
    }));

    step("the login returns to the page that was asked for");
    browser.open(&site.url(&job));
    browser.log_in(&Token::generate().unwrap());
    browser.shows(".alert", "token");
    browser.log_in(&site.admin);
    browser.shows("h1", MARKUP);
    browser.holds("document.cookie === ''");

    step("output and the failure arrive without a reload");
    browser.holds("document.querySelector('details').open = true");
    site.claim();
    site.print(&job, 1, 0, b"<img src=x>\n10%\x1b[3");
    browser.shows("#output", "10%");
    // A poll without new output keeps the old.
    browser.holds("refresh().then(() => output.innerText.endsWith('10%'))");
    site.print(&job, 1, 1, b"1m\rred \xe2\x9c");
    site.print(&job, 1, 2, b"\x97");
    browser.shows("#output", "<img src=x>\nred ✗");
    browser.holds("getComputedStyle(L2.lastChild).color === 'rgb(244, 120, 112)'");
    site.finish(
        &job,
        1,
        json!({ "report": "failed", "error": MARKUP, "permanent": true }),
    );
    browser.shows("#reason", MARKUP);
    browser.shows("#retry", "Retry");
    browser.shows("details[open]", "***");
    browser.check_page();

    step("retry, cancel and filters on a phone without scripts");
    browser.resize(360, 740);
    browser
        .call(
            "Emulation.setScriptExecutionDisabled",
            &json!({ "value": true }),
        )
        .unwrap();
    browser.click("#retry");
    browser.shows(".state", "waiting");
    browser.holds("typeof poll === 'undefined'");
    site.claim();
    site.print(&job, 2, 0, b"the registry is down\n");
    site.finish(&job, 2, json!({ "report": "lost" }));
    browser.click("#cancel");
    browser.shows(".state", "cancelled");
    browser.shows("#reason", "the registry is down");
    browser.click("a[href='?attempt=1']");
    browser.shows("#output", "red ✗");
    browser.check_page();
    site.submit(json!({ "name": "long".repeat(50), "secret_environment": { "KEY": "hush-hush" } }));
    site.submit(json!({ "secret_environment": { "KEY": "hush-hush" }, "a": MARKUP }));
    browser.open(&site.url("/"));
    browser.check_page();
    browser.fill("branch", MARKUP);
    browser.click("#filter");
    browser.holds("document.querySelectorAll('tbody tr').length === 1");
    browser.shows("tbody", &COMMIT[..10]);
    browser.check_page();

    site.claim();
    site.post(
        "/workers",
        json!({ "worker": "<img>", "slots": 7, "busy": 0 }),
    );
    browser.click("a[href='/nodes']");
    for text in ["leader", "<img>\t0 of 7", "longlong"] {
        browser.shows("#nodes", text);
    }
    browser.check_page();
    browser.click("#logout");
    browser.shows("h1", "Log in");
    assert!(!browser.open(&site.url(&job)).contains(COMMIT));
    browser.check_page();
}

#[test]
fn artifacts_and_other_sites_cannot_act_for_the_user() {
    if !has_browser() {
        return;
    }
    let (site, mut browser) = (Site::with_tokens(), Browser::start());
    browser.open(&site.url("/login"));
    browser.log_in(&site.admin);
    browser.shows("h1", "Jobs");
    check_artifact(&mut browser, &Site::start(Cluster::new(1)));
    check_artifact(&mut browser, &site);

    let runtime = Runtime::new().unwrap();
    let other_port = page_of_others(&runtime);
    let other_site = other_port.replace("127.0.0.1", "evil.example");
    let job = site.submit(json!({ "name": "linked" }));
    let url = site.url(&job);
    let content = json!(format!(
        "<a href='{url}'>link</a><form method=post action='{url}/cancel'><button>"
    ));
    for (page, control, expected) in [
        (&other_port, "button", "not sent by a page of this node"),
        (&other_site, "button", "Log in"),
        (&other_port, "a", "linked"),
        (&other_site, "a", "linked"),
    ] {
        browser.open(page);
        browser
            .evaluate(&format!("document.body.innerHTML = {content}"))
            .unwrap();
        browser.click(control);
        browser.shows("body", expected);
    }
    assert_eq!(site.state(&job), "pending");
}

#[test]
fn a_link_from_the_forge_leads_through_the_login_to_the_report_and_its_episodes() {
    if !has_browser() {
        return;
    }
    let (site, mut browser) = (Site::with_tokens(), Browser::start());
    let [job, without] = ["./runs/report.html", "missing.html"].map(|report| {
        let job = site.submit(json!({ "report": report, "command": ["merge", "it's here"] }));
        site.claim();
        site.keep(
            &job,
            "runs/report.html",
            "<a href='episode%201/report.html'>merged</a>",
        );
        let episode = "<body><script>document.write('origin ' + origin)</script>";
        site.keep(&job, "runs/episode 1/report.html", episode);
        site.finish(
            &job,
            1,
            json!({ "report": "failed", "error": "exit code 1", "permanent": true }),
        );
        job
    });
    let runtime = Runtime::new().unwrap();
    let forge = page_of_others(&runtime).replace("127.0.0.1", "evil.example");
    let follow = |browser: &mut Browser, job: &str| {
        browser.open(&forge);
        let link = format!("<a href='{}/report'>Details</a>", site.url(job));
        browser
            .evaluate(&format!("document.body.innerHTML = {link:?}"))
            .unwrap();
        browser.click("a");
    };
    follow(&mut browser, &job);
    browser.shows("h1", "Log in");
    browser.log_in(&site.reader);
    browser.shows("a", "merged");
    browser.click("a");
    browser.shows("body", "origin null");
    follow(&mut browser, &job);
    browser.shows("a", "merged");
    follow(&mut browser, &without);
    browser.shows("#report", "missing.html was not kept");
    browser.shows("#command", r"merge 'it'\''s here'");
}

fn check_artifact(browser: &mut Browser, site: &Site) {
    let job = site.submit(json!({ "artifacts": ["*.html"] }));
    site.claim();
    let other = site.submit(json!({}));
    let report = format!(
        "<body><script>
        const ask = (path, options) => fetch(path, {{ credentials: 'include', ...options }}).then(answer => answer.text(), () => '');
        const post = {{ method: 'POST', mode: 'no-cors' }};
        Promise.all([ask('/api/v1/jobs'), ask('{other}/cancel', post), ask('/api/v1{other}/cancel', post)])
            .then(texts => document.body.append(`read ${{texts.join('').length}} bytes`));
        </script>"
    );
    site.keep(&job, "report #1.html", &report);
    site.finish(
        &job,
        1,
        json!({ "report": "succeeded", "result": { "commit": COMMIT } }),
    );
    browser.open(&site.url(&job));
    browser.shows(".commit", &COMMIT[..10]);
    browser.check_page();
    browser.click("#artifacts a");
    browser.shows("body", "read 0 bytes");
    assert_eq!(site.state(&other), "pending");
}

#[test]
fn a_login_allows_no_more_than_its_token_and_the_pages() {
    let site = Site::with_tokens();
    let job = site.submit(json!({}));
    let origin = ("origin", "https://node");
    let cookies = [&site.reader, &site.admin].map(|token| {
        let form = format!("token={}&next=//elsewhere.test", token.expose());
        assert_eq!(
            site.send("POST", "/login", &[("origin", "https://node:1")], &form)
                .status,
            403
        );
        let answer = site.send("POST", "/login", &[origin], &form);
        assert_eq!(answer.header("location"), Some("/"));
        let cookie = answer.header("set-cookie").unwrap();
        assert!(cookie.ends_with("; Secure") && !cookie.contains(token.expose()));
        cookie.split(';').next().unwrap().to_owned()
    });
    let [reader, admin] = cookies.each_ref().map(String::as_str);
    let send =
        |method, path: &str, cookie| site.send(method, path, &[origin, ("cookie", cookie)], "");
    assert_eq!(
        [reader, admin].map(|cookie| send("GET", &job, cookie).text().contains("/cancel")),
        [false, true]
    );
    for (method, path, expected) in [
        ("GET", &*job, [401, 200, 200]),
        ("GET", "/pushes", [401, 200, 200]),
        ("GET", "/jobs", [401, 200, 200]),
        ("GET", &format!("{job}/log"), [401, 200, 200]),
        ("GET", &format!("{job}/report"), [401, 303, 303]),
        ("GET", &format!("{job}?from=x"), [401, 400, 400]),
        ("GET", "/nodes", [401, 200, 200]),
        ("GET", "/jobs/none", [401, 404, 404]),
        ("GET", &format!("{job}?attempt=9"), [401, 404, 404]),
        ("GET", "/api/v1/jobs", [401, 200, 200]),
        ("GET", "/api/v1/backups", [401, 403, 403]),
        ("POST", "/api/v1/jobs", [401, 403, 403]),
        ("POST", &format!("{job}/retry"), [401, 403, 409]),
        ("POST", &format!("{job}/cancel"), [401, 403, 303]),
        ("POST", &format!("{job}/rerun"), [401, 403, 303]),
    ] {
        assert_eq!(
            ["", reader, admin].map(|cookie| send(method, path, cookie).status),
            expected,
            "{method} {path}"
        );
    }
    assert_eq!(
        site.send(
            "GET",
            &job,
            &[("cookie", admin), ("sec-fetch-site", "same-site")],
            ""
        )
        .status,
        403
    );

    let tokens = site.cluster.directory().join("tokens.toml");
    fs::write(tokens, "").unwrap();
    wait("the login ends with its token", || {
        // The revocation cuts off a response that is under way.
        let get = request("GET", "/", &[origin, ("cookie", admin)], b"");
        let answer = exchange(site.cluster.address(1), &get);
        match answer.map_err(|error| error.to_string())?.status {
            401 => Ok(()),
            status => Err(status.to_string()),
        }
    });
}

#[test]
fn filters_and_pages_list_each_job_once() {
    let site = Site::with_tokens();
    let submit = |_| site.submit(json!({ "name": "Unit tests", "revision": "main" }));
    let lint = [site.submit(
        json!({ "branch": "main2", "revision": COMMIT, "repository": "https://forge.test/app" }),
    )];
    site.claim();
    let tests: Vec<_> = (0..53).map(submit).collect();
    let link = |html: &str| html.split('"').next().unwrap().replace("&amp;", "&");
    for (query, expected) in [
        ("name=unit", &tests[..]),
        ("branch=main&kind=build", &tests),
        ("commit=C633", &lint),
        ("repository=test/app", &lint),
        ("state=in_progress", &lint),
        ("kind=other", &[]),
    ] {
        let (mut listed, mut next) = (Vec::new(), Some(format!("/?{query}")));
        while let Some(path) = next {
            let page = site.get(&path).text();
            let rows: Vec<_> = page
                .split("class=\"name\" href=\"")
                .skip(1)
                .map(link)
                .collect();
            assert!(rows.len() <= 50);
            listed.extend(rows);
            next = page.split("rel=\"next\" href=\"").nth(1).map(link);
        }
        listed.reverse();
        assert_eq!(listed, expected, "{query}");
    }
    for (query, cause) in [("/?state=odd", "unknown state"), ("/?after=odd", "odd")] {
        let page = site.get(query);
        assert!(
            page.status == 400 && page.text().contains(cause),
            "{query}: {}",
            page.status
        );
    }
}
