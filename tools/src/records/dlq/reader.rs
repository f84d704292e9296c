//! Reads the records in a range of offsets, which may have gaps.

use super::conversions::redrive_record;
use crate::support::failure::{Code, require};
use crate::support::global_options::GlobalOptions;
use raftline_client::{Client, Consumer, ConsumerConfig, Isolation, Offset, OutOfRange, StartAt};
use raftline_redrive::{ConsumedRecord, TopicPartition};
use std::ops::Range;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// A consumer of one partition that ends at a given offset.
pub(in crate::records) struct RangeReader {
    consumer: Consumer,
    partition: TopicPartition,
    unread: Range<Offset>,
    patience: Duration,
}

impl RangeReader {
    pub fn new(
        common: &GlobalOptions,
        client: &Client,
        partition: &TopicPartition,
        offsets: Range<Offset>,
        isolation: Isolation,
    ) -> Self {
        let mut consumer = client.consumer(
            ConsumerConfig::default()
                .out_of_range(OutOfRange::Fail)
                .isolation(isolation),
        );

        if !offsets.is_empty() {
            consumer.assign(
                partition.topic.clone(),
                partition.partition,
                StartAt::Offset(offsets.start),
            );
        }

        Self {
            consumer,
            partition: partition.clone(),
            unread: offsets,
            patience: common.timeout(),
        }
    }

    /// Returns the next record, or `None` at the end of the range. Fails if none arrives within `--timeout`.
    pub async fn next(&mut self) -> anyhow::Result<Option<ConsumedRecord>> {
        let TopicPartition { topic, partition } = &self.partition;
        let began = Instant::now();
        while !self.unread.is_empty() {
            if let Ok(record) = timeout(END_CHECK_INTERVAL, self.consumer.next()).await {
                let record = redrive_record(record?);
                self.unread.start = record.offset.next();
                return Ok(Some(record).filter(|record| record.offset < self.unread.end));
            }

            // The last offsets may hold transaction markers, or compacted or aborted records.
            self.unread.start = self
                .consumer
                .position(topic, *partition)
                .unwrap_or(self.unread.start);
            require!(
                self.unread.is_empty() || began.elapsed() < self.patience,
                Code::TimedOut,
                "offset {} of {} could not be read within --timeout. Check with `raftline cluster health` \
                 that the partition has a leader. If it has, an open transaction may block the read: see \
                 `raftline transaction list --state Ongoing`",
                self.unread.start,
                self.partition
            );
        }

        Ok(None)
    }
}

const END_CHECK_INTERVAL: Duration = Duration::from_millis(20);
