//! State machines over the partitions of an internal topic: for each partition that is led here, a task runs one
//! ([`raftline_machines`]) over its log.
//!
//! In reading order: this file (who leads which machine, and the way to it), `pump` (one partition's task).

pub(super) mod pump;

use super::local_node::LocalNode;
use crate::clock::Clock;
use crate::engine::handle::Shards;
use crate::engine::view::NodeView;
use crate::limits;
use parking_lot::Mutex;
use pump::{Asked, Pump};
use raftline_machines::machine::{Freshness, Machine, Pace};
use raftline_proto::ids::{GroupId, NodeId, Term};
use raftline_proto::metadata::PartitionRecord;
use raftline_raft::types::Role;
use raftline_shard::image::TopicImage;
use std::collections::HashMap;
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

/// What a machine is to a node.
pub(crate) struct MachineKind<M> {
    /// What operators call one.
    pub(crate) name: &'static str,
    /// The internal topic whose partitions they ride on.
    pub(crate) topic: &'static str,
    /// What their runtimes keep to.
    pub(crate) pace: Pace,
    /// Makes one that has seen nothing.
    pub(crate) make: Box<dyn Fn() -> M + Send + Sync>,
}

/// All machines of one kind on this node.
pub(crate) struct Machines<M: Machine> {
    links: Links,
    kind: MachineKind<M>,
    stop: CancellationToken,
    at_work: Mutex<HashMap<GroupId, AtWork<M>>>,
}

/// What a task works with.
#[derive(Clone)]
pub(crate) struct Links {
    pub(crate) shards: Shards,
    pub(crate) view: Arc<NodeView>,
    pub(crate) clock: Clock,
    /// This node.
    pub(crate) own: NodeId,
}

impl Links {
    pub(super) fn of(node: &LocalNode) -> Self {
        Self {
            shards: node.shards.clone(),
            view: Arc::clone(&node.view),
            clock: node.clock,
            own: node.identity.node(),
        }
    }
}

/// One partition's machine.
struct AtWork<M: Machine> {
    term: Term,
    requests: mpsc::Sender<Asked<M>>,
    /// Ends the task.
    ended: CancellationToken,
}

/// Why a machine does not answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unanswered {
    /// It is led elsewhere, or by nobody.
    Elsewhere,
    /// Too much waits for it.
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
    /// None yet: [`Machines::follow_leaderships`] starts them.
    pub(crate) fn new(links: Links, kind: MachineKind<M>, stop: CancellationToken) -> Self {
        Self { links, kind, stop, at_work: Mutex::default() }
    }

    /// Starts and ends machines as leaderships come and go, until the process stops.
    pub(crate) async fn follow_leaderships(self: Arc<Self>) {
        let mut changes = self.links.view.changes();
        loop {
            changes.borrow_and_update();
            self.arrange();
            let changed = tokio::select! {
                changed = changes.changed() => changed,
                () = self.stop.cancelled() => break,
            };
            if changed.is_err() {
                break;
            }
        }
        for (_, machine) in self.at_work.lock().drain() {
            machine.ended.cancel();
        }
    }

    /// One look at who leads what.
    pub(super) fn arrange(self: &Arc<Self>) {
        let topic = self.topic();
        let partitions = topic.iter().flat_map(|topic| &topic.partitions);
        let led: HashMap<GroupId, Term> = partitions
            .filter_map(|partition| {
                let known = self.links.view.leader(partition.group)?;
                (known.role == Role::Leader).then_some((partition.group, known.term))
            })
            .collect();
        let mut at_work = self.at_work.lock();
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

    fn start(self: &Arc<Self>, group: GroupId, term: Term) -> AtWork<M> {
        let (requests, inbox) = mpsc::channel(limits::GROUP_REQUESTS_MAX);
        let ended = self.stop.child_token();
        let pump = Pump::new((group, term), self.links.clone(), &self.kind, inbox);
        let (told, again) = (ended.clone(), Arc::clone(self));
        tokio::spawn(async move {
            pump.run(told.clone()).await;
            if !told.is_cancelled() {
                // It leads still, as far as is known, and could not go on: another one reads the log anew.
                tokio::time::sleep(limits::GROUP_RESTART_PAUSE).await;
                again.arrange();
            }
        });
        AtWork { term, requests, ended }
    }

    /// The internal topic, once there is one.
    pub(crate) fn topic(&self) -> Option<Arc<TopicImage>> {
        self.links.view.image().topics.named(self.kind.topic).cloned()
    }

    /// The machine of a partition, if it is here: in which term it leads, and what ends it.
    pub(super) fn at_work(&self, group: GroupId) -> Option<(Term, CancellationToken)> {
        self.at_work.lock().get(&group).map(|machine| (machine.term, machine.ended.clone()))
    }

    /// Asks the machine of a partition, which has to be here.
    ///
    /// # Errors
    /// Why there is no answer. Nothing was done then, as far as is known.
    pub(crate) async fn ask(
        &self,
        group: GroupId,
        request: M::Request,
        freshness: Freshness,
    ) -> Result<M::Answer, Unanswered> {
        let requests = self.at_work.lock().get(&group).map(|machine| machine.requests.clone());
        let (answer, answered) = oneshot::channel();
        match requests.ok_or(Unanswered::Elsewhere)?.try_send(Asked { request, freshness, answer }) {
            Ok(()) => answered.await.map_err(|_| Unanswered::Elsewhere),
            Err(mpsc::error::TrySendError::Full(_)) => Err(Unanswered::Busy),
            Err(mpsc::error::TrySendError::Closed(_)) => Err(Unanswered::Elsewhere),
        }
    }

    /// Who leads a partition of the internal topic, as far as this node knows.
    pub(crate) fn leader_of(&self, partition: &PartitionRecord) -> Option<NodeId> {
        self.links.view.leader(partition.group).and_then(|known| known.leader)
    }
}
