//! Finds the lag that transactions cause: an open transaction that holds back `read_committed` consumers, or offsets
//! that hold only markers.

use raftline_client::{Admin, Client, ConsumerConfig, Isolation, Offset, StartAt, TopicPartition};
use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

/// How long [`without_records`] reads, and how often it checks its progress.
const READ_TIME_MAX: Duration = Duration::from_secs(2);
const READ_POLL: Duration = Duration::from_millis(20);

/// An open transaction at a partition's last stable offset.
pub(super) struct Blocker {
    pub last_stable_offset: Offset,
    /// A noun phrase that names the transaction as exactly as the client's permissions allow.
    pub name: String,
    /// The next step for the operator.
    pub remedy: &'static str,
}

/// Returns the oldest open transaction of a partition, if it begins below `end`. A failed lookup counts as none.
pub(super) async fn find(admin: &Admin, of: &TopicPartition, end: Offset) -> Option<Blocker> {
    let reader = admin.clone().with_isolation(Isolation::ReadCommitted);
    let last_stable_offset = reader
        .offset(&of.topic, of.partition, StartAt::End)
        .await
        .ok()
        .filter(|it| *it < end)?;

    let producers = admin
        .describe_producers(&of.topic, of.partition)
        .await
        .unwrap_or_default();
    let oldest = producers
        .into_iter()
        .filter_map(|it| it.open_transaction)
        .min_by_key(|it| it.first_offset);

    let unknown = "Find that transaction with `raftline transaction list --state Ongoing` or `raftline \
        transaction find-hanging`";
    let Some(open) = oldest else {
        return Some(Blocker {
            last_stable_offset,
            name: "an open transaction".to_owned(),
            remedy: unknown,
        });
    };

    let listed = admin
        .transactions(Vec::new(), vec![open.producer_id])
        .await
        .unwrap_or_default();
    let details = format!(
        "producer {}, open for {} s",
        open.producer_id,
        open.age_ms / 1000
    );
    let (name, remedy) = match listed
        .transactions
        .first()
        .filter(|it| it.state == "Ongoing")
    {
        Some(it) => (
            format!(
                "the open transaction of {:?} ({details})",
                it.transactional_id
            ),
            "Check that producer, wait for the transaction's timeout, or pass the transactional id to \
             `raftline transaction abort`",
        ),
        None => (format!("an open transaction ({details})"), unknown),
    };

    Some(Blocker {
        last_stable_offset,
        name,
        remedy,
    })
}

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
