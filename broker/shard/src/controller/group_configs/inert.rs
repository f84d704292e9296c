//! Kafka's group configs that have no effect in Raftline. They are stored, so that tools written for Kafka work.

use super::{SWITCH, int, key, text};
use crate::topic_configs::{ConfigKey, ConfigKind, ValidValues};

pub(super) static INERT_KEYS: [ConfigKey; 15] = [
    key(
        "consumer.assignment.interval.ms",
        int(0, INT_MAX),
        "1000",
        ASSIGNMENT,
    ),
    key(
        "consumer.assignor.offload.enable",
        SWITCH,
        "true",
        ASSIGNMENT,
    ),
    key(
        "share.assignment.interval.ms",
        int(0, INT_MAX),
        "1000",
        ASSIGNMENT,
    ),
    key("share.assignor.offload.enable", SWITCH, "true", ASSIGNMENT),
    key(
        "streams.acceptable.recovery.lag",
        int(0, i64::MAX),
        "10000",
        STREAMS,
    ),
    key(
        "streams.assignment.interval.ms",
        int(0, INT_MAX),
        "1000",
        STREAMS,
    ),
    key("streams.assignor.name", text("a name"), "", STREAMS),
    key("streams.assignor.offload.enable", SWITCH, "true", STREAMS),
    key(
        "streams.heartbeat.interval.ms",
        int(1, INT_MAX),
        "5000",
        STREAMS,
    ),
    key(
        "streams.initial.rebalance.delay.ms",
        int(0, INT_MAX),
        "3000",
        STREAMS,
    ),
    key(
        "streams.num.standby.replicas",
        int(0, INT_MAX),
        "0",
        STREAMS,
    ),
    key("streams.num.warmup.replicas", int(0, INT_MAX), "2", STREAMS),
    key("streams.rack.aware.assignment.tags", TAGS, "", STREAMS),
    key(
        "streams.session.timeout.ms",
        int(1, INT_MAX),
        "45000",
        STREAMS,
    ),
    key(
        "streams.task.offset.interval.ms",
        int(1, INT_MAX),
        "60000",
        STREAMS,
    ),
];

const INT_MAX: i64 = i32::MAX as i64;
const TAGS: (ConfigKind, ValidValues) = (ConfigKind::List, ValidValues::Free("a list of tags"));
const ASSIGNMENT: &str =
    "Accepted but has no effect: Raftline computes assignments during heartbeats.";
const STREAMS: &str = "Accepted but has no effect: Raftline has no streams groups (KIP-1071).";
