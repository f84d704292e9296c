//! Decides when a restarted broker's metadata is recent enough to serve clients, since topics may have been created
//! while it was down.

use std::sync::atomic::Ordering;
use std::time::Duration;

use raftline_proto::ids::{GroupId, NodeId};

use super::{GroupLeader, NodeView};

impl NodeView {
    /// Waits at most `wait` until broker `own` has applied all metadata committed before its start. Then releases the
    /// waiters in [`NodeView::current`].
    pub async fn catch_up(&self, own: NodeId, wait: Duration) {
        let mut changes = self.changes();
        let caught_up =
            async { while self.may_lack_topics(own) && changes.changed().await.is_ok() {} };
        if tokio::time::timeout(wait, caught_up).await.is_err() {
            tracing::warn!(
                event_type = "metadata_outdated",
                "this broker has no contact with the controller: clients may receive outdated topic \
                 metadata, and writes and linearizable reads fail unless stale-metadata-writes is set. Check the network, and \
                 that a majority of the brokers is running"
            );
        }
        self.is_current.send_replace(true);
    }

    /// Returns true if broker `own` of an existing cluster has given up waiting in [`NodeView::catch_up`], and has not
    /// caught up since.
    pub(crate) fn has_outdated_metadata(&self, own: NodeId) -> bool {
        let has_waited = *self.is_current.borrow();

        has_waited && self.may_lack_topics(own) && self.image().cluster.is_some()
    }

    /// Returns the controller, once broker `own` has caught up after its start and has an entry of that controller's
    /// term.
    pub(crate) fn followed_controller(&self, own: NodeId) -> Option<NodeId> {
        let known = self.leader(GroupId::METADATA)?;
        if self.may_lack_topics(own) || self.image().term != known.term {
            return None;
        }

        known.leader
    }

    /// Waits until this broker has applied the metadata that was committed before its start, or has given up waiting
    /// for it. Without this wait, a topic created while the broker was down would be unknown, and a consumer that
    /// subscribes by pattern would drop it.
    pub async fn current(&self) {
        // The sender lives as long as this view.
        let _ = self
            .is_current
            .subscribe()
            .wait_for(|is_current| *is_current)
            .await;
    }

    /// Returns true if a topic unknown to broker `own` may still exist, because the broker has not yet applied all
    /// metadata committed before its start.
    pub fn may_lack_topics(&self, own: NodeId) -> bool {
        if self.has_all_topics.load(Ordering::Relaxed) {
            return false;
        }
        if !self.has_caught_up(own) {
            return true;
        }

        self.has_all_topics.store(true, Ordering::Relaxed);
        false
    }

    /// Returns true if this broker has applied an entry of the current controller's term, and everything that the
    /// controller has reported as applied.
    fn has_caught_up(&self, own: NodeId) -> bool {
        let Some(GroupLeader {
            term,
            leader: Some(leader),
            ..
        }) = self.leader(GroupId::METADATA)
        else {
            return false;
        };

        let image = self.image();
        let told = self.applied_elsewhere.read().get(&leader).copied();
        image.term == term && (leader == own || told.is_some_and(|told| image.applied >= told))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftline_proto::ids::{Index, Term};
    use raftline_raft::types::Role;
    use raftline_shard::image::MetadataImage;
    use std::sync::Arc;

    #[test]
    fn broker_has_caught_up_once_it_matches_the_current_controller() {
        let view = NodeView::default();
        let own = NodeId(1);
        let peer = NodeId(2);
        let knows = |applied, term| {
            let image = MetadataImage {
                applied: Index(applied),
                term: Term(term),
                ..MetadataImage::default()
            };
            view.set_image(Arc::new(image));
            view.has_caught_up(own)
        };

        let led_by = |leader, term| {
            let leader = GroupLeader {
                term: Term(term),
                leader,
                role: Role::Follower,
            };
            view.set_leader(GroupId::METADATA, leader);
        };
        assert!(!knows(9, 3));

        led_by(None, 4);
        assert!(!knows(9, 4), "nobody leads");
        led_by(Some(own), 4);
        assert!(!knows(9, 3), "earlier entries may not be committed yet");
        assert!(knows(10, 4));

        led_by(Some(peer), 5);
        assert!(!knows(11, 5), "the controller has not reported its index");
        view.set_peer_applied(peer, Index(12));
        assert!(!knows(11, 5) && !knows(12, 4));
        assert!(view.may_lack_topics(own));
        assert!(knows(12, 5) && !view.may_lack_topics(own));

        led_by(None, 6);
        assert!(!view.may_lack_topics(own), "the broker had caught up once");
    }
}
