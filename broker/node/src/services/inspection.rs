//! What any broker says of itself, its replicas and its records, for the console of this one. Nothing is decided by it.
//!
//! In reading order: this file (the questions), [`survey`] (all brokers at a glance).

pub(crate) mod survey;

use super::broker::Broker;
use super::partitions::{Fetch, FoundOffset};
use crate::engine::payload::OutReply;
use crate::limits::console::{BROWSED_BYTES, INQUIRY_WAIT, ROWS_MAX};
use bytes::Bytes;
use raftline_proto::ids::{GroupId, NodeId, Offset};
use raftline_proto::time::Timestamp;
use raftline_shard::types::{Event, FetchError, OffsetQuery, ServedBy};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::task::JoinSet;

/// Its names are part of the protocol between brokers.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Inquiry {
    Broker,
    /// By group. The answer has an item for each, null where there is no replica.
    Replicas(Vec<u64>),
    /// Of a group that the broker leads.
    Records(u64, BrowseFrom),
}

/// An offset that is not there stands for the nearest that is.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum BrowseFrom {
    Offset(u64),
    /// So many offsets before the end.
    Last(u64),
    /// In milliseconds since 1970.
    Time(i64),
}

/// With the batches that were read; or why there is none, for people.
type InquiryAnswer = Result<(Value, Vec<Bytes>), String>;

impl Broker {
    /// Asks a broker, which may be this one.
    pub(crate) async fn inquire(self: &Arc<Self>, node: NodeId, inquiry: Inquiry) -> InquiryAnswer {
        // Records may have to come from the disk.
        let wait = if matches!(inquiry, Inquiry::Records(..)) {
            crate::limits::FORWARD_TIMEOUT
        } else {
            INQUIRY_WAIT
        };
        let asked = async {
            if node == self.identity.node() {
                return self.answer_inquiry(inquiry).await;
            }
            if !self.view.is_alive(node) {
                return Err("it is down".to_owned());
            }
            let other = self.forwarder.connection(node).await.map_err(|_| "it cannot be reached")?;
            let (answer, batches) = other
                .inspect(json!(inquiry).to_string())
                .await
                .map_err(|status| status.message().to_owned())?;
            Ok((serde_json::from_str(&answer).unwrap_or_default(), batches))
        };
        tokio::time::timeout(wait, Box::pin(asked)).await.map_err(|_| "no answer came in time")?
    }

    /// Side by side.
    pub(crate) async fn inquire_all(
        self: &Arc<Self>,
        nodes: impl IntoIterator<Item = NodeId>,
        inquiry: &Inquiry,
    ) -> BTreeMap<NodeId, Result<Value, String>> {
        let asked = nodes.into_iter().map(|node| {
            let (broker, inquiry) = (Arc::clone(self), inquiry.clone());
            async move { (node, broker.inquire(node, inquiry).await.map(|(answer, _)| answer)) }
        });
        let (mut asked, mut answers) = (asked.collect::<JoinSet<_>>(), BTreeMap::new());
        while let Some(answer) = asked.join_next().await {
            answers.extend(answer);
        }
        answers
    }

    pub(crate) async fn answer_inquiry(self: &Arc<Self>, inquiry: Inquiry) -> InquiryAnswer {
        match inquiry {
            Inquiry::Broker => Ok((self.own_report(), Vec::new())),
            Inquiry::Replicas(groups) => Ok((self.own_replicas(groups).await, Vec::new())),
            Inquiry::Records(group, from) => {
                self.own_records(GroupId(group), from).await.map_err(|why| match why {
                    FetchError::Storage(why) => why,
                    _ => "its leader or its first offset is changing: try again".to_owned(),
                })
            }
        }
    }

    async fn own_replicas(&self, groups: Vec<u64>) -> Value {
        let groups: Vec<GroupId> = groups.into_iter().take(ROWS_MAX).map(GroupId).collect();
        let replies =
            self.shards.ask_each(&groups, |request, group| Event::Describe { request, group }).await;
        let told = groups.iter().zip(replies).map(|(group, reply)| match (self.view.failure(*group), reply) {
            (Some(failure), _) => json!({ "closed": failure }),
            (None, Ok(OutReply::Described { description: it, log_bytes })) => json!({
                "term": it.term.0, "last": it.last.index.0, "commit": it.commit.0, "durable": it.durable.0,
                "start": it.start_offset.0, "end": it.high_watermark.0, "bytes": log_bytes,
            }),
            (None, _) => Value::Null,
        });
        told.collect()
    }

    async fn own_records(&self, group: GroupId, from: BrowseFrom) -> Result<(Value, Vec<Bytes>), FetchError> {
        let offset = |query| async move {
            let (FoundOffset::End(found) | FoundOffset::Record(found, _) | FoundOffset::None { next: found }) =
                self.partitions.peek_offset(group, query).await?;
            Ok(found.0)
        };
        let (start, end) = (offset(OffsetQuery::Earliest).await?, offset(OffsetQuery::Latest).await?);
        let from = match from {
            BrowseFrom::Offset(offset) => offset,
            BrowseFrom::Last(count) => end.saturating_sub(count),
            BrowseFrom::Time(time) => offset(OffsetQuery::AtOrAfter(Timestamp(time))).await?,
        };
        let (from, deadline) = (Offset(from.min(end).max(start)), self.clock.monotonic());
        let fetch = Fetch {
            group,
            from,
            bytes_min: 1,
            bytes_max: BROWSED_BYTES,
            deadline,
            served_by: ServedBy::Leader,
        };
        let batches = if from.0 < end { self.partitions.peek(fetch).await?.batches } else { Vec::new() };
        Ok((json!({ "from": from.0, "end": end }), batches))
    }
}
