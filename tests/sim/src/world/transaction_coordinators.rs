//! Connects the transaction coordinators to their clients and to the checkers.

use std::collections::BTreeMap;
use std::sync::Arc;

use raftline_coordinators::transactions::Transactions;
use raftline_coordinators::transactions::limits::{RUNTIME, TransactionsConfig};
use raftline_coordinators::transactions::record::{Participant, Transaction};
use raftline_coordinators::transactions::types::{TransactionAnswer, TransactionRequest};
use raftline_machines::machine::{Freshness, MarkerWrite, RuntimeConfig};
use raftline_machines::runtime::RuntimeEvent;
use raftline_proto::ids::{GroupId, PartitionIndex, ProducerId, TopicId};
use raftline_shard::controller::internal_topics::{GROUPS, TRANSACTIONS};
use raftline_shard::image::{MetadataImage, TopicImage};
use raftline_shard::topic_configs::Cleanup;
use raftline_shard::types::{ControllerCommand, RequestId};

use super::World;
use super::machines::{HostedMachine, Machines, Simulated};
use super::requests::{RequestInfo, Requester};
use super::transaction_relay::Relay;
use crate::clients::Client;
use crate::clients::transactional_app::{AppSettings, TransactionalApp};
use crate::facts::Life;
use crate::facts::transactions::TransactionVersion;
use crate::marks::Mark;
use crate::plan::Plan;
use crate::trace::Place;

/// The coordinator epoch in the first marker of each transaction, by producer and serial.
pub(super) type FirstMarkers = BTreeMap<(ProducerId, u32), u32>;

impl Simulated for Transactions {
    fn running(machines: &mut Machines) -> &mut BTreeMap<GroupId, HostedMachine<Self>> {
        &mut machines.transactions
    }

    fn is_bound_to(topic: &TopicImage) -> bool {
        topic.name == TRANSACTIONS.name
    }

    fn create(
        plan: &Plan,
        _: &MetadataImage,
        _: PartitionIndex,
        _: &Machines,
    ) -> Option<(Self, RuntimeConfig)> {
        let pace = RuntimeConfig {
            append_timeout: plan.load.patience,
            ..RUNTIME
        };
        Some((
            Self::new(TransactionsConfig::default(), Arc::default()),
            pace,
        ))
    }

    fn respond(world: &mut World, life: Life, request: RequestId, answer: TransactionAnswer) {
        let Some(Requester::Relay(relay)) = world.take_pending(request) else {
            return;
        };
        world.trace(Place::on(life.node), "answered", request.0, || {
            format!("{answer:?}")
        });
        world.relay_coordinator_answer(life, *relay, answer);
    }

    fn mark(_: &mut World, _: &RuntimeEvent) {}
}

impl World {
    /// Returns the command that creates `__transaction_state`, if the run has transactions.
    pub(super) fn transaction_state_creation(&self, replication: u32) -> Option<ControllerCommand> {
        let segment = (
            "segment.bytes".to_owned(),
            self.plan.segment_bytes.to_string(),
        );

        self.plan
            .transactions
            .map(|_| ControllerCommand::CreateTopic {
                id: TopicId(1002),
                name: TRANSACTIONS.name.to_owned(),
                partitions: Some(1),
                replication: Some(replication),
                configs: TRANSACTIONS
                    .configs()
                    .into_iter()
                    .chain([segment])
                    .collect(),
                assignment: Vec::new(),
            })
    }

    /// Returns the Raft group of the internal topic `name`, once it exists.
    pub(super) fn internal_group(&self, name: &str) -> Option<GroupId> {
        Some(
            self.users
                .image()
                .topics
                .named(name)?
                .partitions
                .first()?
                .group,
        )
    }

    /// Creates the transactional applications, as soon as all their partitions exist.
    pub(super) fn add_transactional_apps(&mut self) {
        let Some(load) = self.plan.transactions else {
            return;
        };

        let offsets = self.internal_group(GROUPS.name);
        if !self
            .users
            .is_complete(self.plan.topics.iter().sum::<u32>() as usize)
            || offsets.is_some() != self.plan.grouping.is_some()
            || self.internal_group(TRANSACTIONS.name).is_none()
            || self
                .clients()
                .iter()
                .any(|client| matches!(client, Client::TransactionalApp(_)))
        {
            return;
        }

        let mut partitions = Vec::new();
        for topic in self.users.image().topics.iter() {
            let keys = Cleanup::of(&topic.configs)
                .compacts()
                .then_some(self.plan.upkeep.keys);
            let served =
                topic.partitions.iter().zip(0..).filter(|(it, _)| {
                    self.users.served.contains(&it.group) && topic.link.is_none()
                });

            partitions.extend(served.map(|(it, partition)| {
                (
                    Participant {
                        topic: topic.name.clone(),
                        partition,
                        group: it.group,
                    },
                    keys,
                )
            }));
        }

        let offsets = offsets.map(|group| Participant {
            topic: GROUPS.name.to_owned(),
            partition: 0,
            group,
        });
        let versions = [TransactionVersion::One, TransactionVersion::Two]
            .into_iter()
            .cycle();

        for (name, version) in (1..=load.applications).zip(versions) {
            let settings = AppSettings {
                name,
                version,
                load,
                partitions: partitions.clone(),
                offsets: offsets.clone(),
            };
            self.add_client(Client::TransactionalApp(Box::new(TransactionalApp::new(
                settings,
            ))));
        }
    }

    /// Passes a request to the node's transaction coordinator. `relay` receives the answer.
    pub(super) fn ask_transaction_coordinator(
        &mut self,
        life: Life,
        relay: Relay,
        request: TransactionRequest,
    ) {
        let id = self.next_request();
        self.trace(Place::on(life.node), "asked", id.0, || {
            format!("{request:?}")
        });
        self.add_pending(
            id,
            Requester::Relay(Box::new(relay)),
            life,
            RequestInfo::Other,
        );

        self.ask_machine::<Transactions>(life, id, request, Freshness::Local);
    }

    /// Counts a marker that a coordinator sends towards the coverage marks.
    pub(super) fn mark_decision(&mut self, life: Life, group: GroupId, write: MarkerWrite) {
        let epoch = write.marker.coordinator_epoch;
        if *self
            .first_markers
            .entry((write.producer.id, write.marker.serial.0))
            .or_insert(epoch)
            < epoch
        {
            self.mark(Mark::PreparedTakenOver);
        }

        let has_timed_out = |it: &Transaction| {
            let age_ms = it
                .started
                .and_then(|started| u64::try_from(it.updated.get() - started.get()).ok());
            it.producer == write.producer
                && it.is_forced
                && age_ms.map(u128::from) >= Some(it.timeout.as_millis())
        };

        let hosted = self.hosted::<Transactions>(life, group);
        if hosted.is_some_and(|hosted| {
            hosted
                .runtime
                .machine()
                .committed()
                .values()
                .any(has_timed_out)
        }) {
            self.mark(Mark::TransactionTimedOut);
        }
    }

    /// Describes a transaction that the coordinator has not completed, if there is one.
    pub(super) fn incomplete_transaction(&self) -> Option<String> {
        self.plan.transactions?;
        let processes = self.nodes.values().filter_map(|node| node.process.as_ref());
        let runtimes = processes.flat_map(|it| {
            it.machines
                .transactions
                .values()
                .map(|hosted| &hosted.runtime)
        });
        let Some(leader) = runtimes
            .filter(|it| it.leads_in().is_some())
            .max_by_key(|it| it.leads_in())
        else {
            return Some("no transaction coordinator leads".to_owned());
        };

        let open = leader
            .machine()
            .committed()
            .iter()
            .find(|(_, it)| it.state.is_open());
        open.map(|(id, transaction)| {
            format!("the transaction of {id} is not complete: {transaction:?}")
        })
    }
}
