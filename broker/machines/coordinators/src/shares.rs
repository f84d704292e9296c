//! Share groups (KIP-932): many consumers read the same partitions and acknowledge single records
//! (docs/internals/share-groups.md).
//!
//! Two pure state machines share the work:
//! - A [`Queue`] runs at a partition's leader, once for each group. It decides who receives which record.
//! - The [`ShareCoordinator`] runs on a partition of `__share_group_state`. It stores the members of its groups, and
//!   the progress that their queues write.
//!
//! A queue answers a consumer only after the coordinator has committed the change. The coordinator accepts writes from
//! one queue per partition, so a deposed leader can neither deliver nor acknowledge once its successor has started.
//!
//! Suggested reading order: [`queue`], `unfinished`, `pages` and `cache`; then `coordinator`, `record`, `membership`,
//! `spread` and `progress`; and [`limits`].

mod cache;
mod coordinator;
pub mod limits;
mod membership;
mod pages;
mod progress;
pub mod queue;
mod record;
mod setbacks;
mod spread;
mod unfinished;

pub use coordinator::{ShareAnswer, ShareCoordinator};
pub use queue::Queue;
