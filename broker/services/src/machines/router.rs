//! Delivers a request to a partition's state machine, on whichever broker leads the partition.

use crate::forward::Forwarder;
use crate::limits::FORWARD_LEADER_WAIT;
use crate::local_node::LocalNode;
use bytes::Bytes;
use futures_util::FutureExt as _;
use parking_lot::Mutex;
use raftline_common::clock::Clock;
use raftline_peer::machine_stream::{CallKind, MachineStream, Unanswered};
use raftline_proto::ids::{GroupId, NodeId};
use raftline_proto::time::Monotonic;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// The service that repeats attempts until a leader is found, and that forwards opaque requests.
pub(crate) struct MachineRouter {
    clock: Clock,
    stop: CancellationToken,
    forwarder: Arc<Forwarder>,
    streams: Mutex<BTreeMap<NodeId, Arc<StreamSlot>>>,
}

/// The stream to one broker.
#[derive(Default)]
struct StreamSlot {
    stream: Mutex<Option<MachineStream>>,
    /// A lock that lets only one request at a time open the stream. Requests must not take it while the stream is open:
    /// it passes to each waiter in turn, so a busy task would delay all others.
    opening: tokio::sync::Mutex<()>,
}

impl StreamSlot {
    fn current(&self) -> Option<MachineStream> {
        self.stream
            .lock()
            .clone()
            .filter(|stream| !stream.is_closed())
    }
}

/// The result of one attempt to reach a state machine.
pub(crate) enum Attempt<T> {
    /// The request was answered, or must not be sent again.
    Decided(T),
    /// The request had no effect, and can be sent again.
    Elsewhere {
        /// The result if no later attempt succeeds.
        refusal: T,
        /// The broker that the refusal named as the leader.
        leader: Option<NodeId>,
    },
}

impl MachineRouter {
    pub(crate) fn new(node: &LocalNode, forwarder: &Arc<Forwarder>) -> Self {
        let clock = node.clock;
        let stop = node.stop.clone();
        Self {
            clock,
            stop,
            forwarder: Arc::clone(forwarder),
            streams: Mutex::default(),
        }
    }

    /// Repeats `attempt` until it decides or the deadline has passed. Each attempt receives the leader that the
    /// previous one named, if any.
    pub(crate) async fn deliver<T, F>(
        &self,
        deadline: Monotonic,
        attempt: impl Fn(Option<NodeId>) -> F,
    ) -> T
    where
        F: Future<Output = Attempt<T>>,
    {
        let mut hint = None;
        loop {
            let (refusal, leader) = match attempt(hint).await {
                Attempt::Decided(decided) => return decided,
                Attempt::Elsewhere { refusal, leader } => (refusal, leader),
            };

            // A broker without a replica may name a stale leader. Follow one hint and then wait, so that two brokers
            // that name each other are not asked in a tight loop.
            hint = leader.filter(|_| hint.is_none());
            if hint.is_none() {
                self.forwarder.wait_for_change().await;
            }

            if self.clock.monotonic() >= deadline || self.stop.is_cancelled() {
                return refusal;
            }
        }
    }

    /// Pauses until the metadata or a leader changes, but only briefly.
    pub(crate) async fn wait_for_change(&self) {
        self.forwarder.wait_for_change().await;
    }

    /// Sends an encoded request to a partition's state machine on another broker, and returns the encoded answer.
    pub(crate) async fn forward(
        &self,
        node: NodeId,
        group: GroupId,
        request: (CallKind, Bytes),
    ) -> Result<Bytes, Unanswered> {
        self.stream_to(node)
            .await
            .ok_or(Unanswered::NotDelivered)?
            .ask(group, request)
            .await
    }

    async fn stream_to(&self, node: NodeId) -> Option<MachineStream> {
        let slot = Arc::clone(self.streams.lock().entry(node).or_default());
        if let Some(stream) = slot.current() {
            return Some(stream);
        }

        let opening = async {
            let _alone = slot.opening.lock().await;
            if slot.current().is_none() {
                let opened = Box::pin(self.open(node)).await;
                *slot.stream.lock() = opened;
            }

            slot.current()
        };

        tokio::time::timeout(FORWARD_LEADER_WAIT, opening)
            .await
            .ok()?
    }

    async fn open(&self, node: NodeId) -> Option<MachineStream> {
        let opening = async {
            self.forwarder
                .connection(node)
                .await
                .ok()?
                .open_machine_stream()
                .await
                .ok()
        };
        let Some((stream, receiving)) = self.forwarder.unless_down(node, opening).await.flatten()
        else {
            self.forwarder.forget(node);
            return None;
        };

        let forwarder = Arc::clone(&self.forwarder);
        let stop = self.stop.clone();
        tokio::spawn(
            async move {
                stop.run_until_cancelled(forwarder.unless_down(node, receiving))
                    .await;
                forwarder.forget(node);
            }
            .boxed(),
        );
        Some(stream)
    }
}
