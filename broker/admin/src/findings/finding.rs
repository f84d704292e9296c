//! One problem or warning of a health check, with a stable code for scripts.

use raftline_client::TopicPartition;
use raftline_client::descriptions::ReplicaStatus;
use serde::Serialize;
use std::fmt;

/// A problem or warning, as `problem_details` and `warning_details` list it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    pub code: FindingCode,
    pub message: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub broker: Option<u32>,
    /// The broker that `broker` cannot reach.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub peer: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partition: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub link: Option<String>,
    /// The number of partitions, log entries, alarms or other items that the message counts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub count: Option<u64>,
}

/// The kind of a finding. Scripts rely on the serialized names, which `docs/cli.md` lists.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum FindingCode {
    Alarm,
    BackupDamaged,
    BackupOld,
    BalancerPaused,
    BrokerDataLost,
    BrokerDown,
    BrokerNotChecked,
    BrokerNotReady,
    BrokerWarning,
    BucketFailing,
    BucketMissing,
    BucketUnverified,
    ClockSkew,
    ConnectionLimit,
    DiskFull,
    DiskLow,
    DiskSlow,
    DiskUsageHigh,
    FewVoters,
    FileDescriptorsExhausted,
    FileDescriptorsLow,
    InheritedObjects,
    InodesLow,
    KafkaListenerMissing,
    LastCopy,
    LinkFailing,
    LinkLagging,
    LinkStopped,
    MoreProblems,
    NoController,
    NoLeader,
    NotFormed,
    OutOfSync,
    PeerUnreachable,
    ReplicaBehind,
    ReplicaJoining,
    ReplicaLoading,
    ReplicaOffline,
    ReplicaStuck,
    ShardStalled,
    StateNotLoaded,
    StateStalled,
    TableMemoryHigh,
    UnevenLeaders,
    Unreachable,
    UpgradeNotFinalized,
    UploadLagging,
    VotersChanging,
}

impl Finding {
    pub(crate) fn new(code: FindingCode, message: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
            broker: None,
            peer: None,
            topic: None,
            partition: None,
            link: None,
            count: None,
        }
    }

    pub(super) fn broker(mut self, node: u32) -> Self {
        self.broker = Some(node);
        self
    }

    pub(super) fn peer(mut self, node: u32) -> Self {
        self.peer = Some(node);
        self
    }

    pub(super) fn count(mut self, count: u64) -> Self {
        self.count = Some(count);
        self
    }

    /// Names the replica's partition. The metadata log has none.
    pub(super) fn replica(mut self, replica: &ReplicaStatus) -> Self {
        if replica.group != 0 && !replica.topic.is_empty() {
            self.topic = Some(replica.topic.clone());
            self.partition = Some(replica.partition);
        }
        self
    }

    /// Counts the affected partitions, and names the partition if there is only one.
    pub(super) fn partitions(mut self, partitions: &[TopicPartition]) -> Self {
        if let [only] = partitions {
            self.topic = Some(only.topic.to_string());
            self.partition = Some(only.partition.get());
        }
        self.count(partitions.len() as u64)
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.message)
    }
}

pub(crate) fn messages(findings: &[Finding]) -> Vec<String> {
    findings.iter().map(Finding::to_string).collect()
}
