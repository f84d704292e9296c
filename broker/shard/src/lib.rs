//! A shard: many Raft groups (topic partitions and the coordinator) as one pure function.
//!
//! `Shard::turn(now, answers, events, &mut effects)` takes what happened and says what to do. It does no I/O, reads no
//! clock, starts no thread and never sees record bytes: payloads pass through as an opaque `P`.
//! The driver (the executor, or the simulator) does this, turn by turn:
//!
//! 1. take a bounded batch of what has happened, and the answers to the last turn's effects;
//! 2. `turn`;
//! 3. carry out the effects in order; feed answers that are there at once (`Replicated`, `Opened`, …) into the next turn;
//! 4. issue one sync for all that was written; feed `LogDurable` and `HardStateDurable` when it is done.
//!
//! In reading order: [`types`] (events, effects), [`config`], [`shard`] (who gets which event, the turn, deadlines), `group`
//! (one Raft group: its stages, its log's end, the engine's outputs as effects), `partition` and [`coordinator`] (what groups
//! are for) with `kind` (what each of them hears) and `replica` (who tells them), [`image`], [`pulse`] (with `wall`), `peers`, [`limits`].
#![no_std]
#![forbid(unsafe_code)]
#![deny(clippy::wildcard_enum_match_arm)]

extern crate alloc;

pub mod config;
pub mod coordinator;
pub mod group_ranges;
pub mod image;
pub mod limits;
pub mod pulse;
pub mod shard;
pub mod types;

mod group;
mod kind;
mod pacer;
mod partition;
mod peers;
mod replica;
mod wall;

pub use config::ShardConfig;
pub use shard::Shard;
pub use wall::{ClockDoubt, distance as wall_distance};
