//! Where the answers to requests go that the shards hold: beside the shards, so that somebody is answered even if the shard
//! that holds his request does not go on.

use crate::eager;
use crate::engine::fetch_budget::FetchShare;
use crate::engine::latency::BatchTimer;
use crate::engine::payload::{OutReply, Payload};
use crate::limits;
use foldhash::HashMap;
use parking_lot::Mutex;
use raftline_proto::ids::Term;
use raftline_shard::types::{
    CoordinatorError, DeleteError, Event, FetchError, ProduceError, Reply, RequestId,
};
use std::any::Any;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::{Notify, mpsc, oneshot};

/// Where the answer to a request goes. Exactly one answer comes, unless the process stops first: then the sink is
/// dropped.
#[derive(Debug)]
pub enum ReplySink {
    /// To one waiting task.
    One(oneshot::Sender<OutReply>),
    /// Into the stream of a connection, with the connection's own tag. Unbounded because a shard never waits; the
    /// connection bounds it by bounding how many of its requests are in flight.
    Stream {
        /// The connection's end.
        replies: mpsc::UnboundedSender<(u64, OutReply)>,
        /// What the connection knows the request by.
        tag: u64,
    },
    /// Into another sink. What the request has taken is given back at that moment, whether or not its client reads the answer.
    Holding(Box<ReplySink>, Permits),
    /// Into another sink, as one partition's part of an answer that may be full without it.
    Sharing(Box<ReplySink>, FetchShare),
    /// Into another sink, and how long that took is noted.
    Timed(Box<(ReplySink, BatchTimer)>),
}

/// Shares of the broker's budgets. The batches of one request hold them together.
pub type Permits = Arc<dyn Any + Send + Sync>;

impl ReplySink {
    /// Hands the answer over. That nobody waits for it any more is no error.
    pub(crate) fn send(self, reply: OutReply) {
        match self {
            Self::One(sender) => drop(sender.send(reply)),
            Self::Stream { replies, tag } => drop(replies.send((tag, reply))),
            Self::Sharing(sink, _) => sink.send(reply),
            Self::Timed(timed) => {
                timed.1.stop(&reply);
                timed.0.send(reply);
            }
            Self::Holding(sink, permits) => {
                drop(permits);
                sink.send(reply);
            }
        }
    }
}

/// The sinks of all shards.
#[derive(Clone, Debug)]
pub(crate) struct Sinks(Arc<[ShardSinks]>);

#[derive(Debug, Default)]
struct ShardSinks {
    waiting: Mutex<HashMap<u64, (ReplySink, Kind)>>,
    /// Set before what waits is answered, and read under the lock: nothing is parked behind that.
    stuck: AtomicBool,
    /// Rung when the shard gets stuck.
    bell: Notify,
}

/// What kind of answer a request is to have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Produce,
    Fetch,
    Offset,
    Barrier,
    Snapshot,
    Delete,
    Coordinate,
    Describe,
    Transfer,
}

impl Kind {
    /// Of an event that is a request.
    pub(crate) fn of(event: &Event<Payload>) -> Option<Self> {
        match event {
            Event::Produce { .. } | Event::WriteSnapshot(_) => Some(Self::Produce),
            Event::ReadSnapshot { .. } => Some(Self::Snapshot),
            Event::Fetch(_) => Some(Self::Fetch),
            Event::Barrier { .. } => Some(Self::Barrier),
            Event::ListOffset { .. } | Event::PeekOffset { .. } => Some(Self::Offset),
            Event::DeleteRecords { .. } => Some(Self::Delete),
            Event::Coordinate { .. } => Some(Self::Coordinate),
            Event::Describe { .. } => Some(Self::Describe),
            Event::Transfer { .. } => Some(Self::Transfer),
            _ => None,
        }
    }

    /// The answer where the shard does not go on: what was asked to be written may be written yet.
    fn refusal(self) -> OutReply {
        let not_leader = || FetchError::NotLeader { leader: None, term: Term::ZERO };
        OutReply::Shard(match self {
            Self::Produce => Reply::Produced(Err(ProduceError::LeadershipLost { leader: None })),
            Self::Fetch => Reply::Fetched(Err(not_leader())),
            Self::Offset => Reply::Offset(Err(not_leader())),
            Self::Barrier => Reply::Assured(Err(not_leader())),
            Self::Snapshot => Reply::NoSnapshot,
            Self::Delete => Reply::RecordsDeleted(Err(DeleteError::LeadershipLost { leader: None })),
            Self::Coordinate => Reply::Coordinated(Err(CoordinatorError::OutcomeUnknown)),
            Self::Describe => Reply::Described(None),
            Self::Transfer => Reply::Transferring(0),
        })
    }
}

impl Sinks {
    pub(crate) fn new(shards: usize) -> Self {
        Self((0..shards).map(|_| ShardSinks::default()).collect())
    }

    /// Keeps a sink until its answer. One for a shard that does not go on is answered at once: `false`.
    pub(crate) fn park(&self, shard: usize, request: RequestId, sink: ReplySink, kind: Kind) -> bool {
        let sinks = &self.0[shard];
        let mut waiting = sinks.waiting.lock();
        if sinks.stuck.load(Ordering::Acquire) {
            drop(waiting);
            sink.send(kind.refusal());
            return false;
        }
        waiting.insert(request.0, (sink, kind));
        true
    }

    /// Takes the sink of an answer; `None` if it was answered for a shard that did not go on.
    pub(crate) fn take(&self, shard: usize, request: RequestId) -> Option<ReplySink> {
        self.0[shard].waiting.lock().remove(&request.0).map(|(sink, _)| sink)
    }

    pub(crate) fn fetch_share(&self, shard: usize, request: RequestId) -> Option<FetchShare> {
        match self.0[shard].waiting.lock().get(&request.0)? {
            (ReplySink::Sharing(_, share), _) => Some(share.clone()),
            _ => None,
        }
    }

    /// These shards do not go on, the others do: whoever waits for one that does not is answered.
    pub(crate) fn set_stuck(&self, stuck: &[u32]) {
        for (number, sinks) in (0_u32..).zip(self.0.iter()) {
            let is_stuck = stuck.contains(&number);
            if !sinks.stuck.swap(is_stuck, Ordering::AcqRel) && is_stuck {
                sinks.bell.notify_waiters();
                let waiting = std::mem::take(&mut *sinks.waiting.lock());
                for (sink, kind) in waiting.into_values() {
                    sink.send(kind.refusal());
                }
            }
        }
    }

    /// Whether a shard does not go on.
    pub(crate) fn is_stuck(&self, shard: usize) -> bool {
        self.0[shard].stuck.load(Ordering::Acquire)
    }

    /// Waits until a shard does not go on.
    pub(crate) async fn until_stuck(&self, shard: usize) {
        let sinks = &self.0[shard];
        loop {
            let rung = sinks.bell.notified();
            if sinks.stuck.load(Ordering::Acquire) {
                return;
            }
            rung.await;
        }
    }
}

/// The replies of one turn of a shard, which go out once its writes are done: waking a client first
/// would let it take the core from them. Until then their sinks stay where they are: a write may not come to
/// its end.
#[derive(Debug, Default)]
pub(crate) struct TurnReplies(Vec<(RequestId, OutReply)>);

impl TurnReplies {
    /// Keeps a reply.
    pub(crate) fn push(&mut self, request: RequestId, reply: OutReply) {
        self.0.push((request, reply));
    }

    /// Sends them, in order.
    pub(crate) fn send(&mut self, sinks: &Sinks, shard: usize) {
        let are_few = self.0.len() <= limits::REPLIES_WRITTEN_MAX;
        for (request, reply) in self.0.drain(..) {
            match sinks.take(shard, request) {
                Some(sink) if are_few => eager::with_time(|| sink.send(reply)),
                Some(sink) => sink.send(reply),
                // This shard did not go on for a while: whoever asked has been told so.
                None => tracing::debug!(request = request.0, ?reply, "a reply that comes too late"),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn what_is_decided_in_a_turn_that_does_not_end_is_answered_all_the_same() {
        let (sinks, mut replies) = (Sinks::new(1), TurnReplies::default());
        let (sender, receiver) = oneshot::channel();
        assert!(sinks.park(0, FIRST, ReplySink::One(sender), Kind::Produce));
        replies.push(FIRST, OutReply::Shard(Reply::Transferring(7)));
        // The turn goes on to write, and the disk hangs.
        sinks.set_stuck(&[0]);
        assert!(lost(receiver.await.unwrap()));
        replies.send(&sinks, 0);
    }

    const FIRST: RequestId = RequestId(1);

    fn lost(reply: OutReply) -> bool {
        let lost = ProduceError::LeadershipLost { leader: None };
        matches!(reply, OutReply::Shard(Reply::Produced(Err(found))) if found == lost)
    }

    #[test]
    fn what_may_be_written_yet_is_not_told_as_refused() {
        let lost = ProduceError::LeadershipLost { leader: None };
        assert!(
            matches!(Kind::Produce.refusal(), OutReply::Shard(Reply::Produced(Err(found))) if found == lost)
        );
        let lost = DeleteError::LeadershipLost { leader: None };
        assert!(
            matches!(Kind::Delete.refusal(), OutReply::Shard(Reply::RecordsDeleted(Err(found))) if found == lost)
        );
        let unknown = CoordinatorError::OutcomeUnknown;
        let changed = Kind::Coordinate.refusal();
        assert!(matches!(changed, OutReply::Shard(Reply::Coordinated(Err(found))) if found == unknown));
    }

    #[tokio::test]
    async fn who_waits_for_a_shard_that_does_not_go_on_is_answered() {
        let sinks = Sinks::new(2);
        let (sender, receiver) = oneshot::channel();
        assert!(sinks.park(1, FIRST, ReplySink::One(sender), Kind::Produce));
        let (sender, other) = oneshot::channel();
        assert!(sinks.park(0, RequestId(2), ReplySink::One(sender), Kind::Produce));
        let ((), ()) = tokio::join!(sinks.until_stuck(1), async { sinks.set_stuck(&[1]) });
        assert!(lost(receiver.await.unwrap()));
        assert!(sinks.take(1, FIRST).is_none(), "the shard's own answer comes too late");
        let (sender, receiver) = oneshot::channel();
        assert!(!sinks.park(1, RequestId(3), ReplySink::One(sender), Kind::Produce));
        assert!(lost(receiver.await.unwrap()), "at once");
        assert!(sinks.take(0, RequestId(2)).is_some(), "the other shard's");
        drop(other);

        sinks.set_stuck(&[]);
        let (sender, receiver) = oneshot::channel();
        assert!(sinks.park(1, RequestId(4), ReplySink::One(sender), Kind::Fetch));
        let sink = sinks.take(1, RequestId(4)).expect("it goes on");
        sink.send(OutReply::Shard(Reply::Transferring(7)));
        assert!(matches!(receiver.await.unwrap(), OutReply::Shard(Reply::Transferring(7))));
    }
}
