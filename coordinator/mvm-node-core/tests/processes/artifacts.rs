//! Artifacts are on one node, and are fetched through any.

use std::fs;

use serde_json::{Value, json};

use crate::{
    cluster::{Cluster, wait},
    support::{get, insist, post_json},
};

#[test]
fn any_node_serves_the_artifacts_of_a_node_that_is_up_or_has_handed_them_over() {
    let mut cluster = Cluster::formed(3);
    let post = |path, body| {
        insist(cluster.address(3), "POST", path, &[], body)
            .unwrap()
            .json()
    };
    let job = post("/api/v1/jobs", r#"{"kind": "any", "payload": null}"#);
    let id = job["id"].as_str().unwrap();
    for node in [3, 1] {
        wait("the replica has the attempt", || {
            post("/api/v1/claims", r#"{"worker": "node3"}"#);
            let answer = get(
                cluster.address(node),
                &format!("/api/v1/jobs/{id}/attempts?consistency=local"),
            )
            .unwrap();
            answer.json()["attempts"][0]["token"]
                .as_i64()
                .ok_or(answer.text())
        });
    }
    let folder = cluster.data_dir(3).join(format!("artifacts/{id}/1"));
    let content = Vec::from_iter((0..200_000_u32).flat_map(u32::to_le_bytes));
    fs::create_dir_all(folder.join("a b")).unwrap();
    fs::write(folder.join("a b/ü?.html"), &content).unwrap();
    fs::write(folder.join("empty"), "").unwrap();
    fs::write(folder.with_file_name("outside"), "secret").unwrap();
    std::os::unix::fs::symlink("../outside", folder.join("link")).unwrap();

    let base = format!("/api/v1/jobs/{id}/attempts/1/artifacts");
    for node in [1, 3] {
        let fetch = |path: &str| get(cluster.address(node), &format!("{base}{path}")).unwrap();
        assert_eq!(
            fetch("").json()["artifacts"],
            json!([{ "path": "a b/ü?.html", "bytes": 800_000 }, { "path": "empty", "bytes": 0 }])
        );
        let page = fetch("/a%20b/%C3%BC%3F.html");
        assert!(page.body == content);
        assert_eq!(
            page.header("content-security-policy"),
            Some("sandbox allow-scripts")
        );
        assert_eq!(
            ["/empty", "/link", "/../outside", "/..%2Foutside"].map(|path| fetch(path).status),
            [200, 404, 404, 404]
        );
    }
    cluster.kill(3);
    assert!(
        get(cluster.address(1), "/nodes")
            .unwrap()
            .text()
            .contains("3 <strong>does not respond")
    );
    let answer = get(cluster.address(1), &base).unwrap();
    assert!(
        answer.status == 503 && answer.text().contains("not replicated"),
        "{}",
        answer.text()
    );

    let output = cluster.data_dir(3).join(format!("outputs/{id}/1"));
    fs::create_dir_all(&output).unwrap();
    fs::write(output.join("stdout"), "long").unwrap();
    cluster.start(3);
    cluster.wait_ready(3);
    let removal = json!({"action": "remove", "node": 3});
    let address = format!(
        "{}:{}:9001",
        cluster.address(3),
        cluster.workflows(3).port()
    );
    let replacement = json!({"action": "replace", "node": 3, "address": address});
    let first = cluster.address(1);
    let expect = |change: &Value, status, words: &str| {
        wait(words, || {
            match post_json(first, "/api/v1/members", change) {
                Ok(answer) if answer.status == status && answer.text().contains(words) => Ok(()),
                other => Err(format!("{other:?}")),
            }
        });
    };
    cluster.stop(3);
    expect(&replacement, 409, "stopped before it handed over");
    cluster.start(3);
    cluster.wait_ready(3);
    let undrain = json!({"draining": false});
    post_json(cluster.address(3), "/api/v1/node/drain", &undrain).unwrap();
    cluster.kill(3);
    expect(&removal, 202, "does not respond");
    cluster.start(3);
    cluster.wait_ready(3);
    // No node accepts this as output.
    fs::write(output.join("other"), "").unwrap();
    expect(&removal, 409, "could not hand over");
    fs::remove_file(output.join("other")).unwrap();
    expect(&replacement, 409, "stop it first");
    let has_copy = |node| cluster.data_dir(node).join("outputs").join(id).exists();
    assert!(has_copy(1) || has_copy(2));
    expect(&removal, 200, "pending");
    cluster.kill(3);
    let fetch = |path: String| get(cluster.address(2), &path).unwrap();
    wait("node 2 knows of the removal", || {
        let text = fetch(format!("{base}/none")).text();
        text.contains("node 3 was removed")
            .then_some(())
            .ok_or(text)
    });
    assert!(fetch(format!("{base}/a%20b/%C3%BC%3F.html")).body == content);
    assert_eq!(fetch(base.replace("artifacts", "stdout")).text(), "long");
}
