//! Raftline's storage: one segmented log per group, one state file per shard, and the disk abstraction beneath them.
//!
//! This crate opens no sockets, reads no clock and makes no protocol decisions. It starts threads only to replay the
//! journal at startup.
//!
//! After [`Log::open`], each turn makes any number of [`Log::append`] calls and one [`Log::write`]. [`Log::begin_sync`]
//! then returns a ticket, which runs on any thread and is confirmed with [`Log::durable_through`]. Hard states use the
//! same pattern through [`StateFile`]. [`SyncSet`] merges the tickets of many logs into one round, and the
//! [`SharedJournal`] covers the small ones with one write. A failed fsync is fatal: stop the process.
//!
//! [`compact`] follows the same pattern: run a job on any thread, then install its result.
//!
//! Reading order: [`disk`] (the traits), [`real`] with `bytes_in_memory` and `map`, [`sim`], [`segment`], `index`,
//! `recover`, [`log`], `write_buffer`, `roll`, `allocate`, `demand`, `files`, `durable`, `truncate`, `trim`, `footer`,
//! `outline`, `drafts`, `mend`, `strays`, [`repair`], [`ship`], `cursor`, [`read`], `excerpt`, `deferred`, [`scrub`],
//! `listing`, [`compact`], [`sync`], [`journal`], [`state`], [`error`]. `FORMAT.md` has the byte layouts.
mod allocate;
mod bytes_in_memory;
pub mod compact;
mod cursor;
mod deferred;
mod demand;
pub mod disk;
mod drafts;
mod durable;
pub mod error;
mod excerpt;
mod files;
mod footer;
mod index;
pub mod journal;
mod listing;
pub mod log;
mod map;
mod memberships;
mod mend;
mod mounts;
mod outline;
pub mod read;
pub mod real;
mod recover;
pub mod repair;
mod roll;
pub mod scrub;
pub mod segment;
pub mod ship;
pub mod sim;
pub mod state;
mod strays;
pub mod sync;
mod trim;
mod truncate;
mod write_buffer;

pub use allocate::Allocation;
pub use compact::{Compacted, Compaction, CompactionFacts, CompactionRule, Placement};
pub use deferred::{DeferredRead, SearchKey};
pub use demand::{Demand, Room};
pub use disk::{DirHold, Disk, DiskFile, is_bad_sector, is_shortage};
pub use error::{AdoptError, AppendError, CompactionError, Damage, OpenError, PUT_IT_BACK, ReadError};
pub use excerpt::{BegunRead, Excerpt};
pub use files::{OPEN_FILES_MAX, log_dir, logs_dir};
pub use footer::FooterJob;
pub use journal::{JournalJob, JournalJobDone, JournalWrite, LapLimits, Overlay, SharedJournal};
pub use listing::Listing;
pub use log::{Log, LogOptions};
pub use map::{lease_file, pages_lost};
pub use mend::{Mended, mend};
pub use outline::Outline;
pub use read::{BatchesRead, EntriesRead, Receiver};
pub use real::RealDisk;
pub use recover::{Recovery, SegmentFacts};
pub use scrub::{Scrub, Scrubbed, Suspect};
pub use sim::SimDisk;
pub use state::{
    FloorsFile, GROUPS_UNKNOWN, GroupState, Lazy, Replacement, StateError, StateFile, StateTicket,
};
pub use strays::put_strays_aside;
pub use sync::{SyncPart, SyncPoint, SyncSet, SyncTicket};
pub use trim::{LetGo, Outlived};
