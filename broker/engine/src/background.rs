//! Disk work that runs beside the shards: fsyncs, preallocating, scrubbing, deleting and probing.

pub mod clock_note;
pub(crate) mod disk_probe;
pub(crate) mod freer;
pub(crate) mod preallocator;
pub(crate) mod scrubber;
pub(crate) mod sync_pool;
pub mod thread_pool;
