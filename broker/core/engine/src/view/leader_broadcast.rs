//! Broadcasts this broker's leaderships and their in-sync replicas, so that any broker can answer a client's metadata
//! request. It also broadcasts which of this broker's replicas are offline, and how far it has applied the metadata.
//! The controller waits for the latter before it acknowledges a change.
//!
//! A leader announces itself to every peer, and again when its leadership or in-sync replicas change. Followers learn
//! the leader from Raft, but not the in-sync replicas. Brokers without a running replica learn both only from these
//! announcements.
//!
//! A peer that reconnects gets every announcement again. It also gets the known state of partitions whose leader is
//! unreachable, because after a restart it must not report an older term to its clients. Finally it gets the groups
//! that it is believed to lead, so that it can announce that it no longer does. Until a successor is elected, no other
//! broker can know that.

use crate::view::NodeView;
use raftline_collections::Order;
use raftline_executor::payload::{PeerBody, PeerMessage, PeerSender, SendOutcome};
use raftline_proto::ids::{GroupId, Index, NodeId};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

/// Broadcasts changes to the peers until the future is dropped.
pub async fn broadcast(view: Arc<NodeView>, own: NodeId, mut peers: impl PeerSender) {
    let mut changes = view.changes();
    let mut told = Announced::default();
    loop {
        changes.borrow_and_update();
        let all = told.broadcast(&view, own, &mut peers);
        let changed = if all {
            changes.changed().await
        } else {
            // A peer's queue was full.
            tokio::time::timeout(RETRY_INTERVAL, changes.changed())
                .await
                .unwrap_or(Ok(()))
        };

        if changed.is_err() {
            return;
        }
    }
}

/// The leadership information that this broker has already sent to each peer, so that it sends only changes.
#[derive(Default)]
struct Announced {
    peers: HashMap<NodeId, AnnouncedPeer>,
    /// The peers that were reachable at the last broadcast, each with a number that changes whenever that peer
    /// reconnects.
    peer_epochs: BTreeMap<NodeId, u64>,
}

struct AnnouncedPeer {
    /// A number that changes whenever the peer reconnects, as it was when this broker last sent the peer its
    /// leaderships.
    epoch: u64,
    /// The sequence number of the last change of this broker's leaderships that was sent to the peer.
    through: u64,
    /// The Raft groups that other brokers lead, and whose leader and in-sync replicas must still be sent to this peer.
    of_others: Vec<GroupId>,
    /// The list of this broker's offline replicas that was last sent to the peer, or `None` if no list was sent yet.
    closed: Option<Vec<GroupId>>,
    /// This broker's applied metadata index as last sent to the peer.
    applied: Option<Index>,
}

impl Announced {
    /// Sends all pending leadership updates. Returns false if some did not fit into a peer's queue.
    fn broadcast(&mut self, view: &NodeView, own: NodeId, sender: &mut impl PeerSender) -> bool {
        let visits = view.peer_epochs();
        self.peers.retain(|peer, _| visits.contains_key(peer));
        for (node, visit) in std::mem::take(&mut self.peer_epochs) {
            if !visits.contains_key(&node) {
                self.forward_leaderships(view, node, visit);
            }
        }

        let mut closed = view.closed();
        closed.order();
        let applied = view.image().applied;
        let mut all = true;

        for (peer, visit) in &visits {
            let told = self
                .peers
                .entry(*peer)
                .or_insert_with(|| AnnouncedPeer::new((*peer, *visit), view, own, &visits));
            if told.epoch != *visit {
                *told = AnnouncedPeer::new((*peer, *visit), view, own, &visits);
            }
            all &= told.broadcast(view, *peer, (&closed, applied), sender);
        }

        self.peer_epochs = visits;
        sender.flush();
        all
    }

    /// Schedules telling newly connected peers which Raft groups the unreachable broker `gone` was leading. Connections
    /// are numbered in order, and `visit` is the last one of `gone`. Peers that connected later need this message,
    /// because `gone` may never have told them itself.
    fn forward_leaderships(&mut self, view: &NodeView, gone: NodeId, visit: u64) {
        let later = self.peers.values_mut().filter(|told| told.epoch > visit);
        let leaderships = view.leaderships();
        for told in later {
            let led = leaderships
                .groups()
                .filter(|group| leaderships.last_leader(*group) == Some(gone));
            told.of_others.extend(led);
        }
    }
}

impl AnnouncedPeer {
    /// Creates the state for a peer that has just connected.
    fn new(
        (peer, visit): (NodeId, u64),
        view: &NodeView,
        own: NodeId,
        visits: &BTreeMap<NodeId, u64>,
    ) -> Self {
        let leaderships = view.leaderships();
        let is_out_of_reach = |group: &GroupId| {
            let leader = leaderships.leader(*group).and_then(|known| known.leader);
            leader.is_none_or(|leader| leader != own && !visits.contains_key(&leader))
        };
        let is_its_own = |group: &GroupId| leaderships.last_leader(*group) == Some(peer);
        let of_others = leaderships
            .groups()
            .filter(|it| is_out_of_reach(it) || is_its_own(it))
            .collect();

        Self {
            epoch: visit,
            through: 0,
            of_others,
            closed: None,
            applied: None,
        }
    }

    /// Sends this peer's pending leadership updates, as many as its queue accepts. Returns true if all were sent.
    fn broadcast(
        &mut self,
        view: &NodeView,
        peer: NodeId,
        (closed, applied): (&[GroupId], Index),
        sender: &mut impl PeerSender,
    ) -> bool {
        let mut send =
            |group, body| sender.send(peer, PeerMessage { group, body }) == SendOutcome::Sent;
        if self.closed.as_deref() != Some(closed) {
            if !send(
                GroupId::METADATA,
                PeerBody::Closed {
                    groups: closed.to_vec(),
                },
            ) {
                return false;
            }
            self.closed = Some(closed.to_vec());
        }

        // Send the index before the leaderships, because a client may be waiting for it.
        if self.applied != Some(applied) {
            if !send(GroupId::METADATA, PeerBody::Applied(applied)) {
                return false;
            }
            self.applied = Some(applied);
        }

        let leaderships = view.leaderships();
        let mut left = ANNOUNCEMENTS_MAX;
        for (change, group, news) in leaderships.news(self.through) {
            if left == 0 || !send(group, PeerBody::Leads(news)) {
                return false;
            }
            self.through = change;
            left -= 1;
        }

        while let Some(group) = self.of_others.pop() {
            let Some(news) = leaderships.news_of(group) else {
                continue;
            };
            if left == 0 || !send(group, PeerBody::Leads(news)) {
                self.of_others.push(group);
                return false;
            }
            left -= 1;
        }

        true
    }
}

/// The maximum number of leadership updates queued for one peer at a time. Raft's vote messages use the same send
/// queue, so the limit leaves space for them.
const ANNOUNCEMENTS_MAX: usize = 4096;

/// The delay before a retry after a full queue.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::view::GroupLeader;
    use raftline_executor::payload::LeaderAnnouncement;
    use raftline_proto::ids::Term;
    use raftline_proto::time::Monotonic;
    use raftline_raft::types::Role;
    use raftline_shard::image::MetadataImage;
    use raftline_shard::types::LivenessChange;

    const OWN: NodeId = NodeId(1);

    #[derive(Default)]
    struct Sent {
        /// The recipient, group, term and leader of each leadership update that was sent.
        news: Vec<(u32, u64, u64, Option<u32>)>,
        closed: Vec<(u32, Vec<u64>)>,
        applied: Vec<(u32, u64)>,
        full: bool,
    }

    impl PeerSender for Sent {
        fn send_by(&mut self, _: Monotonic, to: NodeId, message: PeerMessage) -> SendOutcome {
            self.send(to, message)
        }

        fn flush_unhurried(&mut self, _: Monotonic) {}

        fn deadline(&self) -> Option<Monotonic> {
            None
        }

        fn send(&mut self, to: NodeId, message: PeerMessage) -> SendOutcome {
            if self.full {
                return SendOutcome::Busy;
            }

            match message.body {
                PeerBody::Leads(news) => {
                    let leader = news.leader.map(|node| node.0);
                    self.news.push((to.0, message.group.0, news.term.0, leader));
                }
                PeerBody::Closed { groups } => {
                    self.closed
                        .push((to.0, groups.iter().map(|group| group.0).collect()));
                }
                PeerBody::Applied(index) => self.applied.push((to.0, index.0)),
                other => panic!("{other:?}"),
            }

            SendOutcome::Sent
        }

        fn flush(&mut self) {}
    }

    fn view() -> NodeView {
        let view = NodeView::default();
        for peer in [2, 3] {
            view.set_liveness(NodeId(peer), &LivenessChange::Up, Monotonic::ZERO);
        }
        view
    }

    fn leads(view: &NodeView, group: u64, term: u64) {
        let leader = GroupLeader {
            term: Term(term),
            leader: Some(OWN),
            role: Role::Leader,
        };
        view.set_leader(GroupId(group), leader);
    }

    fn broadcast(told: &mut Announced, view: &NodeView, full: bool) -> (bool, Sent) {
        let mut sent = Sent {
            full,
            ..Sent::default()
        };
        let all = told.broadcast(view, OWN, &mut sent);
        (all, sent)
    }

    #[test]
    fn each_change_is_announced_once_to_every_peer() {
        let view = view();
        let mut told = Announced::default();
        let mut news = |full| {
            let (all, sent) = broadcast(&mut told, &view, full);
            (all, sent.news)
        };
        assert_eq!(news(false), (true, vec![]), "nothing is led");

        leads(&view, 1, 4);
        leads(&view, 2, 5);
        assert_eq!(news(true), (false, vec![]), "a full queue is tried again");

        let led = |to| [(to, 1, 4, Some(1)), (to, 2, 5, Some(1))];
        assert_eq!(news(false), (true, [led(2), led(3)].concat()));
        assert_eq!(news(false), (true, vec![]), "once");

        leads(&view, 1, 6);
        assert_eq!(
            news(false),
            (true, vec![(2, 1, 6, Some(1)), (3, 1, 6, Some(1))]),
            "a new term"
        );

        view.set_in_sync(GroupId(2), Term(5), vec![OWN]);
        assert_eq!(news(false).1.len(), 2, "the in-sync replicas changed");

        let deposed = GroupLeader {
            term: Term(6),
            leader: None,
            role: Role::Follower,
        };
        view.set_leader(GroupId(1), deposed);
        assert_eq!(
            news(false).1,
            [(2, 1, 6, None), (3, 1, 6, None)],
            "the leader resigned"
        );

        view.set_liveness(NodeId(3), &LivenessChange::Down, Monotonic::ZERO);
        view.set_liveness(NodeId(3), &LivenessChange::Up, Monotonic::ZERO);
        let again: Vec<u64> = news(false)
            .1
            .iter()
            .map(|(to, group, ..)| u64::from(*to) * 100 + group)
            .collect();
        assert_eq!(
            again,
            [302, 301, 301],
            "a reconnected peer gets everything again"
        );
    }

    #[test]
    fn reconnected_peer_learns_of_unreachable_leaders() {
        let view = view();
        let mut told = Announced::default();
        let news = |leader| LeaderAnnouncement {
            term: Term(9),
            leader: Some(NodeId(leader)),
            in_sync: Vec::new(),
        };
        view.record_announcement(GroupId(5), news(4), NodeId(4));
        view.record_announcement(GroupId(6), news(3), NodeId(3));

        let mut all = broadcast(&mut told, &view, false).1.news;
        all.sort_unstable();
        let of_4 = |to| (to, 5, 9, Some(4));
        assert_eq!(
            all,
            [of_4(2), of_4(3), (3, 6, 9, Some(3))],
            "node 3 gets its own leadership so that it can deny it"
        );

        view.record_announcement(GroupId(7), news(4), NodeId(4));
        assert_eq!(
            broadcast(&mut told, &view, false).1.news,
            [],
            "only on reconnection"
        );

        view.set_liveness(NodeId(2), &LivenessChange::Down, Monotonic::ZERO);
        assert_eq!(broadcast(&mut told, &view, false).1.news, []);
        view.set_liveness(NodeId(2), &LivenessChange::Up, Monotonic::ZERO);
        broadcast(&mut told, &view, false);
        view.set_liveness(NodeId(3), &LivenessChange::Down, Monotonic::ZERO);

        let passed_on = broadcast(&mut told, &view, false).1.news;
        assert_eq!(
            passed_on,
            [(2, 6, 9, Some(3))],
            "node 3 may have failed before announcing to node 2"
        );
    }

    #[test]
    fn closed_replicas_are_announced_in_full_on_each_change() {
        let view = view();
        let mut told = Announced::default();
        assert_eq!(
            broadcast(&mut told, &view, false).1.closed,
            [(2, vec![]), (3, vec![])],
            "an empty list is announced too"
        );

        view.set_closed(GroupId(8), "its log is damaged".to_owned());
        assert_eq!(broadcast(&mut told, &view, true).1.closed, []);
        assert_eq!(
            broadcast(&mut told, &view, false).1.closed,
            [(2, vec![8]), (3, vec![8])]
        );
        assert_eq!(broadcast(&mut told, &view, false).1.closed, [], "once");
    }

    #[test]
    fn applied_index_is_announced_when_it_changes() {
        let view = view();
        let mut told = Announced::default();
        assert_eq!(
            broadcast(&mut told, &view, false).1.applied,
            [(2, 0), (3, 0)]
        );

        let image = MetadataImage {
            applied: Index(4),
            ..MetadataImage::default()
        };
        view.set_image(Arc::new(image));
        assert_eq!(broadcast(&mut told, &view, true).1.applied, []);
        assert_eq!(
            broadcast(&mut told, &view, false).1.applied,
            [(2, 4), (3, 4)]
        );
        assert_eq!(broadcast(&mut told, &view, false).1.applied, [], "once");
    }
}
