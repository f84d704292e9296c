//! Uploads partitions to a bucket, and reads them from it (docs/internals/tiering.md).
//!
//! The code reaches the bucket and the partitions only through traits, and needs no runtime or clock. The broker and
//! the simulator therefore both run it.
#![forbid(unsafe_code)]

pub mod archiver;
pub mod backup;
pub mod bucket;
pub mod cleanup;
pub mod folder;
pub mod identity;
pub mod inventory;
pub mod limits;
pub mod object;
pub mod reader;
