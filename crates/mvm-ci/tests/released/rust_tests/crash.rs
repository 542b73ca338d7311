//! A cluster test with a topology that is built in code.

use std::time::Duration;

use mvm_lab::{
    service::ServiceSpec,
    test_cluster,
    topology::{MachineConfig, Topology},
};

const SERVE: &str = "mkdir -p /tmp/www; hostname > /tmp/www/index.html; exec httpd -f -h /tmp/www";
const FETCH: &str = "timeout 2 wget -q -O - http://server/";
const ALLOWED: Duration = Duration::from_secs(30);

#[test]
fn a_page_is_served_again_after_a_crash() {
    let mut server = MachineConfig::new("server");
    server.services = vec![ServiceSpec::new("web", ["sh", "-c", SERVE])];
    let topology = Topology::new(vec![server, MachineConfig::new("client")]);
    test_cluster(topology, async |run| {
        run.start_all().await?;
        let (server, client) = (run.node("server"), run.node("client"));
        let page = client.wait_until_succeeds(FETCH, ALLOWED).await?;
        assert_eq!(page, "server\n");
        run.step("the server crashes and comes back", async {
            server.crash().await;
            client.fail(FETCH).await?;
            server.start().await?;
            client.wait_until_succeeds(FETCH, ALLOWED).await?;
            Ok(())
        })
        .await
    });
}
