//! Disk work that runs beside the shards: fsyncs, preallocating, scrubbing, deleting and probing.

pub mod clock_file;
pub(crate) mod disk_probe;
pub(crate) mod file_reclaimer;
pub(crate) mod preallocator;
pub(crate) mod scrubber;
pub(crate) mod sync_pool;
pub mod thread_pool;
