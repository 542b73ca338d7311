//! History, tags and submodules.

use std::{
    io::{BufRead as _, BufReader, Write as _},
    net::TcpListener,
    sync::mpsc,
};

use super::*;

/// Runs a job, and then a script of the host in the job's workspace, since the image has no Git.
fn inspect(ci: &Ci, mut fields: Value, script: &str) -> String {
    fields["report"] = json!("all.tar");
    let id = ci.submit_fields(fields, "tar -cf all.tar .git* *; env");
    let output = ci.ends(&id, "completed");
    ci.job(&["artifacts", &id, "--output", &id], 0);
    output
        + &shell(
            ci.path(&id).as_ref(),
            &format!("set -e; tar -xof all.tar; {script}"),
        )
}

#[test]
fn a_job_gets_history_tags_and_nested_submodules() {
    let ci = Ci::start("");
    ci.in_repository(
        "cp -r . ../inner; cp -r . ../lib; git tag -am one v1
         git -C ../lib submodule add ../inner; git -C ../lib commit -m inner
         git submodule add ../lib 'deps/a b'; git commit -m lib
         git -C ../lib rm inner; git -C ../lib commit -m later",
    );
    let fields = json!({
        "checkout": { "tags": true, "submodules": true },
        "push": "P", "shard": { "index": 2, "count": 3 },
    });
    let script = "git describe --tags; cat 'deps/a b/inner/folder/file'
        echo current: $(git submodule status --recursive | grep -c '^ ')";
    assert_has(
        &inspect(&ci, fields, script),
        &[
            "v1-1-g",
            "from the commit",
            "current: 2",
            "MVM_CI_TAG=\n",
            "MVM_CI_PUSH_ID=P\n",
            "MVM_CI_SHARD_INDEX=2\n",
            "MVM_CI_SHARD_COUNT=3\n",
            "image.tar is sha256:",
        ],
    );
    let fields =
        json!({ "checkout": { "submodules": true }, "submodule_sources": [ci.path("lib")] });
    assert_has(
        &ci.ends(&ci.submit_fields(fields, "true"), "failed"),
        &["submodule \"inner\"", "is not allowed for this job"],
    );
}

#[test]
fn the_job_of_a_tag_has_that_tag_even_if_it_was_moved_or_deleted() {
    let ci = Ci::start("");
    let commit = ci.in_repository("git tag moved; git commit -q --allow-empty -m second; git tag -am two v2; git rev-parse HEAD");
    let script = "echo has: $(git tag) $(git describe --tags) $(git cat-file -t $(git tag)) $(git rev-list --count HEAD)";
    for (tag, history, expected) in [
        ("v2", false, "tag 1"),
        ("moved", true, "commit 2"),
        ("deleted", false, "commit 1"),
    ] {
        let fields =
            json!({ "revision": commit.trim(), "tag": tag, "checkout": { "history": history } });
        assert_has(
            &inspect(&ci, fields, script),
            &[
                &format!("has: {tag} {tag} {expected}"),
                &format!("MVM_CI_TAG={tag}\n"),
            ],
        );
    }
}

#[test]
fn a_submodule_needs_a_source_of_the_host_and_gets_only_its_token() {
    let forge = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", forge.local_addr().unwrap());
    let (sender, headers) = mpsc::channel();
    std::thread::spawn(move || {
        for mut connection in forge.incoming().flatten() {
            let lines = BufReader::new(&connection).lines().map_while(Result::ok);
            for line in lines.take_while(|line| !line.is_empty()) {
                sender.send(line).unwrap();
            }
            let _ = connection.write_all(b"HTTP/1.1 401 No\r\nwww-authenticate: Basic realm=\"a\"\r\ncontent-length: 0\r\nconnection: close\r\n\r\n");
        }
    });
    let ci = Ci::start(&format!(
        "[[machines.source]]\nurl = '{url}/private'\ntoken_file = 'repo/folder/file'\n\
         [[machines.source]]\nurl = '$PROJECT/repo'\ntoken_file = 'repo/folder/file'\n\
         [[machines.source]]\nurl = '{url}/public'"
    ));
    for (owner, cause, gets_token) in [
        ("private", "no valid token", true),
        ("private/../public", "no valid token", false),
        ("other", "this host does not allow", false),
    ] {
        ci.project.write(
            "repo/.gitmodules",
            &format!("\u{feff}[submodule \"a.b\"]\r\npath = lib\r\nurl = {url}/{owner}/lib\r\n"),
        );
        ci.in_repository("git add .gitmodules; git update-index --add --cacheinfo 160000,$(git rev-parse HEAD),lib; git commit -m lib");
        let id = ci.submit(
            &["--repo", &ci.path("repo"), "--checkout", "submodules"],
            "true",
        );
        assert_has(&ci.ends(&id, "failed"), &["submodule \"lib\"", cause]);
        let sent = String::from_iter(headers.try_iter());
        assert_eq!(sent.contains("Authorization"), gets_token, "{sent}");
    }
    ci.in_repository("git rm .gitmodules; git commit -m none");
    let id = ci.submit_fields(json!({ "checkout": { "submodules": true } }), "true");
    assert_has(&ci.ends(&id, "failed"), &["has no URL in .gitmodules"]);
}
