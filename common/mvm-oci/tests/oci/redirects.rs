//! Credentials and redirects: the reason why this crate follows redirects itself.

use crate::build::{Place, TestImage};
use crate::mock::{Reply, Server, demand_token, serve};

/// A registry that wants a token and sends blobs to a second server, which redirects once to itself.
async fn registry_and_blob_host(image: &TestImage) -> (Server, Server) {
    let (first, second) = (image.clone(), image.clone());
    let blobs = Server::start(move |request| match request.path.starts_with("/moved") {
        true => serve(&first, request),
        false => Reply::redirect(&format!("/moved{}", request.path)),
    });
    let blobs = blobs.await;
    let host = blobs.host.clone();
    let registry = Server::start(move |request| {
        demand_token(request, |_| true).unwrap_or_else(|| match request.path.contains("/blobs/") {
            true => Reply::redirect(&format!("http://{host}{}", request.path)),
            false => serve(&second, request),
        })
    });
    (registry.await, blobs)
}

fn authorizations(server: &Server) -> Vec<Option<String>> {
    server
        .requests()
        .iter()
        .map(|request| request.header("authorization").map(str::to_owned))
        .collect()
}

#[tokio::test]
async fn the_host_of_a_redirect_gets_no_token() {
    let (registry, blobs) = registry_and_blob_host(&TestImage::with("x")).await;
    assert_eq!(Place::new().root(&registry.image()).await, ["f=x"]);
    // Two hops each for the configuration and two layers.
    assert_eq!(authorizations(&blobs), vec![None; 6]);
}

#[tokio::test]
async fn the_host_of_a_redirect_gets_only_its_own_anonymous_token() {
    let other = Server::start(|request| {
        demand_token(request, |_| true).unwrap_or_else(|| serve(&TestImage::with("x"), request))
    })
    .await;
    let host = other.host.clone();
    let registry = Server::start(move |request| match request.header("authorization") {
        Some("Basic dTpw") => Reply::redirect(&format!("http://{host}{}", request.path)),
        _ => Reply::new(401, &["WWW-Authenticate: Basic"], b""),
    })
    .await;
    let mut place = Place::new();
    let file = place.write(
        "auth.json",
        format!(r#"{{"auths":{{"{}":{{"auth":"dTpw"}}}}}}"#, registry.host),
    );
    place.options.credential_files = vec![file];
    assert_eq!(place.root(&registry.image()).await, ["f=x"]);
    assert!(
        authorizations(&other)
            .iter()
            .flatten()
            .all(|sent| sent == "Bearer T")
    );
}

#[tokio::test]
async fn a_loop_of_redirects_ends() {
    let registry = Server::start(|_| Reply::redirect("/again")).await;
    Place::new()
        .refuses(&registry.image(), "more than 10 redirects")
        .await;
}
