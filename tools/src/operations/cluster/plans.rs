//! Obtains the moves that add or drain a broker, or change a replication factor. The controller plans them from the
//! brokers' load. If it cannot, the same planner runs here, and balances replica counts.

use super::placement::Assignment;
use crate::support::partitions::{destination, is_moving};
use raftline_balancer::layout::{Broker, Layout, Liveness, Mobility, Partition, PartitionName};
use raftline_balancer::plan::{Obstacle, Task};
use raftline_balancer::planner;
use raftline_client::Admin;
use raftline_client::descriptions::{BrokerInfo, ClusterMetadata, PartitionInfo, TopicInfo};
use raftline_collections::CollectOrdered;
use raftline_proto::balancer::BalancerSettings;
use raftline_proto::balancer_api::{self as pb, plan_request};
use raftline_proto::ids::{NodeId, PartitionIndex, TopicId};
use raftline_shard::topic_configs::machines::machine_of;
use std::collections::BTreeSet;

/// The moves for a task, and the parts of the task that are impossible.
#[derive(Debug, Default)]
pub(super) struct MovePlan {
    pub(super) moves: Vec<Assignment>,
    /// The partitions that no other broker can take, as `TOPIC/PARTITION`.
    pub(super) stuck: Vec<String>,
    /// The possible number of replicas, if a partition cannot have the requested number.
    pub(super) possible_replicas: Option<usize>,
    /// Empty if the plan was made without the brokers' load.
    pub(super) forecasts: Vec<pb::BrokerForecast>,
}

impl MovePlan {
    pub(super) async fn fetch(admin: &Admin, metadata: &ClusterMetadata, task: &Task) -> Self {
        if metadata.coordinator_node.is_some()
            && let Ok(response) = admin.balancer_calls().plan(&request(task)).await
            && is_usable(&response, metadata)
        {
            return Self::of_response(response);
        }

        Self::without_loads(metadata, task)
    }

    fn of_response(response: pb::PlanResponse) -> Self {
        let mut plan = Self {
            forecasts: response.brokers,
            ..Self::default()
        };
        for step in response.moves {
            plan.moves.push(Assignment {
                topic: step.topic,
                partition: step.partition,
                replicas: step.to,
            });
        }

        for obstacle in response.obstacles {
            match obstacle.code.as_str() {
                "stuck_replica" => {
                    plan.stuck
                        .push(format!("{}/{}", obstacle.topic, obstacle.partition()))
                }
                "too_few_brokers" => {
                    plan.possible_replicas = Some(obstacle.possible_replicas as usize)
                }
                _ => {}
            }
        }

        plan
    }

    fn without_loads(metadata: &ClusterMetadata, task: &Task) -> Self {
        let planned = planner::plan(&layout(metadata), task, &BalancerSettings::default());

        let mut plan = Self::default();
        for step in planned.moves {
            plan.moves.push(Assignment {
                topic: step.partition.topic.to_string(),
                partition: step.partition.index.get(),
                replicas: step.to.into_iter().map(NodeId::get).collect(),
            });
        }

        for obstacle in planned.obstacles {
            match obstacle {
                Obstacle::StuckReplica { partition, .. } => plan.stuck.push(partition.to_string()),
                Obstacle::TooFewBrokers { possible, .. } => plan.possible_replicas = Some(possible),
                Obstacle::FullDisk(_) | Obstacle::FullMemory(_) | Obstacle::HotPartition { .. } => {
                }
            }
        }

        plan
    }
}

/// Returns whether an added broker would get more replicas if no partition were pinned.
pub(super) fn is_limited_by_pins(metadata: &ClusterMetadata, node: u32) -> bool {
    let task = Task::Add(NodeId(node));
    let move_count = |layout: &Layout| {
        let plan = planner::plan(layout, &task, &BalancerSettings::default());
        plan.moves.iter().flat_map(|step| step.targets()).count()
    };

    let pinned = layout(metadata);
    let mut unpinned = pinned.clone();
    for partition in &mut unpinned.partitions {
        if partition.mobility == Mobility::Pinned {
            partition.mobility = Mobility::Free;
        }
    }

    move_count(&pinned) < move_count(&unpinned)
}

fn request(task: &Task) -> pb::PlanRequest {
    let mut request = pb::PlanRequest::default();
    match task {
        Task::Rebalance | Task::Repair => request.set_task(plan_request::Task::Rebalance),
        Task::Add(node) => {
            request.set_task(plan_request::Task::Add);
            request.broker = node.get();
        }
        Task::Drain(node) => {
            request.set_task(plan_request::Task::Drain);
            request.broker = node.get();
        }
        Task::Replicate { topic, count } => {
            request.set_task(plan_request::Task::Replicate);
            request.topic.clone_from(topic);
            request.replicas = u32::try_from(*count).unwrap_or(u32::MAX);
        }
    }

    request
}

/// Returns whether the controller's plan lists and names every move, and considers every running broker. The controller
/// may have no heartbeat yet from a broker that has just started.
fn is_usable(response: &pb::PlanResponse, metadata: &ClusterMetadata) -> bool {
    let considered: BTreeSet<u32> = response
        .brokers
        .iter()
        .filter(|forecast| forecast.liveness == "up")
        .map(|forecast| forecast.broker)
        .collect_set();

    response.moves.len() as u64 == response.moves_total
        && response.moves.iter().all(|step| !step.topic.is_empty())
        && metadata
            .brokers
            .iter()
            .all(|broker| !broker.alive || considered.contains(&broker.node))
}

fn layout(metadata: &ClusterMetadata) -> Layout {
    let partitions = metadata.topics.iter().flat_map(|topic| {
        topic
            .partitions
            .iter()
            .map(move |info| partition(topic, info))
    });

    Layout {
        brokers: metadata.brokers.iter().map(broker).collect(),
        partitions: partitions.collect(),
    }
}

fn broker(info: &BrokerInfo) -> Broker {
    let unrestricted = Broker::new(NodeId(info.node));

    Broker {
        rack: info.rack.clone(),
        liveness: if info.alive {
            Liveness::Up
        } else {
            Liveness::Down
        },
        is_closed: info.cordoned,
        leader_priority: info.leader_priority.unwrap_or(unrestricted.leader_priority),
        machines: info.machines.iter().cloned().collect(),
        ..unrestricted
    }
}

fn partition(topic: &TopicInfo, info: &PartitionInfo) -> Partition {
    let mobility = if info.pinned {
        Mobility::Pinned
    } else if is_moving(info) {
        Mobility::Reassigning
    } else {
        Mobility::Free
    };

    Partition {
        name: PartitionName {
            topic: topic.name.as_str().into(),
            topic_id: TopicId(u128::from_str_radix(&topic.id, 16).unwrap_or_default()),
            index: PartitionIndex(info.partition),
        },
        assignment_epoch: info.change,
        replicas: destination(info).into_iter().map(NodeId).collect(),
        witnesses: info.witnesses.iter().copied().map(NodeId).collect(),
        machine: machine_of(&topic.configs).map(Into::into),
        mobility,
        ..Partition::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn four_brokers(partitions: Vec<PartitionInfo>) -> ClusterMetadata {
        let brokers = (1..=4).map(|node| BrokerInfo::default().node(node).alive(true));

        ClusterMetadata::default()
            .brokers(brokers.collect())
            .topics(vec![TopicInfo::default().partitions(partitions)])
    }

    #[test]
    fn drain_keeps_a_replica_that_is_being_rebuilt() {
        let rebuilt = PartitionInfo::default()
            .replicas(vec![1, 3, 2])
            .removing(vec![2])
            .destination(vec![1, 2, 3]);

        let plan = MovePlan::without_loads(&four_brokers(vec![rebuilt]), &Task::Drain(NodeId(3)));

        assert_eq!(plan.moves[0].replicas, [1, 2, 4]);
    }

    #[test]
    fn pins_limit_an_add_only_if_too_few_other_partitions_can_move() {
        for (pinned_count, is_limited) in [(0, false), (6, false), (7, true)] {
            let partitions = (0..8).map(|index| {
                PartitionInfo::default()
                    .partition(index)
                    .replicas(vec![1])
                    .pinned(index < pinned_count)
            });

            assert_eq!(
                is_limited_by_pins(&four_brokers(partitions.collect()), 4),
                is_limited,
                "{pinned_count} pinned"
            );
        }
    }
}
