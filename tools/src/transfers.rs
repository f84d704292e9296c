//! Commands that copy data into or out of a cluster.

pub mod backup;
pub mod bucket;
pub mod link;
