//! An administrator's changes: adding, replacing and removing members, and moving the leadership.
//!
//! The leader checks a change and writes it into the record. The rest needs no further request: a
//! new node asks to join ([`super::admit`]), and any leader finishes a removal
//! ([`super::reconcile`]).

use std::time::Duration;

use async_recursion::async_recursion as boxed;
use tokio::time::{Instant, timeout};

use crate::{
    record::{Address, Listing, Record, Stage},
    replica::{Replica, members::ADMIT_TIMEOUT, upgrade::runs_older_release},
    types::{Membership, directory_in, record_of, votes_in},
    wire::{
        ChangeOutcome::{self, Done, Pending, Refused, Unavailable},
        Envelope, MemberChange, NoAnswer, Request, Response, ask,
    },
};

/// The time for which the leader works on one request.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(7);
/// The time for which another node waits for the leader's response.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(8);

/// Bounds the record, and the nodes to which a leader sends each entry.
const MEMBERS_MAX: usize = 32;

/// The error is any outcome but [`Done`].
type Step<T = ()> = Result<T, ChangeOutcome>;

impl Replica {
    /// Asks the leader, which may be this node, for a change. A cancelled request may take effect.
    #[boxed]
    pub async fn request_change(&self, change: MemberChange) -> ChangeOutcome {
        let leader = match self.view().leader {
            None => return Unavailable("this node knows no leader".into()),
            Some(leader) if leader == self.node() => return self.lead_change(change).await,
            Some(leader) => leader,
        };
        let directory = directory_in(self.members().membership(), leader);
        let envelope = Envelope {
            from: self.node(),
            to: directory,
            asked: Request::Change(change),
        };
        match ask(&self.links().wire, leader, envelope, FORWARD_TIMEOUT).await {
            Ok(Response::Change(outcome)) => outcome,
            Ok(_) | Err(NoAnswer::Lost) => {
                Pending(format!("no answer from the leader, node {leader}"))
            }
            Err(NoAnswer::NotSent(_))
                if !self.is_upgraded() && self.version_of(leader, directory).await == Ok(0) =>
            {
                Refused(runs_older_release(leader))
            }
            Err(cause) => Unavailable(format!(
                "the leader, node {leader}, could not be reached: {cause}"
            )),
        }
    }

    /// Works on a change, if this node leads.
    #[boxed]
    pub(crate) async fn lead_change(&self, change: MemberChange) -> ChangeOutcome {
        let changing = async {
            let confirmed = self.catch_up(Instant::now() + ADMIT_TIMEOUT).await;
            confirmed.map_err(|cause| Unavailable(format!("node {}: {cause}", self.node())))?;
            match change {
                MemberChange::Add(node, address) => self.add_member(node, address).await,
                MemberChange::Replace(node, address) => self.replace_member(node, address).await,
                MemberChange::Remove(node) => self.remove_member(node).await,
                MemberChange::TransferLeadership(next) => self.transfer_leadership(next).await,
            }
        };
        match timeout(CHANGE_TIMEOUT, changing).await {
            Ok(step) => step.err().unwrap_or(Done),
            Err(_) => Pending("the change is still in progress".into()),
        }
    }

    async fn add_member(&self, node: u64, address: Address) -> Step {
        let one_at_a_time = self.admitting.lock().await;
        let stored = self.settle_members().await.map_err(Pending)?;
        let members = stored.membership();
        let mut record = self.upgraded_record(members, None).await.map_err(Refused)?;
        let listings = self.listings(members);
        let is_member = record.stage(node) == Some(Stage::Member) || votes_in(members, node);
        match listings.get(&node) {
            Some(listing) if is_member && listing.address != address => {
                return Err(Refused(format!(
                    "node {node} is already a member at another address; \
                     to move it, use `mvm-ci cluster replace`"
                )));
            }
            None if listings.len() >= MEMBERS_MAX => {
                return Err(Refused(format!(
                    "a cluster has at most {MEMBERS_MAX} members"
                )));
            }
            Some(_) | None => {}
        }
        let stage = if is_member {
            Stage::Member
        } else {
            Stage::Joining
        };
        self.pin_address(members, &mut record, node, &address, stage)?;
        self.write_record(&stored, record).await.map_err(Pending)?;
        drop(one_at_a_time);
        self.check_joined(members, node, &address).await
    }

    async fn replace_member(&self, node: u64, address: Address) -> Step {
        let one_at_a_time = self.admitting.lock().await;
        let stored = self.settle_members().await.map_err(Pending)?;
        let members = stored.membership();
        let listing = self.listings(members).remove(&node);
        let listing = listing.filter(|listing| listing.stage != Stage::Leaving);
        let listing = listing.ok_or_else(|| no_member(node))?;
        let record = self.upgraded_record(members, Some(node)).await;
        let mut record = record.map_err(Refused)?;
        self.pin_address(members, &mut record, node, &address, listing.stage)?;
        // A leader may have moved with its data directory, and may be the only member.
        let wire = &self.links().wire;
        let has_moved = (node == self.node() || wire.has_moved(node))
            && wire.configured().get(&node) == Some(&address);
        // Nodes do not use the HTTP port, so it can change while the member runs.
        let is_elsewhere =
            listing.address.host != address.host || listing.address.raft_port != address.raft_port;
        // Otherwise a mistyped number or address would cut off a healthy member.
        if is_elsewhere && !has_moved && self.member_answers(members, node).await {
            let advice = if members.voter_ids().count() > 2 {
                "stop it first"
            } else {
                "the others are no majority without it, so add a new number and then remove it"
            };
            let old = listing.address;
            return Err(Refused(format!(
                "node {node} still runs at {old}; {advice}"
            )));
        }
        self.write_record(&stored, record).await.map_err(Pending)?;
        drop(one_at_a_time);
        self.check_joined(members, node, &address).await
    }

    fn pin_address(
        &self,
        members: &Membership,
        record: &mut Record,
        node: u64,
        address: &Address,
        stage: Stage,
    ) -> Step {
        for (other, listing) in self.listings(members) {
            if other != node
                && listing.address.host.eq_ignore_ascii_case(&address.host)
                && listing.address.raft_port == address.raft_port
            {
                return Err(Refused(format!("{address} is the address of node {other}")));
            }
        }
        let listing = Listing {
            address: address.clone(),
            stage,
            is_pinned: true,
        };
        record.listings.insert(node, listing);
        Ok(())
    }

    /// Checks that a node runs and votes, or explains what the cluster waits for.
    async fn check_joined(&self, members: &Membership, node: u64, address: &Address) -> Step {
        let (is_known, version) = tokio::join!(self.member_answers(members, node), async {
            if node == self.node() {
                return None;
            }
            Some(self.version_of(node, None).await)
        });
        if is_known && votes_in(members, node) {
            return Ok(());
        }
        Err(Pending(match version {
            Some(Ok(version)) if version < self.record().version => runs_older_release(node),
            Some(Err(cause)) => format!(
                "node {node} does not answer at {address} yet ({cause}); \
                 start it with an empty data directory"
            ),
            _ if is_known => format!("node {node} is catching up"),
            _ => format!("node {node} has not been admitted yet; its `/ready` gives the reason"),
        }))
    }

    async fn remove_member(&self, node: u64) -> Step {
        let _one_at_a_time = self.admitting.lock().await;
        let stored = self.settle_members().await.map_err(Pending)?;
        let members = stored.membership();
        if record_of(members).stage(node) == Some(Stage::Removed) {
            return Ok(());
        }
        let listing = self.listings(members).remove(&node);
        let mut listing = listing.ok_or_else(|| no_member(node))?;
        let has_begun = listing.stage == Stage::Leaving;
        let record = self.upgraded_record(members, Some(node)).await;
        let mut record = record.map_err(Refused)?;
        listing.stage = Stage::Leaving;
        record.listings.insert(node, listing);
        let checked = self.check_majority_without(members, &record, node).await;
        checked.map_err(if has_begun { Pending } else { Refused })?;
        let stored = self.write_record(&stored, record).await.map_err(Pending)?;
        self.finish_removal(&stored, node).await.map_err(Pending)
    }

    async fn transfer_leadership(&self, next: Option<u64>) -> Step {
        let stored = self.members();
        let members = stored.membership();
        let term = self.view().term;
        let has_handed_over = match next {
            Some(next) if next == self.node() => return Ok(()),
            Some(next) if !votes_in(members, next) => {
                return Err(Refused(format!("node {next} is not a voter")));
            }
            Some(next) if !self.member_answers(members, next).await => {
                return Err(Refused(format!("node {next} does not answer")));
            }
            Some(next) => self.hand_over_to(next).await,
            None if members.voter_ids().count() == 1 => {
                return Err(Refused("there is no other voter".into()));
            }
            None => self.hand_over().await,
        };
        // Also if the successor has not confirmed: a repeated request would move the lead again.
        if has_handed_over || !self.leads() {
            self.wait_for_leader(|leader, now| leader.is_some() && now > term)
                .await;
        }
        let is_wanted = |leader| next.map_or(leader != self.node(), |next| leader == next);
        if self.view().leader.is_some_and(is_wanted) {
            return Ok(());
        }
        Err(Pending("the next leader has not taken over yet".into()))
    }
}

fn no_member(node: u64) -> ChangeOutcome {
    Refused(format!("node {node} is not a member"))
}
