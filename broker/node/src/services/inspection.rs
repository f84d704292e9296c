//! Questions that one broker asks another about itself, its replicas and its records: for the console, and for the checks before data is deleted.
//!
//! In reading order: this file (the questions), [`survey`] (all brokers at a glance), [`excerpts`] (records), [`recent`] (shared answers).

pub(crate) mod excerpts;
pub(crate) mod recent;
pub(crate) mod survey;

use super::broker::Broker;
use crate::engine::payload::OutReply;
use crate::limits::console::{INQUIRY_WAIT, ROWS_MAX};
use bytes::Bytes;
use excerpts::BrowseFrom;
use raftline_proto::ids::{GroupId, NodeId, PartitionIndex};
use raftline_shard::types::Event;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;

/// Its names are part of the protocol between brokers.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Inquiry {
    Broker,
    /// By group. The answer has an item for each, null where there is no replica.
    Replicas(Vec<u64>),
    /// Of groups that the broker leads, each up to so many records. The answer has an item for the first few: an
    /// [`excerpts::Excerpt`], or why there is none.
    Excerpts {
        places: Vec<(u64, BrowseFrom)>,
        records_max: u64,
    },
    /// Answered with a [`super::copy_checks::ScrubState`].
    Scrub {
        group: u64,
        assignment: u64,
    },
    /// By group. Answered with a [`super::recovery_checks::CopyState`].
    Copy(u64),
    /// For the controller. Answered with its reason to refuse this recovery, or null.
    Recovery {
        topic: String,
        partition: u32,
        survivor: u32,
    },
}

/// The error for a broker that does not know an inquiry, or whose answer is not understood.
pub(crate) const OTHER_VERSION: &str = "it is of another version";

/// What a replica says of its log. `last`, `commit` and `durable` are indexes of entries, `start` and `end` offsets.
#[derive(Debug, Serialize, Deserialize)]
#[serde(untagged)]
pub(crate) enum ToldLog {
    Open { term: u64, last: u64, commit: u64, durable: u64, start: u64, end: u64, bytes: u64 },
    Closed { closed: String },
}

/// As JSON text. Long lists are to come as types of their own: a tree of `Value`s allocates for each field, and `json!` copies it for each
/// level, all on a thread that clients wait for.
pub(crate) fn json_text(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("it has no map whose keys are not strings")
}

impl Inquiry {
    const fn timeout(&self) -> Duration {
        match self {
            // These wait for the disk, or for further brokers.
            Self::Excerpts { .. } | Self::Recovery { .. } => crate::limits::FORWARD_TIMEOUT,
            Self::Broker | Self::Replicas(_) | Self::Scrub { .. } | Self::Copy(_) => INQUIRY_WAIT,
        }
    }
}

async fn decoded<T: DeserializeOwned>(
    timeout: Duration,
    asked: impl Future<Output = Result<(String, Vec<Bytes>), String>>,
) -> Result<(T, Vec<Bytes>), String> {
    let (answer, batches) =
        tokio::time::timeout(timeout, Box::pin(asked)).await.map_err(|_| "no answer came in time")??;
    Ok((serde_json::from_str(&answer).map_err(|_| OTHER_VERSION)?, batches))
}

impl Broker {
    /// Asks a broker, which may be this one. Gives its answer with the batches that were read; or why there is none, for people.
    pub(crate) async fn inquire<T: DeserializeOwned>(
        self: &Arc<Self>,
        node: NodeId,
        inquiry: Inquiry,
    ) -> Result<(T, Vec<Bytes>), String> {
        if node != self.identity.node() {
            return self.inquire_remote(node, &inquiry).await;
        }
        decoded(inquiry.timeout(), async { Ok(self.answer_inquiry(inquiry).await) }).await
    }

    /// Like [`Broker::inquire`], for another broker.
    pub(super) async fn inquire_remote<T: DeserializeOwned>(
        &self,
        node: NodeId,
        inquiry: &Inquiry,
    ) -> Result<(T, Vec<Bytes>), String> {
        let asked = async {
            if !self.view.is_alive(node) {
                return Err("it is down".to_owned());
            }
            let other = self.forwarder.connection(node).await.map_err(|_| "it cannot be reached")?;
            let answer = self.forwarder.unless_down(node, other.inspect(json_text(inquiry))).await;
            answer.ok_or("it is down")?.map_err(|status| status.message().to_owned())
        };
        decoded(inquiry.timeout(), asked).await
    }

    /// Asks several brokers concurrently.
    pub(crate) async fn inquire_all<T: DeserializeOwned + Send + 'static>(
        self: &Arc<Self>,
        nodes: impl IntoIterator<Item = NodeId>,
        inquiry: &Inquiry,
    ) -> BTreeMap<NodeId, Result<T, String>> {
        let (mut asked, mut answers) = (JoinSet::new(), BTreeMap::new());
        for node in nodes {
            let (broker, inquiry) = (Arc::clone(self), inquiry.clone());
            asked.spawn(async move { (node, broker.inquire(node, inquiry).await.map(|(answer, _)| answer)) });
        }
        while let Some(answer) = asked.join_next().await {
            answers.extend(answer);
        }
        answers
    }

    /// In JSON, with the batches that were read.
    pub(crate) async fn answer_inquiry(self: &Arc<Self>, inquiry: Inquiry) -> (String, Vec<Bytes>) {
        match inquiry {
            Inquiry::Broker => (json_text(&self.own_report()), Vec::new()),
            Inquiry::Replicas(groups) => (json_text(&self.own_replicas(groups).await), Vec::new()),
            Inquiry::Excerpts { places, records_max } => {
                let (excerpts, batches) = self.own_excerpts(&places, records_max).await;
                (json_text(&excerpts), batches)
            }
            Inquiry::Scrub { group, assignment } => {
                (json_text(&self.scrub_state(GroupId(group), assignment).await), Vec::new())
            }
            Inquiry::Copy(group) => (json_text(&self.own_copy_state(GroupId(group)).await), Vec::new()),
            Inquiry::Recovery { topic, partition, survivor } => {
                let objection =
                    self.objection_to_recovery(&topic, PartitionIndex(partition), NodeId(survivor)).await;
                (json_text(&objection), Vec::new())
            }
        }
    }

    async fn own_replicas(&self, groups: Vec<u64>) -> Vec<Option<ToldLog>> {
        let groups: Vec<GroupId> = groups.into_iter().take(ROWS_MAX).map(GroupId).collect();
        let replies =
            self.shards.ask_each(&groups, |request, group| Event::Describe { request, group }).await;
        let told =
            groups.iter().zip(replies).map(|(group, reply)| match (self.view.failure(*group), reply) {
                (Some(closed), _) => Some(ToldLog::Closed { closed }),
                (None, Ok(OutReply::Described { description: it, log_bytes })) => Some(ToldLog::Open {
                    term: it.term.0,
                    last: it.last.index.0,
                    commit: it.commit.0,
                    durable: it.durable.0,
                    start: it.start_offset.0,
                    end: it.high_watermark.0,
                    bytes: log_bytes,
                }),
                (None, _) => None,
            });
        told.collect()
    }
}
