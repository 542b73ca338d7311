//! Local images, through a script that stands in for Docker.

use std::{fs, io};

use serde_json::json;

use crate::build::{Place, TestImage, digest, docker_archive};
use crate::mock::{Server, serve};

fn build(place: &Place, image: &TestImage) {
    let report = json!([{
        "Id": digest(&image.config()),
        "Os": "linux",
        "Architecture": "amd64",
        "Config": { "User": "app" },
        "Healthcheck": { "Test": ["CMD", "ping"] },
        "RootFS": { "Layers": image.config["rootfs"]["diff_ids"] },
    }]);
    place.write("inspect", report.to_string());
    place.write("save", docker_archive(&[("a:1", image)]));
}

#[tokio::test]
async fn a_local_image_comes_before_the_registry_and_may_be_rebuilt() {
    let server = Server::start(|request| serve(&TestImage::with("remote"), request)).await;
    let (name, mut place) = (server.image(), Place::new());
    let engine = r#"cd "${0%/*}"; case "$1 $2" in "image inspect") cat inspect;; "save sha256:"*) cat save;; *) exit 2;; esac"#;
    place.options.engines = vec![
        place.path("absent"),
        place.script("stopped", "exit 1"),
        place.script("engine", engine),
    ];
    for content in ["first", "rebuilt"] {
        build(&place, &TestImage::with(content));
        assert_eq!(place.root(&name).await, [format!("f={content}")]);
    }
    let (store, source) = (place.store(), place.source(&name));
    let image = store.resolve(&source).await.unwrap();
    assert_eq!(image.config.user, "app");
    assert_eq!(image.config.healthcheck.as_ref().unwrap().command, ["ping"]);
    fs::remove_file(place.path("save")).unwrap();
    place.refuses(&name, "save` failed: exit status: 1").await;

    fs::remove_file(place.path("inspect")).unwrap();
    assert_eq!(
        store.resolve_digest(&source, &image.digest).await.unwrap(),
        image
    );
    assert!(
        store
            .write_root(&image, io::sink())
            .await
            .unwrap_err()
            .is_missing()
    );
    assert!(server.requests().is_empty());
    store.refresh(&source).await.unwrap();
    assert_eq!(place.root(&name).await, ["f=remote"]);
}
