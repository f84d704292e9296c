//! Disk work that runs on separate threads so that it cannot block request handling: fsyncs, preallocating space,
//! verifying checksums, deleting files and checking that the disk responds.

pub mod clock_file;
pub(crate) mod disk_probe;
pub(crate) mod file_reclaimer;
pub(crate) mod preallocator;
pub(crate) mod scrubber;
pub(crate) mod sync_pool;
pub mod thread_pool;
