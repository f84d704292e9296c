//! Tests of partitions, the controller and topic configs.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod access;
mod balancer;
mod conversations;
mod group_configs;
mod links;
mod schemas;
mod topic_configs;
mod topic_defaults;
