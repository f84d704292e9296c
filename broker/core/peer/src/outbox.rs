//! The send queues. Each connection has a bounded queue, which shard threads fill without blocking. The connection
//! takes messages out in batches, so that the messages of one event loop iteration are sent together.

use super::bulk_routing::BulkRouting;
use super::known::KnownPeers;
use crate::limits::{
    PEER_BATCH_BYTES, PEER_BULK_BYTES_MAX, PEER_BULK_CONNECTIONS_MAX, PEER_BULK_PING_TIMEOUT,
    PEER_CONTROL_BYTES_MAX, PEER_MESSAGE_OVERHEAD_BYTES, PEER_PING_TIMEOUT,
};
use parking_lot::{Mutex, RwLock};
use raftline_executor::payload::{PeerBody, PeerMessage, PeerSender, SendOutcome};
use raftline_proto::ids::NodeId;
use raftline_proto::time::Monotonic;
use raftline_raft::types::Message;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

/// The two kinds of peer connection. They are separate so that a vote never waits behind megabytes of entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum ConnectionClass {
    /// A connection for Raft appends and log resets, with its number from 0. Appends without entries use it too,
    /// because a new commit index that overtook its entries would be rejected.
    Bulk(u8),
    /// The connection for votes, replies and heartbeats.
    Control,
}

impl ConnectionClass {
    /// The bulk connection that every broker opens.
    pub(crate) const FIRST_BULK: Self = Self::Bulk(0);

    /// Returns how long a connection of this kind may be silent. The timeout is longer on the connection for log
    /// entries, where a ping waits behind all data in flight. A dead host is still detected early, because a timeout on
    /// the heartbeat connection closes all.
    pub(crate) const fn ping_timeout(self) -> Duration {
        match self {
            Self::Bulk(_) => PEER_BULK_PING_TIMEOUT,
            Self::Control => PEER_PING_TIMEOUT,
        }
    }

    /// Returns the API name under which a connection of this class is authorised and audited.
    pub(crate) const fn method(self) -> &'static str {
        match self {
            Self::Bulk(_) => "Bulk",
            Self::Control => "Control",
        }
    }
}

/// Returns whether a message travels on a bulk connection.
const fn is_bulk(body: &PeerBody) -> bool {
    match body {
        PeerBody::Raft {
            message: Message::Append { .. } | Message::Reset { .. },
            ..
        } => true,
        PeerBody::Side { entries, .. } => !entries.is_empty(),
        PeerBody::Raft { .. }
        | PeerBody::Alive(_)
        | PeerBody::Leads(_)
        | PeerBody::Closed { .. }
        | PeerBody::Applied(_) => false,
    }
}

/// A peer's send queues: several for log entries (bulk), and one for votes, replies and heartbeats (control).
#[derive(Debug)]
pub(crate) struct PeerQueues {
    /// A queue for each possible bulk connection. Those without a connection stay closed.
    bulk: [Arc<PeerQueue>; PEER_BULK_CONNECTIONS_MAX as usize],
    control: Arc<PeerQueue>,
    routing: RwLock<BulkRouting>,
}

impl PeerQueues {
    pub(crate) fn new() -> Self {
        let queue = |bytes_max, total_bytes| {
            Arc::new(PeerQueue {
                bytes_max,
                total_bytes,
                state: Mutex::default(),
            })
        };
        let bulk_bytes = Arc::new(AtomicU64::new(0));

        Self {
            bulk: std::array::from_fn(|_| queue(PEER_BULK_BYTES_MAX, Arc::clone(&bulk_bytes))),
            control: queue(PEER_CONTROL_BYTES_MAX, Arc::new(AtomicU64::new(0))),
            routing: RwLock::new(BulkRouting::SINGLE),
        }
    }

    /// Returns the number of messages dropped because a queue was full.
    pub(crate) fn dropped(&self) -> u64 {
        self.all().map(|queue| queue.state.lock().dropped).sum()
    }

    /// Returns the bytes in all queues.
    pub(crate) fn bytes(&self) -> u64 {
        self.all().map(|queue| queue.bytes()).sum()
    }

    pub(crate) fn queue(&self, class: ConnectionClass) -> &Arc<PeerQueue> {
        match class {
            ConnectionClass::Bulk(number) => &self.bulk[usize::from(number)],
            ConnectionClass::Control => &self.control,
        }
    }

    /// Assigns the Raft groups to new bulk connections. All bulk queues must be closed.
    pub(crate) fn set_routing(&self, routing: BulkRouting) {
        *self.routing.write() = routing;
    }

    #[cfg(test)]
    pub(crate) fn routing(&self) -> BulkRouting {
        *self.routing.read()
    }

    /// Queues a message. Returns its connection if the message was accepted.
    fn push(&self, message: PeerMessage) -> Option<ConnectionClass> {
        let (class, outcome) = if is_bulk(&message.body) {
            // Hold the lock until the message is queued. Otherwise a reconnect could change the routing in between, and
            // the group's next message could overtake this one on another connection.
            let routing = self.routing.read();
            let class = ConnectionClass::Bulk(routing.connection_of(message.group));
            (class, self.queue(class).push(message))
        } else {
            (ConnectionClass::Control, self.control.push(message))
        };

        match outcome {
            SendOutcome::Sent => Some(class),
            SendOutcome::Busy => None,
        }
    }

    fn all(&self) -> impl Iterator<Item = &Arc<PeerQueue>> {
        self.bulk.iter().chain([&self.control])
    }
}

/// A bounded queue between shard threads and one connection.
#[derive(Debug)]
pub(crate) struct PeerQueue {
    /// The limit on `total_bytes`. A single message may exceed it.
    bytes_max: u64,
    /// The bytes in this queue and in the others that share its limit, which a peer's bulk queues do.
    total_bytes: Arc<AtomicU64>,
    state: Mutex<QueueState>,
}

#[derive(Debug, Default)]
struct QueueState {
    /// The sequence number of the connection that may take messages. An older connection that has not ended yet gets
    /// none.
    connection: u64,
    /// Whether the current connection's handshake has succeeded. A closed queue accepts nothing, because messages for a
    /// disconnected peer would be stale when it reconnects.
    open: bool,
    queue: VecDeque<PeerMessage>,
    /// Invariant: the total size of the queued messages, including the overhead charged for each.
    bytes: u64,
    waker: Option<Waker>,
    /// The number of messages dropped because the queue was full.
    dropped: u64,
}

impl PeerQueue {
    /// Assigns the queue to a new connection, and returns its number. The queue stays closed until [`PeerQueue::open`].
    pub(crate) fn attach(&self) -> u64 {
        let mut state = self.state.lock();
        let waker = self.clear(&mut state);
        state.connection += 1;
        let connection = state.connection;
        drop(state);
        waker.into_iter().for_each(Waker::wake);
        connection
    }

    /// Starts accepting messages, after the connection's handshake has succeeded.
    pub(crate) fn open(&self, connection: u64) {
        let mut state = self.state.lock();
        if state.connection == connection {
            state.open = true;
        }
    }

    /// Closes the queue and discards its messages, unless a newer connection has taken over.
    pub(crate) fn close(&self, connection: u64) {
        let mut state = self.state.lock();
        if state.connection == connection {
            let waker = self.clear(&mut state);
            state.connection += 1;
            drop(state);
            waker.into_iter().for_each(Waker::wake);
        }
    }

    /// Returns the queued bytes.
    pub(crate) fn bytes(&self) -> u64 {
        self.state.lock().bytes
    }

    fn push(&self, message: PeerMessage) -> SendOutcome {
        let weight = weight(&message);
        let mut state = self.state.lock();
        if !state.open {
            return SendOutcome::Busy;
        }

        let grow = |total: u64| {
            if total > 0 && total + weight > self.bytes_max {
                None
            } else {
                Some(total + weight)
            }
        };
        let reserved = self
            .total_bytes
            .try_update(Ordering::Relaxed, Ordering::Relaxed, grow);
        if reserved.is_err() {
            state.dropped += 1;
            return SendOutcome::Busy;
        }

        state.bytes += weight;
        state.queue.push_back(message);
        SendOutcome::Sent
    }

    /// Closes the queue and discards its messages. Returns the connection's waker.
    fn clear(&self, state: &mut QueueState) -> Option<Waker> {
        self.total_bytes.fetch_sub(state.bytes, Ordering::Relaxed);
        state.queue = VecDeque::new();
        state.bytes = 0;
        state.open = false;
        state.waker.take()
    }

    fn wake(&self) {
        let waker = self.state.lock().waker.take();
        waker.into_iter().for_each(Waker::wake);
    }

    /// Replaces `batch` with the messages for one frame, at least one. Returns false once another connection has taken
    /// over.
    pub(crate) fn poll_batch(
        &self,
        connection: u64,
        context: &mut Context<'_>,
        batch: &mut VecDeque<PeerMessage>,
    ) -> Poll<bool> {
        let mut state = self.state.lock();
        if state.connection != connection {
            return Poll::Ready(false);
        }
        if state.queue.is_empty() {
            state.waker = Some(context.waker().clone());
            return Poll::Pending;
        }

        batch.clear();
        batch.shrink_to(QUEUE_KEPT);
        if state.bytes <= PEER_BATCH_BYTES {
            std::mem::swap(&mut state.queue, batch);
            self.total_bytes.fetch_sub(state.bytes, Ordering::Relaxed);
            state.bytes = 0;
            return Poll::Ready(true);
        }

        let mut batch_bytes = 0;
        while let Some(next) = state.queue.front().map(weight) {
            if !batch.is_empty() && batch_bytes + next > PEER_BATCH_BYTES {
                break;
            }
            batch_bytes += next;
            batch.extend(state.queue.pop_front());
        }

        self.total_bytes.fetch_sub(batch_bytes, Ordering::Relaxed);
        state.bytes -= batch_bytes;
        if state.queue.is_empty() && state.queue.capacity() > QUEUE_KEPT {
            state.queue = VecDeque::new();
        }
        Poll::Ready(true)
    }
}

fn weight(message: &PeerMessage) -> u64 {
    message.entry_bytes() + PEER_MESSAGE_OVERHEAD_BYTES
}

/// The largest capacity that an empty send queue keeps. A queue that grew beyond it in a burst releases its memory once
/// it is empty.
const QUEUE_KEPT: usize = 1024;

/// One shard thread's handle to the send queues of all peers.
#[derive(Debug)]
pub struct Outbox {
    peers: Arc<KnownPeers>,
    /// The queues that received a message in this iteration of the shard's event loop.
    touched: Vec<QueueKey>,
    /// The send queues that hold only non-urgent messages, which wait to be sent with a later message. Each queue has
    /// the deadline of its oldest message.
    waiting: BTreeMap<QueueKey, Monotonic>,
}

type QueueKey = (NodeId, ConnectionClass);

impl Outbox {
    pub(crate) const fn new(peers: Arc<KnownPeers>) -> Self {
        Self {
            peers,
            touched: Vec::new(),
            waiting: BTreeMap::new(),
        }
    }

    /// Queues a message. Returns the queue's key if the message was accepted.
    fn push(&self, to: NodeId, message: PeerMessage) -> Option<QueueKey> {
        let class = self
            .peers
            .with_peer(to, |peer| peer.queues.push(message))??;
        Some((to, class))
    }
}

impl PeerSender for Outbox {
    fn send(&mut self, to: NodeId, message: PeerMessage) -> SendOutcome {
        let Some(lane) = self.push(to, message) else {
            return SendOutcome::Busy;
        };
        if !self.touched.contains(&lane) {
            self.touched.push(lane);
        }
        SendOutcome::Sent
    }

    fn send_by(&mut self, due: Monotonic, to: NodeId, message: PeerMessage) -> SendOutcome {
        let Some(lane) = self.push(to, message) else {
            return SendOutcome::Busy;
        };
        self.waiting.entry(lane).or_insert(due);
        SendOutcome::Sent
    }

    fn flush_unhurried(&mut self, now: Monotonic) {
        self.touched.extend(
            self.waiting
                .iter()
                .filter(|(_, due)| **due <= now)
                .map(|(lane, _)| *lane),
        );
    }

    fn deadline(&self) -> Option<Monotonic> {
        self.waiting.values().min().copied()
    }

    fn flush(&mut self) {
        for (peer, class) in self.touched.drain(..) {
            self.waiting.remove(&(peer, class));
            self.peers
                .with_peer(peer, |peer| peer.queues.queue(class).wake());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::known::KnownPeer;
    use super::*;
    use bytes::Bytes;
    use raftline_proto::ids::{EntryId, GroupId, Index, Term};
    use raftline_raft::types::AckWanted;
    use raftline_shard::heartbeat::HeartbeatPayload;

    const PEER: NodeId = NodeId(2);

    fn append(entry_bytes: usize) -> PeerMessage {
        let message = Message::Append {
            term: Term(1),
            previous: EntryId::ZERO,
            commit: Index::ZERO,
            ack: AckWanted::Durable,
            round: raftline_raft::types::Round(0),
        };

        let entries = vec![Bytes::from(vec![0; entry_bytes])].into();
        PeerMessage {
            group: GroupId(1),
            body: PeerBody::Raft { message, entries },
        }
    }

    fn alive() -> PeerMessage {
        PeerMessage {
            group: GroupId::METADATA,
            body: PeerBody::Alive(HeartbeatPayload::default()),
        }
    }

    fn outbox() -> (Outbox, Arc<KnownPeer>) {
        let peers = KnownPeers::new(NodeId(1), &[(PEER, String::new())].into());
        let peer = peers.get(PEER).unwrap();
        (Outbox::new(peers), peer)
    }

    fn taken(queue: &PeerQueue, connection: u64) -> Option<usize> {
        let mut batch = VecDeque::new();
        match queue.poll_batch(
            connection,
            &mut Context::from_waker(Waker::noop()),
            &mut batch,
        ) {
            Poll::Ready(true) => Some(batch.len()),
            Poll::Ready(false) => None,
            Poll::Pending => Some(0),
        }
    }

    #[test]
    fn nothing_is_queued_for_a_disconnected_peer() {
        let (mut outbox, peer) = outbox();
        assert_eq!(outbox.send(PEER, alive()), SendOutcome::Busy);
        assert_eq!(outbox.send(NodeId(9), alive()), SendOutcome::Busy);

        let queue = peer.queues.queue(ConnectionClass::Control);
        let first = queue.attach();
        assert_eq!(
            outbox.send(PEER, alive()),
            SendOutcome::Busy,
            "not welcomed yet"
        );

        queue.open(first);
        assert_eq!(outbox.send(PEER, alive()), SendOutcome::Sent);

        let second = queue.attach();
        queue.open(second);
        assert_eq!(taken(queue, first), None, "the old connection ends");
        assert_eq!(taken(queue, second), Some(0), "its messages were discarded");

        queue.close(first);
        assert_eq!(
            outbox.send(PEER, alive()),
            SendOutcome::Sent,
            "a late close changes nothing"
        );

        queue.close(second);
        assert_eq!(outbox.send(PEER, alive()), SendOutcome::Busy);
        assert_eq!(taken(queue, second), None);
    }

    #[test]
    fn a_delayable_message_is_sent_with_the_next_one_or_at_its_deadline() {
        struct Woken(std::sync::mpsc::Sender<()>);
        impl std::task::Wake for Woken {
            fn wake(self: Arc<Self>) {
                self.0.send(()).unwrap();
            }
        }

        let (mut outbox, peer) = outbox();
        let (woken, wakes) = std::sync::mpsc::channel();
        let waker = Waker::from(Arc::new(Woken(woken)));
        let [control, bulk] =
            [ConnectionClass::Control, ConnectionClass::FIRST_BULK].map(|it| peer.queues.queue(it));
        let connection = bulk.attach();
        bulk.open(connection);
        control.open(control.attach());

        let turn_ends = |outbox: &mut Outbox, now| {
            outbox.flush_unhurried(Monotonic(now));
            outbox.flush();
            let left = wakes.try_recv().ok().and_then(|()| taken(bulk, connection));
            if left.is_some() {
                assert!(
                    bulk.poll_batch(
                        connection,
                        &mut Context::from_waker(&waker),
                        &mut VecDeque::new()
                    )
                    .is_pending()
                );
            }

            (left, outbox.deadline())
        };

        assert!(
            bulk.poll_batch(
                connection,
                &mut Context::from_waker(&waker),
                &mut VecDeque::new()
            )
            .is_pending()
        );

        outbox.send_by(Monotonic(5), PEER, append(0));
        outbox.send_by(Monotonic(6), PEER, append(0));
        outbox.send(PEER, alive());
        assert_eq!(turn_ends(&mut outbox, 4), (None, Some(Monotonic(5))));
        assert_eq!(turn_ends(&mut outbox, 5), (Some(2), None));

        outbox.send_by(Monotonic(11), PEER, append(0));
        outbox.send(PEER, append(9));
        assert_eq!(turn_ends(&mut outbox, 6), (Some(2), None));
    }

    #[test]
    fn messages_leave_in_batches_and_the_queue_is_bounded() {
        let (mut outbox, peer) = outbox();
        let queue = peer.queues.queue(ConnectionClass::FIRST_BULK);
        let connection = queue.attach();
        queue.open(connection);

        let quarter = usize::try_from(PEER_BATCH_BYTES / 4).unwrap();
        let mut sent = 0;
        while outbox.send(PEER, append(quarter)) == SendOutcome::Sent {
            sent += 1;
        }

        assert!(
            sent >= 8 && sent as u64 * (quarter as u64) <= PEER_BULK_BYTES_MAX,
            "{sent}"
        );

        outbox.flush();
        let mut left = sent;
        while left > 0 {
            let batch = taken(queue, connection).unwrap();
            assert!(
                (1..=3).contains(&batch),
                "three quarters and their overhead fit: {batch}"
            );
            left -= batch;
        }

        assert_eq!(taken(queue, connection), Some(0));
        let huge = usize::try_from(PEER_BULK_BYTES_MAX * 2).unwrap();
        assert_eq!(
            outbox.send(PEER, append(huge)),
            SendOutcome::Sent,
            "an empty queue takes anything"
        );
        assert_eq!(outbox.send(PEER, append(0)), SendOutcome::Busy);
        assert_eq!(peer.queues.dropped(), 2);
    }

    #[test]
    fn bulk_queues_share_one_limit() {
        let (mut outbox, peer) = outbox();
        peer.queues.set_routing(BulkRouting {
            connections: 2,
            shards: 2,
        });
        let [even, odd] = [0, 1].map(|number| peer.queues.queue(ConnectionClass::Bulk(number)));
        even.open(even.attach());
        odd.open(odd.attach());

        let mut send = |group, bytes: u64| {
            let message = PeerMessage {
                group: GroupId(group),
                ..append(usize::try_from(bytes).unwrap())
            };
            outbox.send(PEER, message)
        };

        let third = PEER_BULK_BYTES_MAX / 3;
        assert_eq!(send(2, third), SendOutcome::Sent);
        assert_eq!(send(3, third), SendOutcome::Sent);
        assert_eq!(send(3, third), SendOutcome::Busy);
        assert_eq!(even.bytes(), odd.bytes());
        assert_eq!(
            peer.queues.bytes(),
            2 * (third + PEER_MESSAGE_OVERHEAD_BYTES)
        );

        assert_eq!(taken(even, 1), Some(1));
        assert_eq!(send(2, PEER_BULK_BYTES_MAX), SendOutcome::Busy);
        assert_eq!(send(2, 0), SendOutcome::Sent);
        assert_eq!(taken(even, 1), Some(1));

        odd.close(1);
        assert_eq!(
            send(2, PEER_BULK_BYTES_MAX),
            SendOutcome::Sent,
            "all bytes were released"
        );
        assert_eq!(peer.queues.dropped(), 2);
    }

    #[test]
    fn votes_do_not_wait_behind_appends() {
        let (mut outbox, peer) = outbox();
        for class in [ConnectionClass::FIRST_BULK, ConnectionClass::Control] {
            let queue = peer.queues.queue(class);
            queue.open(queue.attach());
        }
        outbox.send(PEER, append(0));
        outbox.send(PEER, alive());
        for class in [ConnectionClass::FIRST_BULK, ConnectionClass::Control] {
            assert_eq!(taken(peer.queues.queue(class), 1), Some(1));
        }
    }
}
