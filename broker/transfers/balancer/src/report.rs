//! The load reports that brokers send to the controller, outside the log.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use raftline_proto::ids::{GroupId, NodeId};
use raftline_proto::time::Monotonic;

/// The last report of each broker, with the time at which it arrived.
pub type Reports = BTreeMap<NodeId, (Monotonic, Arc<LoadReport>)>;

/// One broker's capacity and load.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LoadReport {
    /// The broker's release. Different releases mean that an upgrade is in progress.
    pub version: String,
    /// A value that changes with each start of the broker. It reveals a restart that no heartbeat timeout caught.
    pub process: u64,
    /// The brokers that this one considers up.
    pub alive: BTreeSet<NodeId>,
    /// The data directory's file system. Files that await deletion count as free, and the broker's reserve is not part
    /// of the limit.
    pub disk: Usage,
    /// The memory for tables.
    pub memory: Usage,
    pub replicas: Vec<ReplicaLoad>,
    /// The smoothed client traffic that this broker has served, also for replicas that it no longer has.
    pub traffic: Vec<(GroupId, Traffic)>,
}

/// The use of a resource, in bytes. A limit of zero means that it is unknown or unlimited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    pub used: u64,
    pub limit: u64,
}

impl Usage {
    /// Returns the bytes by which the use exceeds `percent` of the limit.
    #[must_use]
    pub const fn excess(self, percent: u32) -> u64 {
        if self.limit == 0 {
            return 0;
        }

        let allowed = (self.limit / 100).saturating_mul(percent as u64);
        self.used.saturating_sub(allowed)
    }

    /// Returns whether the use would stay within `percent` of the limit. Zero bytes always do.
    #[must_use]
    pub const fn has_space(self, bytes: u64, percent: u32) -> bool {
        let after = Self {
            used: self.used.saturating_add(bytes),
            limit: self.limit,
        };

        bytes == 0 || after.excess(percent) == 0
    }
}

/// One replica's size.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReplicaLoad {
    pub group: GroupId,
    pub is_leader: bool,
    /// The size of the local log.
    pub disk_bytes: u64,
    /// The size of the table in memory.
    pub memory_bytes: u64,
    /// Set by the leader of a sharded Redis table's region that has traffic.
    pub slots: Option<SlotLoad>,
}

/// The distribution of a region's traffic over its hash slots.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SlotLoad {
    /// The first slot of the upper half of the traffic. `None` if every split would leave less than a fifth of the
    /// traffic on one side.
    pub median: Option<u16>,
    pub hottest: u16,
    /// The hottest slot's share of the region's traffic.
    pub hottest_percent: u8,
}

/// A partition's client traffic: bytes per second in a report, and bytes in total as a meter's input.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    /// The bytes that the broker appended as the leader. Every other replica receives them too.
    pub written: u64,
    /// The bytes that the broker served to consumers and to a table's clients.
    pub read: u64,
}
