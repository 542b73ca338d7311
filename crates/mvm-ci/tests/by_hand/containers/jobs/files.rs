//! Caches and artifacts.

use super::*;

#[test]
fn a_cache_keeps_what_successful_jobs_of_its_repository_wrote() {
    let ci = Ci::start("");
    shell(ci.project.path(), "cp -r repo other");
    let run = |repository: &str, fork: bool, script: &str, state: &str| {
        let payload = json!({
            "image": ci.path("image.tar"), "repository": ci.path(repository), "fork": fork, "caches": { "build": "out/cache" },
            "command": ["sh", "-ec", format!("touch out/own; cd out/cache; echo has: $(ls).; {script}")],
        });
        ci.ends(
            ci.job(
                &[
                    "submit",
                    "--kind",
                    "machine",
                    "--payload",
                    &payload.to_string(),
                ],
                0,
            )
            .trim(),
            state,
        )
    };
    assert_has(
        &run("repo", false, "cp /bin/busybox first", "completed"),
        &["has: ."],
    );
    assert_has(
        &run("repo", true, "rm first; touch fork", "completed"),
        &["has: first."],
    );
    let topic = json!({ "branch": "topic", "caches": { "build": "cache" } });
    ci.ends(&ci.submit_fields(topic, "rm cache/first"), "completed");
    assert_has(
        &run("repo", false, "touch failed; false", "failed"),
        &["has: first."],
    );
    assert_has(&run("other", false, "true", "completed"), &["has: ."]);
    assert_has(
        &run(
            "repo",
            false,
            "head -c 8000000 /dev/zero >second",
            "completed",
        ),
        &["has: first."],
    );
    // Old content takes none of a job's room, and is older than its sources.
    run(
        "repo",
        false,
        "head -c 12000000 /dev/zero >part; rm part; test ../../folder/file -nt first",
        "completed",
    );
    let full = run(
        "repo",
        false,
        "cmp first /bin/busybox; cat /dev/zero >big",
        "failed",
    );
    assert_has(
        &full,
        &["has: first second.", "No space left", "raise cache_mib"],
    );
    assert_has(&run("repo", false, "true", "completed"), &["has: ."]);
}

#[test]
fn each_branch_saves_its_own_cache_and_tags_and_other_commits_save_none() {
    let ci = Ci::start("");
    let commits = ci.in_repository("git branch topic; git tag main; git commit -q --allow-empty -m second; git rev-parse topic HEAD");
    let (old, head) = commits.trim().split_once('\n').unwrap();
    for (mut fields, adds, finds) in [
        (json!({ "revision": old, "branch": "main" }), "a", ""),
        (json!({ "revision": "topic" }), "topic", "a"),
        (json!({ "revision": "main" }), "tag", "a"),
        (json!({ "revision": head, "tag": "main" }), "tag", "a"),
        (json!({ "revision": old }), "commit", "a"),
        (json!({ "branch": "topic", "fork": true }), "fork", "a"),
        (json!({ "revision": head }), "b", "a"),
        (json!({ "revision": "topic" }), "topic", "a topic"),
        (json!({ "revision": "refs/heads/main" }), "c", "a b"),
    ] {
        fields["caches"] = json!({ "build": "out" });
        let id = ci.submit_fields(fields, &format!("echo has: $(ls out).; touch out/{adds}"));
        assert_has(&ci.ends(&id, "completed"), &[&format!("has: {finds}.")]);
    }
    // A cache that hides the devices must not make the next one look damaged.
    ci.in_repository("ln -s /dev link; git add link; git commit -m link");
    let fields = json!({ "fork": true, "caches": { "first": "link", "build": "out" } });
    let id = ci.submit_fields(fields, "true");
    ci.wait("the job ends", || {
        !ci.show(&id)["job"]["finished_at_ms"].is_null()
    });
    shell(ci.project.path(), "test -f data/caches/*/build.img");
}

#[test]
fn inputs_replace_files_and_links_of_the_commit_and_show_in_a_cache() {
    let ci = Ci::start("");
    ci.in_repository("ln -s /etc link; touch folder/kept; git add .; git commit -m link");
    let build = ci.submit(
        &["--artifact", "*"],
        "mkdir -p folder link target/bin; echo built | tee folder/file 'link/-a b' >.hidden
         echo 'echo it runs' >target/bin/app; chmod +x target/bin/app",
    );
    let id = ci.submit(
        &[
            "--needs",
            &build,
            "--repo",
            &ci.path("repo"),
            "--cache",
            "a=target",
        ],
        "target/bin/app; cat folder/file folder/kept link/* .hidden; test ! -L link
         test $(stat -c %y folder/file link/* .hidden | uniq | wc -l) = 1
         test ! -x folder/file; echo foreign: $(find . ! -user app).",
    );
    assert_has(
        &ci.ends(&id, "completed"),
        &["it runs\nbuilt\nbuilt\nbuilt\nforeign: ."],
    );
    assert!(!ci.project.path().join("data/caches").exists());
}

#[test]
fn artifacts_are_plain_files_of_the_workspace_within_the_limit() {
    let ci = Ci::start("artifacts_mib = 1");
    let long = "n".repeat(150);
    let script = format!(
        "mkdir -p out a/b; echo one >'out/a b'; ln 'out/a b' out/{long}; echo two >a/b/report.html; ln -s /etc/passwd out/link; ln -s /etc up; false"
    );
    let flags = ["out/", "out/a b", "**/*.html", "up/passwd", "$(id)"]
        .map(|path| ["--artifact", path])
        .concat();
    let id = ci.submit(&flags, &script);
    let expected = [
        "\"out/link\" is not kept",
        "\"up/passwd\" is not kept",
        "no file matches the artifact path \"$(id)\"",
        "kept 3 artifacts",
    ];
    assert_has(&ci.ends(&id, "failed"), &expected);
    ci.job(&["artifacts", &id, "--output", "fetched"], 0);
    assert_eq!(
        ci.job(&["artifacts", &id, "./a"], 0),
        "BYTES  PATH\n4      a/b/report.html\n"
    );
    let kept = shell(ci.path("fetched").as_ref(), "grep -R . | sort");
    assert_eq!(
        kept,
        format!("a/b/report.html:two\nout/a b:one\nout/{long}:one\n")
    );

    let nested = ci.submit(
        &["--artifact", "a/**", "--artifact", "**"],
        "mkdir -p a/b/c; head -c 600000 /dev/zero >a/b/c/file",
    );
    assert_has(&ci.ends(&nested, "completed"), &["kept 1 artifact"]);

    let id = ci.submit(
        &["--artifact", "*"],
        "touch a; head -c 2000000 /dev/zero >big",
    );
    assert_has(
        &ci.ends(&id, "completed"),
        &["no artifacts are kept: they exceed 1 MiB"],
    );
    assert_has(&ci.job(&["artifacts", &id], 2), &["has no artifacts"]);

    let fields = json!({ "artifacts": ["*"], "report": "page" });
    let id = ci.submit_fields(fields, "touch a b c page; head -c 2000000 /dev/zero >big");
    assert_has(&ci.ends(&id, "completed"), &["only the report is kept"]);
    assert_eq!(ci.job(&["artifacts", &id], 0), "BYTES  PATH\n0      page\n");
}

#[test]
fn a_success_stands_if_the_job_is_cancelled_while_its_files_are_saved() {
    let ci = Ci::start("");
    // The search for these takes minutes, and little memory.
    let id = ci.submit(
        &["--artifact", "*/*/*/*/*/none"].repeat(64),
        "for name in $(seq 14); do ln -s . $name; done",
    );
    ci.wait("the command ends", || {
        ci.show(&id)["job"]["state"] == "in_progress"
            && !shell(
                ci.project.path(),
                "find data/running -maxdepth 2 -name ending.json -size +0 || true",
            )
            .is_empty()
    });
    ci.job(&["cancel", &id], 0);
    let output = ci.ends(&id, "completed");
    assert!(!output.contains("no file matches"), "{output}");
}
