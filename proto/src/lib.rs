//! Raftline's words: ids, units and every byte layout, with no behaviour.
//!
//! Without features this crate is `no_std`, takes no clock and does no I/O: the pure crates (`raft`,
//! `broker/shard`) see it that way. Feature `std` adds compression; feature `grpc` the generated services.
//!
//! In reading order: [`ids`], [`time`], [`limits`], [`cursor`], [`entry`], [`metadata`], [`access`],
//! [`payload`], [`command`], [`producers`], [`batch`], `api`, `peer`.
#![cfg_attr(not(feature = "std"), no_std)]
#![forbid(unsafe_code)]

extern crate alloc;

#[cfg(feature = "grpc")]
mod access_messages;
pub mod batch;
pub mod command;
pub mod cursor;
pub mod entry;
pub mod limits;
pub mod metadata;
pub mod payload;
pub mod producers;
pub mod snapshot;

pub use raftline_model::{access, ids, time};

/// How a broker's words to a client begin that speaks gRPC at Kafka's port: HTTP/2 takes them along as it closes.
pub const WRONG_DOOR: &str = "a gRPC client came to Kafka's port";

/// The header of gRPC in which a client names itself for quotas and the audit log. Without it the user agent stands for it.
pub const CLIENT_ID_HEADER: &str = "raftline-client-id";

/// The client API, generated from `proto/api.proto`.
#[cfg(feature = "grpc")]
#[allow(clippy::pedantic, clippy::all)]
pub mod api {
    include!("../generated/raftline.api.v1.rs");

    /// The same as Protobuf describes it, for gRPC's reflection.
    pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!("../generated/raftline.api.v1.binpb");
}

/// The peer transport, generated from `proto/peer.proto`.
#[cfg(feature = "grpc")]
#[allow(clippy::pedantic, clippy::all)]
pub mod peer {
    include!("../generated/raftline.peer.v1.rs");
}
