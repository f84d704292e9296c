//! Distinguishes a slow broker from a lost message, so that an overloaded cluster does not add probes to its load
//! (docs/decisions/0043).
//!
//! A connection delivers appends in order. While a broker has acknowledged none that was sent after a group's append,
//! that append is probably still queued there.

use super::{Group, Stage};
use crate::limits::RESEND_DELAY_MAX;
use alloc::collections::BTreeMap;
use raftline_proto::ids::NodeId;
use raftline_proto::time::Monotonic;
use raftline_raft::types::{AppendResult, Message};

/// For each broker, the send time of the newest append of any group that it has acknowledged as fsynced.
#[derive(Debug, Default)]
pub(crate) struct Acknowledgements(BTreeMap<NodeId, Monotonic>);

impl Acknowledgements {
    /// Records a message, before the group handles it.
    #[inline]
    pub fn observe(&mut self, group: &Group, from: NodeId, message: &Message) {
        if let Message::AppendReply {
            result: AppendResult::Matched { durable, .. },
            ..
        } = message
            && let Stage::Open(raft) = &group.stage
            && let Some(peer) = raft.peers().find(|peer| peer.node == from)
            && let Some(sent) = peer.asked_since
            && *durable > peer.matched
        {
            let newest = self.0.entry(from).or_default();
            *newest = sent.max(*newest);
        }
    }

    /// Restarts the group's expired resend timers for the followers that have acknowledged no later append.
    pub fn postpone_resends(&self, group: &mut Group, now: Monotonic) {
        let Stage::Open(raft) = &mut group.stage else {
            return;
        };

        raft.postpone_resends(now, |node, waited| {
            waited < RESEND_DELAY_MAX
                && self
                    .0
                    .get(&node)
                    .is_some_and(|newest| now.since(*newest) >= waited)
        });
    }
}
