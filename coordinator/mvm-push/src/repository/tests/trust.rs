//! Patterns, workers for untrusted jobs, and the manual's configurations.

use std::collections::BTreeSet;

use super::{FILE, Node, PAGE, job, names, push_id, repositories};
use crate::repository::{JobsFile, PlannedJob, Push, check_handover, has_host};

const GUIDE: &str = include_str!("../../../../../docs/guides/run-jobs-for-pushes.md");
const DEPLOY: &str = include_str!("../../../../../docs/guides/deploy.md");

fn node(grants: &str) -> Node {
    Node::new(&format!("{FILE}allow = [{grants}]")).unwrap()
}

fn set(words: &str) -> BTreeSet<String> {
    words.split_whitespace().map(String::from).collect()
}

fn takes(node: &Node, worker: &str, job: &BTreeSet<String>) -> bool {
    has_host(
        std::slice::from_ref(&node.repository),
        &[set(worker)].into(),
        job,
    )
}

fn labels(job: &PlannedJob) -> BTreeSet<String> {
    job.spec(&push_id(), Vec::new(), &super::read)
        .unwrap()
        .labels
}

/// Returns a page's example, from the first table within its `[[repository]]`.
fn example(page: &str, index: usize) -> String {
    let mut all = page.split("```").filter_map(|it| it.strip_prefix("toml"));
    let text = all.nth(index).unwrap();
    text[text.find("[[repository.").unwrap_or(0)..].replace("[[repository.", "[[")
}

#[test]
fn secrets_follow_narrow_patterns_and_refusals_say_what_to_write() {
    for (patterns, branch, advice) in [
        ("'*'", "a/b/c", ""),
        ("'r/*'", "r/1", ""),
        ("'r/**'", "r/a/b", ""),
        ("'r/*'", "r/a/b", "add \"r/**\""),
        ("'v*'", "v1/a", "add \"v*/**\""),
        ("'*-ok'", "a/b-ok", "add \"a/b-ok\""),
        ("'a?b'", "a/b", "add"),
        ("'a[!x]b'", "a/b", "add"),
        ("'*', '!bot-*'", "main", ""),
        ("'*', '!bot-*'", "bot-a/b", "replace \"!bot-*\""),
        ("'*', '!^bot'", "bot-a", "replace"),
    ] {
        let keys = format!("branches = [{patterns}]\nsecrets.KEY = SECRET");
        for settings in [format!("{FILE}[[allow]]\n{keys}"), job("own", &keys)] {
            let result = Node::new(&settings)
                .unwrap()
                .spec(&format!("branch {branch}"), "secrets = ['KEY']");
            assert_eq!(result.is_ok(), advice.is_empty(), "{branch}: {settings}");
            assert!(
                result.err().unwrap_or_default().starts_with(advice),
                "{settings}"
            );
        }
    }
    for (patterns, count) in [("'r/*'", 1), ("'r/*', 'r/**'", 0), ("'*', '!a', '^b'", 2)] {
        let node = node(&format!(
            "{{ branches = [{patterns}], secrets.KEY = SECRET }}"
        ));
        assert_eq!(node.repository.policy().warnings().len(), count);
    }
}

#[test]
fn a_near_match_restricts_but_does_not_give() {
    for (near, rest, expected) in [
        ("[]", "['open']", Some("open")),
        ("['open']", "[]", Some("open")),
        ("['deploy'], secrets.KEY = SECRET", "['open']", Some("open")),
        ("['deploy']", "['open']", None),
    ] {
        let node = node(&format!(
            "{{ branches = ['r/*'], required_labels = {near} }}, {{ branches = ['*'], required_labels = {rest} }}"
        ));
        assert_eq!(
            node.spec("branch r/a/b", "").ok().map(|it| it.labels),
            expected.map(set)
        );
    }
    let negated = node(
        "{ branches = ['!main'], required_labels = ['open'] }, { branches = ['*'], required_labels = [] }",
    );
    assert!(negated.spec("branch main", "").is_ok() && negated.spec("branch a", "").is_err());
    for grants in [
        "{ branches = ['r/*'], time_limit = '1m' }",
        "{ branches = ['r/*'], time_limit = '2h' }, { branches = ['*'], time_limit = '1m' }",
    ] {
        assert_eq!(
            node(grants).spec("branch r/a/b", "").unwrap().timeout_ms,
            Some(60_000)
        );
    }
}

#[test]
fn only_labels_that_keep_less_trusted_refs_apart_confine_a_worker() {
    for (main, rest, worker, is_taken) in [
        ("", "'open'", "open", false),
        ("'deploy'", "", "deploy", true),
        ("'linux'", "'linux'", "linux", true),
        ("'linux', 'deploy'", "'linux'", "linux deploy", true),
        ("'linux'", "'linux', 'open'", "linux", true),
        ("'linux'", "'linux', 'open'", "linux open", false),
    ] {
        for forks in [false, true] {
            let node = node(&format!(
                "{{ branches = ['main'], required_labels = [{main}] }}, {{ branches = ['*'], forks = {forks}, required_labels = [{rest}] }}"
            ));
            let job = node.spec("branch main", "").unwrap();
            assert_eq!(
                takes(&node, worker, &job.labels),
                is_taken,
                "{main}; {rest}; {worker}"
            );
        }
    }
}

#[test]
fn no_label_takes_a_secret_to_an_untrusted_worker() {
    let shared =
        node("{ branches = ['*'], required_labels = ['untrusted'], secrets.KEY = SECRET }");
    assert!(
        shared
            .spec("branch a", "secrets = ['KEY']")
            .unwrap_err()
            .contains("get no secrets")
    );
    let other = job("a", "labels = ['open']\nsecrets.KEY = SECRET");
    for first in [
        format!("{FILE}allow = [{{ forks = true, required_labels = ['open'] }}]"),
        format!("{FILE}allow = [{{ branches = ['*'], forks = true, required_labels = ['open'] }}]"),
        job("a", "fork_labels = ['open']"),
    ] {
        let repository = repositories(&[&first, &other]).unwrap().remove(1);
        assert!(
            Node { repository }
                .spec("branch a", "")
                .unwrap_err()
                .contains("get no secrets")
        );
    }
}

#[test]
fn secrets_do_not_follow_labels_that_were_chosen_for_other_refs() {
    for (tables, runs) in [
        ("{ tags = ['*'], forks = true, OPEN }", false),
        ("{ branches = ['*'], OPEN }", false),
        (
            "{ tags = ['v*'], OPEN }, { branches = ['*'], forks = true, OPEN }",
            false,
        ),
        (
            "{ tags = ['v*'], required_labels = ['open', 'a'] }, { branches = ['*'], forks = true, OPEN }",
            false,
        ),
        (
            "{ tags = ['v*'], required_labels = ['a'] }, { branches = ['*'], forks = true, OPEN }",
            true,
        ),
    ] {
        let tables = tables.replace("OPEN", "required_labels = ['open']");
        let own = job("a", "tags = ['v*']\nsecrets.KEY = SECRET");
        let node = Node::new(&format!("allow = [{tables}]\n{own}")).unwrap();
        assert_eq!(node.spec("tag v1", "").is_ok(), runs, "{tables}");
    }
}

#[test]
fn an_untrusted_worker_is_handed_only_the_secrets_of_its_refs() {
    let node = node(
        "{ branches = ['main'], required_labels = [] }, { branches = ['*'], required_labels = ['open'], secrets.KEY = SECRET }",
    );
    let mut job = node.spec("branch a", "secrets = ['KEY']").unwrap();
    job.idempotency_key = Some("mvm-ci.push:a".into());
    let all = [node.repository];
    assert!(check_handover(&all, &job.clone().into(), &|_| Ok("newer".into())).is_ok());
    job.payload["secret_environment"]["OTHER"] = "of main".into();
    assert!(check_handover(&all, &job.into(), &|_| Ok("newer".into())).is_err());
}

#[test]
fn the_manuals_permissions_confine_all_jobs_in_both_directions() {
    let node = Node::new(
        &[
            FILE,
            &example(PAGE.split_once("## Permissions").unwrap().1, 0),
            &job("own", ""),
        ]
        .concat(),
    )
    .unwrap();
    for (reference, count) in [("branch main", 3), ("branch a/b", 2), ("fork pull/1", 2)] {
        let plan = node.plan(reference, Some(&example(PAGE, 0)));
        assert_eq!(plan.len(), count);
        for job in plan.iter().map(labels) {
            assert_eq!(takes(&node, "deploy", &job), reference == "branch main");
            assert_eq!(takes(&node, "untrusted", &job), reference != "branch main");
        }
    }
}

#[test]
fn the_guides_give_secrets_only_to_deployments_of_protected_refs() {
    for (page, reference, expected) in [
        (GUIDE, "branch release/1", "test docs"),
        (GUIDE, "branch release/dev/try", "test"),
        (DEPLOY, "branch main", "build staging smoke production"),
        (DEPLOY, "tag v1", "build release"),
        (DEPLOY, "tag v1/try", "build"),
        (DEPLOY, "fork pull/1", "build"),
    ] {
        let mut plan = Node::new(&example(page, 0)).unwrap().plan(reference, None);
        plan.retain(|it| it.refusal.is_none());
        assert_eq!(names(&plan).join(" "), expected);
        assert!(
            plan.iter()
                .all(|it| it.deployment || it.secrets().is_empty())
        );
    }
}

#[test]
fn a_fork_gets_no_more_than_any_branch_and_goes_last() {
    let node = node("{ branches = ['*'], time_limit = '1m', attempts_max = 9 }");
    let fork = node.spec("fork pull/1", "").unwrap();
    assert_eq!((fork.timeout_ms, fork.priority), (Some(60_000), -1));
    assert!(node.spec("fork pull/1", "attempts_max = 4").is_err());
}

#[test]
fn a_deployment_may_need_the_nodes_job_and_name_a_granted_target() {
    let own = job("own", "shards = 2");
    let node = Node::new(&format!(
        "{FILE}{own}[[allow]]\nbranches = ['main']\ntargets = ['PROD']"
    ))
    .unwrap();
    let file = job("a", "needs = ['own']\ndeployment = true\ntarget = 'Prod'");
    let plan = node.plan("branch main", Some(&file));
    assert_eq!(plan[2].needs, ["own (1/2)", "own (2/2)"]);
    assert!(plan[0].needed_by_deployment);
    assert_eq!(plan[2].target.as_deref(), Some("prod"));
    let refused = node.plan("branch a", Some(&file)).remove(2);
    assert!(refused.target.is_none() && refused.refusal.unwrap().contains("`targets`"));
    assert_eq!(
        JobsFile::parse_alone("f", file.as_bytes()).unwrap().1,
        ["own"]
    );
}

#[test]
fn only_listed_branches_may_lack_the_file_and_no_pull_request() {
    let listed = "branches_without_jobs_file = ['site']";
    for (key, branch, pull_request, errors) in [
        ("", "gh-pages", None, 0),
        ("", "gh-pages", Some(1), 1),
        (listed, "site", None, 0),
        (listed, "gh-pages", None, 1),
    ] {
        let repository = Node::new(&[FILE, key].concat()).unwrap().repository;
        let push = Push {
            pull_request,
            ..Push::new(repository.url.clone(), branch.into(), "abc".into())
        };
        assert_eq!(repository.plan(&push, None).len(), errors);
    }
}

#[test]
fn digests_ignore_only_the_paths_of_secrets() {
    let digests = |secret: &str| {
        let text = format!("{}[[allow]]\ntags = ['*']\n{secret}", job("a", secret));
        Node::new(&text).unwrap().repository.digests()
    };
    let [one, moved, renamed] =
        ["secrets.A = 'a'", "secrets.A = 'b'", "secrets.B = 'a'"].map(digests);
    assert!(one == moved && one[0] != renamed[0] && one[1] != renamed[1]);
}
