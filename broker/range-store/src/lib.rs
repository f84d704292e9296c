//! A replicated, ordered key-value store on disk, inside your program.
//!
//! 1. Pass each node's builder to [`register`].
//! 2. Open the [`RangeStore`] on every node.
//! 3. Read, write and scan on any node.
//!
//! The keys are divided into regions, which split as they grow. Each region is one group of [`raftline_embed`]. The
//! manual is docs/range-store.md, and docs/internals/range-store.md explains the design.

#![deny(missing_docs)]

mod batch;
mod disk;
mod driver;
mod error;
mod groups;
mod key_range;
mod limits;
mod machine;
mod messages;
mod options;
mod router;
mod scan;
mod state;
mod store;
mod survey;

pub use batch::Batch;
pub use error::Error;
pub use key_range::KeyRange;
pub use limits::{BATCH_BYTES_MAX, KEY_BYTES_MAX, VALUE_BYTES_MAX};
pub use options::{Options, SplitStep};
pub use scan::Scan;
pub use store::{RangeStore, Region};

use machine::RegionMachine;
use raftline_embed::NodeBuilder;

/// Lets a node hold regions of any number of stores. Such a node must also [open](RangeStore::open) each store.
pub fn register(builder: NodeBuilder) -> NodeBuilder {
    builder.persistent_machine(|replica| RegionMachine::open(replica.directory()?))
}

/// Compiles the manual's examples.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/range-store.md")]
struct Manual;
