//! The log against a list, through thousands of crashes.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use openraft::storage::RaftLogStorage as _;
use rand_pcg::{
    Pcg64Mcg,
    rand_core::{Rng as _, SeedableRng as _},
};

use super::{Log, LogStore};
use crate::{
    Disk as _,
    planted::{self, Bug},
    raft_types::{Entry, Payload},
    tests::SimulatedDisk,
    types::{EntryData, LeaderId, LogId, Vote, log_id},
};

fn entry(term: u64, index: u64, bytes: usize) -> Entry {
    Entry {
        log_id: log_id(term, 1, index),
        payload: Payload::Normal(EntryData(Bytes::from(vec![term as u8; bytes]))),
    }
}

fn opened(disk: &SimulatedDisk) -> Log {
    Log::open(Arc::new(disk.clone())).unwrap()
}

/// What the log must have: entries from one on, and the vote.
#[derive(Default)]
struct Model {
    entries: Vec<Entry>,
    purged: Option<LogId>,
    vote: Option<Vote>,
}

impl Model {
    fn next(&self) -> u64 {
        let last = self
            .entries
            .last()
            .map(|entry| entry.log_id)
            .or(self.purged);
        last.map_or(0, |last| last.index + 1)
    }

    fn is(&self, log: &Log) -> bool {
        let last = self.entries.last().map(|entry| entry.log_id);
        (log.last(), log.purged()) == (last.or(self.purged), self.purged)
            && log.vote() == self.vote
            && log.read(0, u64::MAX, usize::MAX).unwrap() == self.entries
    }
}

/// Writes, cuts and crashes as a seed has it. Returns whether the log had what it must have, each time.
fn is_right(seed: u64) -> bool {
    let mut random = Pcg64Mcg::seed_from_u64(seed);
    let disk = SimulatedDisk::default();
    let (mut log, mut model, mut term) = (opened(&disk), Model::default(), 1);
    for _ in 0..40 {
        let choice = random.next_u32();
        let number = choice >> 8;
        match choice % 8 {
            0..=3 => {
                let large = if number % 16 == 0 { 70_000 } else { 900 };
                let count = u64::from(number % 5 + 1);
                let entries: Vec<_> = (model.next()..model.next() + count)
                    .map(|index| entry(term, index, random.next_u32() as usize % large))
                    .collect();
                log.append(entries.clone()).unwrap();
                log.sync().unwrap();
                model.entries.extend(entries);
            }
            4 if !model.entries.is_empty() => {
                let keep = number as usize % model.entries.len();
                log.truncate(model.entries[keep].log_id.index).unwrap();
                model.entries.truncate(keep);
                term += 1;
            }
            5 if !model.entries.is_empty() => {
                let gone = number as usize % model.entries.len();
                let upto = model.entries[gone].log_id;
                log.purge(upto).unwrap();
                model.entries.drain(..=gone);
                model.purged = Some(upto);
            }
            6 => {
                term += 1;
                let vote = Vote {
                    leader_id: LeaderId { term, node_id: 2 },
                    committed: number % 2 == 0,
                };
                log.save_vote(vote).unwrap();
                model.vote = Some(vote);
            }
            _ => {
                drop(log);
                disk.crash(Some(|| random.next_u32().is_multiple_of(2)));
                match Log::open(Arc::new(disk.clone())) {
                    Ok(opened) => log = opened,
                    Err(_damaged) => return false,
                }
            }
        }
        if !model.is(&log) {
            return false;
        }
    }
    true
}

#[test]
fn whatever_was_synced_is_there_after_any_crash_and_nothing_else() {
    let wrong: Vec<u64> = (0..600).filter(|seed| !is_right(*seed)).collect();
    assert!(wrong.is_empty(), "{wrong:?}");
}

/// Linux reports a failed sync once, and takes what was to be written for written.
#[test]
fn what_a_failed_sync_left_in_memory_reaches_the_disk_later() {
    let disk = SimulatedDisk::default();
    let mut log = opened(&disk);
    log.append(vec![entry(1, 0, 700)]).unwrap();
    log.sync().unwrap();
    disk.fail(true);
    log.append(vec![entry(1, 1, 700)]).unwrap();
    log.sync().unwrap_err();
    let vote = Vote::new(7, 2);
    log.save_vote(vote).unwrap_err();
    disk.fail(false);
    drop(log);
    // Others are told of what it has from here on.
    let log = opened(&disk);
    let (last, known) = (log.last(), log.vote());
    assert_eq!((last.unwrap().index, known), (1, Some(vote)));
    drop(log);
    disk.crash(Some(|| false));
    let log = opened(&disk);
    assert_eq!((log.last(), log.vote()), (last, known));
}

#[test]
fn a_log_that_forgets_or_brings_back_is_found() {
    for bug in [Bug::BringsBack, Bug::ForgetsVotes, Bug::ForgetsEntries] {
        planted::plant(Some(bug));
        assert!(
            (0..600).any(|seed| !is_right(seed)),
            "{bug:?} went unnoticed"
        );
    }
    planted::plant(None);
}

#[test]
fn what_was_being_written_is_whole_or_gone() {
    let mut whole = 0;
    for seed in 0..400 {
        let mut random = Pcg64Mcg::seed_from_u64(seed);
        let disk = SimulatedDisk::default();
        let mut log = opened(&disk);
        let synced: Vec<_> = (0..3).map(|index| entry(1, index, 700)).collect();
        log.append(synced.clone()).unwrap();
        log.sync().unwrap();
        let unsynced: Vec<_> = (3..6).map(|index| entry(1, index, 700)).collect();
        log.append(unsynced.clone()).unwrap();
        drop(log);
        disk.crash(Some(|| !random.next_u32().is_multiple_of(4)));
        let mut log = opened(&disk);
        let read = log.read(0, u64::MAX, usize::MAX).unwrap();
        let all = [synced, unsynced].concat();
        assert!(
            read.len() >= 3 && all.starts_with(&read),
            "seed {seed}: {read:?}"
        );
        whole += usize::from(read.len() == all.len());
        // Others take their place, and what is left of them does not come back.
        let others: Vec<_> = (read.len() as u64..4)
            .map(|index| entry(2, index, 700))
            .collect();
        let expected = [read, others.clone()].concat();
        if !others.is_empty() {
            log.append(others).unwrap();
            log.sync().unwrap();
        }
        drop(log);
        disk.crash(None::<fn() -> bool>);
        assert_eq!(
            opened(&disk).read(0, u64::MAX, usize::MAX).unwrap(),
            expected,
            "seed {seed}"
        );
    }
    assert!((1..400).contains(&whole), "{whole} of 400 were whole");
}

/// It stays there if the next entry has no room in its place.
#[test]
fn an_incomplete_entry_at_the_end_of_a_file_damages_nothing() {
    let disk = SimulatedDisk::default();
    let mut log = opened(&disk);
    log.append(vec![entry(1, 0, 40_000)]).unwrap();
    log.sync().unwrap();
    log.append(vec![entry(1, 1, 10_000)]).unwrap();
    drop(log);
    // Its first sector reaches the platter, and no other.
    let mut is_first = true;
    disk.crash(Some(|| std::mem::take(&mut is_first)));
    let mut log = opened(&disk);
    assert_eq!(log.next(), 1);
    log.append(vec![entry(1, 1, 30_000)]).unwrap();
    log.sync().unwrap();
    drop(log);
    assert_eq!(opened(&disk).next(), 2);
}

/// A node may have no other thread, and has more to do.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_disk_that_hangs_leaves_the_thread_to_others() {
    let disk = SimulatedDisk::default();
    let log = LogStore::new(1, opened(&disk));
    let vote = Vote::new(1, 2);
    for is_vote in [true, false] {
        let mut log = log.clone();
        let hanging = disk.hang();
        let writing = tokio::spawn(async move {
            match is_vote {
                true => log.save_vote(&vote).await.unwrap(),
                false => log.append_now(vec![entry(1, 0, 700)]).await.unwrap(),
            }
        });
        while !disk.keeps_thread() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        tokio::spawn(async {}).await.unwrap();
        assert!(!writing.is_finished(), "nothing else ran before");
        drop(hanging);
        writing.await.unwrap();
    }
    let log = log.lock().await;
    assert_eq!((log.next(), log.vote()), (1, Some(vote)));
}

#[test]
fn a_damaged_log_says_so() {
    let disk = SimulatedDisk::default();
    let mut log = opened(&disk);
    let large: Vec<_> = (0..5).map(|index| entry(1, index, 30_000)).collect();
    log.append(large).unwrap();
    drop(log);
    disk.damage("00000000000000000000.log", 1_000);
    let error = Log::open(Arc::new(disk)).unwrap_err();
    assert_eq!(error.kind(), std::io::ErrorKind::InvalidData, "{error}");
}

/// A log of three files, with a vote.
fn used_disk() -> SimulatedDisk {
    let disk = SimulatedDisk::default();
    let mut log = opened(&disk);
    let large: Vec<_> = (0..5).map(|index| entry(1, index, 30_000)).collect();
    log.append(large).unwrap();
    log.sync().unwrap();
    log.save_vote(Vote::new(6, 2)).unwrap();
    log.save_vote(Vote::new(7, 3)).unwrap();
    disk
}

#[test]
fn a_lost_vote_or_file_is_damage_however_often_the_log_is_opened() {
    let harms: [fn(&SimulatedDisk); 7] = [
        |disk| disk.remove("vote").unwrap(),
        |disk| disk.zero("vote", 0..8192),
        |disk| drop(disk.create("vote", 0).unwrap()),
        |disk| disk.remove("00000000000000000000.log").unwrap(),
        |disk| disk.remove("00000000000000000002.log").unwrap(),
        |disk| disk.remove("00000000000000000004.log").unwrap(),
        |disk| disk.zero("00000000000000000004.log", 0..512),
    ];
    for (number, harm) in harms.into_iter().enumerate() {
        let disk = used_disk();
        harm(&disk);
        for _ in 0..2 {
            let error = Log::open(Arc::new(disk.clone())).unwrap_err();
            assert_eq!(error.kind(), std::io::ErrorKind::InvalidData, "{number}");
        }
    }
}

#[test]
fn damage_to_one_place_of_the_vote_loses_nothing() {
    for place in [0, 4096] {
        let disk = used_disk();
        disk.zero("vote", place..place + 4096);
        assert_eq!(opened(&disk).vote(), Some(Vote::new(7, 3)), "{place}");
    }
}

#[test]
fn a_first_start_that_was_interrupted_is_no_damage() {
    for steps in 0..4 {
        let disk = SimulatedDisk::default();
        disk.die_after(steps);
        Log::open(Arc::new(disk.clone())).unwrap_err();
        disk.crash(Some(|| false));
        assert_eq!(opened(&disk).vote(), None);
    }
}

#[test]
fn an_interrupted_removal_of_purged_files_is_no_damage() {
    for steps in 0..12 {
        let disk = used_disk();
        let mut log = opened(&disk);
        log.purge(entry(1, 2, 0).log_id).unwrap();
        log.truncate(3).unwrap();
        disk.die_after(steps);
        drop(Log::open(Arc::new(disk.clone())));
        disk.crash(None::<fn() -> bool>);
        assert_eq!(opened(&disk).next(), 3, "{steps}");
    }
}

#[test]
fn a_full_disk_is_an_error_and_costs_nothing() {
    let disk = SimulatedDisk::default();
    let mut log = opened(&disk);
    log.append(vec![entry(1, 0, 10)]).unwrap();
    disk.fill(true);
    let large: Vec<_> = (1..6).map(|index| entry(1, index, 30_000)).collect();
    log.append(large.clone()).unwrap_err();
    drop(log);
    let mut log = opened(&disk);
    let kept = log.read(0, u64::MAX, usize::MAX).unwrap();
    assert_eq!(kept[0], entry(1, 0, 10));
    disk.fill(false);
    log.append(large[kept.len() - 1..].to_vec()).unwrap();
    assert_eq!(log.last().unwrap().index, 5);
}
