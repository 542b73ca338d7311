//! What this node reports about its part in the cluster, and what it asks other nodes about theirs. [`crate::join`] decides by both.

use std::time::{Duration, Instant};

use mvm_queue_core::Query;
use mvm_store_core::Record;

use super::{ClusterStore, strangers::Contact};
use crate::{
    consensus::{Reading, Unavailable},
    protocol::{self, Condition, Data, Introduction, Phase, Standing},
    store::{Exchange, REFUSE_AFTER, Store as _, peers::STANDING_TIMEOUT},
};

/// The longest pause between two rounds of questions. Idle connections outlast it.
const ROUND_PAUSE_MAX: Duration = Duration::from_secs(8);

/// What another node does in the cluster.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Role {
    /// Nothing, as far as one can see.
    Absent,
    /// It takes part, and does not lead a majority.
    Follows,
    /// It leads, and its log takes entries.
    Commits,
}

impl ClusterStore {
    /// Says from now on that this node is such; it waits for nobody.
    pub(crate) fn stands(&self, standing: Standing) {
        let known = self.members.committed.get();
        let is_own = known.cluster == standing.cluster;
        *self.standing.lock() = standing;
        self.reset_record(if is_own {
            Record::clone(&known.record)
        } else {
            Record::default()
        });
        *self.absent.lock() = None;
    }

    /// Refuses requests with this as the reason, until [`ClusterStore::stands`] is called.
    pub(crate) fn wait_for(&self, reason: String) {
        *self.absent.lock() = Some(Unavailable::Waiting { detail: reason });
    }

    /// Refuses requests, since the store has failed with this as the reason.
    pub(crate) fn recover(&self, reason: String) {
        *self.absent.lock() = Some(Unavailable::Recovering { detail: reason });
    }

    /// Reports this damage to other nodes from now on, or none.
    pub(crate) fn set_damage(&self, damage: Option<Condition>) {
        *self.damage.lock() = damage;
    }

    /// Refuses all but local reads, because the cluster needs an operator for this reason; or ends that.
    pub(crate) fn set_lost(&self, reason: Option<String>) {
        *self.lost.lock() = reason;
    }

    /// Whether this node neither leads nor hears a leader, and no election under way explains that.
    pub(crate) fn misses_leader(&self) -> bool {
        let replica = self.replica.lock().clone();
        replica.is_none_or(|replica| replica.misses_leader())
    }

    /// Returns the pause, at least `usual`, after questions to all other nodes `took` so long.
    ///
    /// Every node asks every other, which can overload many slow hosts until no answer comes in
    /// time. So beyond three members, the pause grows like the number of questions.
    pub(crate) fn round_pause(&self, usual: Duration, took: Duration) -> Duration {
        let factor = self.others().len().saturating_sub(2).pow(2);
        let pause = took.saturating_mul(u32::try_from(factor).unwrap_or(u32::MAX));
        pause.min(ROUND_PAUSE_MAX).max(usual)
    }

    /// Asks another node what it is. An error says why there is no answer.
    pub(crate) async fn introduction_of(&self, peer: u64) -> Result<Introduction, String> {
        let give_up_at = Instant::now() + STANDING_TIMEOUT;
        match self
            .peers
            .call(peer, protocol::STANDING, &(), give_up_at)
            .await
        {
            Exchange::Answered(introduction) => {
                if self.note_node(&introduction, Contact::Answer) {
                    self.introduce_to(peer).await;
                }
                if self.is_superseded(&introduction) {
                    return Err("its cluster was replaced by a restore".into());
                }
                self.learn_from(&introduction);
                Ok(introduction)
            }
            Exchange::NotSent { detail } => Err(detail),
            Exchange::Lost => Err("no answer".into()),
        }
    }

    pub(crate) fn introduction(&self) -> Introduction {
        Introduction {
            standing: self.standing(),
            condition: self.condition(),
        }
    }

    /// Sends this node's introduction. A failure is left to the next round of questions.
    pub(super) async fn introduce_to(&self, peer: u64) {
        let (own, limit) = (self.introduction(), Instant::now() + STANDING_TIMEOUT);
        let _: Exchange<()> = self.peers.call(peer, protocol::MEET, &own, limit).await;
    }

    /// What another node does in the cluster, now.
    pub(crate) async fn role_of(&self, peer: u64) -> Role {
        let give_up_at = Instant::now() + REFUSE_AFTER;
        let exchange = self
            .peers
            .call(peer, protocol::READ, &Query::Stats, give_up_at)
            .await;
        match exchange {
            Exchange::Answered(Reading::Done { .. }) => Role::Commits,
            Exchange::Answered(Reading::Unavailable {
                cause:
                    Unavailable::Forming
                    | Unavailable::Waiting { .. }
                    | Unavailable::Recovering { .. }
                    | Unavailable::ShuttingDown,
            })
            | Exchange::NotSent { .. }
            | Exchange::Lost => Role::Absent,
            Exchange::Answered(Reading::Unavailable { .. } | Reading::Broken { .. }) => {
                Role::Follows
            }
        }
    }

    /// The state of this node's data.
    pub(super) fn own_condition(&self) -> Condition {
        let data = match self.standing().phase {
            Phase::New => Data::Missing,
            Phase::Founding | Phase::Restoring | Phase::Joining | Phase::Member => Data::Intact,
        };
        let damage = self.damage.lock().clone();
        let mut condition = damage.unwrap_or_else(|| Condition::new(data, None));
        self.refresh_members();
        condition.record = Record::clone(&self.members.committed.get().record);
        let config = self.config.get();
        condition.retention = Some(config.retention());
        condition.lease = Some(config.lease);
        condition.succession = self.succession.get();
        condition.restores = self.restores.get();
        let own = config.members.iter().find(|it| it.id == self.node);
        condition.http_ports = own.map(|own| [own.http_port, config.listen.port()]);
        if let Some(replica) = &*self.replica.lock() {
            condition.reach = condition.reach.max(replica.reach());
            condition.electorates = replica.electorates();
            condition.leader = replica.view().leader.filter(|_| !replica.misses_leader());
        }
        condition
    }
}
