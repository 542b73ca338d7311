//! The effect of newer pushes on deployments and needs.

use super::*;

#[test]
fn a_newer_push_does_not_start_the_always_job_of_an_older_one() {
    let team = team(
        UNPOLLED,
        &[("test", ""), ("merge", "needs = ['test']\nalways = true")],
    );
    team.push("main", "0", "a");
    team.push("main", "a", "b");
    team.take(["test b"]);
}

#[test]
fn deployments_keep_the_order_of_their_pushes() {
    let team = team(
        UNPOLLED,
        &[("test", ""), ("ship", &format!("{SHIP}\nattempts_max = 2"))],
    );
    // All three are pushed before the first webhook arrives.
    team.move_branch("main", "c");
    for (before, after) in [("0", "a"), ("a", "b"), ("b", "c")] {
        team.deliver(&push("main", before, after));
    }
    let [a, b, c] = team.take(["test a", "test b", "test c"]);
    team.close(&c, &success());
    team.close(&b, &failure());
    team.take([]);
    team.close(&a, &success());
    team.run("ship a", &failure());
    let old = team.run("ship a", &failure());
    team.run("ship c", &success());

    // A late webhook, a repeated one, and a late one while that of the head is missing.
    team.deliver(&(push("main", "a", "b") + " "));
    team.deliver(&(push("main", "b", "c") + " "));
    team.move_branch("main", "d");
    team.deliver(&push("main", "8", "9"));
    team.rerun(id(&b), true);
    team.run("test b", &success());
    team.take([]);
    assert!(team.described("ship", "error").contains("was replaced"));
    assert_eq!(
        team.post(&format!("jobs/{}/retry", id(&old)), &json!({}))
            .status,
        409
    );
    team.refuses(id(&old), "was replaced");
    team.rerun(id(&old), true);
    team.take(["ship a"]);
}

#[test]
fn a_running_deployment_outlasts_its_branch_and_excludes_other_branches() {
    let team = team(UNPOLLED, &[("ship", "deployment = true")]);
    team.push("main", "0", "a");
    let [running] = team.take(["ship a"]);
    team.push("main", "a", "b");
    team.push("other", "0", "c");
    team.forge.lock().unwrap().heads.remove("main");
    team.deliver(&push("main", "b", "0"));
    team.take([]);
    assert_ne!(team.job(id(&running))["cancel_requested"], true);
    team.close(&running, &success());
    team.run("ship c", &success());
    team.take([]);
}

#[test]
fn a_job_waits_for_its_indirect_needs_and_gets_their_artifacts() {
    let team = team(
        UNPOLLED,
        &[
            ("build", "artifacts = ['site']"),
            ("lint", "artifacts = ['log']"),
            ("test", "needs = ['build', 'lint']"),
            ("merge", "needs = ['test']\nalways = true"),
            ("mail", "needs = ['merge']"),
        ],
    );
    team.push("main", "0", "a");
    let [build, lint] = team.take(["build a", "lint a"]);
    team.close(&lint, &failure());
    team.take([]);
    team.close(&build, &success());
    for job in ["merge a", "mail a"] {
        let claim = team.run(job, &success());
        assert_eq!(claim["payload"]["inputs"], json!([id(&build), id(&lint)]));
    }
}

#[test]
fn a_force_push_withdraws_only_the_commits_that_it_removes() {
    let team = team(UNPOLLED, &[("test", ""), ("ship", SHIP)]);
    team.forge.lock().unwrap().histories = vec!["a", "ab", "abc", "ad", "ae"];
    team.push("main", "0", "a");
    team.push("main", "a", "b");
    let [a, b] = team.take(["test a", "test b"]);
    team.close(&b, &success());
    team.push("main", "b", "c");
    team.push("main", "c", "d");
    team.run("test d", &success());
    team.link("ship", "c", "error");
    team.rerun(&team.link("ship", "b", "error"), true);

    // The same push again, and another force push.
    team.deliver(&(push("main", "c", "d") + " "));
    team.push("main", "d", "e");
    team.run("test e", &success());
    team.deliver(&(push("main", "c", "d") + "  "));
    team.close(&a, &success());
    for job in ["ship a", "ship b", "ship e"] {
        team.run(job, &success());
    }
}

#[test]
fn a_status_says_that_no_declared_artifact_was_kept() {
    let keys = "artifacts = ['site']";
    let team = team(UNPOLLED, &[("full", keys), ("plain", ""), ("typo", keys)]);
    team.push("main", "0", "a");
    let claims = team.take(["full a", "plain a", "typo a"]);
    for (claim, kept) in claims.iter().zip([1, 0, 0]) {
        team.close(
            claim,
            &json!({ "report": "succeeded", "result": { "artifacts": kept } }),
        );
    }
    assert_eq!(
        ["full", "plain", "typo"].map(|name| team.described(name, "success").replace('"', "")),
        ["Passed", "Passed", "Passed, but kept no artifacts"]
    );
}

#[test]
fn a_commit_that_is_removed_before_its_webhook_is_not_deployed() {
    let team = team(UNPOLLED, &[("ship", "deployment = true")]);
    team.forge.lock().unwrap().histories = vec!["a", "ab", "ac"];
    team.move_branch("main", "c");
    team.deliver(&push("main", "a", "b"));
    team.take([]);
    team.deliver(&push("main", "b", "c"));
    team.take(["ship c"]);
}

#[test]
fn a_reset_withdraws_a_deployment_although_the_list_lags() {
    let team = team(UNPOLLED, &[("ship", "deployment = true")]);
    team.forge.lock().unwrap().histories = vec!["a", "ab"];
    team.push("main", "a", "b");
    let task = wait("the reset is stored", || {
        let answer = team.send("hush", &push("main", "b", "a"));
        answer.json()["task"]
            .as_str()
            .map(str::to_owned)
            .ok_or(answer.text())
    });
    wait("the reset awaits the list", || {
        let task = team.job(&task).to_string();
        task.contains("to confirm the push")
            .then_some(())
            .ok_or(task)
    });
    team.move_branch("main", "a");
    team.take(["ship a"]);
}

#[test]
fn a_hold_and_an_unknown_outcome_are_shown_until_their_release() {
    let team = team(UNPOLLED, &[("ship", "deployment = true")]);
    let act = |job: &str, action: &str| team.post(&format!("jobs/{job}/{action}"), &json!({}));
    // The forge compares these without naming a commit.
    team.forge.lock().unwrap().histories = vec!["a", "b"];
    let [a, b] = [("0", "a"), ("a", "b")].map(|(before, after)| team.push("main", before, after));
    let [page_a, page_b] = [&a, &b].map(|job| format!("/jobs/{job}"));
    team.shows(&page_a, &["state held", "id=\"release\""]);
    team.shows(&page_b, &[&page_a, "ship of aaaaaaaaaa: held"]);
    assert_eq!(act(&b, "release").json()["type"], "urn:mvm-ci:not-held");

    let jobs = team.all_jobs();
    let compare = jobs.iter().find(|it| it["payload"]["task"] == "compare");
    let short = format!("/queue/status/{}", id(compare.unwrap()));
    for refused in [
        act(&a, "retry"),
        team.rerun(&a, true),
        act(id(compare.unwrap()), "cancel"),
        team.call("POST", &short, r#"{"state": "cancelled"}"#),
    ] {
        assert_eq!(refused.status, 409, "{}", refused.text());
    }
    let offered = team.post("claims", &json!({ "worker": "w" }));
    assert_eq!(offered.json()["claims"], json!([]));
    assert_eq!(act(&a, "release").json()["state"], "pending");
    team.claim(json!({ "start": true }));
    team.end(&a, &success());

    team.forge.lock().unwrap().histories.clear();
    team.run("ship b", &json!({ "report": "lost" }));
    team.push("main", "b", "c");
    team.take([]);
    team.shows(
        "/targets",
        &[&page_a, "ship of bbbbbbbbbb: outcome unknown"],
    );
    assert_eq!(
        team.call_with(
            "POST",
            &format!("{page_b}/release"),
            &[("sec-fetch-site", "same-origin")],
            ""
        )
        .status,
        303
    );
    assert_eq!(team.job(&b)["state"], "dead");
    assert_eq!(act(&b, "release").status, 409);
    team.shows("/targets", &[&page_a, &page_b, "state outcome_unknown"]);
    team.run("ship c", &success());
    assert!(!team.shows("/targets", &[">cccccccccc<"]).contains(&page_b));
}
