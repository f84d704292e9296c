//! A partition's name on the command line, its offsets, and the state of its replicas.

use crate::support::failure::{Code, require};
use crate::support::output;
use raftline_client::descriptions::PartitionInfo;
use raftline_client::{Admin, StartAt, TopicPartition};
use raftline_collections::CollectOrdered;
use raftline_proto::ids::{Offset, PartitionIndex};
use std::str::FromStr;

/// A partition argument of the form `TOPIC/PARTITION`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionArg {
    pub(crate) topic: String,
    pub(crate) partition: PartitionIndex,
}

impl FromStr for PartitionArg {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let error = || "expected TOPIC/PARTITION, for example orders/0".to_owned();
        let (topic, partition) = text.rsplit_once('/').ok_or_else(error)?;
        let partition = partition.parse().map(PartitionIndex).map_err(|_| error())?;
        if topic.is_empty() {
            Err(error())
        } else {
            Ok(Self {
                topic: topic.to_owned(),
                partition,
            })
        }
    }
}

/// Returns each partition's start offset and end offset.
///
/// # Errors
/// A partition does not exist or has no leader.
pub async fn offset_ranges(
    admin: &Admin,
    partitions: &[TopicPartition],
) -> anyhow::Result<Vec<(Offset, Offset)>> {
    let firsts = admin.list_offsets(partitions, StartAt::Start).await?;
    Ok(firsts
        .into_iter()
        .zip(admin.list_offsets(partitions, StartAt::End).await?)
        .collect())
}

/// Returns true if a replica of the partition is offline, unreachable or lagging. Replicas that a reassignment is still
/// adding do not count.
pub fn is_under_replicated(partition: &PartitionInfo) -> bool {
    let counts = |node: &&u32| !partition.adding.contains(node);
    partition
        .replicas
        .iter()
        .filter(counts)
        .any(|node| !partition.in_sync.contains(node))
}

/// Returns the replicas that the partition should have once any move is complete.
pub(crate) fn destination(partition: &PartitionInfo) -> Vec<u32> {
    match &partition.destination[..] {
        [] => partition
            .replicas
            .iter()
            .copied()
            .filter(|node| !partition.removing.contains(node))
            .collect(),
        told => told.to_vec(),
    }
}

/// Checks that a partition is still moving to the `asked` replicas, or has reached them.
///
/// # Errors
/// Another request replaced the move, or the cluster cancelled it in order to restore a lost or corrupt replica.
pub(crate) fn check_destination(
    topic: &str,
    partition: &PartitionInfo,
    asked: &[u32],
) -> anyhow::Result<()> {
    let aim = destination(partition);
    let is_there = aim.iter().copied().collect_set() == asked.iter().copied().collect_set();
    require!(
        is_there || is_moving(partition),
        Code::Cancelled,
        "the move of {topic}/{} was cancelled, by an operator or to rebuild a damaged replica. Its replicas \
         are on {}. Run the command again once `raftline cluster health` prints `healthy`",
        partition.partition,
        output::brokers(&aim)
    );
    Ok(())
}

/// Returns true if exactly the desired brokers have replicas of the partition.
pub(crate) fn has_arrived(partition: &PartitionInfo) -> bool {
    !is_moving(partition) && partition.awaited.is_empty()
}

/// Returns true if replicas are being added or removed.
pub(crate) fn is_moving(partition: &PartitionInfo) -> bool {
    !(partition.adding.is_empty() && partition.removing.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_topic_and_partition() {
        let place = "or.ders/12".parse::<PartitionArg>().expect("a place");
        assert_eq!(
            (place.topic.as_str(), place.partition),
            ("or.ders", PartitionIndex(12))
        );
        for text in ["orders", "orders/", "/1", "orders/x", "orders/-1"] {
            assert!(text.parse::<PartitionArg>().is_err(), "{text}");
        }
    }

    #[test]
    fn move_is_not_done_while_a_broker_is_awaited_or_if_it_ended_elsewhere() {
        let there = PartitionInfo::default()
            .replicas(vec![1, 2])
            .destination(vec![1, 2]);
        assert!(has_arrived(&there) && check_destination("t", &there, &[2, 1]).is_ok());
        assert!(check_destination("t", &there, &[1, 3]).is_err());
        assert!(!has_arrived(&there.awaited(vec![2])));
    }
}
