//! The table of management operations. Each module serves one gRPC service, whose `.proto` file documents the methods.
//! [`operations!`](crate::operations!) explains the columns.

mod access;
pub mod backups;
pub mod balancer;
pub mod cluster;
mod controller;
mod diagnostics;
pub mod links;
pub mod management;
mod status;

pub use status::open_transaction;

use crate::table::{AuditSubject, Row};
use serde_json::Value;

/// Returns all rows.
pub fn rows() -> impl Iterator<Item = &'static Row> {
    [
        backups::ROWS,
        balancer::ROWS,
        cluster::ROWS,
        links::ROWS,
        management::ROWS,
    ]
    .into_iter()
    .flatten()
    .copied()
}

/// Describes an audit event that concerns the whole cluster.
fn on_cluster(details: Value) -> AuditSubject {
    Some(("cluster".to_owned(), details))
}
