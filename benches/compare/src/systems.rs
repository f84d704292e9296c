//! The systems under comparison, and the durability that each one's acknowledgement implies.

use clap::ValueEnum;
use serde::Serialize;

/// A system under test: a combination of brokers, their settings and a client. Each system is one row of a report
/// table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum System {
    /// Raftline through librdkafka.
    Raftline,
    /// Apache Kafka with its defaults, through librdkafka.
    Kafka,
    /// Raftline through its own client.
    RaftlineNative,
    /// The same Raftline brokers, on topics with raftline.durability=memory.
    RaftlineMemory,
    /// The same Kafka brokers, on topics with flush.messages=1.
    KafkaFlush,
    /// Raftline through Kafka's Java client.
    RaftlineJava,
    /// Apache Kafka with its defaults, through its Java client.
    KafkaJava,
    /// NATS JetStream, streams of three replicas.
    Nats,
    /// NATS JetStream with sync_interval: always.
    NatsSync,
    /// RabbitMQ, quorum queues.
    Rabbitmq,
    /// The Raftline build that --baseline names, through librdkafka.
    Baseline,
    /// librdkafka against brokers that answer at once and store nothing.
    #[value(skip)]
    ClientAlone,
}

/// A set of broker processes. Systems that differ only in their client or topic settings share one such set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum ClusterKind {
    Raftline,
    Baseline,
    Nats,
    NatsSync,
    Rabbitmq,
    Kafka,
}

impl System {
    /// Returns the system's cluster, or `None` if this program's fake brokers serve it.
    pub fn cluster_kind(self) -> Option<ClusterKind> {
        match self {
            Self::Raftline | Self::RaftlineNative | Self::RaftlineJava | Self::RaftlineMemory => {
                Some(ClusterKind::Raftline)
            }
            Self::Kafka | Self::KafkaFlush | Self::KafkaJava => Some(ClusterKind::Kafka),
            Self::Baseline => Some(ClusterKind::Baseline),
            Self::Nats => Some(ClusterKind::Nats),
            Self::NatsSync => Some(ClusterKind::NatsSync),
            Self::Rabbitmq => Some(ClusterKind::Rabbitmq),
            Self::ClientAlone => None,
        }
    }

    pub fn uses_librdkafka(self) -> bool {
        matches!(
            self,
            Self::Raftline
                | Self::RaftlineMemory
                | Self::Kafka
                | Self::KafkaFlush
                | Self::Baseline
                | Self::ClientAlone
        )
    }

    /// Returns true if an acknowledgement waits for an fsync.
    pub fn is_durable(self) -> bool {
        !matches!(
            self,
            Self::RaftlineMemory | Self::Kafka | Self::KafkaJava | Self::Nats | Self::ClientAlone
        )
    }

    pub fn uses_java(self) -> bool {
        matches!(self, Self::RaftlineJava | Self::KafkaJava)
    }

    /// Returns the Raftline setup with which this system is compared. Kafka is compared with Raftline through
    /// the same client, and NATS and RabbitMQ with Raftline through its own client.
    pub fn counterpart(self) -> Option<Self> {
        match self {
            Self::Kafka | Self::KafkaFlush | Self::Baseline | Self::ClientAlone => {
                Some(Self::Raftline)
            }
            Self::KafkaJava => Some(Self::RaftlineJava),
            Self::Nats | Self::NatsSync | Self::Rabbitmq => Some(Self::RaftlineNative),
            Self::Raftline | Self::RaftlineNative | Self::RaftlineJava | Self::RaftlineMemory => {
                None
            }
        }
    }

    pub fn label(self) -> &'static str {
        match self {
            Self::Raftline => "Raftline, librdkafka",
            Self::RaftlineNative => "Raftline, native",
            Self::RaftlineJava => "Raftline, Java client",
            Self::RaftlineMemory => "Raftline, durability=memory",
            Self::Baseline => "Raftline baseline, librdkafka",
            Self::KafkaJava => "Kafka, Java client",
            Self::Kafka => "Kafka, defaults",
            Self::KafkaFlush => "Kafka, flush.messages=1",
            Self::Nats => "NATS R3, defaults",
            Self::NatsSync => "NATS R3, sync always",
            Self::Rabbitmq => "RabbitMQ, quorum queues",
            Self::ClientAlone => "librdkafka alone (its ceiling)",
        }
    }

    /// Describes where a record is stored when it is acknowledged.
    pub fn acknowledgement(self) -> &'static str {
        match self {
            Self::Raftline
            | Self::RaftlineNative
            | Self::RaftlineJava
            | Self::Baseline
            | Self::NatsSync
            | Self::Rabbitmq => "synced on 2 of 3",
            Self::Kafka | Self::KafkaJava => "in the page cache of 3 of 3, not synced",
            Self::RaftlineMemory => "in the memory of 2 of 3, not synced",
            Self::KafkaFlush => "synced on 3 of 3",
            Self::Nats => "in the page cache of 2 of 3, synced every 2 min",
            Self::ClientAlone => "nothing: read and thrown away",
        }
    }
}

impl ClusterKind {
    pub fn is_raftline(self) -> bool {
        matches!(self, Self::Raftline | Self::Baseline)
    }

    /// Returns the name used for the cluster's directory and log files.
    pub fn name(self) -> &'static str {
        match self {
            Self::Raftline => "raftline",
            Self::Baseline => "baseline",
            Self::Kafka => "kafka",
            Self::Nats => "nats",
            Self::NatsSync => "nats-sync",
            Self::Rabbitmq => "rabbitmq",
        }
    }
}
