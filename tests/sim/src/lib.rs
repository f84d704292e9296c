//! The deterministic simulator, which runs a whole cluster from one seed, on one thread, in virtual time.
//!
//! It runs the production shard, executor and storage code, and replaces exactly four things: the clock ([`heap`]),
//! the disk (`raftline_storage::SimDisk`), the network ([`network`]) and the bucket ([`object_store`]). The seed
//! determines everything ([`plan`], [`random`]), so the same seed produces the same events ([`trace`]).
//!
//! After every event, the checkers ([`check`]) examine observations ([`facts`]) taken from the bytes of the logs and
//! from the durable state of the disks. Coverage marks ([`marks`]) record which situations a run reached.
//!
//! In reading order: [`plan`], [`world`], [`node`], [`clients`], [`facts`], [`check`], [`run`], [`campaign`].
#![forbid(unsafe_code)]

pub mod campaign;
pub mod check;
pub mod cli;
pub mod clients;
pub mod counter;
pub mod facts;
pub mod heap;
pub mod ledger;
pub mod marks;
pub mod network;
pub mod node;
pub mod object_store;
pub mod plan;
pub mod random;
pub mod run;
pub mod shrink;
pub mod source_log;
pub mod trace;
pub mod world;
