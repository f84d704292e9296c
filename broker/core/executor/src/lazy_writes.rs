//! Decides which appends may stay in memory until their fsync (docs/decisions/0042).
//!
//! `memory` durability acknowledges a batch before any fsync, and must survive `kill -9` of all brokers. Its entries are
//! therefore written to the segment at once, on the leader and on the followers.

use std::collections::BTreeSet;

use raftline_proto::ids::GroupId;
use raftline_raft::types::{AckWanted, Message};
use raftline_shard::types::{DiskSpace, Durability, Event};
use raftline_storage::{Disk, TailLimits};

use super::Executor;
use crate::payload::Payload;

/// The conditions under which a shard's logs keep new entries in memory.
#[derive(Default)]
pub(crate) struct LazyWritePolicy {
    limits: Option<TailLimits>,
    /// A late write has no client to report an error to, and stops the process. A copy-on-write file system that is
    /// nearly full may reject a write even into preallocated space.
    is_disk_low: bool,
    /// The groups whose entries may be acknowledged before their fsync, in this iteration of the event loop.
    eager: BTreeSet<GroupId>,
}

impl LazyWritePolicy {
    /// Starts an iteration of the event loop in which the shard handles `events`.
    pub(crate) fn begin_turn(&mut self, events: &[Event<Payload>]) {
        self.eager.clear();
        for event in events {
            match event {
                Event::Produce { produce, .. } if produce.durability == Durability::Memory => {
                    self.eager.insert(produce.group);
                }
                Event::Peer {
                    group,
                    message:
                        Message::Append {
                            ack: AckWanted::Memory,
                            ..
                        },
                    ..
                } => {
                    self.eager.insert(*group);
                }
                Event::DiskSpace(disk) => self.is_disk_low = *disk != DiskSpace::Enough,
                _ => {}
            }
        }
    }

    /// Returns the limits of the group's tail, or `None` if its entries must be written now. The metadata log is always
    /// written at once, because it is small and offline recovery depends on it.
    pub(crate) fn limits_for(&self, group: GroupId) -> Option<&TailLimits> {
        let is_lazy = !self.is_disk_low && group != GroupId::METADATA;
        self.limits
            .as_ref()
            .filter(|_| is_lazy && !self.eager.contains(&group))
    }
}

impl<D: Disk> Executor<D> {
    /// Lets the logs keep new entries in memory within `limits`.
    #[must_use]
    pub fn with_tails(mut self, limits: TailLimits) -> Self {
        self.logs.lazy_writes.limits = Some(limits);
        self
    }
}
