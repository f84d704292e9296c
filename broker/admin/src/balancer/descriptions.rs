//! Converts the balancer's plans and status to the bounded messages of `balancer.proto`.

use super::limits::{LISTED_MAX, PLAN_MOVES_MAX};
use super::texts;
use raftline_balancer::layout::{Liveness, PartitionName};
use raftline_balancer::plan::{BrokerForecast, BrokerLoad, Move, Obstacle, Plan, StuckCause};
use raftline_balancer::status::{Delay, MoveState, Pause, Rebalance, RebalanceState, Status};
use raftline_collections::CollectOrdered;
use raftline_proto::balancer::BalancerSettings;
use raftline_proto::balancer_api as api;
use raftline_proto::ids::NodeId;
use raftline_shard::controller::broker_configs::preferred_leader;
use raftline_shard::image::MetadataImage;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

pub(super) fn description(
    controller: NodeId,
    image: &MetadataImage,
    alive: &BTreeSet<NodeId>,
    status: &Status,
    request: &api::DescribeRequest,
) -> api::DescribeResponse {
    let state = &image.balancer;
    let obstacles = status
        .obstacles
        .iter()
        .filter(|found| is_selected(request, partition_of(found)));

    api::DescribeResponse {
        settings: Some(settings(&state.settings)),
        drained: ids(&state.drained),
        requested_at_ms: state.requested_at,
        cancelled_at_ms: state.cancelled_at,
        pause: status.pause.as_ref().map(pause),
        delay: status.delay.map(delay),
        brokers: current_brokers(image, alive, status),
        obstacles_total: obstacles.clone().count() as u64,
        obstacles: obstacles.take(LISTED_MAX).map(obstacle).collect(),
        rebalance: status
            .rebalance
            .as_ref()
            .map(|last| rebalance(last, request)),
        controller: controller.0,
    }
}

pub(super) fn plan(plan: &Plan, moves_max: Option<u32>) -> api::PlanResponse {
    api::PlanResponse {
        moves: plan
            .moves
            .iter()
            .take(limit(moves_max, PLAN_MOVES_MAX))
            .map(planned_move)
            .collect(),
        moves_total: plan.moves.len() as u64,
        bytes_total: plan.moves.iter().map(Move::copied_bytes).sum(),
        brokers: plan.brokers.iter().map(forecast).collect(),
        obstacles: plan
            .obstacles
            .iter()
            .take(LISTED_MAX)
            .map(obstacle)
            .collect(),
        obstacles_total: plan.obstacles.len() as u64,
        ..<_>::default()
    }
}

pub(super) fn settings(settings: &BalancerSettings) -> api::Settings {
    api::Settings {
        automatic: settings.is_automatic,
        report_interval_ms: milliseconds(settings.report_interval),
        replace_after_ms: milliseconds(settings.replace_after),
        cooldown_ms: milliseconds(settings.cooldown),
        usage_percent_max: settings.usage_percent_max,
        traffic_min: settings.traffic_min,
        copies_per_broker: settings.copies_per_broker,
    }
}

pub(super) fn pause(pause: &Pause) -> api::Pause {
    let (code, brokers) = match pause {
        Pause::Upgrade => ("upgrade", Vec::new()),
        Pause::TooManyDown(nodes) => ("too_many_down", ids(nodes)),
        Pause::StaleReports(nodes) => ("stale_reports", ids(nodes)),
        Pause::FirstReports => ("first_reports", Vec::new()),
    };

    api::Pause {
        code: code.to_owned(),
        text: texts::pause(pause),
        brokers,
    }
}

/// Removes the topic names that a client may not see. An obstacle's text names its topic too.
pub(crate) fn hide_topics<'a>(
    moves: impl IntoIterator<Item = &'a mut api::Move>,
    obstacles: &mut [api::Obstacle],
    may_see: impl Fn(&str) -> bool,
) {
    for change in moves {
        if !may_see(&change.topic) {
            change.topic.clear();
        }
    }

    for obstacle in obstacles {
        if !obstacle.topic.is_empty() && !may_see(&obstacle.topic) {
            obstacle.topic.clear();
            obstacle.text = texts::HIDDEN_OBSTACLE.to_owned();
        }
    }
}

pub(super) fn ids<'a>(nodes: impl IntoIterator<Item = &'a NodeId>) -> Vec<u32> {
    nodes.into_iter().map(|node| node.0).collect()
}

/// Returns the brokers with their current liveness and counts. Their traffic and usage come from the last plan.
fn current_brokers(
    image: &MetadataImage,
    alive: &BTreeSet<NodeId>,
    status: &Status,
) -> Vec<api::BrokerForecast> {
    let mut leaders: BTreeMap<NodeId, u64> = image
        .brokers
        .keys()
        .chain(&status.lost)
        .map(|node| (*node, 0))
        .collect_map();
    for partition in image.topics.iter().flat_map(|topic| &topic.partitions) {
        if let Some(node) = preferred_leader(image, partition) {
            *leaders.entry(node).or_default() += 1;
        }
    }

    let mut brokers = Vec::new();
    for (node, leaders) in leaders {
        let liveness = if alive.contains(&node) && image.brokers.contains_key(&node) {
            Liveness::Up
        } else if status.lost.contains(&node) {
            Liveness::Lost
        } else {
            Liveness::Down
        };

        let planned = status.brokers.iter().find(|broker| broker.node == node);
        let before = BrokerLoad {
            replicas: image.topics.replicas_on(node),
            leaders,
            ..planned.map(|broker| broker.before).unwrap_or_default()
        };
        let after = planned.map_or(before, |broker| broker.after);

        brokers.push(forecast(&BrokerForecast {
            node,
            liveness,
            before,
            after,
        }));
    }

    brokers
}

fn rebalance(rebalance: &Rebalance, request: &api::DescribeRequest) -> api::Rebalance {
    let in_state = |wanted: MoveState| {
        rebalance
            .moves
            .iter()
            .filter(move |(_, state)| *state == wanted)
            .map(|(change, _)| change)
    };
    let count = |state| in_state(state).count() as u64;
    let bytes = |state| in_state(state).map(Move::copied_bytes).sum::<u64>();
    let bytes_done = bytes(MoveState::Transferring) + bytes(MoveState::Done);

    let mut moves = Vec::new();
    for (state, name) in LISTED_STATES {
        let selected =
            in_state(state).filter(|change| is_selected(request, Some(&change.partition)));
        for change in selected.take(limit(request.moves_max, LISTED_MAX) - moves.len()) {
            moves.push(api::Move {
                state: name.to_owned(),
                ..planned_move(change)
            });
        }
    }

    let state = match rebalance.state {
        RebalanceState::Running => "running",
        RebalanceState::Finished => "finished",
        RebalanceState::Cancelled => "cancelled",
    };

    let brokers = match rebalance.state {
        RebalanceState::Running | RebalanceState::Finished => {
            rebalance.brokers.iter().map(forecast).collect()
        }
        // The forecast will not come true.
        RebalanceState::Cancelled => Vec::new(),
    };

    api::Rebalance {
        started_at_ms: rebalance.started_at,
        requested: rebalance.is_requested,
        state: state.to_owned(),
        moves_total: rebalance.moves.len() as u64,
        moves_waiting: count(MoveState::Waiting),
        moves_running: count(MoveState::Running) + count(MoveState::Transferring),
        moves_done: count(MoveState::Done),
        moves_dropped: count(MoveState::Dropped),
        bytes_total: bytes(MoveState::Waiting) + bytes(MoveState::Running) + bytes_done,
        bytes_done,
        moves,
        brokers,
    }
}

fn planned_move(change: &Move) -> api::Move {
    api::Move {
        topic: change.partition.topic.to_string(),
        partition: change.partition.index.0,
        from: ids(&change.from),
        to: ids(&change.to),
        witness: change.witness.map(NodeId::get),
        reason: change.reason.name().to_owned(),
        reason_text: texts::reason(change),
        bytes: change.copied_bytes(),
        state: String::new(),
    }
}

fn obstacle(obstacle: &Obstacle) -> api::Obstacle {
    let partition = partition_of(obstacle);
    let base = |code: &str, node: Option<&NodeId>| api::Obstacle {
        code: code.to_owned(),
        text: texts::obstacle(obstacle),
        topic: partition
            .map(|name| name.topic.to_string())
            .unwrap_or_default(),
        partition: partition.map(|name| name.index.0),
        broker: node.map(|node| node.0),
        ..<_>::default()
    };

    match obstacle {
        Obstacle::StuckReplica { node, cause, .. } => api::Obstacle {
            cause: cause_code(*cause).to_owned(),
            ..base("stuck_replica", Some(node))
        },
        Obstacle::TooFewBrokers { possible, .. } => api::Obstacle {
            possible_replicas: u32::try_from(*possible).unwrap_or(u32::MAX),
            ..base("too_few_brokers", None)
        },
        Obstacle::FullDisk(node) => base("full_disk", Some(node)),
        Obstacle::FullMemory(node) => base("full_memory", Some(node)),
        Obstacle::HotPartition {
            node,
            traffic,
            mean,
            slots,
            ..
        } => {
            let slots = slots.filter(|slots| slots.median.is_none());
            api::Obstacle {
                traffic: *traffic,
                mean_traffic: *mean,
                hot_slot: slots.map(|slots| slots.hottest.into()),
                hot_slot_percent: slots.map_or(0, |slots| slots.hottest_percent.into()),
                ..base("hot_partition", Some(node))
            }
        }
    }
}

pub(super) const fn cause_code(cause: StuckCause) -> &'static str {
    match cause {
        StuckCause::NoTarget => "no_target",
        StuckCause::Pinned => "pinned",
        StuckCause::Reassigning => "reassigning",
        StuckCause::Leaderless => "leaderless",
    }
}

fn delay(delay: Delay) -> api::Delay {
    let (code, broker, remaining) = match delay {
        Delay::BrokerDown { node, remaining } => ("broker_down", Some(node.0), remaining),
        Delay::Measuring { remaining } => ("measuring", None, remaining),
        Delay::Cancelled { remaining } => ("cancelled", None, remaining),
    };

    api::Delay {
        code: code.to_owned(),
        text: texts::delay(delay),
        broker,
        remaining_ms: milliseconds(remaining),
    }
}

fn forecast(forecast: &BrokerForecast) -> api::BrokerForecast {
    let liveness = match forecast.liveness {
        Liveness::Up => "up",
        Liveness::Down => "down",
        Liveness::Lost => "lost",
    };

    api::BrokerForecast {
        broker: forecast.node.0,
        liveness: liveness.to_owned(),
        before: Some(load(&forecast.before)),
        after: Some(load(&forecast.after)),
    }
}

const fn load(load: &BrokerLoad) -> api::BrokerLoad {
    api::BrokerLoad {
        replicas: load.replicas,
        leaders: load.leaders,
        traffic: load.traffic,
        disk_used_bytes: load.disk.used,
        disk_limit_bytes: load.disk.limit,
        memory_used_bytes: load.memory.used,
        memory_limit_bytes: load.memory.limit,
    }
}

const fn partition_of(obstacle: &Obstacle) -> Option<&PartitionName> {
    match obstacle {
        Obstacle::StuckReplica { partition, .. }
        | Obstacle::TooFewBrokers { partition, .. }
        | Obstacle::HotPartition { partition, .. } => Some(partition),
        Obstacle::FullDisk(_) | Obstacle::FullMemory(_) => None,
    }
}

fn is_selected(request: &api::DescribeRequest, partition: Option<&PartitionName>) -> bool {
    request.topic.is_empty() || partition.is_some_and(|name| *name.topic == *request.topic)
}

fn limit(requested: Option<u32>, max: usize) -> usize {
    requested.map_or(max, |count| max.min(count as usize))
}

fn milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// The states of moves with their codes, in the order of the list.
const LISTED_STATES: [(MoveState, &str); 5] = [
    (MoveState::Running, "running"),
    (MoveState::Transferring, "running"),
    (MoveState::Waiting, "waiting"),
    (MoveState::Done, "done"),
    (MoveState::Dropped, "dropped"),
];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::TOPIC_NAME_BYTES_MAX;
    use prost::Message;
    use raftline_proto::balancer::MoveReason;
    use raftline_proto::limits::MESSAGE_BYTES_MAX;

    fn copy_of(topic: &str) -> Move {
        Move {
            partition: PartitionName {
                topic: topic.into(),
                ..<_>::default()
            },
            assignment_epoch: 0,
            from: [1, 2, 3].map(NodeId).into(),
            to: [1, 2, 4].map(NodeId).into(),
            witness: None,
            reason: MoveReason::Operator,
            subject: NodeId(3),
            disk_bytes: 10,
            memory_bytes: 0,
        }
    }

    #[test]
    fn the_largest_plan_fits_a_message_in_base64() {
        let moves = vec![copy_of(&"t".repeat(TOPIC_NAME_BYTES_MAX)); 30_000];
        let response = plan(
            &Plan {
                moves,
                ..<_>::default()
            },
            Some(u32::MAX),
        );

        assert_eq!(response.moves.len(), PLAN_MOVES_MAX);
        assert_eq!(
            (response.moves_total, response.bytes_total),
            (30_000, 300_000)
        );
        assert!(response.encoded_len() * 2 < MESSAGE_BYTES_MAX);
    }

    #[test]
    fn running_moves_are_listed_first_and_totals_cover_all() {
        let running = Rebalance {
            started_at: 1,
            is_requested: true,
            state: RebalanceState::Running,
            moves: vec![
                (copy_of("a"), MoveState::Done),
                (copy_of("a"), MoveState::Dropped),
                (copy_of("b"), MoveState::Running),
                (copy_of("a"), MoveState::Running),
            ],
            brokers: Vec::new(),
        };
        let request = api::DescribeRequest {
            topic: "a".into(),
            moves_max: Some(2),
        };
        let described = rebalance(&running, &request);

        let states: Vec<_> = described
            .moves
            .iter()
            .map(|change| &*change.state)
            .collect();
        assert_eq!(states, ["running", "done"]);
        assert_eq!(
            (
                described.moves_total,
                described.bytes_total,
                described.bytes_done
            ),
            (4, 30, 10)
        );
    }

    #[test]
    fn outdated_forecasts_are_not_described() {
        let before = BrokerLoad {
            replicas: 8,
            ..<_>::default()
        };
        let outdated = BrokerForecast {
            node: NodeId(3),
            liveness: Liveness::Up,
            before,
            after: before,
        };
        let status = Status {
            lost: vec![NodeId(3)],
            brokers: vec![outdated],
            rebalance: Some(Rebalance {
                started_at: 1,
                is_requested: true,
                state: RebalanceState::Cancelled,
                moves: Vec::new(),
                brokers: vec![outdated],
            }),
            ..<_>::default()
        };

        let described = description(
            NodeId(1),
            &MetadataImage::default(),
            &BTreeSet::new(),
            &status,
            &api::DescribeRequest::default(),
        );

        assert_eq!(described.brokers[0].liveness, "lost");
        assert_eq!(described.brokers[0].before.unwrap().replicas, 0);
        assert!(described.rebalance.unwrap().brokers.is_empty());
    }

    #[test]
    fn a_hidden_topic_appears_nowhere() {
        let stuck = Obstacle::StuckReplica {
            partition: copy_of("secret").partition,
            node: NodeId(3),
            cause: StuckCause::Pinned,
        };
        let planned = Plan {
            moves: vec![copy_of("secret"), copy_of("open")],
            obstacles: vec![stuck],
            ..<_>::default()
        };

        let mut response = plan(&planned, None);
        hide_topics(&mut response.moves, &mut response.obstacles, |topic| {
            topic == "open"
        });

        assert!(!format!("{response:?}").contains("secret"));
        assert_eq!(response.moves[1].topic, "open");
    }
}
