//! Followers that are not in sync and that no commit waits for: what a leader sends them is paced, and its rate is told.

use super::Partition;
use crate::group::status::RaftStatus;
use crate::pacer::Pacer;
use alloc::collections::BTreeMap;
use core::time::Duration;
use raftline_proto::ids::{Index, NodeId};
use raftline_proto::time::Monotonic;

/// What a leader measures, in one term.
#[derive(Debug, Default)]
pub(crate) struct CatchUp {
    /// An entry that is not committed yet, and when it was appended.
    timed: Option<(Index, Monotonic)>,
    /// [`Partition::committed_bytes`] at the end of the last turn.
    committed_bytes: Option<u64>,
    copies: BTreeMap<NodeId, CopyRate>,
}

#[derive(Debug)]
struct CopyRate {
    since: Monotonic,
    bytes: u64,
    /// Of the span before `since`.
    bytes_per_second: u64,
}

impl CatchUp {
    /// So much has left for a follower that catches up.
    pub fn sent(&mut self, node: NodeId, bytes: u64, now: Monotonic) {
        let copy = self.copies.entry(node).or_insert(CopyRate { since: now, bytes: 0, bytes_per_second: 0 });
        copy.bytes += bytes;
        if now >= copy.since + RATE_SPAN {
            *copy = CopyRate {
                since: now,
                bytes: 0,
                bytes_per_second: copy.bytes.saturating_mul(1_000_000) / (now.0 - copy.since.0),
            };
        }
    }

    /// How fast a follower caught up lately; zero if that is not known.
    pub fn bytes_per_second(&self, node: NodeId) -> u64 {
        self.copies.get(&node).map_or(0, |copy| copy.bytes_per_second)
    }
}

impl Partition {
    /// Whether the group can wait for this follower.
    pub fn is_paced(&self, node: NodeId, status: &RaftStatus<'_>) -> bool {
        !self.in_sync.has(node) && status.is_majority(|voter| self.in_sync.has(voter))
    }

    /// A leader's turn is over: tells the pacer what was committed, and how soon.
    pub fn inform(&mut self, pacer: &mut Pacer, status: &RaftStatus<'_>, now: Monotonic) {
        let CatchUp { timed, committed_bytes, copies } = &mut self.catch_up;
        if let Some((_, since)) = timed.take_if(|(index, _)| *index <= status.commit) {
            pacer.observe(now, now.since(since));
        }
        if status.last() > status.commit {
            timed.get_or_insert((status.last(), now));
        }
        copies.retain(|node, copy| !self.in_sync.has(*node) && now < copy.since + RATE_SPAN * 5);
        if copies.is_empty() {
            // An empty tree keeps its root, and most groups are idle.
            copies.clear();
        }
        if let Some(before) = committed_bytes.replace(self.committed_bytes) {
            pacer.credit((self.committed_bytes - before) * copies.len() as u64);
        }
    }
}

/// A rate is that of about so long.
const RATE_SPAN: Duration = Duration::from_secs(1);
