//! Cluster links, which copy topics from a Kafka-compatible cluster with their offsets (docs/internals/links.md).
//!
//! | runs on | modules |
//! | --- | --- |
//! | Each partition's leader | `records` |
//! | The controller's broker | `controller`, which repeats `topics`, `groups`, `schemas`, `access` and `missing` |
//! | The broker that receives a request | `operations`, `check`, `description`, `cutover`, `reversal`, `verify` |
#![forbid(unsafe_code)]

mod access;
mod check;
mod configs;
mod context;
mod controller;
mod cutover;
mod description;
mod final_schemas;
mod groups;
mod limits;
mod missing;
mod operations;
mod pattern;
mod problems;
mod promotion;
mod records;
mod reversal;
mod schemas;
mod settings;
mod statuses;
mod topics;
mod verify;

pub use context::LinkContext;

use futures_util::FutureExt as _;
use raftline_admin::Admin;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::task::JoinSet;

/// Installs the operations of [`Admin::links`], and starts the tasks. The operations work until the tasks are dropped.
pub fn start(admin: &Admin, secrets_dir: Option<PathBuf>) -> JoinSet<()> {
    let context = Arc::new(LinkContext::new(admin, secrets_dir));
    let operations = Arc::downgrade(&context);
    context.links.install(operations);

    let mut tasks = JoinSet::new();
    tasks.spawn(records::run(Arc::clone(&context)).boxed());
    tasks.spawn(controller::run(context).boxed());
    tasks
}
