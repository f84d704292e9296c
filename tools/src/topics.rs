//! Commands for topics, their partitions and their schemas.

pub mod partition;
pub mod schema;
pub mod topic;
