//! The queries of the balancer. The variant and field names are part of the protocol between brokers.

use raftline_balancer::report::{LoadReport, ReplicaLoad, SlotLoad, Traffic, Usage};
use raftline_collections::CollectOrdered;
use raftline_proto::ids::{GroupId, NodeId};
use serde::{Deserialize, Serialize};

/// A query of the balancer. Each answer is a `Result` whose error is a `OperationError`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum BalancerInquiry {
    /// Asks any broker for its load report.
    Load,
}

/// The serialised form of a [`LoadReport`]. Its lists hold tuples, because they can have thousands of items.
#[derive(Debug, Serialize, Deserialize)]
pub struct LoadAnswer {
    version: String,
    process: u64,
    alive: Vec<u32>,
    /// The use and the limit.
    disk: (u64, u64),
    memory: (u64, u64),
    replicas: Vec<ReplicaRow>,
    /// The Raft group, and its written and read bytes per second.
    traffic: Vec<(u64, u64, u64)>,
}

/// The fields of a [`ReplicaLoad`], in their order.
#[derive(Debug, Serialize, Deserialize)]
struct ReplicaRow(u64, bool, u64, u64, Option<(Option<u16>, u16, u8)>);

impl From<LoadReport> for LoadAnswer {
    fn from(report: LoadReport) -> Self {
        let row = |replica: &ReplicaLoad| {
            let slots = replica
                .slots
                .map(|slots| (slots.median, slots.hottest, slots.hottest_percent));
            ReplicaRow(
                replica.group.0,
                replica.is_leader,
                replica.disk_bytes,
                replica.memory_bytes,
                slots,
            )
        };

        Self {
            version: report.version,
            process: report.process,
            alive: report.alive.iter().map(|node| node.0).collect(),
            disk: (report.disk.used, report.disk.limit),
            memory: (report.memory.used, report.memory.limit),
            replicas: report.replicas.iter().map(row).collect(),
            traffic: report
                .traffic
                .iter()
                .map(|(group, rate)| (group.0, rate.written, rate.read))
                .collect(),
        }
    }
}

impl From<LoadAnswer> for LoadReport {
    fn from(answer: LoadAnswer) -> Self {
        let usage = |(used, limit)| Usage { used, limit };
        let rate = |(group, written, read)| (GroupId(group), Traffic { written, read });
        let replica = |ReplicaRow(group, is_leader, disk_bytes, memory_bytes, slots)| ReplicaLoad {
            group: GroupId(group),
            is_leader,
            disk_bytes,
            memory_bytes,
            slots: slots.map(|(median, hottest, hottest_percent)| SlotLoad {
                median,
                hottest,
                hottest_percent,
            }),
        };

        Self {
            version: answer.version,
            process: answer.process,
            alive: answer.alive.into_iter().map(NodeId).collect_set(),
            disk: usage(answer.disk),
            memory: usage(answer.memory),
            replicas: answer.replicas.into_iter().map(replica).collect(),
            traffic: answer.traffic.into_iter().map(rate).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::inquiry::json_text;

    #[test]
    fn a_load_report_keeps_its_encoding() {
        let encoded = concat!(
            r#"{"version":"1","process":2,"alive":[3],"disk":[4,5],"memory":[6,7],"#,
            r#""replicas":[[8,true,9,10,[11,12,13]]],"traffic":[[8,14,15]]}"#
        );
        let report = LoadReport::from(serde_json::from_str::<LoadAnswer>(encoded).unwrap());

        assert_eq!(report.disk.limit, 5);
        assert_eq!(report.replicas[0].memory_bytes, 10);
        assert_eq!(report.traffic[0].1.read, 15);
        assert_eq!(json_text(&LoadAnswer::from(report)), encoded);
    }
}
