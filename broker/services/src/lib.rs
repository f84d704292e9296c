//! The logic of clients' requests that the APIs share. `raftline-admin` builds the management calls on it.
//!
//! Each service is a struct that receives its dependencies in its constructor, and [`broker`] constructs them all.
//! A module imports only modules of its own row or the rows above it, and there are no cycles.
//!
//! | purpose | modules |
//! | --- | --- |
//! | Building blocks | [`local_node`], [`request`], [`inquiry`], [`forward`], [`host`], `fair_budget`, [`budget_sizes`], [`budgets`], [`connection_slots`] |
//! | Access control | [`audit`], [`admission`] |
//! | Cluster metadata | [`cluster`], [`registration`], `partition_reports`, `remote_metadata`, [`schemas`] |
//! | Records | [`tiering`], [`partitions`], [`batches`], `audit_writer` |
//! | Replicas and leaders | [`replicas`], [`broker_liveness`], [`leadership`] |
//! | State machines | [`machines`], [`groups`], [`tables`], [`applications`] |
//!
//! The APIs do not import the engine. A service re-exports the engine's types that appear in its methods.

pub mod admission;
pub mod applications;
pub mod audit;
pub(crate) mod audit_writer;
pub mod batches;
pub mod broker;
pub mod broker_liveness;
pub mod budget_sizes;
pub mod budgets;
pub mod cluster;
pub mod connection_slots;
pub(crate) mod fair_budget;
pub mod forward;
pub mod groups;
pub mod host;
pub mod inquiry;
pub mod leadership;
pub mod limits;
pub mod lists;
pub mod local_node;
pub mod machines;
mod partition_reports;
pub mod partitions;
pub mod registration;
mod remote_metadata;
pub mod replicas;
pub mod request;
pub mod schemas;
pub mod shares;
pub mod tables;
#[doc(hidden)]
pub mod testing;
pub mod tiering;
pub mod transactions;

pub use raftline_engine::inline_waker;
