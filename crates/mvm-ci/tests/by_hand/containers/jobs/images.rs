//! Images from a registry.

use std::{
    io::{Read as _, Write as _},
    net::TcpListener,
};

use super::*;

/// Puts an image with the variable `VERSION` among the registry's files, and returns its digest.
fn publish(ci: &Ci, name: &str, version: u32) -> String {
    let config = json!({ "Env": ["PATH=/bin", format!("VERSION={version}")] });
    ci.project.image("new.tar", "sh", &config);
    let run = |script: &str| shell(ci.project.path(), script);
    let digest = |file: &str| format!("sha256:{}", &run(&format!("sha256sum {file}"))[..64]);
    run(&format!("tar -xf new.tar && mkdir -p v2/{name}/blobs"));
    let blob = |file: &str, kind: &str| {
        let digest = digest(file);
        let size = fs::copy(ci.path(file), ci.path(&format!("v2/{name}/blobs/{digest}"))).unwrap();
        json!({ "mediaType": format!("application/vnd.oci.image.{kind}"), "digest": digest, "size": size })
    };
    let manifest = json!({
        "schemaVersion": 2, "mediaType": "application/vnd.oci.image.manifest.v1+json",
        "config": blob("config.json", "config.v1+json"),
        "layers": [blob("layer.tar", "layer.v1.tar")],
    });
    let path = format!("v2/{name}/manifests/latest");
    ci.project.write(&path, &manifest.to_string());
    digest(&path)
}

#[test]
fn only_a_job_that_pulls_sees_a_new_image_under_an_old_tag() {
    let registry = TcpListener::bind("127.0.0.1:0").unwrap();
    let host = registry.local_addr().unwrap();
    let ci = Ci::start(&format!("registries = ['{host}']"));
    let root = ci.path("");
    std::thread::spawn(move || {
        for mut connection in registry.incoming().flatten() {
            let mut request = [0; 4096];
            let _ = connection.read(&mut request);
            let request = String::from_utf8_lossy(&request);
            let path = request.split(' ').nth(1).unwrap_or_default();
            let body = fs::read(format!("{root}{path}")).unwrap_or_default();
            let head = format!(
                "HTTP/1.1 200 OK\r\ncontent-length: {}\r\nconnection: close\r\n\r\n",
                body.len()
            );
            let _ = connection.write_all(&[head.into_bytes(), body].concat());
        }
    });
    let image = format!("{host}/app");
    let run = |flags: &[&str]| {
        let submit = ["submit", "--image", &image, "--script", "echo v$VERSION."];
        ci.ends(ci.job(&[&submit, flags].concat(), 0).trim(), "completed")
    };
    let old = publish(&ci, "app", 1);
    assert_has(&run(&["--pull"]), &["v1.", &old]);
    let new = publish(&ci, "app", 2);
    assert_has(&run(&[]), &["v1.", &old]);
    assert_has(&run(&["--pull"]), &["v2.", &new]);
}
