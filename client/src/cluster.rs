//! The client's cache of cluster metadata, which is refreshed when a response contradicts it, and the retry backoff.

use crate::clock;
use crate::config::{ClientConfig, MissingTopic};
use crate::connection::{Connections, Purpose, Stub};
use crate::error::{Attempts, ConnectError, ErrorCode, Refusal};
use crate::limits::{MESSAGE_BYTES_DEFAULT, OFFSET_LOOKUPS_MAX};
use crate::task::in_own_task;
use crate::wire::Convert;
use backon::{BackoffBuilder as _, ExponentialBackoff, ExponentialBuilder};
use parking_lot::RwLock;
use raftline_proto::api;
use raftline_proto::ids::{NodeId, Term};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// A snapshot of the cluster's metadata. It is copied on write, so a holder never sees it change.
#[derive(Clone, Debug, Default)]
pub(crate) struct View {
    /// The number of metadata refreshes so far. If several callers find the same version outdated, only one of them
    /// refreshes the metadata.
    pub(crate) version: u64,
    /// The number of topics that were in use when this metadata was requested. That set only grows.
    requested_topics: usize,
    pub(crate) brokers: BTreeMap<NodeId, String>,
    /// The addresses of the brokers that the responding broker reported as down.
    pub(crate) down: BTreeSet<String>,
    pub(crate) topics: BTreeMap<String, Arc<TopicView>>,
    /// The error that the broker returned for each topic that it could not describe, by topic name.
    pub(crate) refused: BTreeMap<String, Refusal>,
    pub(crate) controller: Option<NodeId>,
}

impl View {
    /// Returns the authorisation error for a topic, if any. That error does not reveal whether the topic exists.
    pub(crate) fn denial(&self, topic: &str) -> Option<Refusal> {
        self.refused
            .get(topic)
            .filter(|refusal| refusal.code == ErrorCode::NotAuthorized)
            .cloned()
    }
}

/// The cached metadata of a topic.
#[derive(Clone, Debug)]
pub(crate) struct TopicView {
    pub(crate) id: String,
    pub(crate) partitions: Vec<PartitionView>,
    /// The topic's `max.message.bytes`.
    pub(crate) message_bytes_max: usize,
}

/// The cached leader of a partition. Invariant: within one topic id, a known leader is never replaced by one from an
/// earlier term.
#[derive(Clone, Debug)]
pub(crate) struct PartitionView {
    pub(crate) leader: Option<NodeId>,
    pub(crate) term: Term,
}

impl View {
    /// Returns a partition's leader and its address, if both are known.
    pub(crate) fn leader(&self, topic: &str, partition: u32) -> Option<(NodeId, &str)> {
        let partition = self
            .topics
            .get(topic)?
            .partitions
            .get(usize::try_from(partition).ok()?)?;
        let leader = partition.leader?;
        Some((leader, self.brokers.get(&leader)?))
    }
}

/// The connections and cached metadata that all handles of one client share.
#[derive(Debug)]
pub(crate) struct Cluster {
    pub(crate) connections: Connections,
    pub(crate) config: ClientConfig,
    pub(crate) bootstrap: Vec<String>,
    view: RwLock<Arc<View>>,
    /// The topics in use. Every refresh requests all of them, so that one refresh serves all callers.
    topics_in_use: RwLock<BTreeSet<String>>,
    /// A lock that is held during a metadata refresh. It guards the address of the broker that responded last, which
    /// the next refresh tries first.
    refreshing: tokio::sync::Mutex<Option<String>>,
    /// The limit on the offset lookups of all group descriptions together.
    pub(crate) range_lookups: tokio::sync::Semaphore,
}

impl Cluster {
    pub(crate) fn new(bootstrap: Vec<String>, config: ClientConfig) -> Result<Self, ConnectError> {
        if bootstrap.is_empty() {
            return Err(ConnectError::NoBrokers);
        }

        let connections = Connections::new(&config);
        for address in &bootstrap {
            connections.stub(Purpose::Requests, address)?;
        }

        Ok(Self {
            connections,
            config,
            bootstrap,
            view: RwLock::default(),
            topics_in_use: RwLock::default(),
            refreshing: tokio::sync::Mutex::default(),
            range_lookups: tokio::sync::Semaphore::new(OFFSET_LOOKUPS_MAX),
        })
    }

    pub(crate) fn view(&self) -> Arc<View> {
        self.view.read().clone()
    }

    /// Includes `topic` in all later metadata refreshes.
    pub(crate) fn track_topic(&self, topic: &str) {
        if !self.topics_in_use.read().contains(topic) {
            self.topics_in_use.write().insert(topic.to_owned());
        }
    }

    /// Refreshes the cached metadata from the first broker that responds. Returns immediately if the cache is already
    /// newer than version `seen`, and covers every topic in use.
    pub(crate) async fn refresh(
        self: &Arc<Self>,
        seen: u64,
        missing: MissingTopic,
    ) -> Result<Arc<View>, Attempts> {
        in_own_task(Arc::clone(self).refresh_exclusively(seen, missing)).await
    }

    async fn refresh_exclusively(
        self: Arc<Self>,
        seen: u64,
        missing: MissingTopic,
    ) -> Result<Arc<View>, Attempts> {
        let needed_topics = self.topics_in_use.read().len();
        let mut preferred = self.refreshing.lock().await;
        // Sometimes try another broker first, in case the preferred one is partitioned from the cluster.
        if rand::random_ratio(1, 4) {
            *preferred = None;
        }

        let view = self.view();
        if view.version > seen && view.requested_topics >= needed_topics {
            return Ok(view);
        }

        let topics: Vec<String> = self.topics_in_use.read().iter().cloned().collect();
        let requested_topics = topics.len();
        // An empty list would request all topics. To get only the brokers, request a topic that cannot exist.
        let topics = if topics.is_empty() {
            vec![NO_TOPIC.to_owned()]
        } else {
            topics
        };
        let request = api::MetadataRequest {
            topics,
            auto_create: missing == MissingTopic::Create,
            consistency: 0,
        };

        let (reply, address) = self
            .fetch_merged_metadata(request, preferred.as_deref())
            .await?;
        *preferred = Some(address);

        let next = Arc::new(View {
            requested_topics,
            ..merge(&view, reply)
        });
        *self.view.write() = next.clone();
        Ok(next)
    }

    /// Fetches the brokers and the named topics (all if empty) without updating the cached metadata.
    pub(crate) async fn fetch_metadata(
        self: &Arc<Self>,
        topics: Vec<String>,
    ) -> Result<api::MetadataReply, Attempts> {
        let request = api::MetadataRequest {
            topics,
            auto_create: false,
            consistency: 0,
        };
        Ok(self.fetch_merged_metadata(request, None).await?.0)
    }

    pub(crate) fn node_stub(&self, purpose: Purpose, node: NodeId) -> Option<Stub> {
        let view = self.view();
        self.connections
            .stub(purpose, view.brokers.get(&node)?)
            .ok()
    }

    /// Caches the leader that an error response named for a partition. Ignores a leader that is not among the known
    /// brokers.
    pub(crate) fn note_leader(&self, topic: &str, partition: u32, leader: NodeId) {
        let mut view = self.view.write();
        let Some(index) = usize::try_from(partition).ok() else {
            return;
        };
        if !view.brokers.contains_key(&leader) {
            return;
        }

        let known = view
            .topics
            .get(topic)
            .and_then(|topic| topic.partitions.get(index));
        if known.is_some_and(|partition| partition.leader != Some(leader))
            && let Some(topic) = Arc::make_mut(&mut view).topics.get_mut(topic)
        {
            Arc::make_mut(topic).partitions[index].leader = Some(leader);
        }
    }
}

/// An invalid topic name. Requesting metadata for it returns the brokers without any topics.
pub(crate) const NO_TOPIC: &str = "!";

/// The failure reason for a partition whose leader no broker knows.
pub(crate) const NO_LEADER: &str = "no leader is known. Run `raftline cluster health` to see whether the \
    partition's replicas are down";

/// Merges a metadata response into the cached metadata. A lagging broker may report an old leader, so the higher term
/// wins.
fn merge(old: &View, reply: api::MetadataReply) -> View {
    let count = reply.brokers.len();
    let down = reply
        .brokers
        .iter()
        .filter(|broker| !broker.alive)
        .map(|broker| broker.grpc_address.clone());

    // A broker that sees at least half of the cluster as down is probably partitioned itself.
    let down = Some(down.collect::<BTreeSet<_>>())
        .filter(|down| down.len() * 2 < count)
        .unwrap_or_default();

    let mut next = View {
        version: old.version + 1,
        down,
        brokers: reply
            .brokers
            .into_iter()
            .map(|broker| (NodeId(broker.node), broker.grpc_address))
            .collect(),
        controller: reply.coordinator_node.map(NodeId),
        ..View::default()
    };

    if next.brokers.is_empty() {
        next.brokers.clone_from(&old.brokers);
    }

    for topic in reply.topics {
        if let Some(error) = topic.error {
            next.refused.insert(topic.name, refusal(error));
            continue;
        }

        let known = old
            .topics
            .get(&topic.name)
            .filter(|known| known.id == topic.id);
        let mut partitions = topic.partitions;
        partitions.sort_by_key(|partition| partition.partition);

        let partitions = partitions.into_iter().enumerate().map(|(index, heard)| {
            let heard = PartitionView {
                leader: heard.leader_node.map(NodeId),
                term: Term(heard.term),
            };
            match known.and_then(|known| known.partitions.get(index)) {
                // A higher term without a leader is not kept: it may belong to a lone candidate that then disappears.
                Some(known) if known.term > heard.term && known.leader.is_some() => known.clone(),
                _ => heard,
            }
        });

        let view = TopicView {
            partitions: partitions.collect(),
            message_bytes_max: message_bytes_max(&topic.configs),
            id: topic.id,
        };
        next.topics.insert(topic.name, Arc::new(view));
    }

    next
}

fn message_bytes_max(configs: &BTreeMap<String, String>) -> usize {
    configs
        .get("max.message.bytes")
        .and_then(|value| value.parse().ok())
        .unwrap_or(MESSAGE_BYTES_DEFAULT)
}

/// Converts a broker's error. An unknown code from a newer broker becomes `Unspecified` and keeps its message.
pub(crate) fn refusal(error: api::Error) -> Refusal {
    Refusal {
        code: error.code().convert(),
        message: error.message,
    }
}

/// Bounded exponential backoff. Each delay is shortened by up to a third at random, so that clients do not all retry at
/// the same time.
#[derive(Debug)]
pub(crate) struct Backoff {
    builder: ExponentialBuilder,
    delays: ExponentialBackoff,
}

impl Backoff {
    pub(crate) fn new(config: &ClientConfig) -> Self {
        let builder = ExponentialBuilder::new()
            .with_min_delay(config.backoff_min)
            .with_max_delay(config.backoff_max)
            .without_max_times();

        Self {
            builder,
            delays: builder.build(),
        }
    }

    /// Returns the next delay.
    pub(crate) fn next_delay(&mut self) -> Duration {
        // backon's own jitter would exceed `backoff_max`.
        let delay = self.delays.next().expect("the attempts have no limit");
        delay.mul_f64(1.0 - rand::random::<f64>() / 3.0)
    }

    /// Resets the delay to its minimum. Call it after a success.
    pub(crate) fn reset(&mut self) {
        self.delays = self.builder.build();
    }
}

/// Returns the time until `deadline`, or `None` once it has passed.
pub(crate) fn time_left(deadline: tokio::time::Instant) -> Option<Duration> {
    deadline
        .checked_duration_since(clock::monotonic())
        .filter(|left| !left.is_zero())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reply(term: u64, leader: Option<u32>, id: &str) -> api::MetadataReply {
        let partition = api::PartitionInfo {
            term,
            leader_node: leader,
            ..Default::default()
        };
        let topic = api::TopicInfo {
            name: "t".into(),
            id: id.into(),
            partitions: vec![partition],
            ..Default::default()
        };

        let broker = |node| api::BrokerInfo {
            node,
            grpc_address: format!("b:{node}"),
            ..Default::default()
        };

        api::MetadataReply {
            brokers: vec![broker(1), broker(2)],
            topics: vec![topic],
            ..api::MetadataReply::default()
        }
    }

    #[test]
    fn older_term_does_not_replace_a_known_leader() {
        let view = merge(&View::default(), reply(5, Some(2), "a"));
        let view = merge(&view, reply(4, Some(1), "a"));
        assert_eq!(view.leader("t", 0), Some((NodeId(2), "b:2")));

        let view = merge(&view, reply(6, None, "a"));
        assert_eq!(
            view.leader("t", 0),
            None,
            "a newer term without a leader wins"
        );

        let view = merge(&view, reply(5, Some(2), "a"));
        assert_eq!(
            view.leader("t", 0),
            Some((NodeId(2), "b:2")),
            "its candidate has gone"
        );
    }

    #[test]
    fn recreated_topic_forgets_old_terms() {
        let view = merge(&View::default(), reply(5, Some(2), "a"));
        let view = merge(&view, reply(1, Some(1), "b"));
        assert_eq!(view.leader("t", 0), Some((NodeId(1), "b:1")));
    }

    #[test]
    fn down_brokers_are_trusted_only_as_a_minority() {
        let down_of = |alive: &[bool]| {
            let brokers = alive.iter().zip(1..).map(|(alive, node)| api::BrokerInfo {
                node,
                grpc_address: format!("b:{node}"),
                alive: *alive,
                ..api::BrokerInfo::default()
            });
            let reply = api::MetadataReply {
                brokers: brokers.collect(),
                ..api::MetadataReply::default()
            };

            Vec::from_iter(merge(&View::default(), reply).down)
        };

        assert_eq!(down_of(&[true, false, true]), ["b:2"]);
        assert!(
            down_of(&[true, false, false]).is_empty(),
            "the first is cut off"
        );
    }

    #[test]
    fn backoff_doubles_up_to_the_maximum() {
        let config = ClientConfig::default();
        let mut backoff = Backoff::new(&config);
        for _ in 0..20 {
            assert!(backoff.next_delay() <= config.backoff_max);
        }
        assert!(backoff.next_delay() > config.backoff_max / 2);
        backoff.reset();
        assert!(backoff.next_delay() <= config.backoff_min);
    }
}
