//! The guide that builds an image, with a real Gitea and its registry.

use super::*;
use crate::{gitea::Gitea, tutorial::indented_blocks};

const PAGE: &str = include_str!("../../../../../../docs/guides/build-an-image.md");

#[test]
#[ignore = "needs Gitea, and Debian's packages for an image with Buildah"]
fn a_push_builds_an_image_into_the_registry() {
    let (directory, port) = (tempfile::tempdir().unwrap(), free_ports(1)[0]);
    let gitea = Gitea::start(directory.path(), port);
    let [grant, job] = &indented_blocks(PAGE, "toml")[..] else {
        panic!("the page must have a grant and a job");
    };
    let token = directory.path().join("token");
    let grant = grant.replace("/etc/mvm-ci/registry.token", token.to_str().unwrap());
    let ci = Ci::start(&format!(
        "network_allow = ['127.0.0.1:{port}']\nsizes.large = {{ memory_mib = 1024, disk_mib = 512 }}\n\
         {}jobs_file = '.mvm-ci.toml'\n{grant}sizes = ['large']",
        gitea.repository()
    ));
    gitea.add_webhook(&ci.server);
    let registry = format!("10.0.2.2:{port}");
    let recipe = format!(
        r#"set -e
        mmdebstrap --variant=essential --include=buildah,ca-certificates bookworm root.tar
        mkdir -p more/etc/containers/registries.conf.d
        printf '[[registry]]\nlocation = "{registry}"\ninsecure = true\n' >more/etc/containers/registries.conf.d/test.conf
        tar -rf root.tar -C more ./etc/containers/registries.conf.d/test.conf
        umoci init --layout buildah
        umoci new --image buildah:latest
        umoci raw add-layer --image buildah:latest root.tar
        umoci config --image buildah:latest --config.env PATH=/usr/sbin:/usr/bin"#
    );
    shell(ci.project.path(), &recipe);

    let clone = directory.path().join("clone");
    let job = (job.replace(
        "quay.io/buildah/stable",
        &format!("oci:{}", ci.path("buildah")),
    ))
    .replace("forge.example.org", &registry);
    fs::write(clone.join(".mvm-ci.toml"), job + "size = 'large'").unwrap();
    let steps = "FROM scratch\nCOPY busybox /\nRUN [\"/busybox\", \"echo\", \"a\", \"step\"]\n";
    fs::write(clone.join("Dockerfile"), steps).unwrap();
    let tools =
        mvm_machine_core::image::tools(&mvm_machine_core::cache::Cache::for_user().unwrap());
    fs::copy(tools.unwrap(), clone.join("busybox")).unwrap();
    let commit = gitea.push("team", "main", "");

    let link = gitea.wait_for_status_of("image", &commit, "pending");
    let output = ci.ends(link.rsplit('/').next().unwrap(), "completed");
    assert_has(&output, &["\na step\n"]);
    for tag in [&*commit, "latest"] {
        let package = gitea.get(&format!("packages/team/container/app/{tag}"));
        assert_eq!(package["version"], tag);
    }
}
