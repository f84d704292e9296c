//! The backlog of the share groups that this broker coordinates, and the records that its queues have handled.

use super::Metrics;
use super::collector::{OTHERS, SampleSet};
use crate::limits::SHARE_METRICS_WAIT;
use futures_util::{StreamExt, stream};
use raftline_collections::Order;
use raftline_services::limits::SHARE_CALLS_AT_ONCE;
use raftline_services::shares::PartitionStatus;
use std::cmp::Reverse;
use std::sync::atomic::Ordering::Relaxed;
use tokio::time::timeout;

/// The gauges of a group, in the order in which [`Metrics::share_gauges`] returns their values.
const GAUGES: [&str; 6] = [
    "raftline_share_group_oldest_record_age_seconds",
    "raftline_share_group_backlog_records",
    "raftline_share_group_in_flight_records",
    "raftline_share_group_delayed_records",
    "raftline_share_group_pending_dead_letters",
    "raftline_share_group_members",
];

impl Metrics {
    pub(super) async fn gather_shares(&self, found: &mut SampleSet) {
        let shares = &self.broker.shares;
        let counts = &self.broker.shares.counts;
        for (event, count) in [
            ("acquired", &counts.acquired),
            ("accepted", &counts.accepted),
            ("released", &counts.released),
            ("rejected", &counts.rejected),
            ("lock_expired", &counts.lock_expired),
            ("dead_lettered", &counts.dead_lettered),
            ("skipped", &counts.skipped),
        ] {
            found.by("raftline_share_records", event, count.load(Relaxed));
        }

        let Ok(Ok(listed)) = timeout(SHARE_METRICS_WAIT, shares.list_here()).await else {
            return;
        };

        found.count("raftline_share_groups", listed.len());
        let measured = stream::iter(listed)
            .map(|listing| self.share_gauges(listing.group))
            .buffer_unordered(SHARE_CALLS_AT_ONCE);
        let measured: Vec<_> = measured
            .take_until(tokio::time::sleep(SHARE_METRICS_WAIT))
            .collect()
            .await;
        let mut groups: Vec<_> = measured.into_iter().flatten().collect();
        groups.order_by_key(|(_, values)| Reverse(*values));

        let others = groups.split_off(self.series_max.min(groups.len()));
        let others = others
            .into_iter()
            .map(|(_, values)| values)
            .reduce(|mut total, values| {
                // The first is the highest age.
                for (total, value) in total.iter_mut().zip(values).skip(1) {
                    *total += value;
                }
                total
            });

        for (group, values) in groups
            .into_iter()
            .chain(others.map(|values| (OTHERS.to_owned(), values)))
        {
            for (name, value) in GAUGES.into_iter().zip(values) {
                found.by(name, &group, value);
            }
        }
    }

    async fn share_gauges(&self, group: String) -> Option<(String, [u64; GAUGES.len()])> {
        let description = self.broker.shares.describe(&group).await.ok()?;
        let statuses = self.broker.shares.statuses(&description).await;
        let now = self.broker.clock.now().wall;
        let sum = |count: fn(&PartitionStatus) -> u32| {
            statuses.iter().map(|status| u64::from(count(status))).sum()
        };
        let values = [
            statuses
                .iter()
                .filter_map(|status| status.oldest_age(now))
                .max()
                .unwrap_or_default()
                .as_secs(),
            statuses
                .iter()
                .map(|status| status.backlog().unwrap_or(status.head.unfinished.into()))
                .sum(),
            sum(|status| status.head.acquired),
            sum(|status| status.head.delayed),
            sum(|status| status.head.archiving),
            description.members.len() as u64,
        ];

        Some((group, values))
    }
}
