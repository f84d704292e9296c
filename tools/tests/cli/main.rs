//! Tests of the CLI and the client against broker processes.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod basics;
mod cli_examples;
mod client;
mod cluster;
mod cluster_size;
mod common;
mod compacted;
mod damaged;
mod demo;
mod deployment;
mod dev;
mod diagnostics;
mod error_advice;
mod flipped_bits;
mod groups;
mod health;
mod journal;
mod operator_mistakes;
mod protocol_mismatch;
mod queue_commands;
mod queues;
mod recovery_procedures;
mod released_data;
mod released_examples;
mod replacement;
mod restarts;
mod saved_files;
mod schemas;
mod secure;
mod tables;
mod terminal;
mod timeouts;
mod topic_commands;
mod transactions;
mod wording;
