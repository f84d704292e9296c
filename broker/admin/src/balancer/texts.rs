//! The balancer's explanations for people, which the API, the health checks and the log share.

use crate::findings::wording;
use raftline_balancer::plan::{Move, Obstacle, StuckCause};
use raftline_balancer::report::SlotLoad;
use raftline_balancer::status::{Delay, Pause};
use raftline_common::log_fields::comma_separated;
use raftline_proto::balancer::MoveReason;
use raftline_proto::ids::NodeId;
use std::time::Duration;

/// Returns a move's reason as a clause. It must not name the topic, which a client may be forbidden to see.
pub(super) fn reason(change: &Move) -> String {
    let node = change.subject;

    match change.reason {
        MoveReason::Operator => "an operator requested it".to_owned(),
        MoveReason::LostReplica => format!("broker {node} is lost"),
        MoveReason::Rack => format!("broker {node} shares a rack with another replica"),
        MoveReason::Disk => format!("broker {node} is short of disk space"),
        MoveReason::Memory => format!("broker {node} is short of table memory"),
        MoveReason::Traffic => format!("broker {node} is busy"),
        MoveReason::Fill => format!("broker {node} has too few partitions"),
    }
}

pub(super) fn pause(pause: &Pause) -> String {
    match pause {
        Pause::Upgrade => {
            "The balancer is paused during the upgrade. Upgrade all brokers, then run `raftline \
                           cluster upgrade finalize`."
                .to_owned()
        }
        Pause::TooManyDown(nodes) => format!(
            "The balancer is paused, because too many brokers are down. Start {}. If that is impossible, first \
             run `raftline partition recover` for any partition that has lost its majority, then `raftline cluster \
             drain NODE`.",
            brokers(nodes)
        ),
        Pause::StaleReports(nodes) => format!(
            "The balancer is paused, because it has no recent load report from {}. Check the log and the disk there.",
            brokers(nodes)
        ),
        Pause::FirstReports => "The balancer is waiting for the first load reports.".to_owned(),
    }
}

pub(super) fn delay(delay: Delay) -> String {
    let cause = match delay {
        Delay::BrokerDown { node, remaining } => format!(
            "Broker {node} is down, and counts as lost in {}.",
            time(remaining)
        ),
        Delay::Measuring { remaining } => {
            format!("The traffic is measured for another {}.", time(remaining))
        }
        Delay::Cancelled { remaining } => format!(
            "A rebalance was cancelled, so balancing resumes in {}, or when you run `raftline cluster balancer on`.",
            time(remaining)
        ),
    };

    format!(
        "{cause} Until then, the automatic mode only restores lost replicas, and relieves disks and memory."
    )
}

pub(super) fn obstacle(obstacle: &Obstacle) -> String {
    match obstacle {
        Obstacle::StuckReplica {
            partition,
            node,
            cause,
        } => format!(
            "The replica of {partition} on broker {node} cannot be replaced, because {}",
            stuck_advice(*cause)
        ),
        Obstacle::TooFewBrokers {
            partition,
            possible,
        } => format!(
            "The replication factor of {partition} cannot exceed {possible}, because too few brokers are eligible. \
             Add, start or uncordon a broker, or free disk space."
        ),
        Obstacle::FullDisk(node) => full_disks(&[*node]),
        Obstacle::FullMemory(node) => full_memory(&[*node]),
        Obstacle::HotPartition {
            partition,
            node,
            traffic,
            mean,
            slots,
        } => format!(
            "Partition {partition} alone causes {} KiB/s on broker {node}, and the brokers' mean is {} KiB/s, so no \
             move can even out the traffic. {}",
            traffic >> 10,
            mean >> 10,
            hot_advice(*slots)
        ),
    }
}

pub(super) fn full_disks(nodes: &[NodeId]) -> String {
    format!(
        "The disk use of {} is above the balancer's limit, and no move can bring it below. Free disk space, lower \
         the topics' retention, or add a broker.",
        brokers(nodes)
    )
}

pub(super) fn full_memory(nodes: &[NodeId]) -> String {
    format!(
        "The table memory of {} is above the balancer's limit, and no move can bring it below. Delete keys, raise \
         --table-memory, or add a broker.",
        brokers(nodes)
    )
}

const fn stuck_advice(cause: StuckCause) -> &'static str {
    match cause {
        StuckCause::NoTarget => {
            "no other broker is eligible and has the space. Add, start or uncordon a broker, or free disk space."
        }
        StuckCause::Pinned => {
            "an operator chose the partition's replicas. Move it with `raftline partition move` or `raftline \
             cluster drain`, or unpin it with `raftline partition move TOPIC/PARTITION --unpinned`."
        }
        StuckCause::Reassigning => {
            "the partition is being reassigned. Wait for that move, or cancel it."
        }
        // The reports may predate an election, so they are no reason to advise an unsafe recovery.
        StuckCause::Leaderless => {
            "the last load reports showed no leader for the partition. The balancer tries again once it has one. \
             If this persists, run `raftline explain partition TOPIC/PARTITION`."
        }
    }
}

fn hot_advice(slots: Option<SlotLoad>) -> String {
    match slots {
        None => "Spread its keys over more partitions.".to_owned(),
        Some(SlotLoad {
            median: Some(slot), ..
        }) => format!("A split at hash slot {slot} would divide its traffic."),
        Some(slots) => format!(
            "Hash slot {} has {} % of that traffic, and a slot cannot be split. Use more keys or hash tags.",
            slots.hottest, slots.hottest_percent
        ),
    }
}

fn brokers(nodes: &[NodeId]) -> String {
    match nodes {
        [node] => format!("broker {node}"),
        nodes => format!("brokers {}", comma_separated(nodes)),
    }
}

fn time(duration: Duration) -> String {
    wording::duration(duration.as_secs().max(1))
}

pub(super) const HIDDEN_OBSTACLE: &str = "The balancer has a problem with a topic that you may not describe. Ask for that permission to see the details.";
