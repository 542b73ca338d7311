//! What a job sees, and how its end is reported.

use std::{
    io::{Read as _, Write as _},
    net::TcpListener,
};

use super::*;

#[test]
fn a_job_has_its_commit_and_variables_and_nothing_of_the_host() {
    let ci = Ci::start("");
    let commit = shell(
        ci.project.path(),
        "git -C repo branch '$(id)' && git -C repo rev-parse HEAD",
    );
    ci.project.write("secret", "correct'horse\r\n");
    let script = "#!/bin/sh -e\ncat folder/file; touch folder/new; id -u; echo $KEY ${#KEY}; echo nics: $(ls -l /sys/class/net | grep virtio).\n\
                  echo shares: $(grep -c fuse /proc/mounts); echo $MVM_CI_JOB_ID $MVM_CI_ATTEMPT $MVM_CI_BRANCH $MVM_CI_COMMIT\n\
                  export -p | grep KEY=";
    let id = ci.submit(
        &[
            "--repo",
            &ci.path("repo"),
            "--rev",
            "$(id)",
            "--secret",
            "KEY=secret",
        ],
        script,
    );
    assert_has(
        &ci.ends(&id, "completed"),
        &[
            &format!("from the commit\n70\n*** 13\nnics: .\nshares: 0\n{id} 1 $(id) {commit}"),
            "export KEY='***",
        ],
    );
    assert!(!ci.show(&id).to_string().contains("horse"));
    // The lab and `mvm-ci run` have this exit code for their own trouble.
    let script = "seq 50000 >lines; cat lines; echo a >&2; echo b; echo c >&2; (exit 125)\ntrue";
    assert_has(
        &ci.ends(&ci.submit(&[], script), "failed"),
        &["\n50000\nb\n", "a\nc\n", "exit code 125"],
    );
    let alternating = "for i in $(seq 100); do echo out$i; echo err$i >&2; done";
    let id = ci.submit(&[], alternating);
    assert_has(&ci.ends(&id, "completed"), &["out1\nout2\n"]);
    let both = std::fs::File::create(ci.path("both")).unwrap();
    let mut logs = ci
        .project
        .command(&["job", "--server", &ci.server, "logs", &id]);
    logs.stdout(both.try_clone().unwrap()).stderr(both);
    assert!(logs.status().unwrap().success());
    let ordered = (1..=100).flat_map(|i| [format!("out{i}\n"), format!("err{i}\n")]);
    let both = std::fs::read_to_string(ci.path("both")).unwrap();
    assert_has(&both, &[&String::from_iter(ordered)]);
    let push = json!({
        "image": ci.path("image.tar"), "command": ["sh", "-c", script],
        "repository": ci.path("repo"), "revision": commit.trim(), "branch": "main",
    });
    let id = ci.job(
        &[
            "submit",
            "--kind",
            "machine",
            "--payload",
            &push.to_string(),
        ],
        0,
    );
    assert_has(&ci.ends(id.trim(), "completed"), &["\n50000\na\nb\nc\n"]);
    assert_has(
        &ci.ends(&ci.submit(&["--time-limit", "1s"], "sleep 999"), "failed"),
        &["timeout"],
    );
}

#[test]
fn a_job_that_cannot_run_fails_once_with_the_cause() {
    let ci = Ci::start("registries = []");
    let (repo, gone) = (ci.path("repo"), "1".repeat(40));
    for (flags, cause) in [
        (
            &["--image", "missing.tar"][..],
            "missing.tar does not exist",
        ),
        (&["--image", "localhost:1/a"], "machines.registries"),
        (
            &["--image", "image.tar", "--repo", &repo, "--rev", &gone],
            "has no branch, tag or full commit id",
        ),
        (
            &["--image", "image.tar", "--repo", &ci.path("other")],
            "does not exist",
        ),
    ] {
        let id = ci.job(
            &[&["submit", "--attempts", "3"], flags, &["--", "true"]].concat(),
            0,
        );
        assert_has(&ci.ends(id.trim(), "failed"), &[cause]);
        assert_eq!(ci.show(id.trim())["job"]["attempts"], 1);
    }
    let payload = json!({ "image": "a", "command": ["true"], "repository": repo, "revision": "--upload-pack=x" });
    assert_has(
        &ci.job(
            &[
                "submit",
                "--kind",
                "machine",
                "--payload",
                &payload.to_string(),
            ],
            5,
        ),
        &["is not a branch"],
    );
}

#[test]
fn time_does_not_count_during_a_fetch_and_a_forge_that_is_down_loses_the_attempt() {
    let forge = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/repo", forge.local_addr().unwrap());
    let ci = Ci::start(&format!("[[machines.source]]\nurl = '{url}'"));
    let id = ci.submit(&["--repo", &url, "--time-limit", "1s"], "true");
    forge.set_nonblocking(true).unwrap();
    for fetch in ["the first fetch", "its retry, after the time limit"] {
        ci.wait(fetch, || forge.accept().is_ok());
    }
    assert_eq!(ci.show(&id)["job"]["state"], "claimed");
    ci.wait("the attempt is lost", || {
        if let Ok((mut connection, _)) = forge.accept() {
            let _ = connection.write_all(b"HTTP/1.1 503 Down\r\n\r\n");
        }
        ci.show(&id)["job"]["losses"] != 0
    });
    assert_eq!(ci.show(&id)["job"]["failures"], 0);
    assert_has(&ci.job(&["show", &id], 0), &["--attempt 1`"]);
    assert_has(
        &ci.job(&["logs", &id, "--attempt", "1"], 0),
        &["this attempt is lost: could not fetch"],
    );
}

#[test]
fn a_job_that_runs_out_of_memory_fails_with_that_reason() {
    let ci = Ci::start("");
    let id = ci.submit(
        &[],
        r#"exec awk 'BEGIN { for (;;) kept[n++] = sprintf("%200000d", n) }'"#,
    );
    assert_has(
        &ci.ends(&id, "failed"),
        &["run out of its 256 MiB of memory"],
    );
}

#[test]
fn a_404_fails_the_job_unless_the_host_knows_the_repository() {
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let host = server.local_addr().unwrap();
    std::thread::spawn(move || {
        for mut connection in server.incoming().flatten() {
            let _ = connection.read(&mut [0; 4096]);
            let _ = connection.write_all(
                b"HTTP/1.1 404 Not Found\r\ncontent-length: 0\r\nconnection: close\r\n\r\n",
            );
        }
    });
    let url = format!("http://{host}/team");
    let ci = Ci::start(&format!(
        "registries = ['{host}']\n[[machines.source]]\nurl = '{url}'"
    ));
    let image = ci.job(
        &[
            "submit",
            "--image",
            &format!("{host}/missing"),
            "--",
            "true",
        ],
        0,
    );
    assert_has(&ci.ends(image.trim(), "failed"), &["/missing"]);
    let unknown = ci.submit(&["--repo", &format!("{url}/typo")], "true");
    assert_has(&ci.ends(&unknown, "failed"), &["does not exist"]);
    ci.wait_for_output(
        &ci.submit(&["--repo", &url], "true"),
        "not found; trying again",
    );
}
