//! The shard and heartbeat threads, and how requests reach them and responses return.

pub mod completion;
pub mod coordinator;
pub mod handle;
pub mod inbox;
pub mod pulse;
pub(crate) mod relay;
pub mod seat;
pub(crate) mod shard_thread;
pub(crate) mod sinks;
pub mod tracer;
