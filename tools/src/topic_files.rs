//! `raftline apply` and `raftline export`: topics, group configs, ACLs, quotas and schemas as files.
//!
//! `files` reads each format into a `node` tree, from which `desired` builds one model. `plan` compares that model with
//! the `cluster_state` without any I/O, and [`apply`] makes the resulting changes.

pub mod apply;
mod cluster_state;
mod desired;
pub mod export;
mod files;
mod limits;
mod node;
mod plan;
