//! Postpones retention and compaction after a start, until the shard has the controller's metadata.
//!
//! Without this, a broker could delete records by a config that no longer holds:
//!
//! 1. An operator raises `retention.ms` while the broker is down, or just before it crashes.
//! 2. The broker restarts with its old metadata, and becomes the partition's leader.
//! 3. It checks retention before it hears from the controller.

use crate::view::NodeView;
use raftline_executor::payload::Payload;
use raftline_proto::ids::{GroupId, Index, NodeId};
use raftline_shard::types::{Effect, Event};
use std::collections::BTreeSet;

/// The clean-up checks that wait for current metadata.
pub(super) struct CleanupHold {
    node: NodeId,
    /// The metadata index at which this broker had caught up. A shard receives that metadata a little later.
    current_at: Option<Index>,
    surveys: BTreeSet<GroupId>,
}

impl CleanupHold {
    pub(super) const fn new(node: NodeId) -> Self {
        Self {
            node,
            current_at: None,
            surveys: BTreeSet::new(),
        }
    }

    /// Returns the metadata index from which a shard may clean up, once it is known.
    pub(super) fn current_at(&mut self, view: &NodeView) -> Option<Index> {
        if self.current_at.is_none() && !view.may_lack_topics(self.node) {
            self.current_at = Some(view.image().applied);
        }

        self.current_at
    }

    /// Removes the clean-up checks from a turn's effects. A retention check carries the outdated limits, so its
    /// partition is asked to repeat it.
    pub(super) fn withhold(
        &mut self,
        effects: &mut Vec<Effect<Payload>>,
        answers: &mut Vec<Event<Payload>>,
    ) {
        effects.retain(|effect| match *effect {
            Effect::FindExpired { group, .. } | Effect::MeasureLocal { group, .. } => {
                answers.push(Event::TimesScanned { group });
                false
            }
            Effect::Survey { group } => {
                self.surveys.insert(group);
                false
            }
            _ => true,
        });
    }

    /// Returns the compaction checks that were withheld.
    pub(super) fn release(self) -> impl Iterator<Item = Effect<Payload>> {
        self.surveys
            .into_iter()
            .map(|group| Effect::Survey { group })
    }
}
