//! Raftline's formats: ids, units and all byte layouts, with their encoders and decoders.
//!
//! Without features, this crate is `no_std`, reads no clock and does no I/O. The pure crates (`raft`, `broker/shard`)
//! use it that way. The feature `std` adds compression, `tables` adds the messages of state machines, `grpc` adds the
//! generated services, and `json` adds the JSON form of some management messages.
//!
//! In reading order: [`ids`], [`time`], [`limits`], [`cursor`], [`entry`], [`metadata`], [`access`], [`payload`],
//! [`command`], [`producers`], [`transactions`], [`batch`], [`resp`], `api`, `peer`.
#![cfg_attr(not(feature = "std"), no_std)]
#![forbid(unsafe_code)]

extern crate alloc;

#[cfg(feature = "grpc")]
mod access_messages;
pub mod backups;
pub mod balancer;
pub mod batch;
pub mod command;
pub mod cursor;
pub mod entry;
#[cfg(feature = "json")]
mod json;
pub mod limits;
pub mod link_state;
pub mod links;
pub mod manifest;
pub mod metadata;
pub mod payload;
pub mod producers;
pub mod record_time;
pub mod released_texts;
pub mod resp;
#[cfg(feature = "tables")]
pub mod shares;
pub mod snapshot;
pub mod table_binding;
pub mod table_file;
pub mod topic_change;
pub mod transactions;
#[cfg(feature = "grpc")]
pub mod unary;

pub use raftline_model::{access, ids, time};

/// The gRPC header that carries the client id, for quotas and the audit log. Without it, the user agent is used.
pub const CLIENT_ID_HEADER: &str = "raftline-client-id";

/// The gRPC header that names the table of a call to etcd's API on the gRPC listener.
pub const TABLE_HEADER: &str = "raftline-table";

/// The binary gRPC trailer that explains an error of etcd's API. The status message cannot, because etcd's clients
/// recognise errors by their exact text.
pub const ERROR_DETAIL_HEADER: &str = "raftline-detail-bin";

/// The client API, generated from `proto/api.proto`.
#[cfg(feature = "grpc")]
#[allow(clippy::pedantic, clippy::all)]
pub mod api {
    include!("../generated/raftline.api.v1.rs");

    /// The Protobuf descriptors of this API, for gRPC reflection.
    pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!("../generated/raftline.api.v1.binpb");
}

/// The client API for queues, generated from `proto/queues.proto`.
#[cfg(feature = "grpc")]
#[allow(clippy::pedantic, clippy::all)]
pub mod queues {
    include!("../generated/raftline.queues.v1.rs");

    /// The Protobuf descriptors of this API, for gRPC reflection. They refer to those of [`crate::api`].
    pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!("../generated/raftline.queues.v1.binpb");

    /// The most offsets in one [`Acknowledge`] request.
    pub const ACKNOWLEDGED_OFFSETS_MAX: usize = 10_000;

    /// The metadata entry in which a `ConsumeQueue` stream names its member.
    pub const MEMBER_ID_HEADER: &str = "raftline-member-id";
}

/// The API for backups and the bucket, generated from `proto/backups.proto`.
#[cfg(feature = "grpc")]
#[allow(clippy::pedantic, clippy::all)]
pub mod backup_api {
    include!("../generated/raftline.backups.v1.rs");

    /// The Protobuf descriptors of this API, for gRPC reflection.
    pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!("../generated/raftline.backups.v1.binpb");
}

/// The API for the balancer, generated from `proto/balancer.proto`.
#[cfg(feature = "grpc")]
#[allow(clippy::pedantic, clippy::all)]
pub mod balancer_api {
    include!("../generated/raftline.balancer.v1.rs");

    /// The Protobuf descriptors of this API, for gRPC reflection.
    pub const FILE_DESCRIPTOR_SET: &[u8] =
        include_bytes!("../generated/raftline.balancer.v1.binpb");
}

/// The API for plans and judgements, generated from `proto/management.proto`.
#[cfg(feature = "grpc")]
#[allow(clippy::pedantic, clippy::all)]
pub mod management {
    include!("../generated/raftline.management.v1.rs");

    /// The Protobuf descriptors of this API, for gRPC reflection. They refer to those of [`crate::api`].
    pub const FILE_DESCRIPTOR_SET: &[u8] =
        include_bytes!("../generated/raftline.management.v1.binpb");

    /// The most changes in one request.
    pub const CHANGES_MAX: usize = 1000;

    impl From<change::Kind> for Change {
        fn from(kind: change::Kind) -> Self {
            Self {
                kind: Some(kind),
                ..Self::default()
            }
        }
    }
}

/// The API for cluster links, generated from `proto/links.proto`.
#[cfg(feature = "grpc")]
#[allow(clippy::pedantic, clippy::all)]
pub mod link_api {
    include!("../generated/raftline.links.v1.rs");

    /// The Protobuf descriptors of this API, for gRPC reflection.
    pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!("../generated/raftline.links.v1.binpb");
}

/// The peer transport, generated from `proto/peer.proto`.
#[cfg(feature = "grpc")]
#[allow(clippy::pedantic, clippy::all)]
pub mod peer {
    include!("../generated/raftline.peer.v1.rs");
}

/// Keys and events of etcd's API, generated from `proto/mvccpb.proto`.
#[cfg(feature = "tables")]
#[allow(clippy::pedantic, clippy::all)]
pub mod mvccpb {
    include!("../generated/mvccpb.rs");
}

/// The main services of etcd's API, generated from `proto/etcdserverpb.proto`.
#[cfg(feature = "tables")]
#[allow(clippy::pedantic, clippy::all)]
pub mod etcdserverpb {
    include!("../generated/etcdserverpb.rs");

    /// The Protobuf descriptors of all of etcd's API, including locks and elections, for the JSON gateway.
    pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!("../generated/etcd.binpb");
}

/// The lock service of etcd's API, generated from `proto/v3lockpb.proto`.
#[cfg(feature = "tables")]
#[allow(clippy::pedantic, clippy::all)]
pub mod v3lockpb {
    include!("../generated/v3lockpb.rs");
}

/// The election service of etcd's API, generated from `proto/v3electionpb.proto`.
#[cfg(feature = "tables")]
#[allow(clippy::pedantic, clippy::all)]
pub mod v3electionpb {
    include!("../generated/v3electionpb.rs");
}

/// The requests and replies of a table's state machine, generated from `proto/table.proto`.
#[cfg(feature = "tables")]
#[allow(clippy::pedantic, clippy::all)]
pub mod table {
    include!("../generated/table.rs");
}

/// The messages and the gRPC service of Redis tables, generated from `proto/redis.proto`.
#[cfg(feature = "tables")]
#[allow(clippy::pedantic, clippy::all)]
pub mod redis {
    include!("../generated/redis.rs");
}
