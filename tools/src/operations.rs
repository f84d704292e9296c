//! Commands that change or examine a running cluster, and the offline tools for its logs.

pub mod cluster;
pub mod debug;
pub mod explain;
pub mod log;
pub mod top;
