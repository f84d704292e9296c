//! Fetches metadata from the first broker that responds. If that broker does not know some leaders, other brokers are
//! asked for them.

use crate::attempt::{AttemptError, AttemptKind};
use crate::clock::format_duration;
use crate::cluster::{Cluster, NO_TOPIC};
use crate::connection::Purpose;
use crate::error::{Attempt, Attempts};
use crate::limits::{METADATA_ATTEMPT_TIMEOUT, METADATA_HEDGE_DELAY, SILENCE_MAX};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use raftline_proto::api;
use std::collections::{BTreeSet, HashMap};
use std::future::Future;
use std::sync::Arc;
use tokio::task::JoinSet;

impl Cluster {
    /// Returns the first responding broker's metadata and address. Fills in unknown leaders from other brokers, because
    /// a broker is certain only about the partitions that it hosts.
    pub(crate) fn fetch_merged_metadata<'a>(
        self: &'a Arc<Self>,
        request: api::MetadataRequest,
        preferred: Option<&'a str>,
    ) -> BoxFuture<'a, Result<(api::MetadataReply, String), Attempts>> {
        Box::pin(async move {
            let (mut reply, address) = self.fetch_from_any_broker(&request, preferred).await?;
            let mut asked = JoinSet::new();
            for address in brokers_to_query(&reply) {
                let cluster = self.clone();
                // This follow-up request must not create topics.
                let request = api::MetadataRequest {
                    topics: request.topics.clone(),
                    auto_create: false,
                    consistency: 0,
                };
                asked.spawn(async move { cluster.fetch_from(&address, request).await }.boxed());
            }

            let complete = async {
                while let Some(answer) = asked.join_next().await {
                    if let Ok(Ok(answer)) = answer {
                        reply.coordinator_node = reply.coordinator_node.or(answer.coordinator_node);
                        learn_leaders(&mut reply, answer);
                    }
                }
            };

            // Slower brokers are left for the next refresh.
            let _ = tokio::time::timeout(METADATA_HEDGE_DELAY, complete).await;
            Ok((reply, address))
        })
    }

    async fn fetch_from_any_broker(
        self: &Arc<Self>,
        request: &api::MetadataRequest,
        preferred: Option<&str>,
    ) -> Result<(api::MetadataReply, String), Attempts> {
        let ask = |address: String| {
            let cluster = self.clone();
            let request = request.clone();
            async move { cluster.fetch_from(&address, request).await }
        };
        let first = first_response(self.candidates(preferred), ask).await?;
        if !first.0.cluster_id.is_empty() {
            return Ok(first);
        }

        // No cluster id: this broker's metadata may be corrupt or still catching up, so try the others.
        let others = self
            .candidates(None)
            .into_iter()
            .filter(|address| *address != first.1)
            .collect();
        let knowing = first_response(others, |address| {
            let reply = ask(address);
            async {
                Some(reply.await?)
                    .filter(|reply| !reply.cluster_id.is_empty())
                    .ok_or_else(|| AttemptError::new(AttemptKind::Other, "no cluster id"))
            }
        });

        Ok(tokio::time::timeout(METADATA_HEDGE_DELAY, knowing)
            .await
            .ok()
            .and_then(Result::ok)
            .unwrap_or(first))
    }

    pub(crate) async fn fetch_from(
        &self,
        address: &str,
        request: api::MetadataRequest,
    ) -> Result<api::MetadataReply, AttemptError> {
        let mut stub = self
            .connections
            .stub(Purpose::Requests, address)
            .map_err(|error| error.to_string())?;
        match tokio::time::timeout(METADATA_ATTEMPT_TIMEOUT, stub.metadata(request)).await {
            Ok(Ok(reply)) => Ok(reply.into_inner()),
            Ok(Err(status)) => Err(AttemptError::of(&status)),
            Err(_) => {
                let waited = format_duration(METADATA_ATTEMPT_TIMEOUT);
                Err(format!("no answer within {waited}").into())
            }
        }
    }

    /// Probes a broker repeatedly, and returns once a probe gets no response within `SILENCE_MAX`. This is the only way
    /// to detect a frozen broker, whose connections stay open.
    pub(crate) fn wait_until_unresponsive<'a>(&'a self, address: &'a str) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let mut pause = METADATA_HEDGE_DELAY;
            loop {
                tokio::time::sleep(pause).await;
                let request = api::MetadataRequest {
                    topics: vec![NO_TOPIC.to_owned()],
                    auto_create: false,
                    consistency: 0,
                };

                let Ok(mut stub) = self.connections.stub(Purpose::Requests, address) else {
                    return;
                };

                // An error counts as a response: the caller's own request will get that error too.
                if tokio::time::timeout(SILENCE_MAX, stub.metadata(request))
                    .await
                    .is_err()
                {
                    return;
                }

                pause = SILENCE_MAX;
            }
        })
    }

    /// Returns each known broker address once, in the order in which to try them: `preferred`, the known brokers in
    /// random order, and then the bootstrap addresses. Brokers that are reported as down come last.
    pub(crate) fn candidates(&self, preferred: Option<&str>) -> Vec<String> {
        use rand::seq::SliceRandom;

        let mut brokers: Vec<String> = self.view().brokers.values().cloned().collect();
        brokers.shuffle(&mut rand::rng());
        let mut all: Vec<String> = preferred.map(str::to_owned).into_iter().collect();
        for address in brokers.into_iter().chain(self.bootstrap.iter().cloned()) {
            if !all.contains(&address) {
                all.push(address);
            }
        }

        let view = self.view();
        all.sort_by_key(|address| view.down.contains(address));
        all
    }
}

/// Sends a request to the candidate addresses in order, and moves on to the next as soon as one fails or is slow.
/// Returns the first successful response and its address.
pub(crate) async fn first_response<T: Send + 'static, E, F>(
    candidates: Vec<String>,
    ask: impl Fn(String) -> F,
) -> Result<(T, String), Attempts>
where
    E: Into<AttemptError> + Send + 'static,
    F: Future<Output = Result<T, E>> + Send + 'static,
{
    let mut attempts = Attempts::default();
    let mut candidates = candidates.into_iter();
    let mut asked = JoinSet::new();
    loop {
        if let Some(address) = candidates.next() {
            let answer = ask(address.clone());
            asked.spawn(async move { (answer.await, address) }.boxed());
        } else if asked.is_empty() {
            return Err(attempts);
        }

        tokio::select! {
            Some(answer) = asked.join_next() => match answer {
                Ok((Ok(reply), address)) => return Ok((reply, address)),
                Ok((Err(error), address)) => {
                    let AttemptError { kind, reason } = error.into();
                    tracing::debug!(address, reason, "a request to a broker failed");
                    attempts.0.push(Attempt { address, kind, reason });
                }
                // The task was aborted because the runtime is shutting down.
                Err(error) => attempts.0.push(Attempt {
                    address: "?".into(),
                    kind: AttemptKind::Other,
                    reason: error.to_string(),
                }),
            },
            () = tokio::time::sleep(METADATA_HEDGE_DELAY), if candidates.len() > 0 => {}
        }
    }
}

/// Returns the brokers to ask about the leaders that `reply` lacks: those that host a partition with an unknown leader,
/// or all other brokers if the controller is unknown. Brokers reported as down are included, because the broker that
/// sent `reply` may be the one that is cut off.
fn brokers_to_query(reply: &api::MetadataReply) -> Vec<String> {
    let partitions = reply.topics.iter().flat_map(|topic| &topic.partitions);
    let leaderless = partitions.filter(|partition| partition.leader_node.is_none());
    let nodes: BTreeSet<u32> = leaderless
        .flat_map(|partition| partition.replicas.iter().copied())
        .collect();
    let knowing = |broker: &&api::BrokerInfo| {
        let may_know = nodes.contains(&broker.node) || reply.coordinator_node.is_none();
        may_know && broker.node != reply.answering_node
    };

    reply
        .brokers
        .iter()
        .filter(knowing)
        .map(|broker| broker.grpc_address.clone())
        .collect()
}

/// Updates the leaders in `reply` from the response `other`. A leader is copied if its term is higher, or if the terms
/// are equal and `reply` names no leader.
fn learn_leaders(reply: &mut api::MetadataReply, other: api::MetadataReply) {
    let mut known: HashMap<u64, api::PartitionInfo> = HashMap::new();
    for partition in other.topics.into_iter().flat_map(|topic| topic.partitions) {
        known.insert(partition.group, partition);
    }

    for partition in reply
        .topics
        .iter_mut()
        .flat_map(|topic| &mut topic.partitions)
    {
        let Some(other) = known.get(&partition.group) else {
            continue;
        };
        let newer = other.term > partition.term;
        let more = other.term == partition.term && partition.leader_node.is_none();
        if newer || more {
            partition.leader_node = other.leader_node;
            partition.term = other.term;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reply(answering_node: u32, partitions: &[(u64, u64, Option<u32>)]) -> api::MetadataReply {
        let partitions = partitions
            .iter()
            .map(|(group, term, leader_node)| api::PartitionInfo {
                group: *group,
                term: *term,
                leader_node: *leader_node,
                replicas: vec![2, 3],
                ..api::PartitionInfo::default()
            });

        let topic = api::TopicInfo {
            partitions: partitions.collect(),
            ..api::TopicInfo::default()
        };
        let broker = |node| api::BrokerInfo {
            node,
            grpc_address: format!("b:{node}"),
            alive: node != 3,
            ..api::BrokerInfo::default()
        };

        api::MetadataReply {
            answering_node,
            coordinator_node: Some(1),
            brokers: (1..=4).map(broker).collect(),
            topics: vec![topic],
            ..api::MetadataReply::default()
        }
    }

    fn leaders(reply: &api::MetadataReply) -> Vec<Option<u32>> {
        reply.topics[0]
            .partitions
            .iter()
            .map(|partition| partition.leader_node)
            .collect()
    }

    #[test]
    fn replicas_are_queried_for_unknown_leaders() {
        assert_eq!(
            brokers_to_query(&reply(1, &[(7, 0, None)])),
            ["b:2", "b:3"],
            "3 is down for 1"
        );
        assert!(brokers_to_query(&reply(1, &[(7, 1, Some(2))])).is_empty());
        assert_eq!(brokers_to_query(&reply(2, &[(7, 0, None)])), ["b:3"]);

        let without_coordinator = api::MetadataReply {
            coordinator_node: None,
            ..reply(1, &[])
        };
        assert_eq!(
            brokers_to_query(&without_coordinator),
            ["b:2", "b:3", "b:4"]
        );
    }

    #[test]
    fn newer_terms_win() {
        let mut ours = reply(
            1,
            &[
                (7, 0, None),
                (8, 5, Some(2)),
                (9, 5, Some(2)),
                (10, 5, None),
            ],
        );

        learn_leaders(
            &mut ours,
            reply(
                2,
                &[
                    (7, 3, Some(3)),
                    (8, 4, Some(3)),
                    (9, 6, None),
                    (10, 5, Some(2)),
                ],
            ),
        );
        assert_eq!(leaders(&ours), [Some(3), Some(2), None, Some(2)]);
    }
}
