//! etcd's maintenance operations and changes of members. The steps that need a machine's files
//! are the shell scripts beside this file.

use std::time::Duration;

use mvm_check_core::checkers::DataModel;
use serde_json::{Value, json};

use super::{
    Etcd,
    connection::Connection,
    grpc::LEARNER_ERROR,
    messages::{STATUS, field, local, one, revision},
    protobuf::{Message, bytes, integer},
};
use crate::{
    clients::{ClientError, deadline::Deadline, text},
    protocol::{self, Answer},
};

const LIST: &str = "Cluster/MemberList";
/// The number of revisions that are searched for a deletion. In a stream, one in four is one.
const SEARCHED_REVISIONS: usize = 8;
/// Maintenance takes longer with more data, so only the step's own timeout should end it.
const MAINTENANCE_TIMEOUT: Duration = Duration::from_secs(3600);
/// For each member that is asked to promote a learner, since it may be paused.
const PROMOTION_TIMEOUT: Duration = Duration::from_secs(4);

pub(in crate::clients) fn declared() -> Value {
    json!({
        "operations": {
            "compact": { "begin": true, "targets": ["one"] },
            "defragment": { "begin": true },
            "transfer-leader": { "begin": true, "targets": ["leader"] },
        },
        "members": {
            "prepare": include_str!("prepare.sh"),
            "remove": true,
            "wipe": concat!(include_str!("prepared.sh"), "wipe\n"),
            "add": true,
            "join": concat!(include_str!("prepared.sh"), include_str!("join.sh")),
            "caught_up": true,
        },
    })
}

impl Etcd {
    pub(super) async fn step(&mut self, fault: &str, step: &Value) -> Result<Answer, ClientError> {
        match (fault, text(&step["step"])) {
            ("compact", "begin") => self.compact().await?,
            ("defragment", "begin") => {
                self.ask(STATUS, &[]).await?;
                self.maintain("Maintenance/Defragment", &[]).await?;
            }
            ("transfer-leader", "begin") => self.transfer_leadership().await?,
            ("members", "remove") => self.remove_member(step).await?,
            ("members", "add") => return Ok(Answer::ok(self.add_learner(step).await?.into())),
            ("members", "caught_up") => self.become_voter(step).await?,
            _ => return Ok(Answer::fail(protocol::UNSUPPORTED)),
        }
        Ok(Answer::ok(Value::Null))
    }

    /// Makes a linearizable read, after which the server has applied all earlier changes.
    async fn current_revision(&mut self) -> Result<u64, ClientError> {
        revision(&self.ask("KV/Range", &one("k0")).await?)
    }

    /// Prefers a deletion in a stream: its key is gone, but watches must still get its event.
    async fn compact(&mut self) -> Result<(), ClientError> {
        let mut revision = self.current_revision().await?;
        if self.config.kind == DataModel::Stream && fastrand::u8(..3) > 0 {
            revision = self.last_deletion(revision).await.unwrap_or(revision);
        }
        let revision = integer(field::COMPACT_REVISION, revision);
        let request = [revision, integer(field::COMPACT_PHYSICAL, 1)].concat();
        self.maintain("KV/Compact", &request).await
    }

    /// Finds the last revision at which the number of keys fell, unless it is old or compacted.
    async fn last_deletion(&mut self, current: u64) -> Option<u64> {
        let mut later = u64::MAX;
        for revision in (1..=current).rev().take(SEARCHED_REVISIONS) {
            let all = [
                local(one("\0")),
                bytes(field::RANGE_END, "\0"),
                integer(field::RANGE_REVISION, revision),
                integer(field::RANGE_COUNT_ONLY, 1),
            ];
            let response = self.ask("KV/Range", &all.concat()).await.ok()?;
            let count = response.integer(field::RANGE_COUNT);
            if count > later {
                return Some(revision + 1);
            }
            later = count;
        }
        None
    }

    /// etcd 3.4 lists the members without asking the leader, so a read comes first.
    async fn current_members(&mut self) -> Result<Vec<Message>, ClientError> {
        self.current_revision().await?;
        self.ask(LIST, &[]).await?.messages(field::LIST_MEMBERS)
    }

    async fn maintain(&mut self, method: &str, request: &[u8]) -> Result<(), ClientError> {
        let deadline = Deadline::after(MAINTENANCE_TIMEOUT);
        self.server.ask(method, request, deadline).await.map(drop)
    }

    async fn transfer_leadership(&mut self) -> Result<(), ClientError> {
        let list = self.ask(LIST, &[]).await?;
        let own = list.message(field::HEADER)?.integer(field::HEADER_MEMBER);
        let mut others = list.messages(field::LIST_MEMBERS)?;
        others.retain(|member| is_voter(member) && member.integer(field::MEMBER_ID) != own);
        let Some(next) = fastrand::choice(others) else {
            return Err(ClientError::NotDone("there is no other voter".to_owned()));
        };
        self.ask("Maintenance/MoveLeader", &naming(&next)).await?;
        Ok(())
    }

    async fn remove_member(&mut self, step: &Value) -> Result<(), ClientError> {
        let urls = peer_urls(step)?;
        let list = self.current_members().await?;
        let remaining = step["members"].as_object().map_or(0, serde_json::Map::len);
        if let Some(member) = member_at(&list, &urls) {
            self.ask("Cluster/MemberRemove", &naming(member)).await?;
        } else if list.len() > remaining {
            // No earlier attempt has removed it, and a success would have a voter's data wiped.
            let why = format!("no member has the peer URL {}", urls.join(" or "));
            return Err(ClientError::NotDone(why));
        }
        Ok(())
    }

    /// Returns the new member's `initial-cluster`, in which only its own name matters.
    async fn add_learner(&mut self, step: &Value) -> Result<String, ClientError> {
        let urls = peer_urls(step)?;
        let mut list = self.current_members().await?;
        if member_at(&list, &urls).is_none_or(is_voter) {
            let mut request = integer(field::ADD_IS_LEARNER, 1);
            request.extend(urls.iter().flat_map(|url| bytes(field::ADD_PEER_URLS, url)));
            let added = self.ask("Cluster/MemberAdd", &request).await?;
            list = added.messages(field::ADD_MEMBERS)?;
        }
        let mut entries = Vec::new();
        for member in &list {
            for url in urls_of(member) {
                let name = if urls.contains(&url) {
                    text(&step["target"]).to_owned()
                } else {
                    member.integer(field::MEMBER_ID).to_string()
                };
                entries.push(format!("{name}={url}"));
            }
        }
        Ok(entries.join(","))
    }

    /// Only a voter serves a linearizable read. A learner is promoted only once it refuses one,
    /// since a voter that is not running would count against the majority.
    async fn become_voter(&mut self, step: &Value) -> Result<(), ClientError> {
        let mut outcome = match self.current_revision().await {
            Err(error) if error.to_string().contains(LEARNER_ERROR) => Err(error),
            ended => return ended.map(drop),
        };
        let urls = peer_urls(step)?;
        for (name, address) in &self.config.nodes {
            if outcome.is_err() && step["members"].get(name).is_some() {
                outcome = promote(Connection::new(address, &self.config), &urls).await;
            }
        }
        outcome?;
        self.current_revision().await.map(drop)
    }
}

/// The leader refuses this while the learner is far behind.
async fn promote(mut voter: Connection, urls: &[&str]) -> Result<(), ClientError> {
    let deadline = Deadline::after(PROMOTION_TIMEOUT);
    let list = voter.ask(LIST, &[], deadline).await?;
    let list = list.messages(field::LIST_MEMBERS)?;
    let Some(learner) = member_at(&list, urls) else {
        return Err(ClientError::NotDone("the learner is not listed".to_owned()));
    };
    let request = naming(learner);
    voter
        .ask("Cluster/MemberPromote", &request, deadline)
        .await?;
    Ok(())
}

/// The target's peer URLs, which identify it across its member ids.
fn peer_urls(step: &Value) -> Result<Vec<&str>, ClientError> {
    match text(&step["prepared"]).lines().next() {
        Some(line) if line.contains("://") => Ok(line.split(',').map(str::trim).collect()),
        _ => Err(ClientError::NotDone(
            "the first line that prepare prints must be the member's peer URLs".to_owned(),
        )),
    }
}

fn member_at<'a>(list: &'a [Message], urls: &[&str]) -> Option<&'a Message> {
    list.iter()
        .find(|member| urls_of(member).any(|url| urls.contains(&url)))
}

fn urls_of(member: &Message) -> impl Iterator<Item = &str> {
    let urls = member.repeated(field::MEMBER_PEER_URLS);
    urls.into_iter().flat_map(str::from_utf8)
}

fn is_voter(member: &Message) -> bool {
    member.integer(field::MEMBER_IS_LEARNER) == 0
}

/// The request to remove or promote a member, or to make it the leader.
fn naming(member: &Message) -> Vec<u8> {
    integer(field::MEMBER_ID, member.integer(field::MEMBER_ID))
}
