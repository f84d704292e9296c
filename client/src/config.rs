//! The settings of clients, producers and consumers. The defaults favour safety over speed.
//!
//! Build a config with its setters or with `Config { field, ..Default::default() }`. The struct syntax needs every field to be
//! public, so the hook fields are public but hidden. Releases may add fields: always end a literal with `..Default::default()`.

use crate::hooks::{
    ConsumerInterceptor, Hook, Partitioner, ProducerInterceptor, Rebalance, RebalanceListener,
};
#[cfg(feature = "security")]
use crate::security::{Credentials, TlsConfig};
use crate::start_at::StartAt;
use std::sync::Arc;
use std::time::Duration;

pub use crate::wire::{Compression, Durability, Isolation};

/// Connection settings for a [`crate::Client`].
#[derive(Clone, Debug)]
pub struct ClientConfig {
    /// The timeout for the initial connection to the cluster, and for each later connection to a broker. It should
    /// exceed 3 s, which a newly started single broker needs before it responds.
    pub connect_timeout: Duration,
    /// The timeout for an admin request, including retries. Also limits how long a producer or consumer waits for the
    /// metadata of a new topic.
    pub request_timeout: Duration,
    /// The initial retry backoff. It doubles after each failure, and a third of it is random jitter.
    pub backoff_min: Duration,
    /// The maximum retry backoff.
    pub backoff_max: Duration,
    /// TLS settings, or `None` for plaintext. A broker's certificate must match its advertised host.
    #[cfg(feature = "security")]
    pub tls: Option<TlsConfig>,
    /// SASL credentials. With `None`, the client is identified by its certificate, or is anonymous.
    #[cfg(feature = "security")]
    pub credentials: Option<Credentials>,
    /// The ASCII name that identifies this client in quotas and the audit log.
    pub client_id: Option<String>,
}

impl Default for ClientConfig {
    fn default() -> Self {
        Self {
            connect_timeout: Duration::from_secs(5),
            request_timeout: Duration::from_secs(30),
            backoff_min: Duration::from_millis(20),
            backoff_max: Duration::from_millis(100),
            #[cfg(feature = "security")]
            tls: None,
            #[cfg(feature = "security")]
            credentials: None,
            client_id: None,
        }
    }
}

setters!(ClientConfig {
    connect_timeout: Duration,
    request_timeout: Duration,
    backoff_min: Duration,
    backoff_max: Duration
});
#[cfg(feature = "security")]
setters!(ClientConfig { tls: impl Into<Option<TlsConfig>>, credentials: impl Into<Option<Credentials>> });

impl ClientConfig {
    /// Sets the name that identifies this client in quotas and the audit log.
    #[must_use]
    pub fn client_id(self, client_id: impl Into<String>) -> Self {
        Self {
            client_id: Some(client_id.into()),
            ..self
        }
    }
}

/// Whether brokers deduplicate retried batches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Idempotence {
    /// Every record is stored once and in order, even when it is retried (KIP-98).
    #[default]
    On,
    /// A batch with an unknown outcome is not retried. Other retries can reorder batches.
    Off,
}

/// The producer's behaviour when a topic does not exist.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MissingTopic {
    /// Sending fails.
    #[default]
    Refuse,
    /// The broker creates the topic, if its configuration allows automatic creation.
    Create,
}

/// Batching, memory and retry settings for a [`crate::Producer`].
#[derive(Clone, Debug)]
pub struct ProducerConfig {
    /// The durability required for an acknowledgement. A record can override it.
    pub durability: Durability,
    /// The compression codec for batches.
    pub compression: Compression,
    /// The level for gzip (1 to 9, default 6) or zstd (up to 22, default 3; levels below 1 are its fast modes). Values out
    /// of range are clamped. Other codecs ignore it.
    pub compression_level: Option<i32>,
    /// The uncompressed size in bytes at which a batch stops accepting records. The topic's `max.message.bytes` applies
    /// instead if it is smaller.
    pub batch_bytes: usize,
    /// How long a batch waits for more records. With zero, a batch is sent as soon as its partition has fewer than
    /// `in_flight_batches` batches in flight.
    ///
    /// A batch that is not full waits longer while its broker has more than 128 unacknowledged batches from this
    /// producer. It then waits until its own partition has no batch in flight. It also waits at least 0.2 ms for each
    /// unacknowledged batch over 128, up to 250 ms. From 32 unacknowledged batches, it waits at least twice as long as
    /// the broker's responses are slower than its fastest one.
    pub linger: Duration,
    /// The limit on the bytes of queued and unacknowledged records. Sending waits at this limit.
    pub in_flight_bytes: usize,
    /// The maximum number of unacknowledged batches per partition, from 1 to 5.
    pub in_flight_batches: usize,
    /// The time allowed to deliver a record, including retries. When it expires, the delivery fails with an error that
    /// says whether the record may have been stored. Throttling does not cause timeouts: the time restarts whenever the
    /// partition's broker acknowledges a batch that a quota delayed.
    pub delivery_timeout: Duration,
    /// Whether brokers deduplicate retried batches.
    pub idempotence: Idempotence,
    /// The behaviour when a topic does not exist.
    pub missing_topic: MissingTopic,
    #[doc(hidden)]
    pub partitioner: Option<Hook<dyn Partitioner>>,
    #[doc(hidden)]
    pub interceptors: Vec<Hook<dyn ProducerInterceptor>>,
}

impl Default for ProducerConfig {
    fn default() -> Self {
        Self {
            durability: Durability::Quorum,
            compression: Compression::None,
            batch_bytes: 256 << 10,
            linger: Duration::ZERO,
            in_flight_bytes: 32 << 20,
            in_flight_batches: crate::limits::BATCHES_IN_FLIGHT_MAX,
            delivery_timeout: Duration::from_secs(120),
            idempotence: Idempotence::On,
            missing_topic: MissingTopic::Refuse,
            compression_level: None,
            partitioner: None,
            interceptors: Vec::new(),
        }
    }
}

setters!(ProducerConfig {
    durability: Durability,
    compression: Compression,
    compression_level: impl Into<Option<i32>>,
    batch_bytes: usize,
    linger: Duration,
    in_flight_bytes: usize,
    in_flight_batches: usize,
    delivery_timeout: Duration,
    idempotence: Idempotence,
    missing_topic: MissingTopic
});

impl ProducerConfig {
    /// Sets the partitioner for records without an explicit partition.
    #[must_use]
    pub fn partitioner(self, partitioner: impl Partitioner) -> Self {
        Self {
            partitioner: Some(Hook(Arc::new(partitioner))),
            ..self
        }
    }

    /// Adds an interceptor. Interceptors run in the order in which they were added.
    #[must_use]
    pub fn interceptor(mut self, interceptor: impl ProducerInterceptor) -> Self {
        self.interceptors.push(Hook(Arc::new(interceptor)));
        self
    }
}

/// A consumer's behaviour when its offset is out of range.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OutOfRange {
    /// Return [`crate::ConsumeError::OffsetOutOfRange`], which gives the valid range.
    #[default]
    Fail,
    /// Resume at the log start offset.
    Start,
    /// Resume at the end of the partition.
    End,
}

/// Prefetch and offset reset settings for a [`crate::Consumer`].
#[derive(Clone, Debug)]
pub struct ConsumerConfig {
    /// The limit on prefetched bytes across all partitions. Memory use can exceed it by one response per partition, plus the
    /// HTTP/2 windows (8 MiB for each 200 partitions of a broker).
    pub prefetch_bytes: usize,
    /// The behaviour when the offset is out of range.
    pub out_of_range: OutOfRange,
    /// How long the consumer retries a partition that no broker knows, before it returns
    /// [`crate::ConsumeError::UnknownPartition`].
    pub unknown_timeout: Duration,
    /// Whether the consumer reads the records of open and aborted transactions. With [`Isolation::ReadCommitted`], a
    /// group consumer also waits for the offsets that an open transaction has committed for its partitions.
    pub isolation: Isolation,
    #[doc(hidden)]
    pub interceptors: Vec<Hook<dyn ConsumerInterceptor>>,
}

impl Default for ConsumerConfig {
    fn default() -> Self {
        Self {
            prefetch_bytes: 16 << 20,
            out_of_range: OutOfRange::Fail,
            unknown_timeout: Duration::from_secs(10),
            isolation: Isolation::ReadUncommitted,
            interceptors: Vec::new(),
        }
    }
}

setters!(ConsumerConfig {
    prefetch_bytes: usize,
    out_of_range: OutOfRange,
    unknown_timeout: Duration,
    isolation: Isolation
});

impl ConsumerConfig {
    /// Adds an interceptor. Interceptors run in the order in which they were added.
    #[must_use]
    pub fn interceptor(mut self, interceptor: impl ConsumerInterceptor) -> Self {
        self.interceptors.push(Hook(Arc::new(interceptor)));
        self
    }
}

/// The point at which a returned record counts as processed, so that its offset can be committed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Processed {
    /// A record counts as processed when the caller requests more records or commits. This suits a loop that finishes
    /// each record before it takes the next.
    #[default]
    WhenNextIsAsked,
    /// A record counts as processed once [`crate::Acknowledger::acknowledge`] was called for it and for all earlier
    /// records of its partition, in any order.
    WhenAcknowledged,
}

/// The policy for committing offsets automatically.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum AutoCommit {
    /// Commit at this interval, when a partition is revoked, and on close.
    Every(Duration),
    /// Commit only when a partition is revoked and on close. Call [`crate::GroupConsumer::commit`] for other commits.
    AtRelease,
    /// Commit only when [`crate::GroupConsumer::commit`] is called.
    Never,
}

/// The strategy that the brokers use to assign partitions to group members.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Assignor {
    /// Spreads the partitions of all topics evenly over the members, and moves as few as possible.
    #[default]
    Uniform,
    /// Assigns contiguous ranges per topic, so equally numbered partitions of several topics go to the same member.
    Range,
}

/// Membership and commit settings for a [`crate::GroupConsumer`].
#[derive(Clone, Debug)]
pub struct GroupConsumerConfig {
    /// The settings for reading the assigned partitions.
    pub consumer: ConsumerConfig,
    /// Where to start reading a partition that has no committed offset. If this is an offset outside the partition's
    /// range, the nearest valid offset is used.
    ///
    /// If a consumer with [`StartAt::End`] crashes before its first commit, its successor starts at the new end.
    pub start: StartAt,
    pub auto_commit: AutoCommit,
    pub processed: Processed,
    /// The number of unacknowledged records at which the consumer stops returning more. It applies only with
    /// [`Processed::WhenAcknowledged`], and must be at least 1.
    pub unacknowledged_max: usize,
    /// How long the consumer waits for the [`Self::on_rebalance`] hook and for outstanding acknowledgements before it
    /// releases a revoked partition. Capped at half of `rebalance_timeout`.
    pub revoke_timeout: Duration,
    /// Also subscribes to all current and future topics whose full name matches this regular expression (RE2 syntax).
    /// Internal topics such as `__audit` can match too.
    pub pattern: Option<String>,
    /// The instance id, which enables static membership (KIP-345). After the consumer closes, its partitions stay
    /// reserved for this id until its session times out. A second consumer with the same id is rejected while the first
    /// is still a member. A crashed consumer remains a member until its session times out.
    pub instance_id: Option<String>,
    #[doc(hidden)]
    pub on_rebalance: Option<Hook<RebalanceListener>>,
    /// The maximum time between calls to [`crate::GroupConsumer::next`] during a rebalance. A member that does not release
    /// its revoked partitions in time is removed from the group.
    pub rebalance_timeout: Duration,
    /// How long the consumer retries joining its group before [`crate::GroupConsumer::next`] returns an error. Joining
    /// fails while the group coordinator is unreachable or cannot write. `None` retries indefinitely.
    pub join_timeout: Option<Duration>,
    /// The longest interval between heartbeats, even if the brokers request a longer one. A long interval does not
    /// delay assignment changes, because the consumer long-polls for those.
    pub heartbeat_interval_max: Duration,
    /// The preferred assignor. If members disagree, the most common choice wins.
    pub assignor: Assignor,
    /// The client id shown in the group's description.
    pub client_id: String,
}

impl Default for GroupConsumerConfig {
    fn default() -> Self {
        Self {
            consumer: ConsumerConfig::default(),
            start: StartAt::Start,
            auto_commit: AutoCommit::Every(Duration::from_secs(5)),
            rebalance_timeout: Duration::from_secs(5 * 60),
            join_timeout: None,
            processed: Processed::default(),
            unacknowledged_max: 10_000,
            revoke_timeout: Duration::from_secs(30),
            pattern: None,
            instance_id: None,
            on_rebalance: None,
            heartbeat_interval_max: Duration::from_secs(3),
            assignor: Assignor::Uniform,
            client_id: "raftline".to_owned(),
        }
    }
}

setters!(GroupConsumerConfig {
    consumer: ConsumerConfig,
    start: StartAt,
    auto_commit: AutoCommit,
    processed: Processed,
    unacknowledged_max: usize,
    revoke_timeout: Duration,
    rebalance_timeout: Duration,
    join_timeout: impl Into<Option<Duration>>,
    heartbeat_interval_max: Duration,
    assignor: Assignor,
    client_id: impl Into<String>
});

impl GroupConsumerConfig {
    /// Subscribes to the topics that match a regular expression, in addition to the named ones.
    #[must_use]
    pub fn pattern(self, pattern: impl Into<String>) -> Self {
        Self {
            pattern: Some(pattern.into()),
            ..self
        }
    }

    /// Enables static membership with this instance id.
    #[must_use]
    pub fn instance_id(self, instance_id: impl Into<String>) -> Self {
        Self {
            instance_id: Some(instance_id.into()),
            ..self
        }
    }

    /// Runs `hook` as a task whenever partitions are assigned, revoked or lost. The consumer returns no records meanwhile,
    /// and cancels the task at [`Rebalance::deadline`].
    #[must_use]
    pub fn on_rebalance<F: Future<Output = ()> + Send + 'static>(
        self,
        hook: impl Fn(Rebalance) -> F + Send + Sync + 'static,
    ) -> Self {
        Self {
            on_rebalance: Some(Hook(Arc::new(move |rebalance| Box::pin(hook(rebalance))))),
            ..self
        }
    }
}
