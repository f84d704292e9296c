//! What can be set, with defaults that are safe first and fast second.
//!
//! Build a config with its setters or with `Config { field, ..Default::default() }`. The struct syntax needs every field to be
//! public, so the hook fields are public but hidden. Releases may add fields: always end a literal with `..Default::default()`.

use crate::consumer::StartAt;
use crate::hooks::{
    ConsumerInterceptor, Hook, Partitioner, ProducerInterceptor, Rebalance, RebalanceListener,
};
#[cfg(feature = "security")]
use crate::security::{Credentials, TlsConfig};
use std::sync::Arc;
use std::time::Duration;

pub use crate::wire::{Compression, Durability};

/// How a [`crate::Client`] reaches its brokers.
#[derive(Clone, Debug)]
pub struct ClientConfig {
    /// How long finding the cluster may take, and dialling one broker. One that has just been started alone answers after 3 s.
    pub connect_timeout: Duration,
    /// How long an administrative question may take, retries included; also how long a producer or consumer
    /// waits for metadata of a topic that is not there yet.
    pub request_timeout: Duration,
    /// The first pause after a failure; doubled with every further one, a third of it drawn at random.
    pub backoff_min: Duration,
    /// The longest pause.
    pub backoff_max: Duration,
    /// `None`: plain text. A broker's certificate has to name the host that it is advertised by.
    #[cfg(feature = "security")]
    pub tls: Option<TlsConfig>,
    /// `None`: the user of the client's certificate, or else the anonymous one.
    #[cfg(feature = "security")]
    pub credentials: Option<Credentials>,
    /// What quotas and the audit log know this client by, in ASCII.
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
    /// Says what quotas and the audit log know this client by.
    #[must_use]
    pub fn client_id(self, client_id: impl Into<String>) -> Self {
        Self { client_id: Some(client_id.into()), ..self }
    }
}

/// Whether brokers recognise a retry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Idempotence {
    /// Every record is stored once and in order, retries notwithstanding (KIP-98).
    #[default]
    On,
    /// Nothing is retried whose outcome is unknown, and a retry may overtake later batches.
    Off,
}

/// What happens to a topic that does not exist.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MissingTopic {
    /// Sending fails.
    #[default]
    Refuse,
    /// The broker is asked to make it, if its configuration allows that.
    Create,
}

/// How a [`crate::Producer`] batches, bounds and retries.
#[derive(Clone, Debug)]
pub struct ProducerConfig {
    /// When a record counts as delivered; a record may ask for another level.
    pub durability: Durability,
    /// How batches are packed.
    pub compression: Compression,
    /// How hard gzip (1 to 9) and zstd (up to 22; below 1 its fast modes) try; beyond that the nearest. `None`: 6 and 3. The others have no levels.
    pub compression_level: Option<i32>,
    /// A batch is closed at this size (before compression). Never over the topic's `max.message.bytes`.
    pub batch_bytes: usize,
    /// How long a batch waits for company. Zero: it leaves as soon as one of the partition's slots in flight is
    /// free, with whatever has gathered by then.
    ///
    /// While its broker has more than 128 batches of this producer to answer, a batch that is not full waits longer: until its partition has none
    /// in flight, and at least 0.2 ms for each of those beyond, up to 250 ms.
    pub linger: Duration,
    /// Records handed over and not yet settled, in bytes: above it, sending waits.
    pub in_flight_bytes: usize,
    /// Batches of one partition under way at once, 1 to 5.
    pub in_flight_batches: usize,
    /// From hand-over to the last attempt. Afterwards the ticket fails and says what is known of the outcome. It begins anew whenever the
    /// partition's broker acknowledges a batch that a quota has held up.
    pub delivery_timeout: Duration,
    /// Whether brokers recognise a retry.
    pub idempotence: Idempotence,
    /// What happens to a topic that does not exist.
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
    /// Has this choose for records that name no partition.
    #[must_use]
    pub fn partitioner(self, partitioner: impl Partitioner) -> Self {
        Self { partitioner: Some(Hook(Arc::new(partitioner))), ..self }
    }

    /// Adds one, which is called after those before it.
    #[must_use]
    pub fn interceptor(mut self, interceptor: impl ProducerInterceptor) -> Self {
        self.interceptors.push(Hook(Arc::new(interceptor)));
        self
    }
}

/// What a consumer does when the offset that it wants is not there (any more).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OutOfRange {
    /// [`crate::ConsumeError::OffsetOutOfRange`], which names what is there.
    #[default]
    Fail,
    /// Go on with the first record that is there.
    Start,
    /// Go on with what comes next.
    End,
}

/// How a [`crate::Consumer`] reads ahead.
#[derive(Clone, Debug)]
pub struct ConsumerConfig {
    /// Bytes received and not yet handed out, over all partitions. One message of each partition may come on top,
    /// and what the broker has pushed into the connections' windows (8 MiB for each 200 partitions of a broker).
    pub prefetch_bytes: usize,
    /// What to do when the wanted offset is not there.
    pub out_of_range: OutOfRange,
    /// How long a partition may be unknown to all brokers before [`crate::ConsumeError::UnknownPartition`].
    pub unknown_timeout: Duration,
    #[doc(hidden)]
    pub interceptors: Vec<Hook<dyn ConsumerInterceptor>>,
}

impl Default for ConsumerConfig {
    fn default() -> Self {
        Self {
            prefetch_bytes: 16 << 20,
            out_of_range: OutOfRange::Fail,
            unknown_timeout: Duration::from_secs(10),
            interceptors: Vec::new(),
        }
    }
}

setters!(ConsumerConfig { prefetch_bytes: usize, out_of_range: OutOfRange, unknown_timeout: Duration });

impl ConsumerConfig {
    /// Adds one, which is called after those before it.
    #[must_use]
    pub fn interceptor(mut self, interceptor: impl ConsumerInterceptor) -> Self {
        self.interceptors.push(Hook(Arc::new(interceptor)));
        self
    }
}

/// When a record that was handed out may be committed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Processed {
    /// Once more is asked for, or a commit: for a loop that is done with a record before it takes the next.
    #[default]
    WhenNextIsAsked,
    /// Once [`crate::Acknowledger::acknowledge`] was called for it and for all before it in its partition, in any order.
    WhenAcknowledged,
}

/// Who commits how far a group has read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum AutoCommit {
    /// The consumer: this often, when a partition goes to another member, and when it is closed.
    Every(Duration),
    /// [`crate::GroupConsumer::commit`] does; the consumer only when a partition goes to another member, and when it is closed.
    AtRelease,
    /// Only [`crate::GroupConsumer::commit`] does.
    Never,
}

/// Who in a group gets which partitions: the brokers decide, by this rule.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Assignor {
    /// Evenly over all topics, moving as few partitions as possible.
    #[default]
    Uniform,
    /// Neighbours topic by topic: equal numbers of several topics go to the same member.
    Range,
}

/// How a [`crate::GroupConsumer`] lives in its group.
#[derive(Clone, Debug)]
pub struct GroupConsumerConfig {
    /// How it reads its partitions.
    pub consumer: ConsumerConfig,
    /// Where a partition begins of which the group has no committed offset. One that does not have this offset begins at
    /// the nearest that it has.
    pub start: StartAt,
    pub auto_commit: AutoCommit,
    pub processed: Processed,
    /// With [`Processed::WhenAcknowledged`]: while so many records are not acknowledged, no more are handed out. At least 1.
    pub unacknowledged_max: usize,
    /// How long a partition that has to go is kept for the hook of [`Self::on_rebalance`], and for records that are not acknowledged
    /// yet. At most half of `rebalance_timeout` is.
    pub revoke_timeout: Duration,
    /// Also reads the topics whose whole names match this regular expression (RE2's syntax), now and later.
    /// Internal ones such as `__audit` are not left out.
    pub pattern: Option<String>,
    /// Makes it a static member (KIP-345): after it has closed, its partitions wait for one of the same id until its session is over.
    /// A second one is refused meanwhile, and so is the heir of one that died without closing, for that long.
    pub instance_id: Option<String>,
    #[doc(hidden)]
    pub on_rebalance: Option<Hook<RebalanceListener>>,
    /// The longest time between two calls of [`crate::GroupConsumer::next`] while partitions move between members:
    /// one that does not give up in time what it has to is put out of the group.
    pub rebalance_timeout: Duration,
    /// How long the group's coordinator may fail to let this consumer in (it cannot be reached, or cannot write) before
    /// [`crate::GroupConsumer::next`] says so. `None`: it waits for as long as that takes.
    pub join_timeout: Option<Duration>,
    /// The longest time between two heartbeats, should the brokers want fewer. News of the group do not wait for it.
    pub heartbeat_interval_max: Duration,
    /// By which rule partitions are shared. Where members differ, most of them decide.
    pub assignor: Assignor,
    /// Shown to whoever describes the group.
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
    /// Subscribes to topics by a regular expression, beside those that are named.
    #[must_use]
    pub fn pattern(self, pattern: impl Into<String>) -> Self {
        Self { pattern: Some(pattern.into()), ..self }
    }

    /// Makes it a static member.
    #[must_use]
    pub fn instance_id(self, instance_id: impl Into<String>) -> Self {
        Self { instance_id: Some(instance_id.into()), ..self }
    }

    /// Has `hook` run as a task whenever partitions come or go. The consumer hands out nothing meanwhile, and drops the task at
    /// [`Rebalance::deadline`].
    #[must_use]
    pub fn on_rebalance<F: Future<Output = ()> + Send + 'static>(
        self,
        hook: impl Fn(Rebalance) -> F + Send + Sync + 'static,
    ) -> Self {
        Self { on_rebalance: Some(Hook(Arc::new(move |rebalance| Box::pin(hook(rebalance))))), ..self }
    }
}
