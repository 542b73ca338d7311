//! An administrator's changes of the members, and the gate for older releases.

use std::{sync::Arc, time::Duration};

use tokio::time::{sleep, timeout};

use super::{
    admissions::{join, refusal},
    disk::SimulatedDisk,
    harness::{Cluster, wait_until},
    network::address,
};
use crate::{
    ChangeOutcome::{self, Done, Pending, Refused, Unavailable},
    Incarnation,
    MemberChange::{self, Add, Remove, Replace, TransferLeadership},
    Replica,
};

const WHILE: Duration = Duration::from_secs(10);

impl Cluster {
    /// Repeats a request at a node until its outcome is final, or for a while.
    async fn change(&self, at: u64, change: MemberChange) -> ChangeOutcome {
        let replica = self.network.replica(at).unwrap();
        for _ in 0..20 {
            match replica.request_change(change.clone()).await {
                Pending(_) | Unavailable(_) => sleep(Duration::from_millis(200)).await,
                outcome @ (Done | Refused(_)) => return outcome,
            }
        }
        replica.request_change(change).await
    }

    async fn check_refused(&self, at: u64, change: MemberChange, expected: &str) {
        let outcome = self.change(at, change).await;
        assert!(
            matches!(&outcome, Refused(reason) if reason.contains(expected)),
            "{outcome:?}"
        );
    }

    async fn start_new(&mut self, node: u64) -> Arc<Replica> {
        self.disks.insert(node, SimulatedDisk::default());
        self.incarnations.insert(node, Incarnation(100 + node));
        self.start(node).await.unwrap()
    }

    async fn with_older(size: u64, older: &[u64]) -> Self {
        let cluster = Self::new(size);
        cluster.network.set_older(older);
        cluster.form().await
    }
}

#[tokio::test(start_paused = true)]
async fn an_added_node_counts_and_votes_only_after_it_has_caught_up() {
    let mut cluster = Cluster::formed(1).await;
    let second = cluster.start_new(2).await;
    assert!(refusal(&cluster, &second).await.contains("is not a member"));
    let hanging = cluster.disks[&2].hang();
    let leader = cluster.leader().await;
    assert!(matches!(
        leader.request_change(Add(2, address(2))).await,
        Pending(_)
    ));
    second.request_membership(1).await.unwrap_err();
    cluster.insert(1).await;
    assert_eq!(leader.view().voters, [1]);

    drop(hanging);
    join(&cluster, &second).await;
    assert_eq!(cluster.change(2, Add(2, address(2))).await, Done);
    cluster
        .check_refused(2, Add(2, address(9)), "already a member")
        .await;
    cluster
        .check_refused(2, Add(3, address(1)), "address of node 1")
        .await;
}

#[tokio::test(start_paused = true)]
async fn leaders_leave_until_one_node_is_left_and_return_only_when_added() {
    let mut cluster = Cluster::formed(3).await;
    for node in [1, 2] {
        assert_eq!(
            cluster.change(3, TransferLeadership(Some(node))).await,
            Done
        );
        assert_eq!(cluster.leader().await.node(), node);
        assert_eq!(cluster.change(3, Remove(node)).await, Done);
        assert_eq!(cluster.change(3, Remove(node)).await, Done);
        let (removed, others) = (cluster.network.replica(node).unwrap(), cluster.others(node));
        timeout(WHILE, removed.stay_member(&others)).await.unwrap();
        cluster.kill(node).await;
    }
    cluster.insert(1).await;
    cluster.check_refused(3, Remove(3), "last voter").await;
    cluster.check_refused(3, Remove(9), "not a member").await;

    let first = cluster.start_empty(1).await;
    assert!(refusal(&cluster, &first).await.contains("was removed"));
    cluster.change(3, Add(1, address(1))).await;
    join(&cluster, &first).await;
    cluster.wait_count(1, 1).await;
}

#[tokio::test(start_paused = true)]
async fn a_change_that_leaves_no_working_majority_is_refused() {
    let cluster = Cluster::formed(3).await;
    cluster.kill(3).await;
    for node in [1, 2] {
        cluster
            .check_refused(2, Remove(node), "no working majority")
            .await;
    }
    cluster
        .check_refused(2, TransferLeadership(Some(3)), "does not answer")
        .await;
    assert_eq!(cluster.change(2, Remove(3)).await, Done);
    cluster.kill(2).await;
    assert!(matches!(cluster.change(1, Remove(2)).await, Unavailable(_)));
}

#[tokio::test(start_paused = true)]
async fn only_a_stopped_member_is_replaced_and_its_address_overrides_the_configuration() {
    let mut cluster = Cluster::formed(3).await;
    let replace = || Replace(3, address(13));
    cluster.check_refused(2, replace(), "still runs").await;
    cluster.kill(3).await;
    assert!(matches!(cluster.change(2, replace()).await, Pending(_)));
    let third = cluster.start_empty(3).await;
    join(&cluster, &third).await;
    assert_eq!(cluster.change(2, replace()).await, Done);
    let members = third
        .record()
        .members(&cluster.network.wire(3).configured());
    assert_eq!(members[&3].address, address(13));
}

#[tokio::test(start_paused = true)]
async fn the_gate_waits_for_every_member_and_then_keeps_older_nodes_out() {
    let mut cluster = Cluster::with_older(3, &[3]).await;
    cluster
        .check_refused(2, Add(4, address(4)), "node 3 runs an older release")
        .await;
    cluster.kill(3).await;
    cluster.network.set_older(&[]);
    sleep(WHILE).await;
    assert!(!cluster.leader().await.is_upgraded());
    let third = cluster.start(3).await.unwrap();
    wait_until("the gate opens", || third.is_upgraded()).await;

    cluster.kill(3).await;
    cluster.network.set_older(&[3]);
    let older = cluster.start_empty(3).await;
    assert!(refusal(&cluster, &older).await.contains("older release"));
}

#[tokio::test(start_paused = true)]
async fn members_change_at_the_first_version_until_all_have_the_second() {
    let mut cluster = Cluster::with_older(3, &[3]).await;
    assert_eq!(cluster.change(2, TransferLeadership(Some(1))).await, Done);
    cluster.network.set_previous(Some(3));
    cluster.network.set_older(&[]);
    sleep(WHILE).await;
    assert_eq!(cluster.change(2, Add(3, address(3))).await, Done);
    let leader = cluster.leader().await;
    assert!(leader.is_upgraded() && !leader.is_current());
    cluster.network.set_previous(None);
    wait_until("the gate opens", || leader.is_current()).await;

    cluster.kill(3).await;
    cluster.network.set_previous(Some(3));
    let older = cluster.start_empty(3).await;
    assert!(refusal(&cluster, &older).await.contains("older release"));
}

#[tokio::test(start_paused = true)]
async fn voters_that_an_older_release_could_not_remove_are_removed() {
    let cluster = Cluster::with_older(5, &[4, 5]).await;
    cluster.kill(4).await;
    cluster.kill(5).await;
    cluster.network.configure(3);
    for node in [4, 5] {
        assert_eq!(cluster.change(2, Remove(node)).await, Done);
    }
    cluster.kill(3).await;
    cluster.insert(1).await;
}

#[tokio::test(start_paused = true)]
async fn the_only_member_takes_the_address_in_its_own_configuration() {
    let cluster = Cluster::formed(1).await;
    assert_eq!(cluster.change(1, Add(1, address(1))).await, Done);
    let replace = || Replace(1, address(11));
    cluster.check_refused(1, replace(), "still runs").await;
    cluster.network.set_configured([(1, address(11))].into());
    assert_eq!(cluster.change(1, replace()).await, Done);
    assert_eq!(
        cluster.leader().await.record().listings[&1].address,
        address(11)
    );
}

#[tokio::test(start_paused = true)]
async fn a_transfer_needs_no_repetition_if_the_successor_does_not_confirm_it() {
    let cluster = Cluster::formed(3).await;
    sleep(WHILE).await;
    let leader = cluster.leader().await;
    let cutting = async {
        leader
            .wait_for_leader(|leader, _term| leader.is_none())
            .await;
        for other in cluster.others(leader.node()) {
            cluster.network.cut(other, leader.node());
        }
        sleep(Duration::from_secs(1)).await;
        cluster.network.heal();
    };
    let (outcome, ()) = tokio::join!(leader.request_change(TransferLeadership(None)), cutting);
    assert_eq!(outcome, Done);
}
