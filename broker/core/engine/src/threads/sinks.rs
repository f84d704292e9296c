//! The response channels (sinks) of the requests that shards are working on. They are stored outside the shards, so
//! that a request gets a response even if its shard's thread or disk hangs.

use crate::inline_waker;
use crate::limits;
use crate::telemetry::latency::BatchTimer;
use crate::threads::reply_set::ReplySet;
use foldhash::HashMap;
use parking_lot::Mutex;
use raftline_executor::fetch_budget::FetchShare;
use raftline_executor::payload::{OutReply, Payload};
use raftline_proto::ids::Term;
use raftline_shard::types::{
    ControllerError, DeleteError, Event, FetchError, ProduceError, Reply, RequestId,
};
use std::any::Any;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::{Notify, mpsc, oneshot};

/// The destination of a request's response. It receives exactly one response, or is dropped if the process stops first.
#[derive(Debug)]
pub enum ReplySink {
    /// A single waiting task.
    One(oneshot::Sender<OutReply>),
    /// A connection's stream of tagged responses. The channel is unbounded because a shard never waits. The connection
    /// bounds it by limiting its requests in flight.
    Stream {
        /// The channel to the connection.
        replies: mpsc::UnboundedSender<(u64, OutReply)>,
        /// The connection's id for the request.
        tag: u64,
    },
    /// A response channel that also counts its request against the broker's limits on in-flight data. The request stops
    /// counting when the response is sent, whether or not the client reads it.
    Holding(Box<ReplySink>, Permits),
    /// A response channel for one partition of a fetch, with that partition's share of the response's size limit.
    Sharing(Box<ReplySink>, FetchShare),
    /// A numbered place in the set of responses to one client request.
    Part(Arc<ReplySet>, usize),
}

/// The permits that one request holds for the broker's limits on in-flight data. All batches of the request share them.
pub type Permits = Arc<dyn Any + Send + Sync>;

impl ReplySink {
    /// Delivers the response, and ignores a receiver that is gone.
    pub fn send(self, reply: OutReply) {
        match self {
            Self::One(sender) => drop(sender.send(reply)),
            Self::Stream { replies, tag } => drop(replies.send((tag, reply))),
            Self::Sharing(sink, _) => sink.send(reply),
            Self::Part(set, number) => set.insert(number, reply),
            Self::Holding(sink, permits) => {
                drop(permits);
                sink.send(reply);
            }
        }
    }
}

/// The response channels of the pending requests of all shards.
#[derive(Clone, Debug)]
pub struct Sinks(Arc<[ShardSinks]>);

#[derive(Debug, Default)]
struct ShardSinks {
    waiting: Mutex<HashMap<u64, PendingRequest>>,
    /// True while the shard's thread or disk hangs. The flag is set before the waiting requests are failed, and a new
    /// request checks it under the lock. No request can therefore start waiting for a hung shard.
    stuck: AtomicBool,
    /// Notified when the shard's thread or disk is found to hang.
    became_stuck: Notify,
}

/// A request's response channel, the type of its response, and the timer of a produced batch.
type PendingRequest = (ReplySink, Kind, Option<BatchTimer>);

/// The type of response that a request expects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Produce,
    Copy,
    Tier,
    Fetch,
    Offset,
    Barrier,
    Snapshot,
    Delete,
    Coordinate,
    Describe,
    Transfer,
    CheckTransaction,
    DescribeProducers,
}

impl Kind {
    /// Returns the kind of a request, or `None` for any other event.
    pub(crate) fn of(event: &Event<Payload>) -> Option<Self> {
        match event {
            Event::Produce { .. } | Event::WriteSnapshot(_) => Some(Self::Produce),
            Event::Copy(_) => Some(Self::Copy),
            Event::Tier(_) => Some(Self::Tier),
            Event::ReadSnapshot { .. } => Some(Self::Snapshot),
            Event::Fetch(_) => Some(Self::Fetch),
            Event::Barrier { .. } => Some(Self::Barrier),
            Event::ListOffset { .. } | Event::PeekOffset { .. } => Some(Self::Offset),
            Event::DeleteRecords { .. } => Some(Self::Delete),
            Event::ControllerCommand { .. } => Some(Self::Coordinate),
            Event::Describe { .. } => Some(Self::Describe),
            Event::Transfer { .. } => Some(Self::Transfer),
            Event::CheckTransaction { .. } => Some(Self::CheckTransaction),
            Event::DescribeProducers { .. } => Some(Self::DescribeProducers),
            _ => None,
        }
    }

    /// Returns the error response for a request whose shard hangs. A write gets an unknown outcome, because it may
    /// still complete.
    fn refusal(self) -> OutReply {
        let not_leader = || FetchError::NotLeader {
            leader: None,
            term: Term::ZERO,
        };

        OutReply::Shard(match self {
            Self::Produce => Reply::Produced(Err(ProduceError::LeadershipLost { leader: None })),
            Self::Copy => Reply::Copied(Err(ProduceError::LeadershipLost { leader: None })),
            Self::Tier => Reply::TierStatus(Err(ProduceError::LeadershipLost { leader: None })),
            Self::Fetch => Reply::Fetched(Err(not_leader())),
            Self::Offset => Reply::Offset(Err(not_leader())),
            Self::Barrier => Reply::Assured(Err(not_leader())),
            Self::Snapshot => Reply::NoSnapshot,
            Self::Delete => {
                Reply::RecordsDeleted(Err(DeleteError::LeadershipLost { leader: None }))
            }
            Self::Coordinate => Reply::Controller(Err(ControllerError::OutcomeUnknown)),
            Self::Describe => Reply::Described(None),
            Self::Transfer => Reply::Transferring(0),
            Self::CheckTransaction => Reply::TransactionChecked(Err(ProduceError::NotLeader {
                leader: None,
                term: Term::ZERO,
            })),
            Self::DescribeProducers => Reply::Producers(Err(not_leader())),
        })
    }
}

impl Sinks {
    pub(crate) fn new(shards: usize) -> Self {
        Self((0..shards).map(|_| ShardSinks::default()).collect())
    }

    /// Stores a response channel until the shard responds. If the shard hangs, sends an error at once and returns
    /// false.
    pub(crate) fn park(
        &self,
        shard: usize,
        request: RequestId,
        sink: ReplySink,
        kind: Kind,
        timer: Option<BatchTimer>,
    ) -> bool {
        let sinks = &self.0[shard];
        let mut waiting = sinks.waiting.lock();
        if sinks.stuck.load(Ordering::Acquire) {
            drop(waiting);
            sink.send(kind.refusal());
            return false;
        }
        waiting.insert(request.0, (sink, kind, timer));
        true
    }

    /// Takes a request's response channel. Returns `None` if the request already got an error because its shard hung.
    pub fn take(&self, shard: usize, request: RequestId) -> Option<ReplySink> {
        self.0[shard]
            .waiting
            .lock()
            .remove(&request.0)
            .map(|(sink, ..)| sink)
    }

    pub(crate) fn fetch_share(&self, shard: usize, request: RequestId) -> Option<FetchShare> {
        match self.0[shard].waiting.lock().get(&request.0)? {
            (ReplySink::Sharing(_, share), ..) => Some(share.clone()),
            _ => None,
        }
    }

    /// Marks exactly these shards as hanging, and sends an error to every request that waits for one of them.
    pub(crate) fn set_stuck(&self, stuck: &[u32]) {
        for (number, sinks) in (0_u32..).zip(self.0.iter()) {
            let is_stuck = stuck.contains(&number);
            if !sinks.stuck.swap(is_stuck, Ordering::AcqRel) && is_stuck {
                sinks.became_stuck.notify_waiters();
                let waiting = std::mem::take(&mut *sinks.waiting.lock());
                for (sink, kind, _) in waiting.into_values() {
                    sink.send(kind.refusal());
                }
            }
        }
    }

    /// Returns true if the shard's thread or disk is hanging.
    pub(crate) fn is_stuck(&self, shard: usize) -> bool {
        self.0[shard].stuck.load(Ordering::Acquire)
    }

    /// Waits until the shard's thread or disk is found to hang.
    pub(crate) async fn until_stuck(&self, shard: usize) {
        let sinks = &self.0[shard];
        loop {
            let rung = sinks.became_stuck.notified();
            if sinks.stuck.load(Ordering::Acquire) {
                return;
            }
            rung.await;
        }
    }
}

/// The replies that one iteration of a shard's event loop has produced. They are sent only after the iteration's disk
/// writes, because a woken client task could take the CPU away from those writes. Each request stays registered until
/// its reply is sent, so it still gets an error if a write hangs.
#[derive(Debug, Default)]
pub(crate) struct TurnReplies(Vec<(RequestId, OutReply)>);

impl TurnReplies {
    pub(crate) fn push(&mut self, request: RequestId, reply: OutReply) {
        self.0.push((request, reply));
    }

    /// Sends the buffered replies in order.
    pub(crate) fn send(&mut self, sinks: &Sinks, shard: usize) {
        if self.0.is_empty() || self.0.len() > limits::INLINE_REPLIES_MAX {
            self.deliver(sinks, shard);
        } else {
            inline_waker::with_inline_polling(limits::INLINE_CONNECTIONS_MAX, || {
                self.deliver(sinks, shard);
            });
        }
    }

    fn deliver(&mut self, sinks: &Sinks, shard: usize) {
        for (request, reply) in self.0.drain(..) {
            let pending = sinks.0[shard].waiting.lock().remove(&request.0);
            if let Some((.., Some(timer))) = &pending {
                timer.stop(&reply);
            }

            match pending {
                Some((sink, ..)) => sink.send(reply),
                // The shard was stuck, and the request has already received an error.
                None => tracing::debug!(
                    request = request.0,
                    reply = "discarded",
                    "a stalled request has now finished. Its client already got an error, but the request \
                     may have taken effect. No action is needed"
                ),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn buffered_reply_of_a_hung_turn_is_replaced_by_an_error() {
        let sinks = Sinks::new(1);
        let mut replies = TurnReplies::default();
        let (sender, receiver) = oneshot::channel();
        assert!(sinks.park(0, FIRST, ReplySink::One(sender), Kind::Produce, None));
        replies.push(FIRST, OutReply::Shard(Reply::Transferring(7)));
        // The disk hangs during the turn's writes.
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
    fn stuck_shard_reports_writes_with_an_unknown_outcome() {
        let lost = ProduceError::LeadershipLost { leader: None };
        assert!(
            matches!(Kind::Produce.refusal(), OutReply::Shard(Reply::Produced(Err(found))) if found == lost)
        );

        let lost = DeleteError::LeadershipLost { leader: None };
        assert!(
            matches!(Kind::Delete.refusal(), OutReply::Shard(Reply::RecordsDeleted(Err(found))) if found == lost)
        );

        let unknown = ControllerError::OutcomeUnknown;
        let changed = Kind::Coordinate.refusal();
        assert!(
            matches!(changed, OutReply::Shard(Reply::Controller(Err(found))) if found == unknown)
        );
    }

    #[tokio::test]
    async fn requests_for_a_stuck_shard_get_an_error() {
        let sinks = Sinks::new(2);
        let (sender, receiver) = oneshot::channel();
        assert!(sinks.park(1, FIRST, ReplySink::One(sender), Kind::Produce, None));

        let (sender, other) = oneshot::channel();
        assert!(sinks.park(0, RequestId(2), ReplySink::One(sender), Kind::Produce, None));

        let ((), ()) = tokio::join!(sinks.until_stuck(1), async { sinks.set_stuck(&[1]) });
        assert!(lost(receiver.await.unwrap()));
        assert!(
            sinks.take(1, FIRST).is_none(),
            "the shard's own answer comes too late"
        );

        let (sender, receiver) = oneshot::channel();
        assert!(!sinks.park(1, RequestId(3), ReplySink::One(sender), Kind::Produce, None));
        assert!(lost(receiver.await.unwrap()), "at once");
        assert!(sinks.take(0, RequestId(2)).is_some(), "the other shard's");

        drop(other);

        sinks.set_stuck(&[]);
        let (sender, receiver) = oneshot::channel();
        assert!(sinks.park(1, RequestId(4), ReplySink::One(sender), Kind::Fetch, None));

        let sink = sinks.take(1, RequestId(4)).expect("it is still available");
        sink.send(OutReply::Shard(Reply::Transferring(7)));
        assert!(matches!(
            receiver.await.unwrap(),
            OutReply::Shard(Reply::Transferring(7))
        ));
    }
}
