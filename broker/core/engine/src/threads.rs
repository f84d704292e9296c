//! The shard and heartbeat threads, and how requests reach them and responses return.

pub mod cold_reads;
pub mod completion;
pub mod controller;
pub mod handle;
pub mod heartbeat;
pub mod inbox;
pub mod inbox_lock;
pub mod reply_set;
pub(crate) mod shard_thread;
pub(crate) mod sinks;
mod submission;
pub(crate) mod thread_handoff;
pub mod tracer;
