//! Derives health findings from the metadata and from each broker's status. The CLI, the console and the library all
//! use these functions, which perform no I/O and read no clock.
//!
//! A finding is either a problem or a warning. A problem makes the cluster unhealthy: data is lost or unavailable, or
//! will be after one more failure. With only warnings the cluster is healthy: it serves everything, but not optimally.

mod backlog;
mod broker;
mod cluster;
mod finding;
mod partitions;
mod state;
pub mod wording;

pub use backlog::{Backlog, Backlogs, backlog_suffix};
pub use broker::{STALL_ADVICE, of_balancer, of_broker, unserved};
pub use cluster::{NOT_FORMED, of_cluster};
pub use finding::{Finding, FindingCode, Findings, Severity, Subject, messages};
pub use state::{ClusterState, Levels, NoStatus};
