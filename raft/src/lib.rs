//! Raftline's Raft engine: one replica of one group, as a pure state machine.
//!
//! [`Raft`] performs no I/O, reads no clock and never sees payload bytes. It sees an entry's term, index, size and
//! kind. The caller, called the driver, uses it as follows:
//!
//! 1. Pass each event to [`Raft::step`] or [`Raft::propose`], and perform the [`Output`](types::Output)s in order.
//! 2. Call [`Raft::flush`] once after a batch of inputs. It emits the appends and acknowledgements of the whole batch.
//! 3. Call `step` with [`Input::Tick`](types::Input::Tick) when [`Raft::deadline`] has passed.
//!
//! The driver never has to wait for the disk. The engine withholds any output that depends on a write until it receives
//! the matching [`Input::LogDurable`](types::Input::LogDurable) or
//! [`Input::HardStateDurable`](types::Input::HardStateDurable).
//!
//! Reading order: [`types`] (inputs, outputs, messages), [`config`], `raft` (state, input dispatch, timers),
//! `election`, `leader` with `leader_state`, `progress` and `quorum`, `follower`, `transfer`, `membership`, `log` with
//! `term_map`, `views`, [`limits`].
#![no_std]
#![forbid(unsafe_code)]
#![deny(clippy::wildcard_enum_match_arm)]

extern crate alloc;

pub mod config;
pub mod limits;
pub mod types;

mod election;
mod follower;
mod leader;
mod leader_state;
mod lease;
mod log;
mod membership;
mod progress;
mod quorum;
mod raft;
mod random;
mod term_map;
mod thrift;
mod torn_tail;
mod transfer;
mod views;
mod witness;

pub use config::Config;
pub use membership::Pursuit;
pub use raft::Raft;
pub use views::PeerView;
