//! Merges the metadata responses of all brokers into one overview. One broker's response is not enough, because the
//! network may have cut that broker off from other brokers that clients can still reach.

use super::Admin;
use crate::descriptions::{ClusterMetadata, PartitionInfo};
use crate::error::AdminError;
use crate::limits::OVERVIEW_TIMEOUT;
use crate::wire::Convert;
use futures_util::FutureExt as _;
use raftline_proto::api::MetadataRequest;
use std::collections::{BTreeSet, HashMap};
use tokio::task::JoinSet;

impl Admin {
    /// Returns the brokers and the named topics (all if empty), combining the views of all reachable brokers. Topics come
    /// from the controller; leaders and in-sync replicas come from each partition's leader. Waits up to one second for
    /// unresponsive brokers, and only while a partition has no known leader.
    ///
    /// # Errors
    /// No broker answered in time.
    pub async fn overview(&self, topics: Vec<String>) -> Result<ClusterMetadata, AdminError> {
        let first = self.cluster(topics.clone()).await?;
        let mut asked = JoinSet::new();
        for broker in first
            .brokers
            .iter()
            .filter(|broker| broker.node != first.answering_node)
        {
            let cluster = self.cluster.clone();
            let address = broker.grpc_address.clone();
            let request = MetadataRequest {
                topics: topics.clone(),
                auto_create: false,
                consistency: 0,
            };
            asked.spawn(async move { cluster.fetch_from(&address, request).await }.boxed());
        }

        let mut answers = vec![first];
        let gather = async {
            while !all_leaders_confirmed(&answers)
                && let Some(answer) = asked.join_next().await
            {
                answers.extend(answer.ok().and_then(Result::ok).map(Convert::convert));
            }
        };

        // Ignore the brokers that respond later.
        let _ = tokio::time::timeout(OVERVIEW_TIMEOUT, gather).await;
        Ok(merge_responses(answers))
    }
}

/// Returns true if `answers` include a response from the controller and from every partition's leader, each confirming
/// that it leads.
fn all_leaders_confirmed(answers: &[ClusterMetadata]) -> bool {
    let base = base(answers);
    let known = best_reports(answers);
    let partitions = base.topics.iter().flat_map(|topic| &topic.partitions);
    is_from_controller(base)
        && partitions.into_iter().all(|partition| {
            known
                .get(&partition.group)
                .is_some_and(|best| best.by_leader)
        })
}

fn merge_responses(answers: Vec<ClusterMetadata>) -> ClusterMetadata {
    let mut base = base(&answers).clone();
    let known = best_reports(&answers);
    let alive: BTreeSet<u32> = base
        .brokers
        .iter()
        .filter(|broker| broker.alive)
        .map(|broker| broker.node)
        .collect();

    let own_terms: HashMap<(u32, u64), u64> = answers
        .iter()
        .flat_map(|answer| {
            answer
                .topics
                .iter()
                .map(move |topic| (answer.answering_node, topic))
        })
        .flat_map(|(node, topic)| {
            topic
                .partitions
                .iter()
                .map(move |told| ((node, told.group), told.term))
        })
        .collect();

    // Decides whether to trust a leader that another broker reported. A leader that responded without claiming the
    // partition is trusted only if the report has a later term. A leader that did not respond must be up.
    let leads = |leader: u32, told: &PartitionInfo| match own_terms.get(&(leader, told.group)) {
        Some(term) => *term < told.term,
        None => alive.contains(&leader),
    };

    for partition in base
        .topics
        .iter_mut()
        .flat_map(|topic| &mut topic.partitions)
    {
        if let Some(best) = known.get(&partition.group) {
            let leader = best.info.leader_node;
            partition.leader_node =
                leader.filter(|leader| best.by_leader || leads(*leader, best.info));
            partition.term = best.info.term;
            partition.in_sync.clone_from(&best.info.in_sync);
        }
    }

    base
}

/// Returns the controller's metadata response, or the first response if the controller did not answer.
fn base(answers: &[ClusterMetadata]) -> &ClusterMetadata {
    answers
        .iter()
        .find(|answer| is_from_controller(answer))
        .unwrap_or(&answers[0])
}

fn is_from_controller(answer: &ClusterMetadata) -> bool {
    answer.coordinator_node == Some(answer.answering_node)
}

struct BestReport<'a> {
    info: &'a PartitionInfo,
    /// True if this information about the partition comes from its leader.
    by_leader: bool,
}

/// Picks the most reliable response about each Raft group. The response with the highest term wins. Among equal terms,
/// the leader's own response is preferred, and then any response that names a leader.
fn best_reports(answers: &[ClusterMetadata]) -> HashMap<u64, BestReport<'_>> {
    let mut best: HashMap<u64, BestReport<'_>> = HashMap::new();
    for answer in answers {
        for told in answer.topics.iter().flat_map(|topic| &topic.partitions) {
            let by_leader = told.leader_node == Some(answer.answering_node);
            let weight = |told: &PartitionInfo, by_leader| {
                (told.term, by_leader, told.leader_node.is_some())
            };
            let known = best.get(&told.group);

            if known
                .is_none_or(|known| weight(known.info, known.by_leader) < weight(told, by_leader))
            {
                best.insert(
                    told.group,
                    BestReport {
                        info: told,
                        by_leader,
                    },
                );
            }
        }
    }

    best
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::descriptions::{BrokerInfo, TopicInfo};

    /// Builds a broker's response from the controller's id and each Raft group's id, term and leader.
    fn response(
        node: u32,
        coordinator: Option<u32>,
        groups: &[(u64, u64, Option<u32>)],
    ) -> ClusterMetadata {
        let partitions = groups
            .iter()
            .map(|(group, term, leader_node)| PartitionInfo {
                group: *group,
                term: *term,
                leader_node: *leader_node,
                in_sync: vec![node],
                ..PartitionInfo::default()
            });

        ClusterMetadata {
            answering_node: node,
            coordinator_node: coordinator,
            topics: vec![TopicInfo {
                partitions: partitions.collect(),
                ..TopicInfo::default()
            }],
            ..ClusterMetadata::default()
        }
    }

    fn leaders(reply: &ClusterMetadata) -> Vec<(Option<u32>, Vec<u32>)> {
        let partitions = reply.topics[0].partitions.iter();
        partitions
            .map(|partition| (partition.leader_node, partition.in_sync.clone()))
            .collect()
    }

    #[test]
    fn merges_leaders_from_both_sides_of_a_network_partition() {
        // Broker 1 is partitioned from broker 3, the controller. Neither knows which partitions the other leads.
        let cut_off = response(1, None, &[(7, 5, Some(1)), (8, 5, Some(3))]);
        let rest = response(3, Some(3), &[(7, 5, None), (8, 6, Some(3))]);
        assert!(!all_leaders_confirmed(std::slice::from_ref(&rest)));
        let both = [cut_off, rest];
        assert!(all_leaders_confirmed(&both));
        let told = merge_responses(both.to_vec());
        assert_eq!((told.answering_node, told.coordinator_node), (3, Some(3)));
        assert_eq!(leaders(&told), [(Some(1), vec![1]), (Some(3), vec![3])]);
    }

    #[test]
    fn reported_leader_is_trusted_if_it_is_up_and_does_not_deny_it() {
        let mut other = response(1, Some(1), &[(7, 5, Some(2))]);
        assert_eq!(
            leaders(&merge_responses(vec![other.clone()]))[0].0,
            None,
            "it is down"
        );

        other.brokers = vec![BrokerInfo {
            node: 2,
            alive: true,
            ..BrokerInfo::default()
        }];
        assert_eq!(leaders(&merge_responses(vec![other.clone()]))[0].0, Some(2));

        let denied = response(2, Some(1), &[(7, 5, None)]);
        assert_eq!(
            leaders(&merge_responses(vec![other.clone(), denied]))[0].0,
            None
        );

        let before = response(2, Some(1), &[(7, 4, None)]);
        assert_eq!(leaders(&merge_responses(vec![other, before]))[0].0, Some(2));
    }

    #[test]
    fn later_term_without_a_leader_wins() {
        let deposed = response(1, Some(1), &[(7, 5, Some(1))]);
        let later = response(2, Some(1), &[(7, 6, None)]);
        assert_eq!(
            leaders(&merge_responses(vec![deposed, later])),
            [(None, vec![2])]
        );
    }
}
