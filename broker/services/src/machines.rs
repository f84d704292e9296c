//! Runs state machines ([`raftline_machines`]), with one task for each local replica of the topics that they are bound
//! to.
//!
//! This module starts the tasks of one type of machine, and hands requests to them. [`registry`] has all types. `driver`
//! is the task, `threads` and `elastic_pool` run the tasks, `monitor` reports their problems, and `router` reaches the
//! state machines on other brokers.

pub(crate) mod driver;
mod elastic_pool;
pub mod monitor;
pub mod registry;
pub(crate) mod router;
pub(crate) mod threads;

use super::local_node::LocalNode;
use crate::limits;
use driver::{MachineDriver, QueuedRequest};
use monitor::MachineStatus;
use parking_lot::{Mutex, RwLock};
use raftline_collections::CollectOrdered;
use raftline_common::clock::Clock;
use raftline_engine::threads::handle::Shards;
use raftline_engine::view::NodeView;
use raftline_executor::machine_log::stores_records;
use raftline_machines::machine::{Call, Freshness, Machine, RuntimeConfig};
use raftline_machines::progress::Activity;
use raftline_machines::runtime::Ticket;
use raftline_peer::machine_stream::Unanswered;
use raftline_proto::ids::{GroupId, NodeId, PartitionIndex, TopicId};
use raftline_raft::types::Role;
use raftline_shard::image::{MetadataImage, TopicImage, Topics};
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use threads::{MachineTask, MachineThreads, Pool};
use tokio::sync::{mpsc, oneshot};

/// The description of one type of state machine.
pub(crate) struct MachineKind<M> {
    /// The machine's name in log lines.
    pub(crate) name: &'static str,
    pub(crate) pool: Pool,
    /// A function that decides whether each partition of a topic stores such a machine.
    pub(crate) is_bound_to: fn(&TopicImage) -> bool,
    /// Whether the machine needs [`Machine::topics_changed`].
    pub(crate) follows_topics: bool,
    /// The sender of the machine's calls to other partitions, if it makes any.
    pub(crate) caller: Option<Caller>,
    /// The timeouts and snapshot interval of each partition's state machine.
    pub(crate) pace: RuntimeConfig,
    /// A function that creates a state machine with empty state.
    pub(crate) make: MachineFactory<M>,
}

/// A function that creates the state machine of a partition.
pub(crate) type MachineFactory<M> =
    Box<dyn Fn(&MetadataImage, &TopicImage, PartitionIndex) -> M + Send + Sync>;

/// A function that starts one attempt of a call. It sends the ticket, and whether the call succeeded, to the channel.
pub(crate) type Caller =
    Arc<dyn Fn(Call, Ticket, mpsc::UnboundedSender<(Ticket, bool)>) + Send + Sync>;

/// The running state machines of one type on this broker.
pub(crate) struct Machines<M: Machine> {
    links: EngineHandles,
    kind: MachineKind<M>,
    threads: Arc<MachineThreads>,
    bound: Mutex<BoundTopics>,
    running: RwLock<HashMap<GroupId, RunningMachine<M>>>,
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

/// The topics that store one type of state machine. Only changed topics are examined again.
#[derive(Default)]
struct BoundTopics {
    examined: Topics,
    bound: HashMap<TopicId, Arc<TopicImage>>,
}

/// The handle of one replica's task. Dropping it stops the task.
struct RunningMachine<M: Machine> {
    topic: String,
    requests: mpsc::Sender<QueuedRequest<M>>,
    status: Arc<Mutex<MachineStatus>>,
    _task: MachineTask,
}

impl<M> Machines<M>
where
    M: Machine + Send + 'static,
    M::Request: Send,
    M::Answer: Send,
    M::Record: Send,
    M::Cursor: Send,
{
    /// Creates the set with no running state machines. [`Machines::reconcile`] starts them.
    fn new(links: EngineHandles, kind: MachineKind<M>, threads: &Arc<MachineThreads>) -> Self {
        Self {
            links,
            kind,
            threads: Arc::clone(threads),
            bound: Mutex::default(),
            running: RwLock::default(),
        }
    }

    /// Starts and stops state machines so that one runs for each local replica that has records.
    pub(crate) fn reconcile(&self) {
        let view = &self.links.view;
        let mut topics = self.bound.lock();
        let image = view.image();
        for id in image.topics.changed_since(&topics.examined) {
            match image
                .topics
                .get(id)
                .filter(|topic| (self.kind.is_bound_to)(topic))
            {
                Some(topic) => topics.bound.insert(id, Arc::clone(topic)),
                None => topics.bound.remove(&id),
            };
        }

        topics.examined = image.topics.clone();
        let mut wanted = HashMap::new();
        for topic in topics.bound.values() {
            for partition in &topic.partitions {
                // A replica that is being turned into a witness can still be the leader.
                let leads = view
                    .leader(partition.group)
                    .is_some_and(|known| known.role == Role::Leader);
                if leads || stores_records(partition, self.links.own) {
                    wanted.insert(partition.group, topic);
                }
            }
        }

        let mut running = self.running.write();
        running
            .retain(|group, machine| wanted.contains_key(group) && !machine.requests.is_closed());

        for (group, topic) in wanted {
            if !running.contains_key(&group) {
                running.extend(
                    self.start(group, topic, &image)
                        .map(|machine| (group, machine)),
                );
            }
        }
    }

    fn start(
        &self,
        group: GroupId,
        topic: &TopicImage,
        image: &MetadataImage,
    ) -> Option<RunningMachine<M>> {
        let (requests, inbox) = mpsc::channel(limits::MACHINE_REQUESTS_MAX);
        let (partition, _) = (0..)
            .map(PartitionIndex)
            .zip(&topic.partitions)
            .find(|(_, it)| it.group == group)?;
        let machine = (self.kind.make)(image, topic, partition);
        let status = self.threads.monitor.register(group);
        status.lock().progress = machine.progress();
        let driver = MachineDriver::new(
            (topic.id, partition, group),
            self.links.clone(),
            &self.kind,
            machine,
            inbox,
            Arc::clone(&status),
        );
        let task = self.threads.spawn(self.kind.pool, group, driver.run())?;

        Some(RunningMachine {
            topic: topic.name.clone(),
            requests,
            status,
            _task: task,
        })
    }

    /// Returns the topic name and Raft group of each running machine.
    pub(crate) fn running(&self) -> Vec<(String, GroupId)> {
        self.running
            .read()
            .iter()
            .map(|(group, machine)| (machine.topic.clone(), *group))
            .collect()
    }

    /// Returns the status of each running machine, with the name of its topic.
    pub(crate) fn statuses(&self) -> Vec<(String, MachineStatus)> {
        self.running
            .read()
            .values()
            .map(|machine| (machine.topic.clone(), machine.status.lock().clone()))
            .collect()
    }

    /// Returns whether a partition's machine is in a call of this kind.
    pub(crate) fn is_in(&self, group: GroupId, activity: Activity) -> bool {
        let running = self.running.read();
        running
            .get(&group)
            .is_some_and(|machine| machine.status.lock().progress.is_in(activity))
    }

    /// Returns the Raft groups whose machine has a status that `filter` accepts.
    pub(crate) fn groups_where(
        &self,
        filter: impl Fn(&mut MachineStatus) -> bool,
    ) -> BTreeSet<GroupId> {
        let running = self.running.read();
        let accepted = running
            .iter()
            .filter(|(_, machine)| filter(&mut machine.status.lock()));

        accepted.map(|(group, _)| *group).collect_set()
    }

    /// Sends a request to a partition's machine on this broker, before the returned future is polled.
    ///
    /// # Errors
    /// Fails at once, and without any effect, if the machine is not running or is overloaded. The future fails if the
    /// machine stops before it answers.
    pub(crate) fn submit(
        &self,
        group: GroupId,
        request: M::Request,
        freshness: Freshness,
    ) -> Result<oneshot::Receiver<M::Answer>, NotSubmitted> {
        let (answer, answered) = oneshot::channel();
        let running = self.running.read();
        let machine = running.get(&group).ok_or(NotSubmitted::NoMachine)?;
        match machine.requests.try_send(QueuedRequest {
            request,
            freshness,
            answer,
        }) {
            Ok(()) => Ok(answered),
            Err(mpsc::error::TrySendError::Full(_)) => Err(NotSubmitted::Busy),
            Err(mpsc::error::TrySendError::Closed(_)) => Err(NotSubmitted::NoMachine),
        }
    }

    /// Sends a request to a partition's machine on this broker, and waits for the answer.
    pub(crate) async fn ask(
        &self,
        group: GroupId,
        request: M::Request,
        freshness: Freshness,
    ) -> Result<M::Answer, Unanswered> {
        let answered = self
            .submit(group, request, freshness)
            .or(Err(Unanswered::NotDelivered))?;
        answered.await.or(Err(Unanswered::OutcomeUnknown))
    }
}

/// The reason why a request did not reach a state machine on this broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NotSubmitted {
    /// This broker has no replica of the partition.
    NoMachine,
    /// The machine's request queue is full.
    Busy,
}
