//! Raftline's client: [`Producer`], [`Consumer`], [`GroupConsumer`] and [`Admin`] over one [`Client`].
//!
//! It speaks the native gRPC API (`proto/proto/api.proto`), finds leaders by itself, and follows them when they change.
//! The defaults are the safe ones: a record is acknowledged when a majority of its partition's replicas has it on
//! stable storage, is stored exactly once however often the connection breaks, and stays in order within its
//! partition. What failed says what is known of its outcome ([`Outcome`]).
//!
//! It never holds more than it was told to: bytes on their way to the brokers
//! ([`ProducerConfig::in_flight_bytes`]) and bytes read ahead ([`ConsumerConfig::prefetch_bytes`]) are bounded, and
//! whoever sends more waits.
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
//! Features, all on by default: `security` (TLS, SASL, client certificates), `metrics` (for the facade of that name), `blocking`.
//! docs/client.md is the guide, with an example of each thing.
//!
//! In reading order: `client` (the entrance), `config`, `error`, `record`; `cluster` (what is known of the cluster),
//! `ask` and `connection`; `producer`, `partitioner`, `consumer`, `group_consumer`, `admin`.
#![forbid(unsafe_code)]

/// Methods that set one field each, so that a struct can be built and still get more fields.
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
mod ask;
#[cfg(feature = "blocking")]
pub mod blocking;
mod client;
mod clock;
mod cluster;
mod config;
mod connection;
mod consumer;
pub mod descriptions;
mod error;
mod group_consumer;
mod hooks;
mod limits;
mod meters;
mod partitioner;
mod producer;
mod record;
#[cfg(feature = "security")]
mod security;
mod session;
mod wire;

pub use admin::{
    Admin, GroupDescription, GroupPartition, MoveOptions, NewTopic, OffsetReset, Removal, SchemaName,
};
pub use client::Client;
pub use config::{
    Assignor, AutoCommit, ClientConfig, Compression, ConsumerConfig, Durability, GroupConsumerConfig,
    Idempotence, MissingTopic, OutOfRange, Processed, ProducerConfig,
};
pub use consumer::{Consumer, StartAt};
pub use error::{
    AdminError, Attempt, Attempts, CommitError, ConnectError, ConsumeError, DeliveryError, ErrorCode,
    GroupConsumeError, Outcome, Refusal, SendError,
};
pub use group_consumer::{Acknowledger, GroupConsumer};
pub use hooks::{ConsumerInterceptor, Partitioner, ProducerInterceptor, Rebalance, RebalanceKind};
pub use partitioner::{murmur2, partition_of_key};
pub use producer::{Producer, Ticket};
#[cfg(feature = "security")]
pub use raftline_security::{Secret, files::FileError};
pub use record::{ConsumedRecord, Delivery, Header, Record, TopicPartition};
#[cfg(feature = "security")]
pub use security::{Credentials, TlsConfig};

pub use raftline_proto::access::{self, ScramMechanism};
pub use raftline_proto::ids::{NodeId, Offset, PartitionIndex, SchemaId, Term};
pub use raftline_proto::time::Timestamp;
pub use wire::Pinning;

/// The paths under which the first release exported ids and times.
#[deprecated(note = "import these types from the crate root, for example `raftline_client::PartitionIndex`")]
pub mod proto {
    pub use raftline_proto::{ids, time};
}
