//! A shard: many Raft groups (topic partitions and the metadata group) as one pure function.
//!
//! `Shard::turn(now, answers, events, &mut effects)` takes events and returns effects. It performs no I/O, reads no
//! clock, starts no thread and never sees record bytes: payloads pass through as an opaque `P`. The driver (the
//! executor or the simulator) repeats these steps:
//!
//! 1. Collect a bounded batch of events, and the results of the last turn's effects.
//! 2. Call `turn`.
//! 3. Perform the effects in order, and pass immediate results (`Replicated`, `Opened`, …) to the next turn.
//! 4. Start one sync round for all writes, and deliver `LogDurable` and `HardStateDurable` when it completes.
//!
//! The modules, in reading order:
//!
//! - [`types`] and [`config`]: events, effects and settings.
//! - [`shard`]: event routing, the turn and timers.
//! - `group`: one Raft group, with its lifecycle, log tail and outputs.
//! - `partition` and [`controller`]: the two kinds of group, which `kind` and `replica` connect to Raft.
//! - [`image`]: the cluster's metadata.
//! - [`heartbeat`], `clock_skew` and `peers`: heartbeats, clock checks and peer health.
//! - [`limits`]: bounds and feature levels.
#![no_std]
#![forbid(unsafe_code)]
#![deny(clippy::wildcard_enum_match_arm)]

extern crate alloc;

pub mod config;
pub mod controller;
mod deadlines;
pub mod group_ranges;
pub mod heartbeat;
pub mod image;
pub mod limits;
pub mod shard;
pub mod topic_configs;
pub mod types;

mod clock_skew;
mod group;
mod kind;
pub mod old_formats;
mod pacer;
mod partition;
mod peers;
mod replica;

pub use clock_skew::{ClockDoubt, distance as wall_distance};
pub use config::ShardConfig;
pub use shard::Shard;
