//! Finds the lag that is only transaction markers and aborted records.

use raftline_client::{Client, ConsumerConfig, Isolation, Offset, StartAt, TopicPartition};
use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

/// How long [`without_records`] reads, and how often it checks its progress.
const READ_TIME_MAX: Duration = Duration::from_secs(2);
const READ_POLL: Duration = Duration::from_millis(20);

/// Returns the partitions whose range of offsets holds only markers and aborted records. A consumer has nothing to read
/// there, and many never commit past them. A partition that cannot be read in time is left out.
pub(super) async fn without_records(
    client: &Client,
    mut ranges: Vec<(TopicPartition, Range<Offset>)>,
) -> BTreeSet<TopicPartition> {
    let mut consumer =
        client.consumer(ConsumerConfig::default().isolation(Isolation::ReadCommitted));
    for (of, range) in &ranges {
        consumer.assign(of.topic.clone(), of.partition, StartAt::Offset(range.start));
    }

    let mut empty = BTreeSet::new();
    let deadline = tokio::time::Instant::now() + READ_TIME_MAX;
    while !ranges.is_empty() && tokio::time::Instant::now() < deadline {
        match tokio::time::timeout(READ_POLL, consumer.next()).await {
            Ok(Ok(record)) => {
                let is_same = |of: &TopicPartition| {
                    *of.topic == *record.topic && of.partition == record.partition
                };
                let read = ranges.extract_if(.., |(of, _)| is_same(of));
                empty.extend(
                    read.filter(|(_, range)| record.offset >= range.end)
                        .map(|(of, _)| of),
                );
                consumer.unassign(&record.topic, record.partition);
            }
            Ok(Err(_)) => break,
            Err(_) => {}
        }

        let passed = ranges.extract_if(.., |(of, range)| {
            consumer.position(&of.topic, of.partition) >= Some(range.end)
        });
        empty.extend(passed.map(|(of, _)| of));
    }

    empty
}
