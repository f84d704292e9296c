//! Raftline's storage: one segmented log per group, one state file per shard, and the disk abstraction beneath them.
//!
//! This crate opens no sockets, reads no clock and makes no protocol decisions. It starts threads only to replay and
//! checkpoint the journal.
//!
//! After [`Log::open`], each turn makes any number of [`Log::append`] calls and one [`Log::write`]. [`Log::begin_sync`]
//! then returns a ticket, which runs on any thread and is confirmed with [`Log::durable_through`]. Hard states use the
//! same pattern through [`StateFile`]. [`SyncSet`] merges the tickets of many logs into one round, and the
//! [`SharedJournal`] covers the small ones with one write. A failed fsync is fatal: stop the process.
//!
//! [`compact`] follows the same pattern: run a job on any thread, then install its result.
//!
//! Reading order: [`disk`] (the traits), [`real`] with `bytes_in_memory`, `map` and `direct`, [`sim`], [`segment`], `index`,
//! `recover`, [`log`], `write_buffer`, `write`, `tail`, `roll`, `allocate`, `reserve`, `files`, `durable`, `truncate`, `trim`, `footer`,
//! `segment_summary`, `summary_drafts`, `snapshot_repair`, `strays`, [`repair`], [`salvage`], [`ship`], `cursor`, [`read`], `read_view`, `deferred`, [`scrub`],
//! `listing`, [`compact`], [`sync`], [`journal`], [`state`], [`error`]. `FORMAT.md` has the byte layouts.
mod allocate;
mod bytes_in_memory;
pub mod compact;
mod cursor;
mod deferred;
mod direct;
pub mod disk;
mod durable;
pub mod error;
mod files;
mod footer;
mod index;
pub mod journal;
mod listing;
pub mod log;
mod map;
mod memberships;
mod mounts;
pub mod read;
mod read_view;
pub mod real;
mod recover;
pub mod repair;
mod reserve;
mod roll;
pub mod salvage;
pub mod scrub;
pub mod segment;
mod segment_summary;
mod segment_times;
pub mod ship;
pub mod sim;
mod snapshot_repair;
pub mod state;
mod strays;
mod summary_drafts;
pub mod sync;
mod tail;
mod time_search;
pub mod torn_marker;
mod trim;
mod truncate;
mod write;
mod write_buffer;

pub use allocate::Allocation;
pub use compact::{Compacted, Compaction, CompactionExtent, CompactionRule, SegmentInstall};
pub use deferred::{DeferredRead, SearchKey};
pub use disk::{DirHold, Disk, DiskFile, is_bad_sector, is_out_of_descriptors};
pub use error::{
    AppendError, CORRUPTION_ADVICE, CompactionError, Damage, InstallError, OpenError, ReadError,
};
pub use files::{OPEN_FILES_MAX, log_dir, logs_dir};
pub use footer::FooterJob;
pub use journal::{
    JournalJob, JournalJobDone, JournalSpace, JournalWrite, LapLimits, Overlay, SharedJournal,
};
pub use listing::SegmentListing;
pub use log::{Log, LogOptions};
pub use map::pages_lost;
pub use mounts::copy_on_write_filesystem;
pub use read::{BatchesRead, EntriesRead, Receiver};
pub use read_view::{BegunRead, ReadView};
pub use real::{RealDisk, take_uncached_bytes};
pub use recover::{Recovery, SegmentReport};
pub use reserve::{SpaceDemand, SpaceStatus};
pub use scrub::{Scrub, Scrubbed, Suspect};
pub use segment_summary::SegmentSummary;
pub use sim::SimDisk;
pub use snapshot_repair::{SnapshotRepair, repair_with_snapshot};
pub use state::{
    FloorsFile, GROUPS_UNKNOWN, GroupState, LazyWrites, STATE_REBUILD_ADVICE, StateError,
    StateFile, StateReplacement, StateTicket,
};
pub use strays::quarantine_strays;
pub use sync::{SyncPart, SyncPoint, SyncSet, SyncTicket};
pub use tail::{TailBudget, TailLimits};
pub use trim::{ExpiredPrefix, TrimReport};
