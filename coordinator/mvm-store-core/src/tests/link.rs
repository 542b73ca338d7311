//! What Raft is told of a node that answers late.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use openraft::{
    RaftNetworkFactory as _, RaftNetworkV2,
    network::RPCOption,
    raft::{AppendEntriesRequest, AppendError},
};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use super::disk::SimulatedDisk;
use crate::{
    Incarnation, Sending, Wire,
    log::{Log, LogStore},
    raft_types::{Entry, Payload, RaftTypes},
    types::{Vote, log_id},
    wire::{AppendEntriesResponse, Envelope, Links, NoAnswer, Request, Response},
};

const BEAT: Duration = Duration::from_millis(100);

/// The way to a node that takes long for entries, and has no others than the first.
#[derive(Debug)]
struct Late;

impl Wire for Late {
    fn send(&self, _node: u64, message: Bytes, _within: Duration) -> Sending {
        Box::pin(async move {
            let Request::Append(request) = Envelope::decode(message).unwrap().asked else {
                panic!("nothing else is asked");
            };
            let takes = if request.entries.is_empty() { 1 } else { 100 };
            sleep(BEAT * takes).await;
            let response = match request.prev_log_id {
                None => AppendEntriesResponse::Success,
                Some(_) => AppendEntriesResponse::Conflict,
            };
            Ok(Response::Append(response).encode())
        })
    }
}

async fn link(wire: Arc<dyn Wire>) -> impl RaftNetworkV2<RaftTypes> {
    let disk = Arc::new(SimulatedDisk::default());
    let mut links = Links {
        node: 1,
        incarnation: Incarnation(1),
        copy_failures: Arc::default(),
        answered: Arc::default(),
        wire,
        heartbeat: BEAT,
        election_max: Duration::from_secs(5),
        log: LogStore::new(1, Log::open(disk).unwrap()),
    };
    links.new_client(2, &crate::types::Seat::default()).await
}

/// Otherwise entries would count as kept by nodes that do not have them.
#[tokio::test(start_paused = true)]
async fn a_sign_of_life_says_nothing_of_entries_that_it_did_not_name() {
    let mut link = link(Arc::new(Late)).await;
    let id = |index| log_id(1, 1, index);
    let request = |before, entries| AppendEntriesRequest {
        vote: Vote::new_committed(1, 1),
        prev_log_id: before,
        entries,
        leader_commit: None,
    };
    let beat = link.append_entries(request(None, Vec::new()), RPCOption::new(BEAT));
    beat.await.unwrap_err();
    let entry = Entry {
        log_id: id(48),
        payload: Payload::Blank,
    };
    for _ in 0..20 {
        let request = request(Some(id(47)), vec![entry.clone()]);
        let told = link.append_entries(request, RPCOption::new(BEAT)).await;
        match told {
            Ok(Err(AppendError::Conflict { .. })) => return,
            Ok(other) => panic!("{other:?}"),
            Err(_under_way) => {}
        }
    }
    panic!("it was never told that the node lacks what comes before");
}

/// Answers each message after the next of these seconds, if the caller waits that long.
#[derive(Debug)]
struct Delays(Mutex<std::vec::IntoIter<u64>>);

impl Wire for Delays {
    fn send(&self, _node: u64, _message: Bytes, within: Duration) -> Sending {
        let delay = Duration::from_secs(self.0.lock().next().unwrap());
        Box::pin(async move {
            let answer = timeout(within, sleep(delay)).await;
            answer.map_err(|_| NoAnswer::Lost)?;
            Ok(Response::Append(AppendEntriesResponse::Success).encode())
        })
    }
}

/// Sends a heartbeat for each delay. Returns whether it succeeded, and after how many seconds.
async fn heartbeats(delays: &[u64]) -> Vec<(bool, u64)> {
    let wire = Delays(Mutex::new(Vec::from(delays).into_iter()));
    let mut link = link(Arc::new(wire)).await;
    let mut outcomes = Vec::new();
    for _ in delays {
        let request = AppendEntriesRequest {
            vote: Vote::new_committed(1, 1),
            prev_log_id: None,
            entries: Vec::new(),
            leader_commit: None,
        };
        let (began, option) = (Instant::now(), RPCOption::new(Duration::from_secs(10)));
        let answer = link.append_entries(request, option).await;
        outcomes.push((matches!(answer, Ok(Ok(_))), began.elapsed().as_secs()));
    }
    outcomes
}

/// Otherwise a leader would stay in office without a lease, and take no writes.
#[tokio::test(start_paused = true)]
async fn heartbeats_on_a_slow_network_may_take_as_long_as_an_election() {
    let outcomes = heartbeats(&[3, 3, 3]).await;
    assert_eq!(outcomes[1..], [(true, 3), (true, 3)]);
}

/// Otherwise the followers would elect another leader before the next heartbeat.
#[tokio::test(start_paused = true)]
async fn a_heartbeat_on_a_dead_connection_is_given_up_before_an_election() {
    let outcomes = heartbeats(&[0, 100, 0, 100]).await;
    assert_eq!(outcomes, [(true, 0), (false, 2), (true, 0), (false, 2)]);
}
