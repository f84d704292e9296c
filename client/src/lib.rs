//! Raftline's client: [`Producer`], [`TransactionalProducer`], [`Consumer`], [`GroupConsumer`], [`QueueConsumer`],
//! [`Table`] and [`Admin`] over one [`Client`].
//!
//! The client uses the native gRPC API (`proto/proto/api.proto`), discovers partition leaders, and follows leader changes.
//! By default, a record is acknowledged once a majority of its partition's replicas has fsynced it. Retries neither
//! duplicate records nor reorder them within a partition. A delivery error reports whether the record may have been stored
//! ([`Outcome`]).
//!
//! Memory use is bounded by [`ProducerConfig::in_flight_bytes`] for unacknowledged records and by
//! [`ConsumerConfig::prefetch_bytes`] for prefetched records. Sending waits while the producer is at its limit.
//!
//! ```no_run
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! use raftline_client::{Client, ClientConfig, ConsumerConfig, NewTopic, ProducerConfig, Record, StartAt};
//!
//! let client = Client::connect(["127.0.0.1:9192"], ClientConfig::default()).await?;
//! client.admin().create_topic(&NewTopic::new("greetings")).await?;
//!
//! let producer = client.producer(ProducerConfig::default());
//! let ticket = producer.send(Record::to("greetings").key("en").value("hello")).await?;
//! let delivery = ticket.await?;
//! println!("partition {}, offset {}", delivery.partition, delivery.offset);
//!
//! let mut consumer = client.consumer(ConsumerConfig::default());
//! consumer.assign("greetings", delivery.partition, StartAt::Offset(delivery.offset));
//! assert_eq!(consumer.next().await?.value.as_deref(), Some(&b"hello"[..]));
//! # Ok(())
//! # }
//! ```
//!
//! Cargo features that are enabled by default: `security` (TLS, SASL, client certificates), `metrics` (reports to the
//! `metrics` crate) and `blocking` (a synchronous API). The optional feature `serde` implements `Serialize` for most
//! [`descriptions`]. See docs/client.md for a guide with examples.
//!
//! To read the source, start with `client`, `config`, `error` and `record`. Continue with `cluster` (the metadata cache),
//! `discovery` and `connection`, and then `producer`, `partitioner`, `consumer`, `group_consumer`, `queue_consumer`,
//! `transactions`, `table` and `admin`.
#![forbid(unsafe_code)]

/// Defines a builder method for each field, so that callers keep compiling when a struct gains fields.
macro_rules! setters {
    ($name:ident { $($field:ident: $type:ty),+ $(,)? }) => {
        impl $name {$(
            #[doc = concat!("Sets the field `", stringify!($field), "`.")]
            #[must_use]
            pub fn $field(mut self, $field: $type) -> Self {
                self.$field = $field.into();
                self
            }
        )+}
    };
}

mod admin;
mod attempt;
#[cfg(feature = "blocking")]
pub mod blocking;
mod client;
mod clock;
mod cluster;
mod config;
mod connection;
mod consumer;
pub mod descriptions;
mod discovery;
mod error;
mod group_consumer;
mod hooks;
mod limits;
mod meters;
mod partitioner;
mod producer;
mod queue_consumer;
mod record;
#[cfg(feature = "security")]
mod security;
mod session;
mod start_at;
mod table;
mod task;
mod transactions;
mod wire;

pub use admin::{
    Admin, GroupDescription, GroupPartition, MoveOptions, NewTable, NewTopic, OffsetReset, Removal,
    SchemaName, TableBinding, TableKind,
};
#[doc(hidden)]
pub use admin::{
    BackupCallError, BackupCalls, BalancerCallError, BalancerCalls, ChangeError, LinkCallError,
    LinkCalls,
};
pub use attempt::AttemptKind;
pub use client::Client;
pub use config::{
    Assignor, AutoCommit, ClientConfig, Compression, ConsumerConfig, Durability,
    GroupConsumerConfig, Idempotence, Isolation, MissingTopic, OutOfRange, Processed,
    ProducerConfig,
};
pub use consumer::Consumer;
pub use error::{
    AdminError, Attempt, Attempts, CommitError, ConnectError, ConsumeError, DeliveryError,
    ErrorCode, GroupConsumeError, Outcome, Refusal, SendError,
};
pub use group_consumer::{Acknowledger, GroupConsumer};
pub use hooks::{ConsumerInterceptor, Partitioner, ProducerInterceptor, Rebalance, RebalanceKind};
pub use partitioner::{murmur2, partition_of_key};
pub use producer::{AppendError, Producer, Ticket};
pub use queue_consumer::{
    AcknowledgeError, Confirmation, QueueConsumer, QueueConsumerConfig, QueueDelivery, QueueError,
};
#[cfg(feature = "security")]
pub use raftline_security::{Secret, files::FileError};
pub use record::{ConsumedRecord, DUE_HEADER, Delivery, Header, Record, TopicPartition};
#[cfg(feature = "security")]
pub use security::{Credentials, TlsConfig};
pub use start_at::StartAt;
pub use table::{
    Compare, Consistency, Direction, Election, KeyRange, KeyValue, LeaderWatch, Leadership, Lease,
    LeaseId, Lock, Operation, OperationResult, RedisTable, RedisTableStatus, RegionSize,
    RegionStatus, Relation, Revision, Scan, ScanOptions, Sequence, Swap, Table, TableError,
    TableExport, TableStatus, Txn, TxnOutcome, Watch, WatchEvent,
};
pub use transactions::{
    AbortCause, Pipeline, PipelineBatch, Transaction, TransactionConfig, TransactionError,
    TransactionalProducer,
};

pub use raftline_proto::access::{self, ScramMechanism};
pub use raftline_proto::ids::{NodeId, Offset, PartitionIndex, SchemaId, Term};
pub use raftline_proto::resp::reply::RedisReply;
pub use raftline_proto::time::Timestamp;
pub use wire::Pinning;
