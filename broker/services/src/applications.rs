//! The state machines of a program that embeds the broker: one for each local replica of a topic that names a machine.
//! Any broker accepts a request. It serves a query from its own replica if it can, and forwards the rest to the leader.

mod missing;
mod queue_memory;

use super::admission::Admission;
use super::machines::registry::MachineRegistry;
use super::machines::router::MachineRouter;
use super::machines::threads::Pool;
use super::machines::{EngineHandles, MachineKind, Machines};
use crate::limits::APPLICATION_CHECK_INTERVAL;
use bytes::Bytes;
use missing::MissingApplication;
use parking_lot::RwLock;
use queue_memory::QueueMemory;
use raftline_applications::application::{Application, Counts};
use raftline_applications::limits::RUNTIME;
use raftline_applications::messages::{Answer, Request};
use raftline_applications::replica::Replica;
use raftline_collections::CollectOrdered;
use raftline_machines::progress::Activity;
use raftline_peer::machine_stream::{CallKind, Unanswered};
use raftline_proto::access::{Operation, Resource};
use raftline_proto::ids::{GroupId, NodeId};
use raftline_proto::time::Monotonic;
use raftline_shard::controller::group_configs::authors::Author;
use raftline_shard::image::access::UserGroups;
use raftline_shard::topic_configs::machines::machine_of;
use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;

/// The constructor of each type of state machine, by its name. It receives the name and id of the group, and must not
/// run the application's code, because it is called on a network thread.
pub type ApplicationFactories =
    BTreeMap<String, Arc<dyn Fn(&str, GroupId) -> Box<dyn Application> + Send + Sync>>;

/// The service that runs this broker's replicas of applications' groups, and routes requests to any group.
pub struct Applications {
    pub counts: BTreeMap<String, Arc<Counts>>,
    /// The local replicas that have failed, are blocked or are still loading.
    pub stopped: RwLock<BTreeSet<GroupId>>,
    queue_memory: QueueMemory,
    links: EngineHandles,
    machines: Arc<Machines<Replica>>,
    router: Arc<MachineRouter>,
    admission: Arc<Admission>,
}

impl Applications {
    pub(crate) fn new(
        factories: ApplicationFactories,
        registry: &mut MachineRegistry,
        router: &Arc<MachineRouter>,
        admission: &Arc<Admission>,
    ) -> Arc<Self> {
        let counts: BTreeMap<String, Arc<Counts>> = factories
            .keys()
            .map(|name| (name.clone(), Arc::<Counts>::default()))
            .collect_map();

        let shared_counts = counts.clone();
        let machines = registry.register(MachineKind {
            name: "application's replica",
            pool: Pool::Applications,
            is_bound_to: |topic| machine_of(&topic.configs).is_some(),
            follows_topics: false,
            caller: None,
            pace: RUNTIME,
            make: Box::new(move |_, topic, _| {
                let machine = machine_of(&topic.configs).unwrap_or_default();
                let application = match factories.get(machine) {
                    Some(factory) => factory(&topic.name, topic.partitions[0].group),
                    None => Box::new(MissingApplication(machine.to_owned())),
                };

                Replica::new(
                    application,
                    shared_counts.get(machine).cloned().unwrap_or_default(),
                )
            }),
        });

        let service = Self {
            counts,
            stopped: RwLock::default(),
            queue_memory: QueueMemory::default(),
            links: registry.links.clone(),
            machines,
            router: Arc::clone(router),
            admission: Arc::clone(admission),
        };
        registry.route(CallKind::APPLICATION, service, Self::answer_forwarded)
    }

    /// Makes one attempt to execute a request. The attempt ends with [`Answer::Unknown`] at the deadline, or once another
    /// replica is more likely to answer.
    pub async fn attempt(&self, group: GroupId, request: &Request, deadline: Monotonic) -> Answer {
        let own = self.links.own;
        let leader = self.leader(group);
        let is_query = matches!(request, Request::Query(..));

        if is_query || leader == Some(own) {
            let answer = self.ask_here(group, request.clone(), deadline).await;
            if answer != Answer::Unavailable {
                return answer;
            }
        }

        let Some(leader) = leader.filter(|leader| *leader != own) else {
            return Answer::Unavailable;
        };
        let forwarding = async {
            let call = (CallKind::APPLICATION, request.encode().into());
            let answer = self.router.forward(leader, group, call).await?;
            Answer::decode(&answer).ok_or(Unanswered::OutcomeUnknown)
        };

        // A former leader can still answer a query.
        self.wait(pin!(forwarding), deadline, || {
            !is_query && self.leader(group) != Some(leader)
        })
        .await
    }

    /// Returns whether the ACLs allow a principal an operation on a group's topic.
    pub fn is_allowed(&self, principal: &str, operation: Operation, group: &str) -> bool {
        let author = Author {
            principal,
            groups: UserGroups::default(),
            address: None,
        };
        self.admission
            .author_may(&author, operation, Resource::topic(group))
    }

    /// Finds the local replicas that serve no requests, so that requests go to other replicas.
    pub(crate) async fn supervise(self: Arc<Self>) {
        let mut changes = self.links.view.changes();

        loop {
            changes.mark_unchanged();
            tokio::time::sleep(APPLICATION_CHECK_INTERVAL).await;

            let now = self.links.clock.monotonic();
            let stopped = self.machines.groups_where(|status| status.is_stopped(now));
            *self.stopped.write() = stopped;
            self.queue_memory.forget_unused();

            if self.machines.running().is_empty() && changes.changed().await.is_err() {
                return;
            }
        }
    }

    fn leader(&self, group: GroupId) -> Option<NodeId> {
        self.links.view.leader(group).and_then(|known| known.leader)
    }

    /// Waits for an answer until the deadline, or until a periodic check finds that hopeless.
    async fn wait(
        &self,
        mut asking: impl Future<Output = Result<Answer, Unanswered>> + Unpin,
        deadline: Monotonic,
        is_hopeless: impl Fn() -> bool,
    ) -> Answer {
        loop {
            let time_left = deadline.since(self.links.clock.monotonic());
            let pause = time_left.min(APPLICATION_CHECK_INTERVAL);

            match tokio::time::timeout(pause, &mut asking).await {
                Ok(answer) => return answer.unwrap_or_else(unanswered),
                Err(_) if pause == time_left || is_hopeless() => return Answer::Unknown,
                Err(_) => {}
            }
        }
    }

    /// Makes one attempt to execute a request on this broker's replica.
    pub async fn ask_here(&self, group: GroupId, request: Request, deadline: Monotonic) -> Answer {
        let is_stopped = || self.stopped.read().contains(&group);
        let Some(request) = self
            .queue_memory
            .reserve(group, request)
            .filter(|_| !is_stopped())
        else {
            return Answer::Unavailable;
        };

        // A query that has stopped this replica would stop the next one too, so it must not be repeated.
        let is_query = matches!(request, Request::Query(..));
        let may_be_the_cause = || is_query && self.machines.is_in(group, Activity::Query);

        let freshness = request.freshness();
        let asking = pin!(self.machines.ask(group, request, freshness));
        self.wait(asking, deadline, || is_stopped() && !may_be_the_cause())
            .await
    }

    async fn answer_forwarded(self: Arc<Self>, group: GroupId, request: Bytes) -> Option<Bytes> {
        // The sender has the deadline.
        let answer = self
            .ask_here(group, Request::decode(&request)?, Monotonic(u64::MAX))
            .await;
        Some(answer.encode().into())
    }
}

const fn unanswered(why: Unanswered) -> Answer {
    match why {
        Unanswered::NotDelivered => Answer::Unavailable,
        Unanswered::OutcomeUnknown => Answer::Unknown,
    }
}
