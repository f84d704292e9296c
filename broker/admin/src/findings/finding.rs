//! One problem or warning of a health check, with a stable code for scripts.

use raftline_proto::api::ReplicaStatus;
use serde::Serialize;
use std::fmt;

/// A problem or warning. Its JSON is an item of the CLI's `problem_details` or `warning_details`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    pub code: FindingCode,
    #[serde(skip)]
    pub severity: Severity,
    /// The whole text, which usually ends with the next step.
    pub message: String,
    #[serde(skip)]
    pub next_step: String,
    #[serde(flatten)]
    pub subject: Subject,
    /// The number of partitions, log entries, alarms or other items that the message counts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub count: Option<u64>,
}

/// The effect of a finding on the cluster's health.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Severity {
    /// The cluster is unhealthy.
    Problem,
    /// The cluster stays healthy.
    Warning,
}

/// The part of the cluster that a finding concerns. No field is set if it concerns the whole cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Subject {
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
}

/// The findings of one health check, by severity.
#[derive(Default)]
pub struct Findings {
    pub problems: Vec<Finding>,
    pub warnings: Vec<Finding>,
}

/// The kind of a finding. Scripts rely on the serialized names, which `docs/exit-codes.md` lists.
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
    /// Creates a finding that makes the cluster unhealthy.
    pub fn problem(code: FindingCode, message: impl Into<String>) -> Self {
        Self {
            code,
            severity: Severity::Problem,
            message: message.into(),
            next_step: "Check the brokers' logs".to_owned(),
            subject: Subject::default(),
            count: None,
        }
    }

    /// Creates a finding that leaves the cluster healthy.
    pub fn warning(code: FindingCode, message: impl Into<String>) -> Self {
        Self {
            severity: Severity::Warning,
            ..Self::problem(code, message)
        }
    }

    /// Returns the message without the next step at its end.
    pub fn summary(&self) -> &str {
        let ending = format!(". {}", self.next_step);
        self.message.strip_suffix(&ending).unwrap_or(&self.message)
    }

    /// Sets the next step, and appends it to the message.
    pub(super) fn step(mut self, next_step: &str) -> Self {
        self.message = format!("{}. {next_step}", self.message);
        self.hint(next_step)
    }

    /// Sets the next step, and leaves the message unchanged.
    pub(super) fn hint(mut self, next_step: &str) -> Self {
        next_step.clone_into(&mut self.next_step);
        self
    }

    pub(super) fn broker(mut self, node: u32) -> Self {
        self.subject.broker = Some(node);
        self
    }

    /// Sets the count, unless it is zero.
    pub(super) fn count(mut self, count: u64) -> Self {
        if count > 0 {
            self.count = Some(count);
        }
        self
    }

    pub(super) fn partition(mut self, topic: &str, partition: u32) -> Self {
        self.subject.topic = Some(topic.to_owned());
        self.subject.partition = Some(partition);
        self
    }

    /// Names the replica's partition. The metadata log has none.
    pub(super) fn replica(self, replica: &ReplicaStatus) -> Self {
        if replica.group == 0 || replica.topic.is_empty() {
            return self;
        }
        self.partition(&replica.topic, replica.partition)
    }
}

impl Findings {
    pub(super) fn add(&mut self, findings: impl IntoIterator<Item = Finding>) {
        for finding in findings {
            match finding.severity {
                Severity::Problem => self.problems.push(finding),
                Severity::Warning => self.warnings.push(finding),
            }
        }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.message)
    }
}

/// Returns the findings' messages.
pub fn messages(findings: &[Finding]) -> Vec<String> {
    findings.iter().map(Finding::to_string).collect()
}
