//! Whether what this node knows of the cluster is good enough to answer clients with: it was away, and topics were made.

use std::sync::atomic::Ordering;
use std::time::Duration;

use raftline_proto::ids::{GroupId, NodeId};

use super::{GroupLeader, NodeView};

impl NodeView {
    /// Waits until this node, `own`, has all metadata that was committed before it started, but not longer than `wait`: then
    /// clients may be answered ([`NodeView::current`]).
    pub(crate) async fn catch_up(&self, own: NodeId, wait: Duration) {
        let mut changes = self.changes();
        let caught_up = async { while !self.has_caught_up(own) && changes.changed().await.is_ok() {} };
        if tokio::time::timeout(wait, caught_up).await.is_err() {
            tracing::warn!(
                "this broker has no contact with the controller: clients may receive outdated topic metadata"
            );
        }
        self.is_current.send_replace(true);
    }

    /// Waits until this node's metadata is as good as it gets soon after a start. A topic that was made while it was away would
    /// be unknown, and a consumer by pattern would drop it.
    pub(crate) async fn current(&self) {
        // The sender lives as long as this view.
        let _ = self.is_current.subscribe().wait_for(|is_current| *is_current).await;
    }

    /// Whether a topic that is not known to this node, `own`, may be there all the same: it has not heard yet of all that was
    /// committed before it started.
    pub(crate) fn may_lack_topics(&self, own: NodeId) -> bool {
        let has_all = self.has_all_topics.load(Ordering::Relaxed) || self.has_caught_up(own);
        self.has_all_topics.store(has_all, Ordering::Relaxed);
        !has_all
    }

    /// Whether an entry of the present leader's term is applied, and with it all that is older, and as much as that leader had
    /// applied when it was heard.
    fn has_caught_up(&self, own: NodeId) -> bool {
        let Some(GroupLeader { term, leader: Some(leader), .. }) = self.leader(GroupId::COORDINATOR) else {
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
    fn a_node_has_caught_up_with_the_leader_that_it_hears() {
        let view = NodeView::default();
        let (own, peer) = (NodeId(1), NodeId(2));
        let knows = |applied, term| {
            let image =
                MetadataImage { applied: Index(applied), term: Term(term), ..MetadataImage::default() };
            view.set_image(Arc::new(image));
            view.has_caught_up(own)
        };
        let led_by = |leader, term| {
            let leader = GroupLeader { term: Term(term), leader, role: Role::Follower };
            view.set_leader(GroupId::COORDINATOR, leader);
        };
        assert!(!knows(9, 3));
        led_by(None, 4);
        assert!(!knows(9, 4), "nobody leads");
        led_by(Some(own), 4);
        assert!(!knows(9, 3), "what came before may not be committed yet");
        assert!(knows(10, 4));
        led_by(Some(peer), 5);
        assert!(!knows(11, 5), "it has not said how much there is");
        view.heard_of_applied(peer, Index(12));
        assert!(!knows(11, 5) && !knows(12, 4));
        assert!(view.may_lack_topics(own));
        assert!(knows(12, 5) && !view.may_lack_topics(own));
        led_by(None, 6);
        assert!(!view.may_lack_topics(own), "it had all that was there before its start");
    }
}
