//! A program without the feature `p2p` says what it lacks.

use mvm_p2p::{NodeAddress, Ticket};

use super::team::Team;

const REMEDY: &str =
    "built without peer-to-peer connections; install a package, or build it with `--features p2p`";

#[test]
fn tickets_and_the_setting_are_refused_with_the_remedy() {
    let mut team = Team::prepare(1, "p2p = true");
    team.node(0).check_exit(2, REMEDY);

    let node = NodeAddress {
        node: 1,
        public_key: [0; 32],
        relay: None,
        addresses: Vec::new(),
    };
    team.server = Ticket::from(node).to_string();
    team.worker("garage", &[]).check_exit(2, REMEDY);
    let flow = ["flow", "list", "--server", &team.server];
    for command in [&["job", "list"], &["cluster", "status"], flow.as_slice()] {
        let (code, _, error) = team.run(command);
        assert!(
            code == 2 && error.contains(REMEDY),
            "{command:?}: {code} {error}"
        );
    }
}
