//! Runs state machines ([`raftline_machines`]) over the partitions of an internal topic, with one task for each
//! partition that this broker leads.
//!
//! This module starts the tasks and routes requests to them. `driver` is the task.

pub(crate) mod driver;

use super::local_node::LocalNode;
use crate::limits;
use driver::{MachineDriver, QueuedRequest};
use parking_lot::Mutex;
use raftline_common::clock::Clock;
use raftline_engine::threads::handle::Shards;
use raftline_engine::view::NodeView;
use raftline_machines::machine::{Freshness, Machine, RuntimeConfig};
use raftline_proto::ids::{GroupId, NodeId, Term};
use raftline_proto::metadata::PartitionRecord;
use raftline_raft::types::Role;
use raftline_shard::image::TopicImage;
use std::collections::HashMap;
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

/// The description of one type of state machine.
pub(crate) struct MachineKind<M> {
    /// The machine's name in log lines.
    pub(crate) name: &'static str,
    /// The internal topic whose partitions store the machines' state.
    pub(crate) topic: &'static str,
    /// The timeouts and snapshot interval of each partition's state machine.
    pub(crate) pace: RuntimeConfig,
    /// A function that creates a state machine with empty state.
    pub(crate) make: Box<dyn Fn() -> M + Send + Sync>,
}

/// The running state machines of one type on this broker.
pub(crate) struct Machines<M: Machine> {
    links: EngineHandles,
    kind: MachineKind<M>,
    stop: CancellationToken,
    running: Mutex<HashMap<GroupId, RunningMachine<M>>>,
}

/// The handles to the shards and their published state that a state machine's task uses.
#[derive(Clone)]
pub(crate) struct EngineHandles {
    pub(crate) shards: Shards,
    pub(crate) view: Arc<NodeView>,
    pub(crate) clock: Clock,
    /// The id of this broker.
    pub(crate) own: NodeId,
}

impl EngineHandles {
    pub(crate) fn of(node: &LocalNode) -> Self {
        Self {
            shards: node.shards.clone(),
            view: Arc::clone(&node.view),
            clock: node.clock,
            own: node.identity.node(),
        }
    }
}

/// The handle of the state machine task that runs for one partition.
struct RunningMachine<M: Machine> {
    term: Term,
    requests: mpsc::Sender<QueuedRequest<M>>,
    /// A token that is cancelled to stop the state machine's task.
    ended: CancellationToken,
}

/// The reason why a state machine did not answer a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MachineUnavailable {
    /// This broker does not lead the partition.
    Elsewhere,
    /// The machine's request queue is full.
    Busy,
}

impl<M> Machines<M>
where
    M: Machine + Send + 'static,
    M::Request: Send,
    M::Answer: Send,
    M::Record: Send,
    M::Cursor: Send,
{
    /// Creates the set with no running state machines. [`Machines::follow_leaderships`] starts them.
    pub(crate) fn new(links: EngineHandles, kind: MachineKind<M>, stop: CancellationToken) -> Self {
        Self { links, kind, stop, running: Mutex::default() }
    }

    /// Starts and stops state machines as this broker gains and loses the leadership of partitions, until the process
    /// stops.
    pub(crate) async fn follow_leaderships(self: Arc<Self>) {
        let mut changes = self.links.view.changes();
        loop {
            changes.borrow_and_update();
            self.reconcile();
            let changed = tokio::select! {
                changed = changes.changed() => changed,
                () = self.stop.cancelled() => break,
            };
            if changed.is_err() {
                break;
            }
        }
        for (_, machine) in self.running.lock().drain() {
            machine.ended.cancel();
        }
    }

    /// Starts and stops state machines so that one runs for each partition that this broker leads, in its current term.
    pub(crate) fn reconcile(self: &Arc<Self>) {
        let topic = self.topic();
        let partitions = topic.iter().flat_map(|topic| &topic.partitions);
        let led: HashMap<GroupId, Term> = partitions
            .filter_map(|partition| {
                let known = self.links.view.leader(partition.group)?;
                (known.role == Role::Leader).then_some((partition.group, known.term))
            })
            .collect();
        let mut at_work = self.running.lock();
        at_work.retain(|group, machine| {
            let stays = led.get(group) == Some(&machine.term) && !machine.requests.is_closed();
            if !stays {
                machine.ended.cancel();
            }
            stays
        });
        for (group, term) in led {
            at_work.entry(group).or_insert_with(|| self.start(group, term));
        }
    }

    fn start(self: &Arc<Self>, group: GroupId, term: Term) -> RunningMachine<M> {
        let (requests, inbox) = mpsc::channel(limits::GROUP_REQUESTS_MAX);
        let ended = self.stop.child_token();
        let pump = MachineDriver::new((group, term), self.links.clone(), &self.kind, inbox);
        let (told, again) = (ended.clone(), Arc::clone(self));
        tokio::spawn(async move {
            pump.run(told.clone()).await;
            if !told.is_cancelled() {
                // The machine failed while this broker still seems to lead. Start a new one, which reloads the log.
                tokio::time::sleep(limits::GROUP_RESTART_PAUSE).await;
                again.reconcile();
            }
        });
        RunningMachine { term, requests, ended }
    }

    /// Returns the internal topic, if it exists.
    pub(crate) fn topic(&self) -> Option<Arc<TopicImage>> {
        self.links.view.image().topics.named(self.kind.topic).cloned()
    }

    /// Returns the term and the stop token of a partition's machine, if it runs on this broker.
    pub(crate) fn running(&self, group: GroupId) -> Option<(Term, CancellationToken)> {
        self.running.lock().get(&group).map(|machine| (machine.term, machine.ended.clone()))
    }

    /// Sends a request to a partition's machine, which must run on this broker.
    ///
    /// # Errors
    /// Fails if the machine is not running or is overloaded. The request is not known to have had any effect.
    pub(crate) async fn ask(
        &self,
        group: GroupId,
        request: M::Request,
        freshness: Freshness,
    ) -> Result<M::Answer, MachineUnavailable> {
        let requests = self.running.lock().get(&group).map(|machine| machine.requests.clone());
        let (answer, answered) = oneshot::channel();
        match requests.ok_or(MachineUnavailable::Elsewhere)?.try_send(QueuedRequest {
            request,
            freshness,
            answer,
        }) {
            Ok(()) => answered.await.map_err(|_| MachineUnavailable::Elsewhere),
            Err(mpsc::error::TrySendError::Full(_)) => Err(MachineUnavailable::Busy),
            Err(mpsc::error::TrySendError::Closed(_)) => Err(MachineUnavailable::Elsewhere),
        }
    }

    /// Returns the leader of a partition of the internal topic, as far as this broker knows.
    pub(crate) fn leader_of(&self, partition: &PartitionRecord) -> Option<NodeId> {
        self.links.view.leader(partition.group).and_then(|known| known.leader)
    }
}
