//! The JSON that brokers report about themselves, and that the console shows unchanged.
//!
//! The test that generates the console's TypeScript types compiles this file too, which keeps the generator out of the
//! broker's build. This file must therefore import nothing from its crate.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The health of the cluster and its brokers.
#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct ClusterOverview {
    pub healthy: bool,
    pub sentence: String,
    pub problems: Vec<String>,
    pub warnings: Vec<String>,
    /// The problems and then the warnings, with their codes and subjects.
    pub findings: Vec<OverviewFinding>,
    pub brokers: Vec<BrokerOverview>,
    /// The controller.
    pub coordinator: Option<u32>,
    pub topics: usize,
    pub partitions: usize,
}

/// A problem or a warning of the health check.
#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct OverviewFinding {
    pub code: String,
    pub is_problem: bool,
    pub message: String,
    pub broker: Option<u32>,
    pub topic: Option<String>,
    pub link: Option<String>,
}

/// A broker's metadata, with its report if it answered.
#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct BrokerOverview {
    pub node: u32,
    pub address: String,
    pub up: bool,
    pub report: Option<BrokerReport>,
    pub leads: usize,
    pub replicas: u64,
    /// The advertised address of each Kafka listener.
    pub kafka: BTreeMap<String, String>,
    pub rack: Option<String>,
    pub cordoned: bool,
    /// Whether an operator has drained the broker, so that the balancer moves no replica to it.
    pub drained: bool,
    pub leader_priority: u32,
}

/// A broker's own status. The field names are part of the protocol between brokers.
#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct BrokerReport {
    pub version: String,
    pub uptime_ms: u64,
    pub disk_free_bytes: u64,
    pub received_bytes: u64,
    pub sent_bytes: u64,
    pub problems: Vec<String>,
    pub warnings: Vec<String>,
    /// The reasons, or nothing while the broker is still checking.
    pub not_safe_to_stop: Option<Vec<String>>,
}

/// A startup option. The field names are part of the protocol between brokers.
#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct BrokerConfig {
    pub name: String,
    pub value: Option<String>,
    pub source: Option<String>,
    pub documentation: String,
}

/// A broker's samples, oldest first.
#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct BrokerHistory {
    pub node: u32,
    /// False if the samples are only copies from earlier.
    pub answers: bool,
    pub samples: Vec<HistorySample>,
}

/// One broker's measurements of one interval. The field names are part of the protocol between brokers.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct HistorySample {
    /// The end of the interval in seconds since 1970. It is a multiple of the interval, so all brokers' samples align.
    pub time: i64,
    /// Bytes per second.
    pub produced: u64,
    /// Bytes per second.
    pub consumed: u64,
    /// The 99th percentile of the commit latency, or `None` if nothing was produced.
    pub latency_ms: Option<f64>,
    /// The total lag, in records, of the consumer groups that this broker coordinates.
    pub lag: u64,
    /// The size of all logs on this broker.
    pub disk_bytes: u64,
}

/// A consumer group's samples, oldest first. The field names are part of the protocol between brokers.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct GroupHistory {
    pub group: String,
    pub members: u32,
    /// The number of partitions with a committed offset.
    pub partitions: usize,
    pub samples: Vec<GroupSample>,
}

/// The sums of a consumer group's lags and committed offsets at one time.
#[derive(Clone, Serialize, Deserialize)]
pub struct GroupSample {
    /// Seconds since 1970.
    pub time: i64,
    pub lag: u64,
    pub committed: u64,
    /// The size of the partitions without a committed offset, which brokers of 0.4.0 omit.
    #[serde(default)]
    pub uncommitted: u64,
}

/// The state of a replica's log. `last`, `commit` and `durable` are entry indexes; `start` and `end` are offsets.
/// `stable` is the last stable offset, which older brokers omit.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(untagged)]
pub enum ReplicaLogState {
    Open {
        term: u64,
        last: u64,
        commit: u64,
        durable: u64,
        start: u64,
        end: u64,
        stable: Option<u64>,
        bytes: u64,
    },
    Closed {
        closed: String,
    },
}
