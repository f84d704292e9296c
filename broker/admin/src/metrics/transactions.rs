//! Reads the state of this broker's transaction coordinators, and the age of the transactions that hold readers back.

use super::Metrics;
use super::collector::SampleSet;
use raftline_collections::Order;
use raftline_proto::ids::GroupId;
use raftline_proto::time::Monotonic;
use raftline_services::limits;
use raftline_shard::image::MetadataImage;
use std::cmp::Reverse;
use std::sync::atomic::Ordering::Relaxed;

impl Metrics {
    pub(super) async fn gather_transactions(&self, found: &mut SampleSet) {
        let transactions = &self.broker.transactions;
        let counts = &transactions.counts;
        for (outcome, count) in [
            ("commit", &counts.committed),
            ("abort", &counts.aborted),
            ("forced_abort", &counts.forced),
        ] {
            found.by("raftline_transactions", outcome, count.load(Relaxed));
        }

        let (ids, open) = tokio::time::timeout(limits::ENDS_WAIT, transactions.count())
            .await
            .unwrap_or_default();
        found.count("raftline_transactional_ids", ids);
        found.count("raftline_transactions_open", open);

        found.set(
            "raftline_transaction_timeout_max_seconds",
            transactions.config.timeout_max.as_secs(),
        );
    }

    /// Reports the age of the oldest open transaction, overall and for the topics in which it is highest.
    pub(super) fn report_oldest_transactions(
        &self,
        found: &mut SampleSet,
        image: &MetadataImage,
        since: &foldhash::HashMap<GroupId, Monotonic>,
    ) {
        let now = self.broker.clock.monotonic();
        let ages = image
            .topics
            .iter()
            .take_while(|_| !since.is_empty())
            .filter(|topic| !topic.is_linked())
            .filter_map(|topic| {
                let oldest = topic
                    .partitions
                    .iter()
                    .filter_map(|partition| since.get(&partition.group))
                    .min()?;
                Some((&*topic.name, now.since(*oldest).as_secs()))
            });
        let mut ages: Vec<(&str, u64)> = ages.collect();

        ages.order_by_key(|(_, age)| Reverse(*age));
        found.set(
            "raftline_oldest_transaction_age_seconds",
            ages.first().map_or(0, |(_, age)| *age),
        );

        for (topic, age) in ages.into_iter().take(self.series_max) {
            found.by("raftline_topic_oldest_transaction_age_seconds", topic, age);
        }
    }
}
