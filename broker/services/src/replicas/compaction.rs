//! Compacts a table's log on request, and waits until every running replica has done so.
//!
//! Each check repeats the request, so a change of leader needs no special handling.

use super::ReplicaQueries;
use crate::inquiry::{Inquiry, InquiryError};
use crate::limits::{COMPACTION_WAIT_MAX, REPLICA_POLL_PAUSE_MAX};
use futures_util::future::BoxFuture;
use raftline_executor::machine_log::stores_records;
use raftline_proto::ids::{GroupId, NodeId, Offset};
use raftline_shard::topic_configs::Settings;
use raftline_shard::topic_configs::tables::HISTORY_MS;
use raftline_shard::types::Event;
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

/// A replica's answer to [`Inquiry::Compact`]. The field names are part of the protocol between brokers.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct CompactionProgress {
    compacted_below: u64,
    high_watermark: u64,
}

/// The reason why a table's log may still hold old values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CompactionError {
    #[error(
        "the table was not compacted, because its min.compaction.lag.ms keeps more than the default five minutes of \
         changes. Lower that config first"
    )]
    LongHistory,
    #[error(
        "the table was not compacted, because broker {0} runs an older version. Upgrade it first"
    )]
    OlderBroker(NodeId),
    #[error(
        "the table's compaction has not finished. Check `raftline cluster health`, and try again"
    )]
    Unfinished,
}

impl ReplicaQueries {
    /// Compacts the records that any replica of an etcd table has committed. A broker that is down compacts when it
    /// returns.
    ///
    /// # Errors
    /// Fails unless every running replica has finished.
    pub fn compact_table<'a>(
        &'a self,
        name: &'a str,
    ) -> BoxFuture<'a, Result<(), CompactionError>> {
        Box::pin(async move {
            let compacted = timeout(COMPACTION_WAIT_MAX, self.repeat_compaction(name)).await;
            compacted.unwrap_or(Err(CompactionError::Unfinished))
        })
    }

    /// Answers [`Inquiry::Compact`]. Returns `None` if this broker's replica is not running.
    pub async fn compact_own(&self, group: GroupId, below: Offset) -> Option<CompactionProgress> {
        self.shards.submit(Event::Compact { group, below }).ok()?;
        let (description, _) = self.describe_with_size(group).await?;

        Some(CompactionProgress {
            compacted_below: description.compacted_below.0,
            high_watermark: description.high_watermark.0,
        })
    }

    async fn repeat_compaction(&self, name: &str) -> Result<(), CompactionError> {
        let mut end = None;
        loop {
            if let Some(replicas) = self.ask_to_compact(name, end.unwrap_or(0)).await? {
                let committed = replicas.iter().map(|replica| replica.high_watermark).max();
                end = end.or(committed);

                let compacted = replicas.iter().map(|replica| replica.compacted_below).min();
                if compacted.is_some() && compacted >= end {
                    return Ok(());
                }
            }

            sleep(REPLICA_POLL_PAUSE_MAX).await;
        }
    }

    /// Returns the progress on all brokers that are up, or `None` if one of them did not report it.
    async fn ask_to_compact(
        &self,
        name: &str,
        below: u64,
    ) -> Result<Option<Vec<CompactionProgress>>, CompactionError> {
        let image = self.view.image();
        let topic = image
            .topics
            .named(name)
            .ok_or(CompactionError::Unfinished)?;
        let partition = topic
            .partitions
            .first()
            .ok_or(CompactionError::Unfinished)?;
        if Settings::of_topic(topic).compaction_lag_ms_min > HISTORY_MS {
            return Err(CompactionError::LongHistory);
        }

        let own = self.identity.node();
        let mut nodes = partition.replicas.clone();
        nodes.retain(|node| {
            stores_records(partition, *node) && (*node == own || self.view.is_alive(*node))
        });

        let inquiry = Inquiry::Compact {
            group: partition.group.0,
            below,
        };
        let answers = self
            .forwarder
            .inquire_all::<Option<CompactionProgress>>(nodes, &inquiry)
            .await;

        let mut replicas = Vec::new();
        for (node, answer) in answers {
            match answer {
                Ok(Some(progress)) => replicas.push(progress),
                Err(InquiryError::Unsupported) => return Err(CompactionError::OlderBroker(node)),
                Ok(None) | Err(_) => return Ok(None),
            }
        }

        Ok(Some(replicas))
    }
}
