//! Decides which followers catch up under a rate limit, and measures their catch-up rate. A follower is limited if it
//! is out of sync and commits do not depend on it.

use super::Partition;
use crate::group::status::RaftStatus;
use crate::pacer::Pacer;
use alloc::collections::BTreeMap;
use core::time::Duration;
use raftline_proto::ids::{Index, NodeId};
use raftline_proto::time::Monotonic;

/// The commit latency and follower catch-up rates that a leader measures during one term.
#[derive(Debug, Default)]
pub(crate) struct CatchUp {
    /// An uncommitted entry whose commit latency is being measured, and the time of its append.
    timed: Option<(Index, Monotonic)>,
    /// The value of [`Partition::committed_bytes`] after the previous batch of events.
    committed_bytes: Option<u64>,
    copies: BTreeMap<NodeId, CopyRate>,
}

#[derive(Debug)]
struct CopyRate {
    since: Monotonic,
    bytes: u64,
    /// The follower's catch-up rate in the last complete measurement period, which ended at `since`.
    bytes_per_second: u64,
}

impl CatchUp {
    /// Records the bytes sent to a follower that is catching up.
    pub fn sent(&mut self, node: NodeId, bytes: u64, now: Monotonic) {
        let copy = self.copies.entry(node).or_insert(CopyRate {
            since: now,
            bytes: 0,
            bytes_per_second: 0,
        });
        copy.bytes += bytes;

        if now >= copy.since + RATE_SPAN {
            *copy = CopyRate {
                since: now,
                bytes: 0,
                bytes_per_second: copy.bytes.saturating_mul(1_000_000) / (now.0 - copy.since.0),
            };
        }
    }

    /// Returns a follower's recent catch-up rate, or zero if it is unknown.
    pub fn bytes_per_second(&self, node: NodeId) -> u64 {
        self.copies
            .get(&node)
            .map_or(0, |copy| copy.bytes_per_second)
    }
}

impl Partition {
    /// Returns whether this follower's catch-up is rate-limited. It is if the follower is out of sync, and the in-sync
    /// replicas form a majority without it.
    pub fn is_paced(&self, node: NodeId, status: &RaftStatus<'_>) -> bool {
        !self.in_sync.has(node) && status.is_majority(|voter| self.in_sync.has(voter))
    }

    /// Reports the committed bytes and the commit latency to the rate limiter that slows down lagging replicas. The
    /// leader calls this after each batch of events.
    pub fn update_pacer(&mut self, pacer: &mut Pacer, status: &RaftStatus<'_>, now: Monotonic) {
        let CatchUp {
            timed,
            committed_bytes,
            copies,
        } = &mut self.catch_up;
        if let Some((_, since)) = timed.take_if(|(index, _)| *index <= status.commit) {
            pacer.observe(now, now.since(since));
        }
        if status.last() > status.commit {
            timed.get_or_insert((status.last(), now));
        }

        if !copies.is_empty() {
            copies
                .retain(|node, copy| !self.in_sync.has(*node) && now < copy.since + RATE_SPAN * 5);
            if copies.is_empty() {
                // Free the root node that an empty `BTreeMap` keeps, since most groups are idle.
                copies.clear();
            }
        }

        if let Some(before) = committed_bytes.replace(self.committed_bytes) {
            pacer.credit((self.committed_bytes - before) * copies.len() as u64);
        }
    }
}

/// The approximate period over which a rate is measured.
const RATE_SPAN: Duration = Duration::from_secs(1);
