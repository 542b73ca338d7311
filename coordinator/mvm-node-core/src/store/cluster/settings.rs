//! The settings that all members should share, and the retention that holds while they differ.

use std::{collections::BTreeMap, future::pending, time::Duration};

use futures_util::future::join_all;
use parking_lot::Mutex;

use super::ClusterStore;
use crate::{config::RetentionLimits, reload::Live};

/// This node's knowledge of the members' settings.
#[derive(Default)]
pub(super) struct SharedSettings {
    /// The last reported limits and lease of each node, which also count while that node is down.
    pub(super) reported: Mutex<BTreeMap<u64, Option<(RetentionLimits, Duration)>>>,
    /// The limits by which this node prunes when it leads.
    pub(super) retention: Live<RetentionLimits>,
    /// The reason why this leader prunes nothing.
    pub(super) problem: Live<Option<String>>,
}

impl SharedSettings {
    /// Sets the limits in effect. A member whose limits are unknown may want to keep everything,
    /// which holds while the disk `has_room`.
    pub(super) fn combine(&self, own: RetentionLimits, others: &[u64], has_room: bool) {
        let unknown = has_room.then(RetentionLimits::default);
        let all = others.iter().filter_map(|it| self.of(*it).or(unknown));
        self.retention
            .set(all.fold(own, RetentionLimits::most_generous));
    }

    fn of(&self, node: u64) -> Option<RetentionLimits> {
        self.reported.lock().get(&node)?.map(|it| it.0)
    }

    pub(super) fn longest_lease(&self, others: &[u64]) -> Option<Duration> {
        let reported = self.reported.lock();
        let known = others.iter().filter_map(|it| *reported.get(it)?);
        known.map(|it| it.1).max()
    }
}

impl ClusterStore {
    /// Sends the other members this node's settings, now and at each reload. Runs until dropped.
    pub(super) async fn announce_settings(&self) {
        let announce = |_| async {
            for (setting, limit) in self.config.get().retention().settings() {
                if limit == Some(0) {
                    tracing::warn!(setting, "0 keeps no finished job, once all members have it");
                }
            }
            join_all(self.others().into_iter().map(|it| self.introduce_to(it))).await;
            pending::<()>().await;
        };
        self.config.follow(announce).await;
    }

    /// Reports a member whose retention this leader still lacks after a round of questions.
    pub(super) fn check_retention(&self) {
        let leader = self.part().and_then(|local| local.view().leader);
        let mut others = self.others().into_iter();
        let unknown = others.find(|it| self.settings.of(*it).is_none());
        let problem = unknown.filter(|_| leader == Some(self.node)).map(|node| {
            format!(
                "no finished job is pruned until the disk is nearly full, because the settings of \
                 node {node} are unknown; start, upgrade or remove it"
            )
        });
        if let (Some(problem), None) = (&problem, self.settings.problem.get()) {
            tracing::warn!("{problem}");
        }
        self.settings.problem.set(problem);
    }

    /// Returns the values that `cluster status` compares, except for the tokens.
    pub(super) fn shared_settings(&self) -> BTreeMap<String, String> {
        let config = self.config.get();
        let mut all = BTreeMap::new();
        let backup_days = (
            "backup_keep_days",
            Some(config.backup_keep.as_secs() / 86_400),
        );
        for (key, limit) in config
            .retention()
            .settings()
            .into_iter()
            .chain([backup_days])
        {
            all.insert(
                key.into(),
                limit.map_or("unset".into(), |it| it.to_string()),
            );
        }
        all.insert("lease_ms".into(), config.lease.as_millis().to_string());
        for it in config.repositories.iter() {
            all.insert("public_url".into(), it.public_url.clone());
            let plain = [
                ("forge_url", it.forge_url.clone()),
                (
                    "jobs_file",
                    it.jobs_file.as_deref().unwrap_or("unset").into(),
                ),
                (
                    "poll_interval",
                    format!("{}s", it.poll_interval.as_secs_f64()),
                ),
            ];
            for (key, value) in plain.into_iter().chain(it.digests()) {
                all.insert(format!("{key} of {}", it.url.identity()), value);
            }
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_most_generous_retention_holds_and_an_unknown_one_keeps_everything() {
        let limits = |jobs, age, bytes| RetentionLimits {
            jobs: Some(jobs),
            age,
            bytes: Some(bytes),
        };
        let own = limits(9, Some(Duration::ZERO), 1);
        let shared = SharedSettings::default();
        // Node 3 is older, and node 4 has never answered.
        shared
            .reported
            .lock()
            .extend([(2, Some((limits(1, None, 5), Duration::MAX))), (3, None)]);
        assert_eq!(shared.longest_lease(&[2, 3, 4]), Some(Duration::MAX));
        for (others, expected) in [
            (vec![], own),
            (vec![2], limits(9, None, 5)),
            (vec![2, 3], RetentionLimits::default()),
            (vec![2, 4], RetentionLimits::default()),
        ] {
            shared.combine(own, &others, true);
            assert_eq!(shared.retention.get(), expected, "{others:?}");
        }
        shared.combine(own, &[2, 3, 4], false);
        assert_eq!(shared.retention.get(), limits(9, None, 5));
    }
}
