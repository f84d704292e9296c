//! Raftline as a library: write a state machine, and get a replicated service.
//!
//! 1. Implement [`StateMachine`], and check it with [`testing`].
//! 2. Start a [`Node`] in each process.
//! 3. Open a [`Group`], and send it commands and queries from any node.
//!
//! The library supplies the log, the network, failure detection, snapshots and retries. The manual is docs/library.md.

#![deny(missing_docs)]

mod builder;
mod catalog;
mod codec;
mod context;
mod directories;
mod error;
mod group;
mod host;
mod leadership;
mod limits;
mod machine;
mod membership;
mod node;
mod position;
mod proposal;
mod session;
mod snapshot;
pub mod testing;
mod window;

pub use builder::NodeBuilder;
pub use catalog::{Catalog, GroupOptions};
pub use codec::{Codec, RawBytes};
pub use error::{Error, ProposeError};
pub use group::{Consistency, Group};
pub use leadership::{Leadership, LeadershipWatch};
pub use limits::MESSAGE_BYTES_MAX;
pub use machine::{EntryInfo, PersistentMachine, ReplicaInfo, StateMachine};
pub use node::{Health, Node, NodeError};
pub use proposal::Proposal;
pub use snapshot::Snapshot;

/// The client for a node's tables, locks and topics.
pub use raftline_client as client;

/// Compiles the manual's examples.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/library.md")]
struct Manual;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/library-persistence.md")]
struct PersistenceManual;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/library-testing.md")]
struct TestingManual;
