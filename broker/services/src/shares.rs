//! Share groups: one coordinator for each local replica of `__share_group_state`, and one queue for each group and
//! partition that this broker leads (docs/internals/share-groups.md).
//!
//! This module routes requests to coordinators and to partition leaders, on any broker. `groups` serves heartbeats and
//! operators, and `session` serves consumers. `queues` starts and stops the queues, `driver` runs one, and `dead_letters`
//! writes its dead letters. `workers` tracks the records that each consumer holds, and `configs` changes configs.

mod configs;
mod dead_letters;
mod driver;
mod groups;
mod queues;
mod session;
mod workers;

pub use configs::GroupConfigError;
pub use groups::{GroupSizes, PartitionStatus, ShareMembership};
pub use raftline_coordinators::shares::queue::{
    Acknowledgement, AcquireLimits, AcquiredRange, Acquisition, Verdict,
};
pub use session::{FetchResult, PendingAcknowledgement, ShareSession, WorkStyle};

use super::admission::Admission;
use super::cluster::Cluster;
use super::groups::router::GroupRouter;
use super::local_node::LocalNode;
use super::machines::registry::MachineRegistry;
use super::machines::router::{Attempt, MachineRouter};
use super::machines::threads::Pool;
use super::machines::{EngineHandles, MachineKind, Machines, NotSubmitted};
use super::partitions::Partitions;
use crate::limits::{DESCRIPTIONS_AT_ONCE, SHARE_REQUEST_TIMEOUT, SHARE_WARNING_INTERVAL};
use crate::lists::ListSlots;
use bytes::Bytes;
use futures_util::FutureExt as _;
use queues::Queues;
use raftline_common::log_limit::KeyedLogLimit;
use raftline_coordinators::consumer_groups::coordinator_partition;
use raftline_coordinators::shares::limits::RUNTIME;
use raftline_coordinators::shares::queue::QueueCounts;
use raftline_coordinators::shares::{ShareAnswer, ShareCoordinator};
use raftline_machines::machine::{Freshness, Machine};
use raftline_peer::machine_stream::CallKind;
use raftline_proto::ids::{GroupId, NodeId};
use raftline_proto::shares::call::Call;
use raftline_proto::shares::reply::Response;
use raftline_proto::shares::request::Operation;
use raftline_proto::shares::{
    self as pb, Code, Empty, Failure, Message, Partition, Reply, Request,
};
use raftline_shard::controller::internal_topics::SHARES;
use raftline_shard::image::TopicImage;
use raftline_shard::types::DisplayName;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// The service that runs this broker's share coordinators and queues.
pub struct ShareGroups {
    pub counts: Arc<QueueCounts>,
    links: EngineHandles,
    machines: Arc<Machines<ShareCoordinator>>,
    router: Arc<MachineRouter>,
    admission: Arc<Admission>,
    cluster: Arc<Cluster>,
    partitions: Arc<Partitions>,
    consumer_groups: GroupRouter,
    lists: Arc<ListSlots>,
    queues: Queues,
    workers: workers::Workers,
    /// The limit on large answers that are being built.
    descriptions: Semaphore,
    /// The number of sessions that were opened so far.
    sessions: AtomicU64,
    warnings: KeyedLogLimit,
    stop: CancellationToken,
}

fn is_state_topic(topic: &TopicImage) -> bool {
    topic.name == SHARES.name && SHARES.has_configs(&topic.configs)
}

impl ShareGroups {
    pub(crate) fn new(
        node: &LocalNode,
        (registry, router): (&mut MachineRegistry, &Arc<MachineRouter>),
        admission: &Arc<Admission>,
        cluster: &Arc<Cluster>,
        partitions: &Arc<Partitions>,
        consumer_groups: GroupRouter,
        lists: &Arc<ListSlots>,
    ) -> Arc<Self> {
        let kind = MachineKind {
            name: "share coordinator",
            pool: Pool::Coordinators,
            is_bound_to: is_state_topic,
            follows_topics: true,
            caller: None,
            pace: RUNTIME,
            make: Box::new(|_, _, _| ShareCoordinator::default()),
        };

        let service = Self {
            counts: Arc::default(),
            links: EngineHandles::of(node),
            machines: registry.register(kind),
            router: Arc::clone(router),
            admission: Arc::clone(admission),
            cluster: Arc::clone(cluster),
            partitions: Arc::clone(partitions),
            consumer_groups,
            lists: Arc::clone(lists),
            queues: Queues::default(),
            workers: workers::Workers::default(),
            descriptions: Semaphore::new(
                DESCRIPTIONS_AT_ONCE * groups::DESCRIPTION_WEIGHT as usize,
            ),
            sessions: AtomicU64::new(0),
            warnings: KeyedLogLimit::new(SHARE_WARNING_INTERVAL),
            stop: node.stop.clone(),
        };

        registry.route(CallKind::SHARE, service, Self::answer_forwarded)
    }

    pub(crate) fn spawn_tasks(self: &Arc<Self>, tasks: &mut JoinSet<()>) {
        tasks.spawn(Arc::clone(self).supervise_queues().boxed());
    }

    /// Handles a request that another broker forwarded for the Raft group `target`, and returns the encoded answer.
    /// Returns `None` if the request is malformed.
    async fn answer_forwarded(self: Arc<Self>, target: GroupId, request: Bytes) -> Option<Bytes> {
        let call = pb::Call::decode(request).ok()?.call?;
        Some(
            Reply::from(self.answer(target, call).await)
                .encode_to_vec()
                .into(),
        )
    }

    /// Sends a request to a group's coordinator, and retries for a few seconds while there is none.
    async fn ask(
        self: &Arc<Self>,
        group: &str,
        operation: Operation,
        may_create: bool,
    ) -> ShareAnswer {
        let request = Request {
            group: group.into(),
            may_create,
            operation: Some(operation),
        };
        self.deliver(self.coordinator(group)?, &Call::Coordinator(request))
            .await
    }

    /// Sends a request to a group's coordinator, without retrying.
    async fn ask_once(self: &Arc<Self>, group: &str, operation: Operation) -> ShareAnswer {
        let request = Request {
            group: group.into(),
            may_create: false,
            operation: Some(operation),
        };
        let asking = self.ask_leader(self.coordinator(group)?, Call::Coordinator(request));
        tokio::time::timeout(SHARE_REQUEST_TIMEOUT, asking)
            .await
            .unwrap_or_else(|_| Err(unavailable()))
    }

    /// Returns the Raft group of the partition of `__share_group_state` that stores a group.
    fn coordinator(&self, group: &str) -> Result<GroupId, Failure> {
        let topic = self
            .state_topic()
            .ok_or_else(|| self.missing_state_topic(group))?;
        let count = u32::try_from(topic.partitions.len()).unwrap_or(u32::MAX);
        Ok(topic.partitions
            [usize::try_from(coordinator_partition(group, count)).unwrap_or_default()]
        .group)
    }

    /// Sends a request to the leader of a Raft group, and retries for a few seconds after retriable errors.
    async fn deliver(self: &Arc<Self>, target: GroupId, call: &Call) -> ShareAnswer {
        let deadline = self.links.clock.after(SHARE_REQUEST_TIMEOUT);
        let attempt = |_| async {
            let time_left = deadline.since(self.links.clock.monotonic());
            let answer =
                tokio::time::timeout(time_left, self.ask_leader(target, call.clone())).await;
            match answer.unwrap_or_else(|_| Err(unavailable())) {
                Err(failure) if failure.is_retriable() => Attempt::Elsewhere {
                    refusal: Err(failure),
                    leader: None,
                },
                answer => Attempt::Decided(answer),
            }
        };

        self.router.deliver(deadline, attempt).await
    }

    async fn ask_leader(self: &Arc<Self>, target: GroupId, call: Call) -> ShareAnswer {
        let leader = self.leader(target).ok_or_else(unavailable)?;
        if leader == self.links.own {
            return self.answer(target, call).await;
        }

        self.ask_broker(leader, target, call).await
    }

    async fn ask_broker(&self, broker: NodeId, target: GroupId, call: Call) -> ShareAnswer {
        let encoded = (
            CallKind::SHARE,
            pb::Call { call: Some(call) }.encode_to_vec().into(),
        );
        let answer = self.router.forward(broker, target, encoded).await.ok();
        let reply = answer
            .and_then(|answer| Reply::decode(answer).ok())
            .ok_or_else(unavailable)?;
        reply
            .response
            .ok_or_else(|| reply.failure.unwrap_or_else(unavailable))
    }

    async fn answer(self: &Arc<Self>, target: GroupId, call: Call) -> ShareAnswer {
        let done = |()| Response::Done(Empty {});
        match call {
            Call::Coordinator(request) => {
                match self.machines.submit(target, request, Freshness::Local) {
                    Ok(answered) => answered
                        .await
                        .unwrap_or_else(|_| ShareCoordinator::not_leader_answer()),
                    Err(NotSubmitted::NoMachine) => ShareCoordinator::not_leader_answer(),
                    Err(NotSubmitted::Busy) => ShareCoordinator::loading_answer(),
                }
            }
            Call::Prepare(name) => {
                let queue = self.queue(&name.group, name.partition.unwrap_or_default())?;
                Box::pin(queue.opened()).await.map(done)
            }
            Call::Inspect(inspect) => Box::pin(self.log_position(target, inspect.offset))
                .await
                .map(Response::Position),
            Call::Pause(pause) => Ok(self.pause_worker(&pause)),
            Call::DeadLetters(letters) => {
                Box::pin(self.append_dead_letters(letters)).await.map(done)
            }
        }
    }

    /// Returns `__share_group_state`, if it exists.
    fn state_topic(&self) -> Option<Arc<TopicImage>> {
        self.links.view.with_image(|image| {
            let topic = image.topics.named(SHARES.name)?;
            is_state_topic(topic).then(|| Arc::clone(topic))
        })
    }

    fn missing_state_topic(&self, group: &str) -> Failure {
        match self.links.view.may_lack_topics(self.links.own) {
            true => unavailable(),
            false => Failure::new(
                Code::GroupIdNotFound,
                format!("share group {} does not exist", DisplayName(group)),
            ),
        }
    }

    /// Creates `__share_group_state`, unless it exists.
    async fn create_state_topic(&self) -> Result<(), Failure> {
        let image = self.links.view.image();
        let unsupported = |why| {
            Failure::new(
                Code::UnsupportedVersion,
                format!("share groups are not available: {why}"),
            )
        };

        if self.state_topic().is_some() {
            return Ok(());
        } else if self.links.view.may_lack_topics(self.links.own) {
            return Err(unavailable());
        } else if image
            .topics
            .named(SHARES.name)
            .is_some_and(|topic| !is_state_topic(topic))
        {
            return Err(unsupported(format!(
                "they need the name {} for an internal topic, but an ordinary topic has that name. Delete \
                 the ordinary topic",
                SHARES.name
            )));
        }

        let created = Box::pin(self.cluster.create_internal_topic(&SHARES)).await;
        created.map_err(|refused| Failure::new(Code::CoordinatorNotAvailable, refused.text))?;
        self.state_topic().map(drop).ok_or_else(unavailable)
    }

    /// Returns a partition's topic and Raft group.
    fn locate(&self, partition: Partition) -> Result<(Arc<TopicImage>, GroupId), Failure> {
        let topic = self
            .links
            .view
            .with_image(|image| image.topics.get(partition.topic()).cloned());
        let group = |topic: &TopicImage| {
            Some(
                topic
                    .partitions
                    .get(usize::try_from(partition.index).ok()?)?
                    .group,
            )
        };

        match topic.map(|topic| (group(&topic), topic)) {
            Some((Some(group), topic)) => Ok((topic, group)),
            _ if self.links.view.may_lack_topics(self.links.own) => Err(not_leader()),
            Some(_) => Err(Failure::new(
                Code::UnknownTopicOrPartition,
                "the topic has no such partition",
            )),
            None => Err(Failure::new(
                Code::UnknownTopicId,
                "the topic does not exist",
            )),
        }
    }

    fn leader(&self, group: GroupId) -> Option<NodeId> {
        self.links.view.leader(group).and_then(|known| known.leader)
    }
}

fn unavailable() -> Failure {
    let why = "a partition that the share group needs has no leader at the moment: try again, and check `raftline \
         cluster health` if this persists";
    Failure::new(Code::CoordinatorNotAvailable, why)
}

fn not_leader() -> Failure {
    Failure::new(
        Code::NotLeaderOrFollower,
        "this broker does not lead the partition: send the request to its leader",
    )
}

/// Returns the error for a response of the wrong type, which only a broker of another version could send.
fn unexpected() -> Failure {
    Failure::new(
        Code::CoordinatorNotAvailable,
        "the share group's coordinator sent a response that this broker does not understand, probably \
         because they run different Raftline versions. Try again, and compare the versions with `raftline \
         cluster nodes`",
    )
}
